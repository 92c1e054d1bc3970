//! `dkron-ha explain`: prints an error code's section of `docs/codes.md`.

use std::io::{self, Write as _};

use anyhow::Context as _;
use clap::Args;

use super::exit::Exit;
use super::text_wrap::wrap;
use crate::common::diagnostics;

const CODES_PAGE: &str = include_str!("../../docs/codes.md");

/// Explain an error code, such as DKHA-301
///
/// Prints what the code means, why it matters and how to fix the problem.
#[derive(Debug, Args)]
pub struct Explain {
    /// Code to explain, such as DKHA-301 or 301 [default: list all codes]
    code: Option<String>,
}

impl Explain {
    pub fn run(self) -> anyhow::Result<Exit> {
        let mut out = io::stdout().lock();
        let Some(code) = self.code else {
            diagnostics::ALL.iter().try_for_each(|code| writeln!(out, "{code}  {}", code.title()))?;
            return Ok(Exit::Success);
        };
        let section = find_section(&code)
            .with_context(|| format!("unknown code {code}; run `dkron-ha explain` to list all codes"))?;
        // A section of `docs/codes.md` starts with the error code and its title as two paragraphs. Print them as one.
        for paragraph in section.replacen("\n\n", ": ", 1).trim().split("\n\n") {
            // Omit the example link; the user already has a manifest that triggers this code.
            let paragraph = paragraph.split(" [Example]").next().unwrap_or_default();
            writeln!(out, "{}", wrap(&markdown_to_text(paragraph), ""))?;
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

/// Removes bold markers, and turns each `[text](page)` link into `text (URL of the page)`.
fn markdown_to_text(markdown: &str) -> String {
    let mut text = markdown.replace("**", "").replace("](#", "](codes.md#");
    while let Some((head, target_and_rest)) = text.split_once("](") {
        let (before_link, link_text) = head.rsplit_once('[').unwrap_or(("", head));
        text = format!("{before_link}{link_text} ({}/{target_and_rest}", diagnostics::DOCS_URL);
    }
    text
}
