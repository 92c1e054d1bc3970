//! Reads commands and tables from the manual.
//!
//! A comment such as `<!-- test: quick-start -->` marks the block that follows it. Tests find blocks by these markers, so that
//! headings and prose can change freely.

use anyhow::{Context, Result, ensure};

/// The number of the first line of the marked block, counted from 0.
fn block_start(page: &str, marker: &str) -> Result<usize> {
    let comment = format!("<!-- test: {marker} -->");
    let mut lines = page.lines().enumerate().skip_while(|(_, line)| *line != comment).skip(1);
    let (number, _) = lines.find(|(_, line)| !line.is_empty()).with_context(|| format!("no block after {comment}"))?;
    Ok(number)
}

/// The commands of the marked code block. Each starts at a `$ ` prompt and extends to the next one, so the block must not show output.
pub fn commands(page: &str, marker: &str) -> Result<Vec<String>> {
    let block = page.lines().skip(block_start(page, marker)? + 1).take_while(|line| !line.starts_with("```"));
    let mut commands: Vec<String> = Vec::new();
    for line in block {
        match line.strip_prefix("$ ") {
            Some(command) => commands.push(command.to_owned()),
            None => commands.last_mut().context("a block without a prompt")?.extend(["\n", line]),
        }
    }
    ensure!(!commands.is_empty(), "the block {marker} has no command");
    Ok(commands)
}

/// The number of the line with the first data row of the marked table, counted from 0.
pub fn first_row(page: &str, marker: &str) -> Result<usize> {
    Ok(block_start(page, marker)? + 2)
}

/// The cells of the marked table, without its header.
pub fn table(page: &str, marker: &str) -> Result<Vec<Vec<String>>> {
    let cells = |row: &str| {
        // A `|` within a cell is escaped as `\|`. Replace it with a placeholder while the row is split into cells.
        let row = row.replace("\\|", "\u{1}");
        row.trim_matches('|').split('|').map(|cell| cell.trim().replace('\u{1}', "|")).collect()
    };
    let rows = page.lines().skip(first_row(page, marker)?).take_while(|line| line.starts_with('|'));
    let rows: Vec<_> = rows.map(cells).collect();
    ensure!(!rows.is_empty(), "the table {marker} has no rows");
    Ok(rows)
}
