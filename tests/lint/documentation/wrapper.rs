//! `docs/wrapper.md` tells of everything that a user can meet: codes, variables, paths, files, metrics, and every line of the log.

use std::collections::BTreeSet;
use std::iter::successors;
use std::time::Duration;

use dkron_ha::common::moment::Moment;
use dkron_ha::common::names::{env, path};
use dkron_ha::common::protocol::desired::Desired;
use dkron_ha::common::protocol::desired_file;
use dkron_ha::common::protocol::notices::Notices;
use dkron_ha::common::protocol::state::{Server, State};
use dkron_ha::wrapper::agent::{Saying, Seen};
use dkron_ha::wrapper::notices;
use dkron_ha::wrapper::state_machine::{Cure, Marker, Reason, Why};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{expositions, markdown, read};

fn page() -> String {
    read("docs/wrapper.md")
}

/// One value of every variant. Each arm gives the next example, so a new variant does not compile until it is added here.
fn server_reasons() -> impl Iterator<Item = Reason> {
    let server = |id: &str| Server { id: id.into(), address: "".into(), voter: true };
    successors(Some(Reason::Looking), move |reason| {
        Some(match reason {
            Reason::Looking => Reason::Servers(vec!["dkron-1 (empty)".into()]),
            Reason::Servers(_) => Reason::Members(vec!["dkron-1 (with raft state)".into()]),
            Reason::Members(_) => Reason::Turn("dkron-0".into()),
            Reason::Turn(_) => Reason::NameTaken([10, 0, 0, 7].into()),
            Reason::NameTaken(_) => {
                Reason::DiskOfAnother("dkron-1 has one that was bootstrapped at another time".into())
            }
            Reason::DiskOfAnother(_) => Reason::NoLeader(vec!["dkron-1 (no longer wanted)".into()]),
            Reason::NoLeader(_) => Reason::Starting(Why::Join("dkron-1".into())),
            Reason::Starting(Why::Join(_)) => Reason::Starting(Why::Bootstrap),
            Reason::Starting(Why::Bootstrap) => Reason::Starting(Why::Elect),
            Reason::Starting(Why::Elect) => Reason::Starting(Why::Vote),
            Reason::Starting(Why::Vote) => Reason::Starting(Why::Recover(vec![server("dkron-0"), server("dkron-1")])),
            Reason::Starting(Why::Recover(_)) => Reason::Serves(Duration::from_millis(840)),
            Reason::Serves(_) => Reason::Follows("dkron-1".into()),
            Reason::Follows(_) => Reason::Unlisted("dkron-1".into()),
            Reason::Unlisted(_) => Reason::Apart("dkron-1".into()),
            Reason::Apart(_) => Reason::Unled,
            Reason::Unled => Reason::Died(1, Duration::from_secs(2)),
            Reason::Died(..) => Reason::DiesAlways(1),
            Reason::DiesAlways(_) => Reason::Cured(Cure::Empty),
            Reason::Cured(Cure::Empty) => Reason::Cured(Cure::Stranded),
            Reason::Cured(Cure::Stranded) => Reason::Cured(Cure::Unseen),
            Reason::Cured(Cure::Unseen) => Reason::Cured(Cure::Unhealthy),
            Reason::Cured(Cure::Unhealthy) => Reason::Surplus("dkron-4".into()),
            Reason::Surplus(_) => Reason::Stopping,
            Reason::Stopping => Reason::Holding(1, 2),
            Reason::Holding(..) => Reason::GraceOver,
            Reason::GraceOver => Reason::NobodyStays,
            Reason::NobodyStays => Reason::Silent,
            Reason::Silent => Reason::HandingOver(([10, 0, 0, 8], 6868).into()),
            Reason::HandingOver(_) => Reason::TransferFailed,
            Reason::TransferFailed => Reason::WaitingForRuns(2),
            Reason::WaitingForRuns(_) => Reason::FinishingRuns,
            Reason::FinishingRuns => Reason::Leaving,
            Reason::Leaving => Reason::TakenUpAgain,
            Reason::TakenUpAgain => Reason::Unreachable,
            Reason::Unreachable => Reason::Hung,
            Reason::Hung => Reason::Killing,
            Reason::Killing => Reason::Failed("listing the running jobs", "…".into()),
            Reason::Failed(..) => return None,
        })
    })
}

/// The same for an agent.
fn agent_messages() -> impl Iterator<Item = Saying> {
    successors(Some(Saying::Seen(None)), |message| {
        Some(match message {
            Saying::Seen(None) => Saying::Seen(Some(Duration::from_secs(12))),
            Saying::Seen(Some(_)) => Saying::Unknown,
            Saying::Unknown => Saying::Lost,
            Saying::Lost => Saying::HeldUp(2),
            Saying::HeldUp(_) => Saying::Stopping,
            Saying::Stopping => Saying::Killing,
            Saying::Killing => return None,
        })
    })
}

#[test]
fn the_page_quotes_every_message_of_the_state_machines() {
    let page = page();
    let messages = server_reasons().map(|reason| reason.to_string());
    let messages = messages.chain(agent_messages().map(|message| message.to_string()));
    let missing: Vec<_> = messages.filter(|message| !page.contains(&format!("`{message}`"))).collect();
    assert!(missing.is_empty(), "not in docs/wrapper.md: {missing:#?}");
}

#[test]
fn every_event_has_its_row_and_every_row_its_event() {
    let events = server_reasons().filter_map(|reason| notices::sort(&reason));
    let events: BTreeSet<_> = events
        .map(|event| format!("`{}` {}", event.reason, if event.warning { "Warning" } else { "Normal" }))
        .collect();
    let rows = markdown::table(&page(), "events").expect("the table");
    assert_eq!(rows.iter().map(|row| row[..2].join(" ")).collect::<BTreeSet<_>>(), events);
}

#[test]
fn every_metric_is_on_the_page() {
    let (page, metrics) = (page(), expositions::wrapper());
    let missing: Vec<_> = expositions::names(&metrics).filter(|name| !page.contains(&format!("`{name}`"))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// The examples of JSON on the page, read and written again, are what they were: every field is shown, and none that there is not.
fn same<T: Serialize + DeserializeOwned>(example: &Value) {
    let read: T = serde_json::from_value(example.clone()).expect("an example that can be read");
    assert_eq!(&serde_json::to_value(read).expect("JSON"), example);
}

#[test]
fn the_files_and_the_state_are_shown_as_they_are() {
    let page = page();
    let examples: Vec<&str> = page.split("```json\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let [desired_text, marker, state, member, notices] = examples[..] else { panic!("{} examples", examples.len()) };
    let value = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
    let mut desired = value(desired_text);
    let written = desired.as_object_mut().and_then(|fields| fields.remove("written")).expect("when it was written");
    let boot = written["boot"].as_str().expect("a text");
    desired_file::from_json(desired_text, boot, Moment(u64::MAX)).expect("what the wrapper believes");
    same::<Desired>(&desired);
    same::<Marker>(&value(marker));
    same::<State>(&value(state));
    same::<Notices>(&value(notices));
    same::<Seen>(&value(member));
    let (notices, state) = (value(notices), value(state));
    for field in [&desired, &state, &notices].into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys) {
        let told = page.lines().any(|line| line.starts_with("| `") && line.contains(&format!("`{field}`")));
        assert!(told, "no row tells of {field}");
    }
}

#[test]
fn the_page_names_every_code_variable_and_path() {
    let page = page();
    for code in ["64", "70", "73", "78", "126", "127", "128 + n"] {
        assert!(page.contains(&format!("| {code} |")), "exit code {code}");
    }
    let variables = [
        env::ROLE,
        env::SIZE,
        env::INITIAL_CLUSTER_SIZE,
        env::PEERS,
        env::POD_NAME,
        env::POD_IP,
        env::STATEFULSET_NAMESPACE,
        env::STATEFULSET_NAME,
        env::CLUSTER,
        env::STORAGE,
        env::GRACE,
        env::RUN,
        env::DESIRED,
        env::CLUSTER_DOMAIN,
        env::JOIN,
        env::SERVERS,
        env::LOG_FORMAT,
        env::WRAPPER_PORT,
        env::DKRON_HTTP_PORT,
    ];
    let paths = [
        path::STATE,
        path::NOTICES,
        path::MEMBER,
        path::PROBE_LIVE,
        path::PROBE_READY,
        path::PROBE_START,
        path::METRICS,
    ];
    for name in variables.into_iter().chain(paths).chain([path::RUN, path::DESIRED]) {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
    let metrics = expositions::wrapper();
    let phases = metrics.split("{phase=\"").skip(1).filter_map(|rest| rest.split('"').next());
    for phase in phases.chain(["empty", "state", "unknown"]) {
        assert!(page.contains(&format!("`{phase}`")), "{phase}");
    }
}
