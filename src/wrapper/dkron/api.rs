//! The questions that a dkron is asked over HTTP.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::http::{self, At, Method};
use super::read::{self, Execution};
use crate::common::protocol::state::{Leader, Member};
use crate::wrapper::state_machine::{DkronView, Runs, Told};

/// More servers than that are refused. serf remembers those that left for a day.
const MOST_SERVERS: usize = 1000;

/// One look at a dkron server, over before `end`. `everybody` gets each member that its serf knows, agents too.
pub fn view(at: impl Into<At>, end: Instant, everybody: &mut dyn FnMut(Member)) -> Told<DkronView> {
    http::told(look(&at.into(), end, everybody))
}

fn look(at: &At, end: Instant, everybody: &mut dyn FnMut(Member)) -> io::Result<DkronView> {
    let leader = leader(at, end)?;
    let leads = read::leads(http::ask(at, Method::Get, "/v1/isleader", end)?.0)?;
    let mut servers = Vec::new();
    members(at, end, &mut |member, serves| {
        if serves {
            // serf lists them in another order each time.
            let at = servers.partition_point(|known: &Member| known.name <= member.name);
            servers.insert(at, member.clone());
        }
        everybody(member);
        if servers.len() > MOST_SERVERS { Err(too_many()) } else { Ok(()) }
    })?;
    Ok(DkronView { leader, leads, members: servers, unhealthy: false })
}

/// Whom it names twice: while it starts and nobody leads, dkron may name itself, since it looks for the member without an address and
/// gives that one its address before the answer is written.
fn leader(at: &At, end: Instant) -> io::Result<Option<Leader>> {
    let ask = || {
        let (status, body) = http::ask(at, Method::Get, "/v1/leader", end)?;
        read::leader(status, &body)
    };
    if ask()?.is_some() { ask() } else { Ok(None) }
}

/// Each member that its serf knows, and whether it is a server.
fn members(at: &At, end: Instant, take: &mut dyn FnMut(Member, bool) -> io::Result<()>) -> io::Result<()> {
    http::each(at, "/v1/members", end, &mut |shown| match read::member(shown)? {
        Some((member, serves)) => take(member, serves),
        None => Ok(()),
    })
}

/// Whether a dkron server knows a leader, and how its serf sees the member `node`.
///
/// # Errors
/// What the sockets say; `InvalidData` for an answer that is not dkron's.
pub fn sees(at: impl Into<At>, node: &str, end: Instant) -> io::Result<(bool, Option<Member>)> {
    let at = &at.into();
    let led = leader(at, end)?.is_some();
    let mut found = None;
    members(at, end, &mut |member, _| {
        found = found.take().or_else(|| (*member.name == *node).then_some(member));
        Ok(())
    })?;
    Ok((led, found))
}

/// Whether a dkron says that it is not well: since 4.1 it does once a plugin has exited. No answer is no such word.
pub fn is_unhealthy(at: &At, end: Instant) -> bool {
    http::ask(at, Method::Get, "/health", end).is_ok_and(|(status, _)| status == 503)
}

/// Counts the runs that execute on `node`, and those that were dispatched until `led_until`.
///
/// dkron asks every other server before it answers, which is slow if one of them is down.
///
/// # Errors
/// A socket error, or `InvalidData` if the answer is not a list of executions.
pub fn busy(at: &At, node: &str, led_until: SystemTime, end: Instant) -> io::Result<Runs> {
    let mut runs = Runs::default();
    http::each(at, "/v1/busy", end, &mut |execution: Execution| {
        runs.local += usize::from(execution.node_name.as_deref() == Some(node));
        runs.dispatched += usize::from(UNIX_EPOCH + Duration::from_nanos(execution.group) <= led_until);
        Ok(())
    })?;
    Ok(runs)
}

/// Makes dkron leave serf and stop raft; it answers when that is done, and runs on.
///
/// # Errors
/// What the sockets say; `Other` where dkron says that it failed.
pub fn leave(at: &At, end: Instant) -> io::Result<()> {
    match http::ask(at, Method::Post, "/v1/leave", end)?.0 {
        200 => Ok(()),
        status => Err(io::Error::other(format!("dkron answers {status}"))),
    }
}

fn too_many() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "too many servers")
}

#[cfg(test)]
mod tests;
