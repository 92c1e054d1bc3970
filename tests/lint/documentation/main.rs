//! Checks that the manual matches the programs: its codes, options, names, examples and links. Also checks that
//! every fault with a code or an Event reaches a finding and an alert.

mod audiences;
mod codes;
mod differences;
mod example;
mod expositions;
mod faults;
mod generated;
mod reference;
mod wrapper;

use dkron_ha::common::config::options::TABLE;
use dkron_ha::common::diagnostics::{self, Code};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use test_support::{markdown, source};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(file: impl AsRef<Path>) -> String {
    let file = root().join(file);
    fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// The files below `folder` whose names end with `ending`. Skips build output and hidden directories.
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

/// The string literals of `src/common/names.rs`, which defines the labels, paths and other names that users see.
fn shared_names() -> BTreeSet<String> {
    source::Module::parse("crate::common::names", &read("src/common/names.rs")).strings
}

/// A Markdown text without its code blocks.
fn prose(text: &str) -> String {
    text.split("\n```").step_by(2).collect()
}

/// The targets of the links in a Markdown text.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

/// Whether `text` contains `name` as a whole word, rather than as part of a longer name.
fn mentions(text: &str, name: &str) -> bool {
    let joins = |c: char| c.is_alphanumeric() || "_-/".contains(c);
    text.match_indices(name).any(|(at, _)| {
        let before = text[..at].chars().next_back().is_some_and(|c| joins(c) || c == '.');
        let after = text[at + name.len()..].chars().next().is_some_and(joins);
        !before && !after
    })
}

/// Every word in `text` that begins with `prefix`. A word continues while `is_word_char` is true.
fn words<'t>(text: &'t str, prefix: &'t str, is_word_char: fn(char) -> bool) -> impl Iterator<Item = &'t str> {
    text.match_indices(prefix).map(move |(at, _)| {
        let rest = &text[at + prefix.len()..];
        let length = rest.find(|c| !is_word_char(c)).unwrap_or(rest.len());
        &text[at..at + prefix.len() + length]
    })
}

#[test]
fn every_shared_name_is_in_the_reference() {
    let page = read("docs/reference.md") + &read("docs/internals/interfaces.md");
    let source = read("src/common/names.rs");
    let strings = shared_names();
    let mut names: Vec<&str> = strings.iter().map(String::as_str).collect();
    let ports = source.lines().filter_map(|line| line.split_once(": u16 = ")?.1.strip_suffix(';'));
    names.extend(ports);
    assert!(names.len() > 50, "only {names:?}");
    let missing: Vec<_> = names.iter().filter(|name| **name != "dkron-ha.io" && !mentions(&page, name)).collect();
    assert!(
        missing.is_empty(),
        "in src/common/names.rs, but not in docs/reference.md or docs/internals/interfaces.md: {missing:?}"
    );
}

#[test]
fn names_in_the_documentation_exist() {
    let shared_names = shared_names();
    let sources = [files("src", ".rs"), files("benches", ".rs"), files("tests", ".rs"), files("tests", "run")];
    let source: String = sources.into_iter().flatten().map(read).collect();
    let variables: Vec<String> =
        TABLE.iter().map(|row| dkron_ha::common::config::options::env_var_name(row.name)).collect();
    for file in files("", ".md") {
        let text = prose(&read(&file));
        for name in words(&text, "dkron-ha.io/", |c| c.is_ascii_lowercase() || c == '-') {
            let short = name.trim_start_matches("dkron-ha.io/");
            let known = short.is_empty() || TABLE.iter().any(|row| row.name == short);
            assert!(known || shared_names.iter().any(|shared| shared.ends_with(name)), "{}: {name}", file.display());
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
    let inject = Command::new(env!("CARGO_BIN_EXE_dkron-ha"))
        .args(["inject", "--pods", "-f", manifest])
        .current_dir(root())
        .output();
    let injected = String::from_utf8(inject.expect("runs").stdout).expect("UTF-8");
    assert!(injected.contains(&format!("dkron-ha.io/server-of: {set}\n")), "{injected}");
}

#[test]
fn ci_runs_the_test_commands_of_the_readme() {
    let readme = read("README.md");
    let ci: String = files(".ci/steps", ".sh").iter().map(read).collect();
    let rows = markdown::table(&readme, "test-commands").expect("the table");
    for command in rows.iter().map(|row| row[1].trim_matches('`')) {
        // Check that `.ci/run` runs each test command of the README. CI sets other variables and adds flags, so only
        // the script or the name of the test target is compared.
        let words: Vec<_> = command.split(' ').skip_while(|word| word.contains('=')).collect();
        let called = words.join(" ");
        let name = called.strip_prefix("cargo test").map_or(&*called, str::trim);
        let name = name.split(" -- ").next().expect("a first part");
        assert!(command == ".ci/run" || ci.contains(name), ".ci/run does not run {command}");
    }
}

#[test]
fn the_readme_repeats_the_table_of_the_measurements() {
    let table = |page| markdown::table(&read(page), "daily-jobs").expect("the table");
    assert_eq!(table("README.md"), table("docs/measured.md"));
}

#[test]
fn every_link_has_a_target() {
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
    let is_missing = |code: &&Code| !anchors.contains(code.docs_link().trim_start_matches("docs/codes.md#"));
    assert_eq!(diagnostics::ALL.iter().find(is_missing), None, "a code's link has no heading");
}

/// `dkron-ha explain` and the error messages of a release link to the current manual. 0.9.0 also links to pages for
/// contributors, which are not part of it.
#[test]
fn the_links_that_releases_print_have_a_target() {
    for file in files("tests/fixtures/releases", "links.txt") {
        for link in read(&file).lines().filter(|link| !audiences::names_a_contributors_page(link)) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let anchors = anchors(&read(Path::new("docs").join(path)));
            assert!(anchor.is_empty() || anchors.contains(anchor), "{}: no target for {link}", file.display());
        }
    }
}

/// The explicit anchors of a page, and those that GitHub generates for its headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let explicit = text.split("<a id=\"").skip(1).filter_map(|rest| rest.split('"').next()).map(str::to_owned);
    let headings = prose(text);
    let headings =
        headings.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
    headings
        .map(|heading| heading.to_lowercase().chars().filter(kept).collect::<String>().replace(' ', "-"))
        .chain(explicit)
        .collect()
}
