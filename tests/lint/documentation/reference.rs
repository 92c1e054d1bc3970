//! Generates the tables of options and metrics in `docs/reference.md` and `docs/monitoring.md`.

use dkron_ha::common::config::options::{Options, TABLE, env_var_name};

use crate::expositions;
use crate::generated::{self, Rows, Table, code_list};

#[test]
fn the_reference_tables_are_up_to_date() {
    let tables = [
        Table { marker: "webhook-metrics", rows: metrics(&expositions::webhook()) },
        Table { marker: "sidecar-metrics", rows: metrics(&expositions::sidecar()) },
    ];
    generated::assert_up_to_date("docs/monitoring.md", tables);
    generated::assert_up_to_date("docs/reference.md", [Table { marker: "options", rows: options() }]);
}

fn options() -> Rows {
    let rows = TABLE.iter().map(|row| {
        let default = code_list(row.format_value(&Options::builtin()));
        vec![code_list([row.name]), row.allowed.into(), code_list([env_var_name(row.name)]), row.help.into(), default]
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
