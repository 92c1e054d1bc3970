//! A colored line diff, for `dkron-ha demo --full`.

use std::io::{self, Write};

use anstyle::{AnsiColor, Style};
use similar::{ChangeTag, TextDiff};

const CONTEXT_LINES: usize = 2;

/// Writes the changed lines with some context. Always writes color codes, so `out` must strip them if it needs to.
pub fn write(out: &mut impl Write, before: &str, after: &str) -> io::Result<()> {
    let removed = Style::new().fg_color(Some(AnsiColor::Red.into()));
    let added = Style::new().fg_color(Some(AnsiColor::Green.into()));
    let dim = Style::new().dimmed();
    let diff = TextDiff::from_lines(before, after);
    for (index, hunk) in diff.grouped_ops(CONTEXT_LINES).iter().enumerate() {
        if index > 0 {
            writeln!(out, "{dim}    ⋮{dim:#}")?;
        }
        for change in hunk.iter().flat_map(|operation| diff.iter_changes(operation)) {
            let (mark, style) = match change.tag() {
                ChangeTag::Delete => ('-', removed),
                ChangeTag::Insert => ('+', added),
                ChangeTag::Equal => (' ', dim),
            };
            writeln!(out, "{style}  {mark} {}{style:#}", change.value().trim_end_matches('\n'))?;
        }
    }
    Ok(())
}
