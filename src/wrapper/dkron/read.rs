//! dkron's answers, read strictly: some of them name a leader that is none, and what is not dkron's language must never look
//! like "nobody leads".

use std::io::{self, ErrorKind};

use serde::Deserialize;

use crate::common::protocol::state::{Leader, Member, Name, Status};

/// Reads an answer of `/v1/leader`. A leader is a member that is alive and has an address for raft: while nobody leads, dkron takes
/// any member without one for the leader. 500 is dkron's "nobody leads".
///
/// # Errors
/// `InvalidData` for what dkron would not say: another status (such as a refusal to tell strangers), or no member.
pub fn leader(status: u16, body: &[u8]) -> io::Result<Option<Leader>> {
    match status {
        200 => {}
        500 => return Ok(None),
        _ => return Err(unreadable("another status than dkron's")),
    }
    let Some(shown) = serde_json::from_slice::<Option<Shown>>(body).map_err(|_| unreadable(NOT_DKRONS))? else {
        return Ok(None);
    };
    let status = shown.status();
    let rpc_addr = shown.tags.and_then(|tags| tags.rpc_addr);
    let rpc_addr = rpc_addr.filter(|addr| status == Status::Alive && !addr.is_empty());
    Ok(rpc_addr.map(|rpc_addr| Leader { name: shown.name, rpc_addr }))
}

/// A member as dkron shows it, as far as every question wants it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Shown {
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
}

impl Shown {
    fn status(&self) -> Status {
        match self.status {
            Some(1) => Status::Alive,
            Some(2) => Status::Leaving,
            Some(3) => Status::Left,
            Some(4) => Status::Failed,
            _ => Status::Unknown,
        }
    }
}

/// An execution that runs.
#[derive(Deserialize)]
pub struct Execution {
    /// The node that it runs on.
    pub node_name: Option<Name>,
    /// When it was dispatched, in nanoseconds of Unix time on the dispatching leader's clock.
    #[serde(default)]
    pub group: u64,
}

/// Reads an answer of `/v1/isleader`, whose status says it: 200, 404, or 500 while raft is not there yet.
///
/// # Errors
/// `InvalidData` for another status.
pub fn leads(status: u16) -> io::Result<bool> {
    match status {
        200 => Ok(true),
        404 | 500 => Ok(false),
        _ => Err(unreadable("another status than dkron's")),
    }
}

/// An element of `/v1/members`, and whether it is a server; `None` for an agent without an address. A server in its start has
/// no `port` and no `rpc_addr` yet and is one all the same.
///
/// # Errors
/// `InvalidData` for anything but a member.
pub fn member(shown: Shown) -> io::Result<Option<(Member, bool)>> {
    let status = shown.status();
    let tags = shown.tags.unwrap_or_default();
    let serves = tags.role.as_deref() == Some("dkron") && tags.server.as_deref() == Some("true");
    match shown.addr.and_then(|addr| addr.parse().ok()) {
        Some(ip) => Ok(Some((Member::new(shown.name, ip, status), serves))),
        None if serves => Err(unreadable(NOT_DKRONS)),
        None => Ok(None),
    }
}

/// Why an answer is not believed.
const NOT_DKRONS: &str = "not the JSON that dkron writes";

fn unreadable(what: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::member as member_of;
    use super::*;

    fn shown(text: &str) -> io::Result<Shown> {
        Ok(serde_json::from_str(text)?)
    }

    const GOOD: &str =
        r#"{"Name":"a-1","Addr":"10.0.0.2","Port":8946,"Tags":{"role":"dkron","rpc_addr":"10.0.0.2:6868"},"Status":1}"#;

    #[test]
    fn only_a_living_member_with_an_address_leads() {
        let told = Leader { name: "a-1".into(), rpc_addr: "10.0.0.2:6868".into() };
        assert_eq!(leader(200, GOOD.as_bytes()).expect("an answer"), Some(told));

        let nobody = [
            (500, "null"),
            (500, ""),
            (500, GOOD),
            (200, "null"),
            (200, r#"{"Name":"a","Status":1}"#),
            (200, r#"{"Name":"a","Tags":null,"Status":1}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":""},"Status":1}"#),
            (200, r#"{"Name":"a","tags":{"rpc_addr":"x"},"Status":1}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"}}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":0}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":2}"#),
            (200, r#"{"Name":"a","Tags":{"rpc_addr":"x"},"Status":4}"#),
        ];
        for (status, body) in nobody {
            assert_eq!(leader(status, body.as_bytes()).expect(body), None, "{status} {body}");
        }
    }

    #[test]
    fn what_dkron_would_not_say_is_never_nobody_leads() {
        let table = [
            (404, GOOD),
            (404, "404 page not found"),
            (401, ""),
            (403, "null"),
            (204, ""),
            (201, GOOD),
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
            assert!(leader(status, body.as_bytes()).is_err(), "{status} {body}");
        }
        let leads_by = |status| leads(status).ok();
        assert_eq!([200, 404, 500, 401, 302].map(leads_by), [Some(true), Some(false), Some(false), None, None]);
    }

    #[test]
    fn servers_are_told_from_agents_by_their_tags() {
        let member = |tags: &str, status| {
            let text = format!(r#"{{"Name":"a-1","Addr":"fd00::7","Port":8946,"Tags":{tags},"Status":{status}}}"#);
            shown(&text).and_then(member_of).expect("a member").filter(|(_, serves)| *serves).map(|(member, _)| member)
        };
        let a = |status| Some(Member::new("a-1".into(), "fd00::7".parse().expect("an address"), status));
        let started = r#"{"role":"dkron","server":"true","port":"6868","rpc_addr":"[fd00::7]:6868","x":"y"}"#;
        let states = [
            (1, Status::Alive),
            (2, Status::Leaving),
            (3, Status::Left),
            (4, Status::Failed),
            (0, Status::Unknown),
            (5, Status::Unknown),
        ];
        for (number, status) in states {
            assert_eq!(member(started, number), a(status));
        }
        assert_eq!(member(r#"{"role":"dkron","server":"true","expect":"3"}"#, 1), a(Status::Alive), "in its start");
        for agent in
            ["null", "{}", r#"{"role":"dkron"}"#, r#"{"role":"dkron","server":"false"}"#, r#"{"server":"true"}"#]
        {
            assert_eq!(member(agent, 1), None, "{agent}");
        }
        for broken in ["", "{}", "1", r#"{"Name":"a","Tags":{"role":"dkron","server":"true"},"Addr":"x"}"#] {
            assert!(shown(broken).and_then(member_of).is_err(), "{broken}");
        }
    }
}
