//! `dkron-ha explain`: prints what the manual says about an error code, the reason of an Event, or an alert.

use std::io::{self, Write as _};

use anyhow::ensure;
use clap::Args;

use super::exit::Exit;
use super::text_wrap::{printable, wrap};
use crate::common::diagnostics;

const CODES_PAGE: &str = include_str!("../../docs/codes.md");

/// The pages with the tables of Event reasons and of alerts.
const PAGES_WITH_NAMES: [Page; 2] = [
    Page { file: "monitoring.md", text: include_str!("../../docs/monitoring.md") },
    Page { file: "wrapper.md", text: include_str!("../../docs/wrapper.md") },
];

struct Page {
    file: &'static str,
    text: &'static str,
}

/// Explain an error code, the reason of an Event, or an alert
///
/// Prints what it means, why it matters and how to fix the problem.
#[derive(Debug, Args)]
pub struct Explain {
    #[arg(help = "What to explain, such as DKHA-301, 301, JobBlocked or DkronNoLeader [default: list all codes]")]
    code: Option<String>,
}

impl Explain {
    pub fn run(self) -> anyhow::Result<Exit> {
        let mut out = io::stdout().lock();
        let Some(code) = self.code else {
            diagnostics::ALL.iter().try_for_each(|code| writeln!(out, "{code}  {}", code.title()))?;
            return Ok(Exit::Success);
        };
        let meaning = find_meaning(&code);
        let linked_codes =
            meaning.iter().flat_map(|meaning| meaning.split("](").filter_map(|text| text.rsplit('[').next()));
        let sections: Vec<_> = linked_codes.chain([&*code]).filter_map(find_section).collect();
        ensure!(
            meaning.is_some() || !sections.is_empty(),
            "unknown code {}, and no Event or alert has that name; run `dkron-ha explain` to list all codes",
            printable(&code)
        );
        // A section of `docs/codes.md` starts with the error code and its title as two paragraphs. Print them as one.
        let sections = sections.iter().map(|section| section.replacen("\n\n", ": ", 1));
        for text in meaning.iter().cloned().chain(sections) {
            for paragraph in text.trim().split("\n\n") {
                // Omit the example link; the user already has a manifest that triggers this code.
                let paragraph = paragraph.split(" [Example]").next().unwrap_or_default();
                writeln!(out, "{}", wrap(&markdown_to_text(paragraph), ""))?;
            }
        }
        Ok(Exit::Success)
    }
}

/// Finds the section for a code as a user might type it: `DKHA-301`, `dkha-301:` or `301`.
fn find_section(code: &str) -> Option<&'static str> {
    let number: u16 = code.to_uppercase().trim_start_matches("DKHA").trim_matches(['-', ':']).parse().ok()?;
    let heading = format!("DKHA-{number:03}\n");
    CODES_PAGE.split("\n## ").find(|section| section.starts_with(&heading))
}

/// Finds the row of an Event's reason or of an alert, in any case, and returns its sentences.
fn find_meaning(name: &str) -> Option<String> {
    PAGES_WITH_NAMES.iter().find_map(|Page { file, text }| {
        let tables =
            text.split("\n\n").filter(|block| block.starts_with("| reason |") || block.starts_with("| alert |"));
        tables.flat_map(str::lines).find_map(|row| {
            let mut cells = row.trim_matches('|').split('|').map(str::trim);
            let found =
                cells.next()?.split(", ").map(|it| it.trim_matches('`')).find(|it| it.eq_ignore_ascii_case(name))?;
            let sentences: Vec<_> = cells.filter(|cell| cell.ends_with('.')).collect();
            let meaning = sentences.join(" ").replace("](#", &format!("]({file}#"));
            (!meaning.is_empty()).then(|| format!("{found}: {meaning}"))
        })
    })
}

/// Removes bold markers, and turns each `[text](page)` link into `text (URL of the page)`.
fn markdown_to_text(markdown: &str) -> String {
    let mut text = markdown.replace("**", "").replace("](#", "](codes.md#");
    while let Some((head, target_and_rest)) = text.split_once("](") {
        let (before_link, link_text) = head.rsplit_once('[').unwrap_or(("", head));
        text = format!("{before_link}{link_text} ({}/{target_and_rest}", diagnostics::DOCS_URL);
    }
    text
}
