//! Compares tables in the manual with rows generated from the program.
//!
//! `UPDATE_GOLDEN=1 cargo test --test documentation` rewrites the tables. The last column of each table is not
//! generated: a rewritten row keeps the last cell of the old row that had the same first cell.

use test_support::markdown;

use crate::{read, root};

pub type Rows = Vec<Vec<String>>;

/// The expected contents of one table.
pub struct Table {
    /// The name in the `<!-- test: NAME -->` comment above the table.
    pub marker: &'static str,
    /// The generated cells of each row. The last column is left out, because it is written by hand.
    pub rows: Rows,
}

/// Asserts that the page at `path` contains these tables.
pub fn assert_up_to_date(path: &str, tables: impl IntoIterator<Item = Table>) {
    let expected = tables.into_iter().fold(read(path), |page, table| with_table(&page, table));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(root().join(path), &expected).expect("the page is writable");
    }
    let page = read(path);
    let difference = similar::TextDiff::from_lines(&page, &expected);
    assert!(page == expected, "UPDATE_GOLDEN=1 would change {path}:\n{}", difference.unified_diff());
}

/// Returns the page with the rows of one table replaced.
fn with_table(page: &str, table: Table) -> String {
    let old = markdown::table(page, table.marker).expect("the table");
    let line = |mut row: Vec<String>| {
        row.push(old.iter().find(|old| old[0] == row[0]).and_then(|old| old.last().cloned()).unwrap_or_default());
        row.iter().map(|cell| format!("| {} ", cell.replace('|', "\\|"))).collect::<String>().replace("|  ", "| ") + "|"
    };
    let mut lines: Vec<String> = page.lines().map(str::to_owned).collect();
    let first = markdown::first_row(page, table.marker).expect("the table");
    lines.splice(first..first + old.len(), table.rows.into_iter().map(line));
    lines.join("\n") + "\n"
}

/// Formats names as Markdown code, separated by commas.
pub fn code_list(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}
