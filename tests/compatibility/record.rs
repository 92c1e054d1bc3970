//! Records the interfaces of dkron-ha at commit 7f75ea3 as fixtures for the compatibility tests. The paths and module
//! names in this file refer to that commit, not to the current source tree.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use test_support::source;

use crate::observe::Build;
use crate::{read, recorded};

#[test]
#[ignore = "rewrites the recorded files; see README.md"]
fn record() {
    let checkout =
        PathBuf::from(std::env::var_os("DKRON_HA_RELEASED").expect("DKRON_HA_RELEASED names a built checkout"));
    let release = Build { programs: checkout.join("target/debug"), checkout };
    write_list("command-line.txt", release.command_line());
    write_list("exit-codes.txt", release.exit_codes());
    write_list("check-json.txt", release.check_json());
    write_list("codes.txt", release.codes());
    write_list("chart-values.txt", release.chart_values());
    write("plain.yaml", &read(release.checkout.join("deploy/example/dkron.yaml")));
    write("injected.yaml", &release.stdout("dkron-ha inject -f deploy/example/dkron.yaml"));
    record_source(&release);
    record_manual(&release);
}

fn record_source(release: &Build) {
    let modules = source::modules(&release.checkout);
    let names = modules.iter().find(|module| module.name == "crate::contract").expect("the module of shared names");
    // Record the module's string literals as names, except those that contain a space. The exception filters out doc
    // comments, which are parsed as string literals too.
    write_list("names.txt", names.strings.iter().filter(|name| !name.is_empty() && !name.contains(' ')));
    let contract = read(release.checkout.join("src/contract.rs"));
    write_list("ports.txt", contract.lines().filter_map(|line| line.split_once(": u16 = ")?.1.strip_suffix(';')));
    let logs = |module: &&source::Module| module.uses("tracing");
    write_list(
        "log-targets.txt",
        modules.iter().filter(logs).map(|module| module.name.replacen("crate", "dkron_ha", 1)),
    );
}

/// Records the release's annotations, metrics, Event reasons and JSON examples from its documentation. That source is
/// reliable, because the release's own tests checked the annotations, metrics, wrapper Events and JSON examples there
/// against its binaries.
fn record_manual(release: &Build) {
    let page = |name: &str| read(release.checkout.join("docs").join(name));
    let (reference, wrapper, operations) = (page("reference.md"), page("wrapper.md"), page("operations.md"));
    let annotations = first_column(&reference, "| name | allowed |").map(|name| format!("dkron-ha.io/{name}"));
    write_list("annotations.txt", annotations);
    write_list("metrics.txt", first_column(&reference, "| metric of").chain(first_column(&wrapper, "| metric |")));
    let events = first_column(&wrapper, "| reason | type |").chain(first_column(&operations, "| reason | means |"));
    write_list("event-reasons.txt", events);
    let examples = wrapper.split("```json\n").skip(1).filter_map(|rest| rest.split("```").next());
    for (name, example) in ["desired", "dkron-ha", "state", "member", "notices"].into_iter().zip(examples) {
        write(&format!("{name}.json"), example);
    }
}

/// The names in backticks in the first column of every table whose header starts with `header`.
fn first_column<'a>(page: &'a str, header: &'a str) -> impl Iterator<Item = &'a str> {
    let rows =
        page.split("\n\n").filter(move |block| block.starts_with(header)).flat_map(|table| table.lines().skip(2));
    rows.filter_map(|row| row.split('|').nth(1)).flat_map(|cell| cell.split('`').skip(1).step_by(2))
}

fn write_list(file: &str, entries: impl IntoIterator<Item = impl AsRef<str>>) {
    let sorted: BTreeSet<_> = entries.into_iter().map(|entry| format!("{}\n", entry.as_ref())).collect();
    write(file, &sorted.into_iter().collect::<String>());
}

fn write(file: &str, text: &str) {
    fs::write(recorded(file), text).expect("a recorded file");
}
