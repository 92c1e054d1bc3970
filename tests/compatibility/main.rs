//! Checks that every interface that users of a dkron-ha release depend on still exists, and that the data that the
//! release stored can still be read.
//!
//! The expected interfaces and data are in `tests/fixtures/releases`, and each test checks every release that has its
//! file. The recorded files must never be edited to make a test pass. `README.md` explains how they are made.

#![allow(clippy::expect_used, clippy::panic, reason = "test helpers fail by panicking")]

mod catch_up;
mod evidence;
mod first_release;
mod job_restore;
mod missed_runs;
mod observe;
mod record;
mod stored_data;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use dkron_ha::common::config::options::TABLE;
use dkron_ha::common::names::port;
use serde::de::DeserializeOwned;
use test_support::source;

use observe::Build;

/// Parsing the source takes seconds.
static MODULES: LazyLock<Vec<source::Module>> = LazyLock::new(|| source::modules(&Build::current().checkout));

fn fixture(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/releases").join(path)
}

/// The file of this name from each release that has one. The first release has its own tests, in [`first_release`].
fn recorded(name: &str) -> Vec<PathBuf> {
    let releases = fs::read_dir(fixture("")).expect("a directory").map(|entry| entry.expect("an entry").path());
    let later = releases.filter(|release| !release.ends_with("43cc76b"));
    let files: Vec<_> = later.map(|release| release.join(name)).filter(|file| file.exists()).collect();
    assert!(!files.is_empty(), "no release has {name}");
    files
}

fn read_json<T: DeserializeOwned>(file: impl AsRef<Path>) -> T {
    serde_json::from_str(&read(&file)).unwrap_or_else(|error| panic!("{}: {error}", file.as_ref().display()))
}

fn read(file: impl AsRef<Path>) -> String {
    fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.as_ref().display()))
}

/// The lines of a list such as `codes.txt`, from all releases.
fn released(list: &str) -> BTreeSet<String> {
    let texts: Vec<_> = recorded(list).iter().map(read).collect();
    assert!(texts.iter().all(|text| !text.is_empty()), "{list} is empty");
    texts.iter().flat_map(|text| text.lines()).map(str::to_owned).collect()
}

#[track_caller]
fn assert_nothing_removed(list: &str, current: impl IntoIterator<Item = String>) {
    let current: BTreeSet<_> = current.into_iter().collect();
    let removed: Vec<_> = released(list).into_iter().filter(|line| !current.contains(line)).collect();
    assert!(removed.is_empty(), "users of the release depend on these entries of {list}: {removed:#?}");
}

#[test]
fn commands_flags_and_their_variables() {
    assert_nothing_removed("command-line.txt", Build::current().command_line());
}

#[test]
fn exit_codes() {
    assert_nothing_removed("exit-codes.txt", Build::current().exit_codes());
}

#[test]
fn json_output_of_check() {
    assert_nothing_removed("check-json.txt", Build::current().check_json());
}

/// A line has the documented keys and values of one type. Some type must still have them all, whatever its name in Rust.
#[test]
fn json_keys_and_values() {
    let types: Vec<_> = MODULES.iter().flat_map(|module| &module.json_types).collect();
    let still_exists = |line: &String| {
        // In the wrapper's state, the key `complete` was always false.
        let is_state = line.contains("canDispatch");
        let keys = || line.split(' ').filter(|name| !(is_state && *name == "complete"));
        types.iter().any(|names| keys().all(|name| names.contains(name)))
    };
    assert_nothing_removed("json-keys.txt", released("json-keys.txt").into_iter().filter(still_exists));
}

#[test]
fn alerts() {
    assert_nothing_removed("alerts.txt", Build::current().alerts());
}

#[test]
fn error_codes() {
    assert_nothing_removed("codes.txt", Build::current().codes());
}

#[test]
fn chart_values() {
    assert_nothing_removed("chart-values.txt", Build::current().chart_values());
}

#[test]
fn annotations_that_users_set() {
    assert_nothing_removed("annotations.txt", TABLE.iter().map(|row| format!("dkron-ha.io/{}", row.name)));
}

#[test]
fn default_ports() {
    let ports =
        [port::WEBHOOK, port::ADMIN, port::WRAPPER, port::SIDECAR, port::DKRON_HTTP, port::DKRON_RPC, port::DKRON_SERF];
    assert_nothing_removed("ports.txt", ports.map(|port| port.to_string()));
}

/// A label that asked for what is now the default, and is still accepted; and a role that 0.9.0 has removed.
const RETIRED_NAMES: [&str; 2] = ["dkron-ha.io/allow-backup-access", "dkron-ha-server-no-patch"];

#[test]
fn labels_variables_routes_and_object_names() {
    assert_nothing_removed("names.txt", names_in_use().chain(RETIRED_NAMES.map(String::from)));
}

/// Only 0.8.0 and older releases publish these.
const RETIRED_EVENTS: [&str; 2] = ["AccountReplaced", "VotersDropped"];

#[test]
fn event_reasons() {
    assert_nothing_removed("event-reasons.txt", strings_beside_events().chain(RETIRED_EVENTS.map(String::from)));
}

#[test]
fn explanations_of_events_and_alerts() {
    let events = released("event-reasons.txt").into_iter().filter(|name| !RETIRED_EVENTS.contains(&name.as_str()));
    for name in events.chain(released("alerts.txt")) {
        let explanation = Build::current().stdout(&format!("dkron-ha explain {name}"));
        assert!(explanation.starts_with(&format!("{name}: ")), "{name}: {explanation}");
    }
}

/// The binaries cannot list their labels, routes and object names. A name counts if `common::names` defines it and the
/// program refers to that constant. A variable may also be defined where it is read.
fn names_in_use() -> impl Iterator<Item = String> {
    let (shared, others): (Vec<_>, Vec<_>) = MODULES.iter().partition(|module| module.name == "crate::common::names");
    let mut names = shared[0].strings.clone();
    let text = read(Build::current().checkout.join("src/common/names.rs"));
    let code: Vec<_> = text.lines().map(str::trim).filter(|line| !line.starts_with("//")).collect();
    let is_used = |constant: &str| {
        let is_imported =
            others.iter().flat_map(|module| &module.references).any(|path| path.ends_with(&format!("::{constant}")));
        let words = code.iter().flat_map(|line| line.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
        is_imported || words.filter(|word| *word == constant).count() > 1
    };
    let definitions = code.iter().filter_map(|line| line.strip_prefix("pub const ")?.split_once(": &str = \""));
    let (used, unused): (Vec<_>, Vec<_>) = definitions.partition(|(constant, _)| is_used(constant));
    for (_, value) in unused.iter().filter(|(_, value)| used.iter().all(|(_, other)| other != value)) {
        names.remove(value.trim_end_matches("\";"));
    }
    let variables = others.iter().flat_map(|module| &module.strings).filter(|text| text.starts_with("DKRON_HA_"));
    names.extend(variables.cloned());
    // The manifests in `deploy` name some objects by themselves.
    let manifests = Build::current().stdout("dkron-ha manifests --guard=deny");
    names.extend(manifests.lines().filter_map(|line| line.strip_prefix("  name: ")).map(String::from));
    names.into_iter()
}

/// Nor can they list their Events. A reason counts if it is a string in a module that handles Events.
fn strings_beside_events() -> impl Iterator<Item = String> {
    let handles_events = |module: &&source::Module| {
        let is_named_so = ["events", "notices", "findings"].iter().any(|name| module.name.ends_with(name));
        is_named_so || module.references.iter().any(|path| path.contains("Event"))
    };
    MODULES.iter().filter(handles_events).flat_map(|module| module.strings.iter().cloned())
}
