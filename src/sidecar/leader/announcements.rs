//! Tells the agents in the namespace where the leader is.
//!
//! An agent's wrapper has no Kubernetes client, may be unable to resolve names, and may have been injected before its
//! cluster existed. So the leader's sidecar sends it the leader's address. It does not decide which agents belong to this
//! cluster: only their wrappers know dkron's join settings.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::Method;
use k8s_openapi::jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::context::Context;
use crate::health::PodSummary;
use crate::sidecar::wrapper_client;

/// The first announcement to an agent is repeated after this time. The interval then doubles, up to [`MAX_INTERVAL`].
const FIRST_INTERVAL: Duration = Duration::from_secs(2);

const MAX_INTERVAL: Duration = Duration::from_secs(60);

const CONCURRENT_REQUESTS: usize = 8;

/// Changes of pods come in bursts, and this delay lets one round of announcements cover a whole burst.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(200);

/// One start of an agent's container.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Agent {
    ip: IpAddr,
    running_since: Option<Timestamp>,
}

struct NextAnnouncement {
    at: Instant,
    interval: Duration,
}

type Schedule = BTreeMap<Agent, NextAnnouncement>;

/// Announces this pod whenever its dkron leads, forever.
pub async fn run(context: &Context, mut is_leader: watch::Receiver<bool>) {
    while is_leader.wait_for(|leads| *leads).await.is_ok() {
        tokio::select! {
            () = announce_repeatedly(context) => {}
            _ = is_leader.wait_for(|leads| !leads) => {}
        }
    }
}

/// A new agent hears of the leader at once, because it may have no other way to join. One that cannot be reached is
/// skipped until its next turn.
async fn announce_repeatedly(context: &Context) {
    let mut changes = context.pods.changes();
    let mut schedule = Schedule::new();
    loop {
        let own_pod = context.snapshots.borrow().as_ref().and_then(|snapshot| snapshot.announcement.clone());
        let Some((own_pod, pods)) = own_pod.zip(context.pods.list(&context.config.namespace)) else {
            sleep(context.config.timing.retry_delay).await;
            continue;
        };
        let now = Instant::now();
        schedule = schedule_for(&pods, schedule, now);
        let due = take_due(&mut schedule, now);
        let path = own_pod.to_request_path();
        let send = |ip| wrapper_client::request(&context.config, ip, Method::POST, &path).map(drop);
        stream::iter(due).for_each_concurrent(CONCURRENT_REQUESTS, send).await;
        tokio::select! {
            () = sleep_until(schedule.values().map(|next| next.at).min().unwrap_or(now + MAX_INTERVAL)) => {}
            _ = changes.changed() => {}
        }
        sleep(DEBOUNCE_DELAY).await;
    }
}

/// Returns the schedule of the agents among `pods`. Those in the `old` one keep their turn, and the others are due now.
fn schedule_for(pods: &[PodSummary], mut old: Schedule, now: Instant) -> Schedule {
    let mut schedule = Schedule::new();
    for pod in pods {
        let Some(ip) = agent_address(pod) else { continue };
        let agent = Agent { ip, running_since: pod.running_since };
        let next = old.remove(&agent).unwrap_or(NextAnnouncement { at: now, interval: FIRST_INTERVAL });
        schedule.insert(agent, next);
    }
    schedule
}

/// Returns the addresses of the agents whose turn has come, and schedules their next turn.
fn take_due(schedule: &mut Schedule, now: Instant) -> Vec<IpAddr> {
    let mut due = Vec::new();
    for (agent, next) in schedule.iter_mut().filter(|(_, next)| next.at <= now) {
        *next = NextAnnouncement { at: now + next.interval, interval: MAX_INTERVAL.min(next.interval * 2) };
        due.push(agent.ip);
    }
    due
}

/// The address of an agent's wrapper, if the agent is running and its wrapper listens. Otherwise the port may belong to
/// another program.
fn agent_address(pod: &PodSummary) -> Option<IpAddr> {
    let is_listening_agent = !pod.is_server && pod.running_since.is_some() && pod.wrapper_port.is_some();
    if is_listening_agent { pod.ips.first().copied() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contacts_only_a_running_agent_whose_wrapper_listens() {
        let ip = IpAddr::from([10, 0, 0, 9]);
        let running_since = Some(Timestamp::UNIX_EPOCH);
        let agent = PodSummary { ips: vec![ip], running_since, wrapper_port: Some(8947), ..PodSummary::default() };
        assert_eq!(agent_address(&agent), Some(ip));
        assert_eq!(agent_address(&PodSummary { wrapper_port: None, ..agent.clone() }), None);
        assert_eq!(agent_address(&PodSummary { running_since: None, ..agent.clone() }), None);
        assert_eq!(agent_address(&PodSummary { is_server: true, ..agent }), None);
    }
}
