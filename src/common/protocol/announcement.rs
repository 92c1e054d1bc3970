//! The request `POST /v1/announce`, with which the leader's sidecar tells an agent's wrapper where the leader is.

use std::collections::BTreeMap;
use std::net::IpAddr;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::state::Name;
use crate::common::names::path;

/// The query parameter that holds the [`Announcement`], as percent-encoded JSON.
const QUERY_PREFIX: &str = "leader=";

/// Describes the pod of a cluster's leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    #[serde(flatten)]
    pub cluster: ClusterRef,
    pub ip: IpAddr,
    /// The pod's labels, from which an agent can tell whether its own discovery query selects this server.
    pub labels: BTreeMap<String, String>,
}

impl Announcement {
    /// The path and query of the request.
    pub fn to_request_path(&self) -> String {
        let json = serde_json::to_string(self).unwrap_or_default();
        format!("{}?{QUERY_PREFIX}{}", path::ANNOUNCE, utf8_percent_encode(&json, NON_ALPHANUMERIC))
    }

    /// # Errors
    /// The query is not that of an announcement.
    pub fn from_query(query: &str) -> serde_json::Result<Self> {
        let json = percent_decode_str(query.strip_prefix(QUERY_PREFIX).unwrap_or_default());
        serde_json::from_str(&json.decode_utf8_lossy())
    }
}

/// Identifies a dkron cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRef {
    pub namespace: Name,
    pub cluster: Name,
}
