//! Random values from the kernel.

use std::{fs, io};

/// Every read of this file returns a new random UUID.
const UUID_FILE: &str = "/proc/sys/kernel/random/uuid";

pub fn uuid() -> io::Result<String> {
    Ok(fs::read_to_string(UUID_FILE)?.trim().to_owned())
}
