//! Checks that the documentation covers the wrapper's exit codes, variables, routes, files, metrics, Events and messages.

use std::collections::BTreeSet;
use std::iter::successors;
use std::time::Duration;

use dkron_ha::common::moment::Moment;
use dkron_ha::common::names::{env, path};
use dkron_ha::common::protocol::desired::DesiredState;
use dkron_ha::common::protocol::desired::ScaleUp;
use dkron_ha::common::protocol::desired_file;
use dkron_ha::common::protocol::diagnosis::{Diagnosis, VolumeFault};
use dkron_ha::common::protocol::notices::{AsEvent as _, Notices};
use dkron_ha::common::protocol::run_log::RunLog;
use dkron_ha::common::protocol::state::WrapperState;
use dkron_ha::wrapper::agent::{AgentMessage, MemberReport};
use dkron_ha::wrapper::model::Fault;
use dkron_ha::wrapper::server::{Marker, Reason, RestartCause, StartMode, StateFault};
use dkron_ha::wrapper::unmanaged::UnmanagedServer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use test_support::markdown;

use crate::{expositions, read};

fn page() -> String {
    read("docs/internals/wrapper.md")
}

/// Returns an example of every variant of `Reason`. Each arm of an exhaustive `match` gives the next example, so a new
/// variant does not compile until it is added here.
#[allow(clippy::too_many_lines, reason = "one exhaustive match makes the compiler ask for every new message")]
fn server_reasons() -> impl Iterator<Item = Reason> {
    successors(Some(Reason::DiscoveringPeers), move |reason| {
        Some(match reason {
            Reason::DiscoveringPeers => Reason::WaitingForServers(vec!["dkron-1 (empty disk)".into()]),
            Reason::WaitingForServers(_) => Reason::WaitingForMembers(vec!["dkron-1 (has Raft state)".into()]),
            Reason::WaitingForMembers(_) => Reason::WaitingForFirstServer("dkron-0".into()),
            Reason::WaitingForFirstServer(_) => Reason::NameConflict([10, 0, 0, 7].into()),
            Reason::NameConflict(_) => Reason::AddressConflict("dkron-2".into()),
            Reason::AddressConflict(_) => Reason::ForeignRaftState("…".into()),
            Reason::ForeignRaftState(_) => Reason::NoLeader(vec!["dkron-1 (scaled away)".into()]),
            Reason::NoLeader(_) => Reason::ScaledBelowQuorum(ScaleUp {
                namespace: "billing".into(),
                set: "dkron".into(),
                current: 1,
                required: 3,
            }),
            Reason::ScaledBelowQuorum(_) => Reason::Starting(StartMode::Join("dkron-1".into())),
            Reason::Starting(StartMode::Join(_)) => Reason::Starting(StartMode::Bootstrap),
            Reason::Starting(StartMode::Bootstrap) => Reason::Starting(StartMode::Elect),
            Reason::Starting(StartMode::Elect) => Reason::Starting(StartMode::Vote),
            Reason::Starting(StartMode::Vote) => Reason::AddressesReplaced,
            Reason::AddressesReplaced => Reason::AddressTaken { ip: [10, 0, 0, 7].into(), error: "…".into() },
            Reason::AddressTaken { .. } => Reason::AddressesKept("…".into()),
            Reason::AddressesKept(_) => Reason::ApiUp(Duration::from_millis(840)),
            Reason::ApiUp(_) => Reason::ApplyingLog,
            Reason::ApplyingLog => Reason::LogReplayTimedOut,
            Reason::LogReplayTimedOut => Reason::ActiveVoter("dkron-1".into()),
            Reason::ActiveVoter(_) => Reason::NotInRaft("dkron-1".into()),
            Reason::NotInRaft(_) => Reason::NotFollowingLeader("dkron-1".into()),
            Reason::NotFollowingLeader(_) => Reason::StillNotFollowing("dkron-1".into()),
            Reason::StillNotFollowing(_) => Reason::WaitingForElection,
            Reason::WaitingForElection => Reason::Crashed { code: 1, backoff: Duration::from_secs(2) },
            Reason::Crashed { .. } => Reason::CrashLooping(1),
            Reason::CrashLooping(_) => Reason::StartFailed(1),
            Reason::StartFailed(_) => Reason::FilesUnwritable("…".into()),
            Reason::FilesUnwritable(_) => Reason::Restarting(RestartCause::EmptyRaft),
            Reason::Restarting(RestartCause::EmptyRaft) => Reason::Restarting(RestartCause::OutdatedAddress),
            Reason::Restarting(RestartCause::OutdatedAddress) => Reason::Restarting(RestartCause::UnseenByPeers),
            Reason::Restarting(RestartCause::UnseenByPeers) => Reason::Restarting(RestartCause::NotFollowing),
            Reason::Restarting(RestartCause::NotFollowing) => Reason::RemovedToRejoin,
            Reason::RemovedToRejoin => Reason::Restarting(RestartCause::Unhealthy),
            Reason::Restarting(RestartCause::Unhealthy) => Reason::StateCorrupt("invalid database".into()),
            Reason::StateCorrupt(_) => Reason::StateReset(StateFault::Corrupt),
            Reason::StateReset(StateFault::Corrupt) => Reason::SnapshotMerged,
            Reason::SnapshotMerged => Reason::Restarting(RestartCause::MergedSnapshot),
            Reason::Restarting(RestartCause::MergedSnapshot) => Reason::StateReset(StateFault::MergedSnapshot),
            Reason::StateReset(StateFault::MergedSnapshot) => Reason::VolumeUnusable(VolumeFault::Full),
            Reason::VolumeUnusable(VolumeFault::Full) => Reason::VolumeUnusable(VolumeFault::ReadOnly),
            Reason::VolumeUnusable(VolumeFault::ReadOnly) => Reason::RemovingSurplus("dkron-4".into()),
            Reason::RemovingSurplus(_) => Reason::Stopping,
            Reason::Stopping => Reason::WaitingForQuorum { remaining: 1, required: 2 },
            Reason::WaitingForQuorum { .. } => Reason::StopForced,
            Reason::StopForced => Reason::NoServerRemains,
            Reason::NoServerRemains => Reason::CannotLeave,
            Reason::CannotLeave => Reason::StillWaiting("the Raft configuration"),
            Reason::StillWaiting(_) => Reason::WaitingForSuccessor,
            Reason::WaitingForSuccessor => Reason::TransferringLeadership(([10, 0, 0, 8], 6868).into()),
            Reason::TransferringLeadership(_) => Reason::TransferFailed,
            Reason::TransferFailed => Reason::WaitingForRuns(2),
            Reason::WaitingForRuns(_) => Reason::WaitingForAgent("worker-0".into()),
            Reason::WaitingForAgent(_) => Reason::RunsAbandoned(vec!["send-invoices".into()]),
            Reason::RunsAbandoned(_) => Reason::FinishingRuns,
            Reason::FinishingRuns => Reason::Leaving,
            Reason::Leaving => Reason::ReaddedWhileLeaving,
            Reason::ReaddedWhileLeaving => Reason::ApiUnreachable,
            Reason::ApiUnreachable => Reason::Hung,
            Reason::Hung => Reason::Killing,
            Reason::Killing => Reason::RequestFailed { operation: "listing the running jobs", error: "…".into() },
            Reason::RequestFailed { .. } => Reason::CrashedUnderCommand,
            Reason::CrashedUnderCommand => Reason::ReplacedUnprepared,
            Reason::ReplacedUnprepared => Reason::Fault(Fault::AllCutOff),
            Reason::Fault(Fault::AllCutOff) => Reason::Fault(Fault::NotRunning),
            Reason::Fault(Fault::NotRunning) => Reason::Fault(Fault::NameTaken("dkron-0".into())),
            Reason::Fault(Fault::NameTaken(_)) => Reason::Fault(Fault::ProxyBlocks {
                proxy: "HTTPS_PROXY",
                exemption: "NO_PROXY",
                address: "10.0.0.7:6868".into(),
            }),
            Reason::Fault(_) => return None,
        })
    })
}

#[test]
fn the_wrapper_has_every_listed_message() {
    let messages = server_reasons().map(|reason| reason.to_string());
    let messages: Vec<_> = messages.chain([AgentMessage::SeenByServers(None).to_string()]).collect();
    for row in markdown::table(&page(), "messages").expect("the table") {
        assert!(messages.iter().any(|message| row[0] == format!("`{message}`")), "there is no message {}", row[0]);
    }
}

#[test]
fn every_event_has_its_row_and_every_row_its_event() {
    let events = server_reasons().filter_map(|reason| reason.as_event());
    let events: BTreeSet<_> = events
        .chain(UnmanagedServer::AdmittedAsAgent.as_event())
        .map(|event| format!("`{}` {}", event.reason, if event.is_warning { "Warning" } else { "Normal" }))
        .collect();
    let rows = markdown::table(&read("docs/monitoring.md"), "events").expect("the table");
    assert_eq!(rows.iter().map(|row| row[..2].join(" ")).collect::<BTreeSet<_>>(), events);
}

#[test]
fn every_metric_is_on_the_page() {
    let (page, metrics) = (read("docs/monitoring.md"), expositions::wrapper());
    let missing: Vec<_> = expositions::names(&metrics).filter(|name| !page.contains(&format!("`{name}`"))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Asserts that parsing a JSON example from the manual as `T` and serializing it again does not change it. That proves
/// that the example has every field of `T` and no unknown field.
fn assert_round_trip<T: Serialize + DeserializeOwned>(example: &Value) {
    let read: T = serde_json::from_value(example.clone()).expect("an example that can be read");
    assert_eq!(&serde_json::to_value(read).expect("JSON"), example);
}

#[test]
fn the_json_examples_match_the_types() {
    let page = page();
    let examples: Vec<&str> = page.split("```json\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let [desired_text, marker, state, member, run_log, diagnosis, notices] = examples[..] else {
        panic!("{} examples", examples.len())
    };
    let value = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
    let mut desired = value(desired_text);
    let written = desired.as_object_mut().and_then(|fields| fields.remove("written")).expect("when it was written");
    let boot = written["boot"].as_str().expect("a text");
    desired_file::from_json(desired_text, boot, Moment(u64::MAX)).expect("a valid desired.json");
    assert_round_trip::<DesiredState>(&desired);
    assert_round_trip::<RunLog>(&value(run_log));
    assert_round_trip::<Marker>(&value(marker));
    assert_round_trip::<WrapperState>(&value(state));
    assert_round_trip::<Notices>(&value(notices));
    assert_round_trip::<MemberReport>(&value(member));
    assert_round_trip::<Diagnosis>(&value(diagnosis));
}

#[test]
fn the_pages_name_every_code_variable_and_path() {
    let others = ["docs/internals/interfaces.md", "docs/internals/lifecycle.md"];
    let page = page() + &others.map(read).concat();
    for code in ["64", "70", "73", "78", "126", "127", "128 + n"] {
        assert!(page.contains(&format!("| {code} |")), "exit code {code}");
    }
    let variables = [
        env::ROLE,
        env::SIZE_OVERRIDE,
        env::INITIAL_CLUSTER_SIZE,
        env::PEERS,
        env::POD_NAME,
        env::POD_IP,
        env::STATEFULSET_NAMESPACE,
        env::STATEFULSET_NAME,
        env::CLUSTER,
        env::STORAGE,
        env::GRACE,
        env::RUN_DIR,
        env::DESIRED_FILE,
        env::CLUSTER_DOMAIN,
        env::DEFAULT_JOIN,
        env::SERVERS_HOST,
        env::SERVER_LABELS,
        env::LOG_FORMAT,
        env::WRAPPER_PORT,
        env::DKRON_HTTP_PORT,
    ];
    let paths = [
        path::STATE,
        path::NOTICES,
        path::MEMBER,
        path::ANNOUNCE,
        path::PROBE_LIVE,
        path::PROBE_READY,
        path::PROBE_START,
        path::METRICS,
    ];
    for name in variables.into_iter().chain(paths).chain([path::RUN_DIR, path::DESIRED_FILE]) {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
    let metrics = expositions::wrapper();
    let phases = metrics.split("{phase=\"").skip(1).filter_map(|rest| rest.split('"').next());
    for phase in phases.chain(["empty", "state", "unknown"]) {
        assert!(page.contains(&format!("`{phase}`")), "{phase}");
    }
}
