//! A Serf member, and its JSON representations in dkron's HTTP API.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::Serialize;
use serde_json::{Value, json};

use super::random;

/// A member's status. The numbers are Serf's, and appear in the HTTP API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Alive = 1,
    Leaving = 2,
    Left = 3,
    Failed = 4,
}

impl Status {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

#[derive(Debug, Clone)]
pub struct Member {
    pub name: String,
    pub ip: IpAddr,
    /// The Serf port. The RPC port is in the tag `port`.
    pub port: u16,
    pub tags: BTreeMap<String, String>,
    pub status: Status,
}

/// The response body of `/v1/leader`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MemberJson<'a> {
    name: &'a str,
    addr: IpAddr,
    port: u16,
    tags: &'a BTreeMap<String, String>,
    status: u8,
    protocol_min: u8,
    protocol_max: u8,
    protocol_cur: u8,
    delegate_min: u8,
    delegate_max: u8,
    delegate_cur: u8,
}

impl Member {
    /// The value of a tag, or an empty string if the member does not have it.
    pub fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or("", String::as_str)
    }

    /// Whether the member is a dkron server that has finished starting, which is when a server sets its `port` tag.
    pub fn is_server(&self) -> bool {
        self.tag("role") == "dkron" && self.tag("server") == "true" && self.tag("port").parse::<u16>().is_ok()
    }

    /// The member's address for Raft and RPC, according to Serf.
    pub fn raft_address(&self) -> String {
        SocketAddr::new(self.ip, self.tag("port").parse().unwrap_or(0)).to_string()
    }

    /// The member's `--bootstrap-expect` value, or 0 if it has none.
    pub fn bootstrap_expect(&self) -> u64 {
        self.tag("expect").parse().unwrap_or(0)
    }

    /// Whether the member may bootstrap a cluster alone.
    pub fn is_in_bootstrap_mode(&self) -> bool {
        self.bootstrap_expect() == 1 || self.tags.contains_key("bootstrap")
    }

    /// The member as `/v1/leader` returns it.
    pub fn to_json(&self) -> Value {
        let member = MemberJson {
            name: &self.name,
            addr: self.ip,
            port: self.port,
            tags: &self.tags,
            status: self.status as u8,
            protocol_min: 1,
            protocol_max: 5,
            protocol_cur: 2,
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 4,
        };
        serde_json::to_value(member).unwrap_or_default()
    }

    /// The member as `/v1/members` lists it. The member's `id` field is different in every response.
    pub fn to_list_item_json(&self) -> Value {
        let mut json = self.to_json();
        json["id"] = random::uuid().into();
        json["statusText"] = self.status.as_str().into();
        json
    }

    /// The member in the format in which the response of `/v1/leave` lists the remaining servers.
    pub fn to_server_json(&self, version: &str) -> Value {
        let port = self.tag("port").parse().unwrap_or(0_u16);
        let address = json!({"IP": self.ip, "Port": port, "Zone": ""});
        json!({
            "Name": self.name,
            "ID": self.name,
            "Region": self.tag("region"),
            "Datacenter": self.tag("dc"),
            "Port": port,
            "Bootstrap": self.is_in_bootstrap_mode(),
            "Expect": self.bootstrap_expect(),
            "RaftVersion": 0,
            "BuildVersion": version,
            "Addr": address,
            "RPCAddr": address,
            "Status": self.status as u8,
        })
    }
}
