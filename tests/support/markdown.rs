//! Reads commands and tables from the manual.
//!
//! A comment such as `<!-- test: quick-start -->` marks the block that follows it. Tests find blocks by these markers, so that
//! headings and prose can change freely.

use anyhow::{Context, Result, ensure};

/// The zero-based number of the first line of the block that follows the comment `<!-- test: MARKER -->` in `page`.
fn block_start(page: &str, marker: &str) -> Result<usize> {
    let comment = format!("<!-- test: {marker} -->");
    let mut lines = page.lines().enumerate().skip_while(|(_, line)| *line != comment).skip(1);
    let (number, _) = lines.find(|(_, line)| !line.is_empty()).with_context(|| format!("no block after {comment}"))?;
    Ok(number)
}

/// The text of the code block that follows the comment `<!-- test: MARKER -->` in `page`.
pub fn code_block(page: &str, marker: &str) -> Result<String> {
    let lines = page.lines().skip(block_start(page, marker)? + 1).take_while(|line| !line.starts_with("```"));
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

/// The commands in the code block that follows the comment `<!-- test: MARKER -->` in `page`. Each command starts at a
/// `$ ` prompt and extends to the next prompt, so the block must not show output.
pub fn commands(page: &str, marker: &str) -> Result<Vec<String>> {
    let mut commands: Vec<String> = Vec::new();
    for line in code_block(page, marker)?.lines() {
        match line.strip_prefix("$ ") {
            Some(command) => commands.push(command.to_owned()),
            None => commands.last_mut().context("a block without a prompt")?.extend(["\n", line]),
        }
    }
    ensure!(!commands.is_empty(), "the block {marker} has no command");
    Ok(commands)
}

/// The zero-based line number of the first data row of the table that follows the comment `<!-- test: MARKER -->` in
/// `page`.
pub fn first_row(page: &str, marker: &str) -> Result<usize> {
    Ok(block_start(page, marker)? + 2)
}

/// The cells of the table that follows the comment `<!-- test: MARKER -->` in `page`, without the table's header.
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
