//! The backup Secret. It is decoded here without the code under test.

use std::collections::BTreeMap;
use std::io::Read as _;

use flate2::read::GzDecoder;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;

use super::jobs::{self, Jobs};

type Data = BTreeMap<String, ByteString>;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub cluster_id: String,
    pub restoring: bool,
}

#[derive(Default)]
pub struct StoredSecret {
    pub resource_version: u64,
    pub record: Record,
    pub latest: Jobs,
    pub kept: Jobs,
    data: Data,
    data_before_last_write: Data,
}

impl StoredSecret {
    pub fn read(&self, is_outdated: bool) -> Secret {
        let data = if is_outdated { &self.data_before_last_write } else { &self.data };
        let mut secret = Secret { data: Some(data.clone()), ..Secret::default() };
        secret.metadata.resource_version = Some(self.resource_version.to_string());
        secret
    }

    /// Whether a write of `secret` conflicts. As in Kubernetes, a write without a version never does.
    pub fn conflicts_with(&self, secret: &Secret) -> bool {
        secret.metadata.resource_version.as_ref().is_some_and(|version| *version != self.resource_version.to_string())
    }

    pub fn write(&mut self, secret: Secret) {
        let data = secret.data.expect("data in the Secret");
        // The API server does not change the version of an object that a write leaves as it is.
        if data == self.data {
            return;
        }
        self.resource_version += 1;
        self.data_before_last_write = std::mem::replace(&mut self.data, data);
        self.record = serde_json::from_slice(&self.data["dkron_record.json"].0).expect("a record");
        self.latest = jobs::parse(&self.export("latest"));
        self.kept = jobs::parse(&self.export("kept"));
    }

    /// Returns the JSON of a job list, which is empty if the Secret does not have that list.
    pub fn export(&self, version: &str) -> Vec<u8> {
        let Some(compressed) = self.data.get(&format!("dkron_{version}.json.gz")) else { return b"[]".to_vec() };
        let mut json = Vec::new();
        GzDecoder::new(&compressed.0[..]).read_to_end(&mut json).expect("valid gzip");
        json
    }
}
