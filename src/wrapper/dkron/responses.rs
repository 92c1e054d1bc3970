//! Parses the responses of dkron's HTTP API.
//!
//! Parsing is strict for two reasons. dkron sometimes names a leader when there is none, and a response that does not
//! come from dkron must never be mistaken for "there is no leader".

use std::io;

use serde::Deserialize;

use super::http::invalid_data;
use crate::common::dkron_release::Release;
use crate::common::protocol::state::{Leader, MemberStatus, Name, SerfMember};
use crate::wrapper::server::LiveNode;

const UNEXPECTED_STATUS: &str = "the HTTP status is not one that dkron returns";
const UNEXPECTED_BODY: &str = "the response body is not the JSON that dkron returns";

/// A Serf member as `/v1/leader` or `/v1/members` returns it, reduced to the fields that the wrapper uses.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RawMember {
    name: Name,
    addr: Option<Name>,
    status: Option<u64>,
    tags: Option<Tags>,
}

#[derive(Default, Deserialize)]
struct Tags {
    role: Option<Name>,
    server: Option<Name>,
    rpc_addr: Option<Name>,
    version: Option<Name>,
}

impl RawMember {
    fn status(&self) -> MemberStatus {
        match self.status {
            Some(1) => MemberStatus::Alive,
            Some(2) => MemberStatus::Leaving,
            Some(3) => MemberStatus::Left,
            Some(4) => MemberStatus::Failed,
            _ => MemberStatus::Unknown,
        }
    }
}

/// A validated element of `/v1/members`.
pub struct SerfNode {
    pub member: SerfMember,
    pub is_server: bool,
    /// `None` unless the member is alive, and has an address for runs.
    pub live: Option<LiveNode>,
}

/// An element of `/v1/jobs`, reduced to its counters.
#[derive(Deserialize)]
pub struct JobCounters {
    pub success_count: i64,
    pub error_count: i64,
}

/// Parses the response of `/v1/leader`. Returns `None` if there is no leader, which dkron reports as status 500.
///
/// While there is no leader, dkron may also name any member that has no Raft address. So a member only counts as the
/// leader if it is alive and has that address. It may be `leaving`, which the state machine verifies.
///
/// # Errors
/// `InvalidData` for any status other than 200 or 500, such as 401, or for a body that is not a member.
pub fn parse_leader(status: u16, body: &[u8]) -> io::Result<Option<Leader>> {
    match status {
        200 => {}
        500 => return Ok(None),
        _ => return Err(invalid_data(UNEXPECTED_STATUS)),
    }
    let raw: Option<RawMember> = serde_json::from_slice(body).map_err(|_| invalid_data(UNEXPECTED_BODY))?;
    let Some(raw) = raw else { return Ok(None) };
    let is_alive = matches!(raw.status(), MemberStatus::Alive | MemberStatus::Leaving);
    let rpc_addr = raw.tags.and_then(|tags| tags.rpc_addr).filter(|addr| is_alive && !addr.is_empty());
    Ok(rpc_addr.map(|rpc_addr| Leader { name: raw.name, rpc_addr }))
}

/// Interprets the status of `/v1/isleader`: 200 on the leader, 404 on a follower, and 500 until Raft has started.
///
/// # Errors
/// `InvalidData` for any other status.
pub fn parse_is_leader(status: u16) -> io::Result<bool> {
    match status {
        200 => Ok(true),
        404 | 500 => Ok(false),
        _ => Err(invalid_data(UNEXPECTED_STATUS)),
    }
}

/// Validates an element of `/v1/members`. Returns `None` for an agent without a valid IP address.
///
/// # Errors
/// `InvalidData` for a server without a valid IP address.
pub fn parse_member(raw: RawMember) -> io::Result<Option<SerfNode>> {
    let status = raw.status();
    let tags = raw.tags.unwrap_or_default();
    // The tags `port` and `rpc_addr` are not required, because a starting server does not have them yet.
    let is_server = tags.role.as_deref() == Some("dkron") && tags.server.as_deref() == Some("true");
    let is_before_4_2 = !Release::of(tags.version.as_deref()).confirms_forwarded_results();
    let rpc_address = tags.rpc_addr.filter(|_| status == MemberStatus::Alive).and_then(|address| address.parse().ok());
    let live =
        rpc_address.map(|rpc_address| LiveNode { name: raw.name.clone(), rpc_address, is_server, is_before_4_2 });
    match raw.addr.and_then(|addr| addr.parse().ok()) {
        Some(ip) => Ok(Some(SerfNode { member: SerfMember::new(raw.name, ip, status), is_server, live })),
        None if is_server => Err(invalid_data(UNEXPECTED_BODY)),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deserialize_member(text: &str) -> io::Result<RawMember> {
        Ok(serde_json::from_str(text)?)
    }

    const VALID_LEADER: &str =
        r#"{"Name":"a-1","Addr":"10.0.0.2","Port":8946,"Tags":{"role":"dkron","rpc_addr":"10.0.0.2:6868"},"Status":1}"#;

    #[test]
    fn only_a_present_member_with_a_raft_address_is_the_leader() {
        let expected = Leader { name: "a-1".into(), rpc_addr: "10.0.0.2:6868".into() };
        for body in [VALID_LEADER, &VALID_LEADER.replace(r#""Status":1"#, r#""Status":2"#)] {
            assert_eq!(parse_leader(200, body.as_bytes()).expect("a valid response").as_ref(), Some(&expected));
        }

        let leaderless = [
            (500, "null"),
            (500, ""),
            (500, VALID_LEADER),
            (200, "null"),
            (200, r#"{"Name":"a","Status":1}"#),
            (200, r#"{"Name":"a","Tags":null,"Status":1}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":""},"Status":1}"#),
            (200, r#"{"Name":"a","tags":{"rpc_addr":"x"},"Status":1}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"}}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":0}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":3}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":4}"#),
        ];
        for (status, body) in leaderless {
            assert_eq!(parse_leader(status, body.as_bytes()).expect(body), None, "{status} {body}");
        }
    }

    #[test]
    fn an_invalid_response_is_an_error_and_not_leaderless() {
        let table = [
            (404, VALID_LEADER),
            (404, "404 page not found"),
            (401, ""),
            (403, "null"),
            (204, ""),
            (201, VALID_LEADER),
            (200, ""),
            (200, "[]"),
            (200, "<html></html>"),
            (200, r#""I am a leader""#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":1"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":1} null"#),
            (200, r#"{"Tags":{"rpc_addr":"x"},"Status":1}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":1},"Status":1}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":"1"}"#),
        ];
        for (status, body) in table {
            assert!(parse_leader(status, body.as_bytes()).is_err(), "{status} {body}");
        }
        let is_leader = |status| parse_is_leader(status).ok();
        assert_eq!([200, 404, 500, 401, 302].map(is_leader), [Some(true), Some(false), Some(false), None, None]);
    }

    #[test]
    fn distinguishes_servers_from_agents_by_their_tags() {
        let parse_server = |tags: &str, status| {
            let text = format!(r#"{{"Name":"a-1","Addr":"fd00::7","Port":8946,"Tags":{tags},"Status":{status}}}"#);
            let node = deserialize_member(&text).and_then(parse_member).expect("a member");
            node.filter(|node| node.is_server).map(|node| node.member)
        };
        let expected = |status| Some(SerfMember::new("a-1".into(), "fd00::7".parse().expect("an address"), status));
        let started = r#"{"role":"dkron","server":"true","port":"6868","rpc_addr":"[fd00::7]:6868","x":"y"}"#;
        let states = [
            (1, MemberStatus::Alive),
            (2, MemberStatus::Leaving),
            (3, MemberStatus::Left),
            (4, MemberStatus::Failed),
            (0, MemberStatus::Unknown),
            (5, MemberStatus::Unknown),
        ];
        for (number, status) in states {
            assert_eq!(parse_server(started, number), expected(status));
        }
        assert_eq!(
            parse_server(r#"{"role":"dkron","server":"true","expect":"3"}"#, 1),
            expected(MemberStatus::Alive),
            "a starting server"
        );
        for agent in
            ["null", "{}", r#"{"role":"dkron"}"#, r#"{"role":"dkron","server":"false"}"#, r#"{"server":"true"}"#]
        {
            assert_eq!(parse_server(agent, 1), None, "{agent}");
        }
        for broken in ["", "{}", "1", r#"{"Name":"a","Tags":{"role":"dkron","server":"true"},"Addr":"x"}"#] {
            assert!(deserialize_member(broken).and_then(parse_member).is_err(), "{broken}");
        }
    }
}
