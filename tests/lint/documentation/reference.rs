//! Tables of `docs/reference.md` that are made from the program: `UPDATE_GOLDEN=1 cargo test --test documentation`. The last column of
//! each is the page's own, and stays with its row.

use dkron_ha::cli;
use dkron_ha::common::config::options::{Options, TABLE};

use crate::{expositions, markdown, read, root};

const PAGE: &str = "docs/reference.md";

type Rows = Vec<Vec<String>>;

#[test]
fn its_tables_are_those_of_the_program() {
    let tables = [
        ("commands", commands()),
        ("options", options()),
        ("serve-flags", flags()),
        ("webhook-metrics", metrics(&expositions::webhook())),
        ("sidecar-metrics", metrics(&expositions::sidecar())),
    ];
    let made = tables.into_iter().fold(read(PAGE), |page, (marker, rows)| filled(&page, marker, rows));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(root().join(PAGE), &made).expect("the page");
    }
    let page = read(PAGE);
    let difference = similar::TextDiff::from_lines(&page, &made);
    assert!(page == made, "UPDATE_GOLDEN=1 would write:\n{}", difference.unified_diff());
}

/// The page with these rows in the table after `marker`.
fn filled(page: &str, marker: &str, rows: Rows) -> String {
    let old = markdown::table(page, marker).expect("the table");
    let line = |mut row: Vec<String>| {
        row.push(old.iter().find(|old| old[0] == row[0]).and_then(|old| old.last().cloned()).unwrap_or_default());
        row.iter().map(|cell| format!("| {} ", cell.replace('|', "\\|"))).collect::<String>().replace("|  ", "| ") + "|"
    };
    let mut lines: Vec<String> = page.lines().map(str::to_owned).collect();
    let first = markdown::first_row(page, marker).expect("the table");
    lines.splice(first..first + old.len(), rows.into_iter().map(line));
    lines.join("\n") + "\n"
}

/// Names as code, with commas between them.
fn listed(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn commands() -> Rows {
    let row =
        |command: &clap::Command| vec![listed([command.get_name()]), command.get_about().expect("help").to_string()];
    cli::command().get_subcommands().map(row).collect()
}

fn options() -> Rows {
    let rows = TABLE.iter().map(|row| {
        let default = listed(row.written(&Options::builtin()));
        vec![listed([row.name]), row.allowed.into(), listed([row.variable()]), row.help.into(), default]
    });
    rows.collect()
}

fn flags() -> Rows {
    let command = cli::command();
    let flags = command.find_subcommand("serve").expect("serve").get_arguments();
    let rows = flags.filter(|flag| TABLE.iter().all(|row| flag.get_id() != row.name)).map(|flag| {
        let values = listed(flag.get_possible_values().iter().map(clap::builder::PossibleValue::get_name));
        let help = flag.get_help().expect("help");
        vec![
            listed(flag.get_long().map(|name| format!("--{name}"))),
            listed(flag.get_env().map(std::ffi::OsStr::display)),
            if values.is_empty() { help.to_string() } else { format!("{help}: {values}") },
            listed(flag.get_default_values().iter().map(|value| value.display())),
        ]
    });
    rows.collect()
}

/// Name and help of each family of an exposition.
fn metrics(exposition: &str) -> Rows {
    let rows = exposition.split("# HELP ").skip(1).map(|family| {
        let lines: Vec<&str> = family.lines().collect();
        let (_, help) = lines[0].split_once(' ').expect("help");
        let name = lines[2].split([' ', '{']).next().map(|name| name.trim_end_matches("_sum"));
        vec![listed(name), help.trim_end_matches('.').into()]
    });
    rows.collect()
}
