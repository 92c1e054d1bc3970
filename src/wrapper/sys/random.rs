//! Random values from the kernel.

use std::fs::{self, File};
use std::io::{self, Read as _};

/// Every read of this file returns a new random UUID.
const UUID_FILE: &str = "/proc/sys/kernel/random/uuid";

pub fn uuid() -> io::Result<String> {
    Ok(fs::read_to_string(UUID_FILE)?.trim().to_owned())
}

pub fn bytes<const COUNT: usize>() -> io::Result<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}
