//! The response of `GET /v1/zones/NAME`, in which a wrapper passes on a time zone file of dkron's container.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct ZoneFile {
    /// The contents in Base64, or `None` if the container has no such file.
    file: Option<String>,
}

impl ZoneFile {
    pub fn new(contents: Option<Vec<u8>>) -> Self {
        Self { file: contents.map(|contents| STANDARD.encode(contents)) }
    }

    /// Damaged Base64 gives an empty file, which is not a valid one.
    pub fn contents(&self) -> Option<Vec<u8>> {
        self.file.as_ref().map(|file| STANDARD.decode(file).unwrap_or_default())
    }
}
