//! Records the interfaces of a release as fixtures. The script `record` builds the release and calls this.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use test_support::source;

use crate::observe::Build;
use crate::read;

/// The pages that `dkron-ha explain` prints from.
const EXPLAINED_PAGES: [&str; 2] = ["codes.md", "monitoring.md"];

/// The pages that list a release's names.
const NAMING_PAGES: [&str; 4] = ["reference.md", "internals/interfaces.md", "internals/wrapper.md", "monitoring.md"];

/// The name of each recorded example from `wrapper.md`, and the heading above it.
const JSON_EXAMPLES: [[&str; 2]; 6] = [
    ["desired", "`desired.json`"],
    ["dkron-ha", "The marker file"],
    ["state", "`/v1/state`"],
    ["member", "`/v1/member/`"],
    ["diagnosis", "`/v1/diagnosis`"],
    ["notices", "Events"],
];

#[test]
#[ignore = "rewrites the recorded files; see README.md"]
fn record() {
    // The archive is in `target/image` of the release's checkout.
    let checkout = directory("DKRON_HA_PREVIOUS_IMAGE_TAR").ancestors().nth(3).expect("a checkout").to_owned();
    let release = Build { programs: checkout.join("target/image/amd64"), checkout };
    write_list("command-line.txt", release.command_line());
    write_list("exit-codes.txt", release.exit_codes());
    write_list("check-json.txt", release.check_json());
    write_list("codes.txt", release.codes());
    write_list("alerts.txt", release.alerts());
    write_list("chart-values.txt", release.chart_values());
    fs::write(release.checkout.join("target/pod.yaml"), include_str!("pod.yaml")).expect("a manifest");
    for [suffix, manifest] in [["", "deploy/example/dkron.yaml"], ["-pod", "target/pod.yaml"]] {
        write(&format!("plain{suffix}.yaml"), &read(release.checkout.join(manifest)));
        write(&format!("injected{suffix}.yaml"), &release.stdout(&format!("dkron-ha inject -f {manifest}")));
    }
    record_source(&release);
    record_manual(&release);
    record_links(&release);
}

fn record_source(release: &Build) {
    let modules = source::modules(&release.checkout);
    let shared = modules.iter().find(|module| module.name == "crate::common::names").expect("the shared names");
    let is_variable = |name: &&String| name.starts_with("DKRON_HA_");
    let names = modules.iter().flat_map(|module| &module.strings).filter(is_variable).chain(&shared.strings);
    write_list("names.txt", names.filter(|name| !name.is_empty() && !name.contains([' ', '{'])));
    let names = read(release.checkout.join("src/common/names.rs"));
    write_list("ports.txt", names.lines().filter_map(|line| line.split_once(": u16 = ")?.1.strip_suffix(';')));

    let manual = NAMING_PAGES.map(|name| page(release, name)).concat();
    let help = ["status", "jobs-list", "jobs-missed"].map(|name| page(release, &format!("help/{name}.txt"))).concat();
    let code = manual.split('`').skip(1).step_by(2).chain([&*help]);
    let documented: BTreeSet<_> =
        code.flat_map(|code| code.split(|c: char| !c.is_alphanumeric() && c != '-')).collect();
    // These modules serialize the objects of Kubernetes.
    let is_foreign = |name| ["crate::injection", "crate::common::k8s"].iter().any(|part| source::is_within(name, part));
    let types = modules.iter().filter(|module| !is_foreign(&module.name)).flat_map(|module| &module.json_types);
    let lines = types.map(|names| {
        names.iter().map(String::as_str).filter(|name| documented.contains(name)).collect::<Vec<_>>().join(" ")
    });
    write_list("json-keys.txt", lines.filter(|line| !line.is_empty()));
}

/// Records the release's annotations, metrics, Event reasons and JSON examples from its documentation. That source is
/// reliable, because the release's own tests checked the annotations, metrics, wrapper Events and JSON examples there
/// against its binaries.
fn record_manual(release: &Build) {
    let manual = NAMING_PAGES.map(|name| page(release, name)).join("\n");
    let annotations = first_column(&manual, "| name | allowed values |").map(|name| format!("dkron-ha.io/{name}"));
    write_list("annotations.txt", annotations);
    write_list("metrics.txt", first_column(&manual, "| metric |"));
    write_list("event-reasons.txt", first_column(&manual, "| reason |"));
    let wrapper = page(release, "internals/wrapper.md");
    for [name, heading] in JSON_EXAMPLES {
        let section = wrapper.split_once(&format!("# {heading}\n")).map(|(_, section)| section);
        let example = section.and_then(|section| section.split_once("```json\n")?.1.split("```").next());
        write(&format!("{name}.json"), example.unwrap_or_else(|| panic!("wrapper.md has no example for {name}")));
    }
}

/// Records the links that `explain` can print, relative to `docs`.
fn record_links(release: &Build) {
    let mut links = Vec::new();
    for name in EXPLAINED_PAGES {
        let text = page(release, name);
        let is_printed =
            |block: &&str| name == "codes.md" || block.starts_with("| reason |") || block.starts_with("| alert |");
        let blocks = text.split("\n\n").filter(is_printed).filter_map(|block| block.split(" [Example]").next());
        let targets = blocks.flat_map(|block| block.split("](").skip(1)).filter_map(|rest| rest.split(')').next());
        let with_page = |target: &str| if target.starts_with('#') { format!("{name}{target}") } else { target.into() };
        links.extend(targets.filter(|target| !target.contains("://")).map(with_page));
    }
    write_list("links.txt", links);
}

fn page(release: &Build, name: &str) -> String {
    read(release.checkout.join("docs").join(name))
}

fn directory(variable: &str) -> PathBuf {
    std::env::var_os(variable).expect("run tests/compatibility/record").into()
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
    assert!(!text.is_empty(), "found nothing for {file}");
    fs::write(directory("DKRON_HA_RECORD").join(file), text).expect("a recorded file");
}
