//! What the documentation says is what the program does: codes, options, names, examples, links.

mod codes;
#[path = "../../support/expositions.rs"]
mod expositions;
#[path = "../../support/markdown.rs"]
mod markdown;
mod reference;
mod wrapper;

use dkron_ha::common::config::options::TABLE;
use dkron_ha::common::diagnostics::{self, Code};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(file: impl AsRef<Path>) -> String {
    let file = root().join(file);
    fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// All files with an ending below a folder of the repository, what is built and what is hidden left out.
fn files(folder: &str, ending: &str) -> Vec<PathBuf> {
    let (mut found, mut folders) = (Vec::new(), vec![root().join(folder)]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            let name = path.file_name().expect("a name").to_string_lossy().into_owned();
            if path.is_dir() && name != "target" && !name.starts_with('.') {
                folders.push(path);
            } else if path.is_file() && name.ends_with(ending) {
                found.push(path);
            }
        }
    }
    found.sort();
    assert!(!found.is_empty(), "no *{ending} in {folder}");
    found
}

/// A file of Rust without its comments and its tests.
fn program(text: &str) -> String {
    let program = text.split("#[cfg(test)]\nmod ").next().expect("a first part");
    program.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// A Markdown text without what stands between fences.
fn prose(text: &str) -> String {
    text.split("\n```").step_by(2).collect()
}

/// The targets of the links in a Markdown text.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

/// Texts between double quotes.
fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('"').skip(1).step_by(2)
}

/// Whether `text` holds `name`, and not as a part of a longer one.
fn mentions(text: &str, name: &str) -> bool {
    let joins = |c: char| c.is_alphanumeric() || "_-/".contains(c);
    text.match_indices(name).any(|(at, _)| {
        let before = text[..at].chars().next_back().is_some_and(|c| joins(c) || c == '.');
        let after = text[at + name.len()..].chars().next().is_some_and(joins);
        !before && !after
    })
}

/// Every place where `start` occurs, with what follows it as long as `goes_on`.
fn words<'t>(text: &'t str, start: &'t str, goes_on: fn(char) -> bool) -> impl Iterator<Item = &'t str> {
    text.match_indices(start).map(move |(at, _)| {
        let rest = &text[at + start.len()..];
        let length = rest.find(|c| !goes_on(c)).unwrap_or(rest.len());
        &text[at..at + start.len() + length]
    })
}

#[test]
fn every_shared_name_is_in_the_reference() {
    let page = read("docs/reference.md");
    let source = program(&read("src/common/names.rs"));
    let mut names: Vec<&str> = source.lines().flat_map(quoted).collect();
    let ports = source.lines().filter_map(|line| line.split_once(": u16 = ")?.1.strip_suffix(';'));
    names.extend(ports);
    assert!(names.len() > 50, "only {names:?}");
    let missing: Vec<_> = names.iter().filter(|name| **name != "dkron-ha.io" && !mentions(&page, name)).collect();
    assert!(missing.is_empty(), "src/common/names.rs has, docs/reference.md has not: {missing:?}");
}

#[test]
fn names_in_the_documentation_exist() {
    let contract = program(&read("src/common/names.rs"));
    let source: String =
        [files("src", ".rs"), files("tests", ".rs"), files("tests", "run")].into_iter().flatten().map(read).collect();
    let variables: Vec<String> = TABLE.iter().map(dkron_ha::common::config::options::Row::variable).collect();
    for file in files("", ".md") {
        let text = prose(&read(&file));
        for name in words(&text, "dkron-ha.io/", |c| c.is_ascii_lowercase() || c == '-') {
            let short = name.trim_start_matches("dkron-ha.io/");
            let known = short.is_empty() || TABLE.iter().any(|row| row.name == short);
            assert!(known || contract.contains(&format!("{name}\"")), "{}: {name}", file.display());
        }
        for name in
            words(&text, "DKRON_HA_", |c| c.is_ascii_uppercase() || c == '_').filter(|name| !name.ends_with('_'))
        {
            let known = variables.iter().any(|variable| variable == name) || mentions(&source, name);
            assert!(known, "{}: {name}", file.display());
        }
    }
}

#[test]
fn the_quick_start_applies_a_manifest_that_gets_injected() {
    let commands = markdown::commands(&read("README.md"), "quick-start").expect("the quick start");
    let arguments = commands.iter().flat_map(|command| command.split_whitespace());
    let manifest = arguments.clone().find(|word| word.starts_with("deploy/")).expect("a manifest to apply");
    let set = arguments.clone().find_map(|word| word.strip_prefix("statefulset/")).expect("its StatefulSet");
    let inject =
        Command::new(env!("CARGO_BIN_EXE_dkron-ha")).args(["inject", "-f", manifest]).current_dir(root()).output();
    let injected = String::from_utf8(inject.expect("runs").stdout).expect("UTF-8");
    assert!(injected.contains(&format!("dkron-ha.io/server-of: {set}\n")), "{injected}");
}

#[test]
fn ci_runs_the_test_commands_of_the_readme() {
    let (readme, ci) = (read("README.md"), read(".ci/run"));
    let rows = markdown::table(&readme, "test-commands").expect("the table");
    for command in rows.iter().map(|row| row[1].trim_matches('`')) {
        // CI sets other variables and adds flags, so only the script or the name of the test target is compared.
        let words: Vec<_> = command.split(' ').skip_while(|word| word.contains('=')).collect();
        let called = words.join(" ");
        let name = called.strip_prefix("cargo test").map_or(&*called, str::trim);
        let name = name.split(" -- ").next().expect("a first part");
        assert!(command == ".ci/run" || ci.contains(name), ".ci/run does not run {command}");
    }
}

#[test]
fn the_readme_repeats_whole_rows_of_the_measurements() {
    let table = |page| markdown::table(&read(page), "comparison").expect("the table");
    let measured = table("docs/measured.md");
    for row in table("README.md") {
        assert!(measured.contains(&row), "not in docs/measured.md: {row:?}");
    }
}

#[test]
fn links_lead_somewhere() {
    let mut followed = 0;
    for file in files("", ".md") {
        let text = prose(&read(&file));
        for link in links(&text) {
            if link.contains("://") {
                continue;
            }
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.parent().expect("a folder").join(path) };
            assert!(target.exists(), "{}: {link}", file.display());
            if !anchor.is_empty() {
                assert!(anchors(&read(&target)).contains(anchor), "{}: no heading for {link}", file.display());
            }
            followed += 1;
        }
    }
    assert!(followed > 20, "only {followed} links");
    let anchors = anchors(&read("docs/codes.md"));
    let lost = |code: &&Code| !anchors.contains(code.anchor().trim_start_matches("docs/codes.md#"));
    assert_eq!(diagnostics::ALL.iter().find(lost), None, "the anchor that messages name");
}

/// Anchors of the headings, as the usual renderers make them.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose(text);
    let headings =
        headings.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
    headings.map(|heading| heading.to_lowercase().chars().filter(kept).collect::<String>().replace(' ', "-")).collect()
}
