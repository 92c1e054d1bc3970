//! `dkron-ha explain`: what the manual says of a code.

use std::io::{self, Write as _};

use anyhow::Context as _;
use clap::Args;

use super::exit::Done;
use crate::common::diagnostics;

const PAGE: &str = include_str!("../../docs/codes.md");

/// Says what a code means, why, and how to mend it.
#[derive(Debug, Args)]
pub struct Explain {
    /// Such as DKHA-301, or 301 [default: list all]
    code: Option<String>,
}

impl Explain {
    /// Runs the command.
    pub fn run(self) -> anyhow::Result<Done> {
        let mut out = io::stdout().lock();
        let Some(said) = self.code else {
            diagnostics::ALL.iter().try_for_each(|code| writeln!(out, "{code}  {}", code.title()))?;
            return Ok(Done::Well);
        };
        let number = said.to_uppercase().trim_start_matches("DKHA").trim_matches(['-', ':']).parse::<u16>().ok();
        let section =
            number.and_then(|number| PAGE.split("\n## ").find(|text| text.starts_with(&format!("DKHA-{number:03}\n"))));
        let section = section.with_context(|| format!("there is no code {said}; `dkron-ha explain` lists all"))?;
        for paragraph in section.replacen("\n\n", ": ", 1).trim().split("\n\n") {
            // Who asks has one.
            let paragraph = paragraph.split(" [Example]").next().unwrap_or_default();
            writeln!(out, "{}", crate::cli::text_wrap::wrap(&plain(paragraph), ""))?;
        }
        Ok(Done::Well)
    }
}

/// Markdown for a terminal: links become their text, with the page behind it.
fn plain(markdown: &str) -> String {
    let mut text = markdown.replace("**", "").replace("](#", "](codes.md#");
    while let Some((before, page)) = text.split_once("](") {
        let (before, words) = before.rsplit_once('[').unwrap_or(("", before));
        text = format!("{before}{words} ({}/{page}", diagnostics::MANUAL);
    }
    text
}
