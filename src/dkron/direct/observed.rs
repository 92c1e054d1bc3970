//! What the sidecar learns about dkron's API while it runs. The webhook cannot pass on a port or a password that a script,
//! a configuration file or `envFrom` provides, but the wrapper sees them when dkron is executed.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use hyper::header::HeaderValue;

use crate::common::mutex::lock;

#[derive(Debug, Default)]
pub struct ObservedApi {
    /// Zero until the wrapper has reported a port.
    port: AtomicU16,
    /// An `Authorization` header that dkron has accepted after it rejected the configured one.
    authorization: Mutex<Option<HeaderValue>>,
    is_rejected: AtomicBool,
}

impl ObservedApi {
    pub(crate) fn port(&self) -> Option<u16> {
        Some(self.port.load(Ordering::Relaxed)).filter(|port| *port > 0)
    }

    pub(crate) fn set_port(&self, port: Option<u16>) {
        self.port.store(port.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn authorization(&self) -> Option<HeaderValue> {
        lock(&self.authorization).clone()
    }

    pub(crate) fn set_authorization(&self, header: HeaderValue) {
        *lock(&self.authorization) = Some(header);
    }

    /// Whether dkron rejected the credentials of the latest leader poll that it answered.
    pub(crate) fn is_rejected(&self) -> bool {
        self.is_rejected.load(Ordering::Relaxed)
    }

    pub(crate) fn record_poll(&self, status: Option<u16>) {
        if let Some(status) = status {
            self.is_rejected.store(is_rejection(status), Ordering::Relaxed);
        }
    }
}

pub(crate) fn is_rejection(status: u16) -> bool {
    status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN
}

/// Returns a header value that is left out of debug output.
pub(crate) fn sensitive_header(value: &str) -> io::Result<HeaderValue> {
    let mut header = HeaderValue::from_str(value).map_err(io::Error::other)?;
    header.set_sensitive(true);
    Ok(header)
}

/// Returns the `Authorization` header for `username:password`.
pub(crate) fn basic_authorization(login: impl AsRef<[u8]>) -> String {
    format!("Basic {}", STANDARD.encode(login))
}
