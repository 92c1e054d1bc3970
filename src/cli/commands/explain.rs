//! `dkron-ha explain`: prints what the manual says about an error code, the reason of an Event, or an alert.

use std::io::Write as _;

use anyhow::Context as _;
use clap::Args;

use crate::cli::exit::Exit;
use crate::cli::terminal::output::stdout;
use crate::cli::terminal::text_wrap::{printable, wrap};
use crate::common::diagnostics;

const CODES_PAGE: &str = include_str!("../../../docs/codes.md");
const MONITORING_PAGE: &str = include_str!("../../../docs/monitoring.md");
const RECOVERY_PAGE: &str = include_str!("../../../docs/recovery.md");

/// Only the alert itself knows its namespace and its pod.
const FIRST_STEP: &str = "First step: Run the commands in the alert's description. Add the same -n to any command below that is about your cluster.";

const RETIRED_TEXT: &str = "Only dkron-ha 0.8.0 and older report this. Upgrade to 0.9.0, and restart the dkron pods.";

/// Explain an error code, the reason of an Event, or an alert
///
/// Prints what it means, why it matters and how to fix the problem.
#[derive(Debug, Args)]
pub struct Explain {
    #[arg(help = "What to explain, such as DKHA-301, 301, JobBlocked or DkronNoLeader [default: list all codes]")]
    code: Option<String>,
    /// Ignored, so that the `-n` of the other commands in an alert can be left in place.
    #[arg(short, long, hide = true)]
    namespace: Option<String>,
}

impl Explain {
    pub fn run(self) -> anyhow::Result<Exit> {
        let mut out = stdout();
        let Some(code) = self.code else {
            diagnostics::ALL.iter().try_for_each(|code| writeln!(out, "{code}  {}", code.title()))?;
            diagnostics::RETIRED.iter().try_for_each(|number| writeln!(out, "DKHA-{number:03}  retired"))?;
            return Ok(Exit::Success);
        };
        let text = explain(&code).with_context(|| {
            let code = printable(&code);
            format!(
                "unknown code {code}, and no Event or alert has that name; run `dkron-ha explain` to list all codes"
            )
        })?;
        write!(out, "{text}")?;
        Ok(Exit::Success)
    }
}

/// Returns the text for a code, the reason of an Event, or an alert.
fn explain(name: &str) -> Option<String> {
    let sections = if let Some(row) = find_row("| alert |", name) {
        let recovery_steps = row.split("](recovery.md#").skip(1).filter_map(find_recovery_section);
        [row.clone(), FIRST_STEP.into()].into_iter().chain(linked_codes(&row)).chain(recovery_steps).collect()
    } else if let Some(row) = find_row("| reason |", name) {
        [row.clone()].into_iter().chain(linked_codes(&row)).collect()
    } else {
        vec![find_code_section(name)?]
    };
    let lines = sections.iter().flat_map(|section| section.lines()).filter(|line| !line.starts_with("<a id="));
    // Omit the example link; the user already has a manifest that triggers this code.
    let lines = lines.filter_map(|line| line.split(" [Example]").next());
    Some(lines.map(|line| wrap(&markdown_to_text(line), "")).collect())
}

fn linked_codes(markdown: &str) -> impl Iterator<Item = String> {
    markdown.split("](").filter_map(|text| find_code_section(text.rsplit('[').next()?))
}

/// Finds the section of `recovery.md` whose anchor starts `link`, and ends at its closing parenthesis.
fn find_recovery_section(link: &str) -> Option<String> {
    let (anchor, _) = link.split_once(')')?;
    let mut sections = RECOVERY_PAGE.split("\n## ").filter_map(|section| section.split_once("\n\n"));
    let (title, text) = sections.find(|(title, _)| title.to_lowercase().replace(' ', "-") == anchor)?;
    Some(format!("{title}: {}", text.replace("](#", "](recovery.md#")))
}

/// Finds the section for a code as a user might type it: `DKHA-301`, `dkha-301:` or `301`.
fn find_code_section(code: &str) -> Option<String> {
    let number: u16 = code.to_uppercase().trim_start_matches("DKHA").trim_matches(['-', ':']).parse().ok()?;
    if diagnostics::RETIRED.contains(&number) {
        return Some(format!("DKHA-{number:03}: {RETIRED_TEXT}"));
    }
    let heading = format!("DKHA-{number:03}\n");
    let section = CODES_PAGE.split("\n## ").find(|section| section.starts_with(&heading))?;
    // The section starts with the code and its title as two paragraphs. Print them as one.
    Some(section.replacen("\n\n", ": ", 1))
}

/// Finds the row of `name`, in any case, in the tables that start with `header`, and returns its sentences.
fn find_row(header: &str, name: &str) -> Option<String> {
    let tables = MONITORING_PAGE.split("\n\n").filter(|block| block.starts_with(header));
    tables.flat_map(str::lines).find_map(|row| {
        let mut cells = row.trim_matches('|').split('|').map(str::trim);
        let mut names = cells.next()?.split(", ").map(|it| it.trim_matches('`'));
        let found = names.find(|it| it.eq_ignore_ascii_case(name))?;
        let sentences: Vec<_> = cells.filter(|cell| cell.ends_with('.')).collect();
        let meaning = sentences.join(" ").replace("](#", "](monitoring.md#");
        (!meaning.is_empty()).then(|| format!("{found}: {meaning}"))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alert_leads_to_a_fix_with_commands_that_can_be_pasted() {
        let alerts: Vec<_> = include_str!("../../../deploy/monitoring/rules.yaml").split("- alert: ").skip(1).collect();
        assert!(alerts.len() >= 20);
        for alert in alerts {
            let name = alert.lines().next().unwrap();
            let text = explain(name).unwrap();
            assert!(text.contains("First step:") && text.contains("Fix:") && !text.contains("]("), "{text}");

            let description = alert.lines().find(|line| line.contains("description: ")).unwrap();
            let commands: Vec<_> = description.split('"').skip(1).step_by(2).collect();
            assert!(commands.len() > 1 && commands.contains(&&*format!("dkron-ha explain {name}")), "{description}");
            for command in commands {
                let needs_no_namespace = command.starts_with("dkron-ha explain ") || command == "dkron-ha check";
                assert!(needs_no_namespace || command.contains(" -n {{ $labels.namespace }}"), "{name}: {command}");
            }
        }
    }

    #[test]
    fn the_alert_about_the_leader_has_the_recovery_steps() {
        let text = explain("DkronNoLeader").unwrap();
        assert!(text.contains("\n1. Are all server pods running") && !text.contains("<a id"), "{text}");
        assert!(text.contains("recovery.md#most-disks-are-lost"), "{text}");
    }
}
