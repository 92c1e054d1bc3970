//! Generates the tables of commands, options and metrics in `docs/interfaces.md` and `docs/reference.md`.

use dkron_ha::cli;
use dkron_ha::common::config::options::{Options, TABLE, env_var_name};

use crate::expositions;
use crate::generated::{self, Rows, Table, code_list};

#[test]
fn the_reference_tables_are_up_to_date() {
    let tables = [
        Table { marker: "commands", rows: commands() },
        Table { marker: "serve-flags", rows: flags() },
        Table { marker: "webhook-metrics", rows: metrics(&expositions::webhook()) },
        Table { marker: "sidecar-metrics", rows: metrics(&expositions::sidecar()) },
    ];
    generated::assert_up_to_date("docs/interfaces.md", tables);
    generated::assert_up_to_date("docs/reference.md", [Table { marker: "options", rows: options() }]);
}

fn commands() -> Rows {
    let row =
        |command: &clap::Command| vec![code_list([command.get_name()]), command.get_about().expect("help").to_string()];
    cli::command().get_subcommands().map(row).collect()
}

fn options() -> Rows {
    let rows = TABLE.iter().map(|row| {
        let default = code_list(row.format_value(&Options::builtin()));
        vec![code_list([row.name]), row.allowed.into(), code_list([env_var_name(row.name)]), row.help.into(), default]
    });
    rows.collect()
}

fn flags() -> Rows {
    let command = cli::command();
    let flags = command.find_subcommand("serve").expect("serve").get_arguments();
    let rows = flags.filter(|flag| TABLE.iter().all(|row| flag.get_id() != row.name)).map(|flag| {
        let values = code_list(flag.get_possible_values().iter().map(clap::builder::PossibleValue::get_name));
        let help = flag.get_help().expect("help");
        vec![
            code_list(flag.get_long().map(|name| format!("--{name}"))),
            code_list(flag.get_env().map(std::ffi::OsStr::display)),
            if values.is_empty() { help.to_string() } else { format!("{help}: {values}") },
            code_list(flag.get_default_values().iter().map(|value| value.display())),
        ]
    });
    rows.collect()
}

/// The name and help text of each metric in a Prometheus exposition.
fn metrics(exposition: &str) -> Rows {
    let rows = exposition.split("# HELP ").skip(1).map(|family| {
        let lines: Vec<&str> = family.lines().collect();
        let (_, help) = lines[0].split_once(' ').expect("help");
        let name = lines[2].split([' ', '{']).next().map(|name| name.trim_end_matches("_sum"));
        vec![code_list(name), help.trim_end_matches('.').into()]
    });
    rows.collect()
}
