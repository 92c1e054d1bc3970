//! Checks that the sidecar publishes notices as Kubernetes Events. A notice is a log message that the wrapper queues
//! for this purpose.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::wrapper::server::{Reason, RestartCause};
use serde_json::Value;
use test_support::report::{Row, Times};
use test_support::wait::wait_until;

use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::report::RowExt as _;
use crate::server_set::ServerSet;

/// How long to wait for an Event's count to increase. The sidecar updates a count only once a minute.
const COUNT_UPDATE_TIMEOUT: Duration = Duration::from_secs(90);

/// Each notice (a log message that the wrapper queues for the sidecar) becomes an Event on the server's pod, which
/// `kubectl describe` shows. A repeated notice increases the count of its Event, and a notice that is queued during an
/// API server outage is published when the outage ends.
pub fn publishes_notices_as_events(cluster: &Cluster) -> Result<()> {
    let servers = ServerSet::start(cluster, "events")?;
    let server = &servers.members[1];
    let mut delays = Times::default();
    for reason in [
        Reason::WaitingForQuorum { remaining: 1, required: 2 },
        Reason::Restarting(RestartCause::UnseenByPeers),
        Reason::Restarting(RestartCause::EmptyRaft),
    ] {
        let queued_at = Instant::now();
        server.queue_notice(&reason);
        let event = wait_for_event(&servers, &reason)?;
        delays.push(queued_at.elapsed());
        ensure_warning_about_pod(&servers, &server.name, &event).with_context(|| event.to_string())?;
    }
    ensure_kubectl_describe_shows_events(&servers, &server.name)?;

    let crash = Reason::Crashed { code: 1, backoff: Duration::ZERO };
    for _ in 0..3 {
        server.queue_notice(&crash);
    }
    wait_for_event_count(&servers, &crash, 3)?;

    // Make the mock wrapper queue one new message and one repeated message while the API server is unreachable.
    servers.proxy.disconnect();
    let removal = Reason::RemovingSurplus("dkron-4".into());
    server.queue_notice(&removal);
    server.queue_notice(&Reason::Restarting(RestartCause::EmptyRaft));
    thread::sleep(Duration::from_secs(5));
    servers.proxy.restore();
    let event = wait_for_event(&servers, &removal)?;
    ensure!(event["type"] == "Normal", "expected an Event of the type Normal: {event}");
    wait_for_event_count(&servers, &Reason::Restarting(RestartCause::EmptyRaft), 2)?;

    let events = list_events(&servers)?;
    let from_sidecar = events.iter().filter(|event| event["reportingInstance"] == server.name.as_str()).count();
    ensure!(from_sidecar == 5, "expected one Event for each of the 5 reasons: {events:?}");
    Row::new("the wrapper queues a notice", "the pod gets an Event, even after an API server outage")
        .measure("visible in `kubectl` after", &delays)
        .at_most(delays.longest(), Duration::from_secs(5), "publishing an Event")
        .finish()
}

/// Fails unless `kubectl describe` shows three warning Events for the pod `pod_name`: one about a delayed shutdown and
/// two about restarts of dkron. Also fails if it shows the shutdown Event for another pod, `dkron-0`.
fn ensure_kubectl_describe_shows_events(servers: &ServerSet<'_>, pod_name: &str) -> Result<()> {
    let description = servers.namespace.run(&["describe", "pod", pod_name])?.stdout;
    let events_section = description.split("\nEvents:").nth(1).unwrap_or_default();
    for text in [
        "Warning  StopHeld",
        "DKHA-304: shutdown is delayed",
        "Warning  ZombieRestarted",
        "Warning  StallCured",
        "dkron-ha.io/dkron-ha-label-updater",
    ] {
        ensure!(events_section.contains(text), "the Events in kubectl describe lack {text:?}: {description}");
    }
    let other_pod = servers.namespace.run(&["describe", "pod", &servers.members[0].name])?.stdout;
    ensure!(!other_pod.contains("StopHeld"), "the Event is shown for another pod: {other_pod}");
    Ok(())
}

fn list_events(servers: &ServerSet<'_>) -> Result<Vec<Value>> {
    servers.namespace.kubectl.list_json("events.events.k8s.io", &servers.namespace.name)
}

/// Waits for an Event whose note is exactly the message of `reason`, and returns it.
fn wait_for_event(servers: &ServerSet<'_>, reason: &Reason) -> Result<Value> {
    let note = reason.to_string();
    wait_until(&format!("the Event {note:?}"), CONTROLLER_TIMEOUT, || {
        Ok(list_events(servers)?.into_iter().find(|event| event["note"] == note.as_str()))
    })
}

fn wait_for_event_count(servers: &ServerSet<'_>, reason: &Reason, count: u64) -> Result<()> {
    wait_until(&format!("a count of {count} on the Event \"{reason}\""), COUNT_UPDATE_TIMEOUT, || {
        Ok((wait_for_event(servers, reason)?["series"]["count"] == count).then_some(()))
    })
}

/// Fails unless the Event is a warning from and about this pod, with the StatefulSet as its related object.
fn ensure_warning_about_pod(servers: &ServerSet<'_>, pod_name: &str, event: &Value) -> Result<()> {
    let pod = servers.namespace.get("pod", pod_name)?;
    let set = servers.namespace.get("statefulset", "dkron")?;
    ensure!(
        event["regarding"]["uid"] == pod["metadata"]["uid"] && event["regarding"]["kind"] == "Pod",
        "the Event is not about the pod"
    );
    ensure!(
        event["related"]["uid"] == set["metadata"]["uid"] && event["related"]["kind"] == "StatefulSet",
        "the Event's related object is not the StatefulSet"
    );
    ensure!(event["type"] == "Warning", "the Event is not a warning");
    ensure!(event["reportingInstance"] == pod["metadata"]["name"], "the Event's reporting instance is not the pod");
    Ok(())
}
