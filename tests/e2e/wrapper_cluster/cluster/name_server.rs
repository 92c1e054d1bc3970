//! A DNS server that answers every query with NXDOMAIN.
//!
//! The names of existing pods are in the hosts file, so only lookups of missing pods reach this server. It makes them
//! fail immediately, as a real cluster's DNS does. Without it, each resolver would wait for its own timeout.

use std::net::{Ipv4Addr, UdpSocket};
use std::thread;

use anyhow::{Context, Result};

const HEADER_LENGTH: usize = 12;

/// The `QR` bit, in the third byte of the header.
const RESPONSE_FLAG: u8 = 0x80;

/// The `RA` bit and the response code `NXDOMAIN`, in the fourth byte of the header.
const NXDOMAIN_FLAGS: u8 = 0x80 | 3;

/// Serves on port 53 of this address in a background thread, until the process exits.
pub fn serve(address: Ipv4Addr) -> Result<()> {
    let socket = UdpSocket::bind((address, 53)).context("binding the DNS port")?;
    thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut message) {
            if length >= HEADER_LENGTH {
                message[2] |= RESPONSE_FLAG;
                message[3] = NXDOMAIN_FLAGS;
                // Sending fails if the client's pod is already gone, which is harmless.
                let _ = socket.send_to(&message[..length], client);
            }
        }
    });
    Ok(())
}
