//! The output of `dkron-ha jobs diff`: the fields that change, without the values that may be passwords.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};

use serde_json::Value;

use crate::cli::exit::Exit;
use crate::cli::terminal::output::stdout;
use crate::cli::terminal::text_wrap::printable;
use crate::common::names::DOMAIN;
use crate::dkron::types::Job;
use crate::job_definitions::files::file::{self, Fields};
use crate::job_definitions::files::wanted::Checked;
use crate::job_definitions::list::{BACKUP_DEPENDENTS_FIELD, DEPENDENTS_FIELD};
use crate::job_runs::upcoming::{SHOWN_RUNS, Upcoming};
use crate::job_runs::zones::Zones;

/// The settings of dkron's executors that never hold a password. A command, a URL, a header or a body can.
const HARMLESS_SETTINGS: [&str; 8] =
    ["shell", "cwd", "timeout", "mem_limit", "method", "expectCode", "debug", "tlsNoVerifyPeer"];

pub const HIDDEN: &str = "(hidden)";

const SCHEDULE_FIELDS: [&str; 4] = ["schedule", "timezone", "starts_at", "expires_at"];

/// A job's values by their path, such as `tags.pool`.
pub type Values = BTreeMap<String, Value>;

/// Prints the changes of a plan in the style of `diff -u`. Returns [`Exit::Failure`] if there are any.
pub fn print(checked: &Checked<'_>, shows_secrets: bool) -> anyhow::Result<Exit> {
    let Checked { input, wanted, plan, .. } = checked;
    let unmarked: BTreeSet<_> = checked.unmarked().collect();
    let saved: BTreeSet<_> = plan.steps().map(|step| &*step.job.name).collect();
    let mut live = input.existing.fields(input.existing.jobs.iter().filter(|job| saved.contains(&*job.name)))?;
    let mut new = wanted.source.fields(wanted.source.jobs.iter().filter(|job| saved.contains(&*job.name)))?;
    let mut stdout = io::BufWriter::new(stdout());
    for &name in saved.union(&unmarked) {
        let new_job = new.get(name).and_then(|job| Job::from_definition(&serde_json::to_string(job).ok()?).ok());
        let before = live.remove(name).map(flatten).unwrap_or_default();
        let after = new.remove(name).map(flatten).unwrap_or_default();

        let mut lines = vec![format!("--- live/{name}"), format!("+++ files/{name}")];
        if unmarked.contains(name) {
            lines.push("-# disabled by a restore or an unfinished command".into());
        }
        lines.extend(changed_lines(&before, &after, shows_secrets));
        let is_rescheduled = SCHEDULE_FIELDS.iter().any(|field| before.get(*field) != after.get(*field));
        if is_rescheduled && let Some(job) = new_job {
            lines.push(format!(" # runs: {}", Upcoming::of(&job, &Zones::UTC, input.now, SHOWN_RUNS)));
        }
        lines.iter().try_for_each(|line| writeln!(stdout, "{}", printable(line)))?;
    }
    stdout.flush()?;
    Ok(if saved.is_empty() && unmarked.is_empty() { Exit::Success } else { Exit::Failure })
}

/// Returns lines such as `-retries: 1` and `+retries: 2` for the values that differ.
fn changed_lines(before: &Values, after: &Values, shows_secrets: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for path in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let (old, new) = (before.get(path), after.get(path));
        if old == new {
            continue;
        }
        let is_hidden = !shows_secrets && may_be_secret(path);
        for (sign, value) in [('-', old), ('+', new)] {
            let Some(value) = value else { continue };
            let text = if is_hidden { HIDDEN.into() } else { show(value) };
            lines.push(format!("{sign}{path}: {text}"));
        }
    }
    lines
}

/// Turns nested fields into paths, so `{"tags": {"pool": "a"}}` gives `tags.pool`. Leaves out the fields that have
/// their default, dkron-ha's marks, and the list of children.
pub fn flatten(job: Fields) -> Values {
    let mut left: Vec<_> = file::readable(file::without_marks(job)).into_iter().collect();
    left.retain(|(key, _)| key != DEPENDENTS_FIELD && key != BACKUP_DEPENDENTS_FIELD);
    let mut values = Values::new();
    while let Some((path, value)) = left.pop() {
        match value {
            Value::Object(map) if !map.is_empty() => {
                left.extend(map.into_iter().map(|(key, it)| (format!("{path}.{key}"), it)));
            }
            value => drop(values.insert(path, value)),
        }
    }
    values
}

/// Whether the value at `path` may hold a password. That of an unknown field may.
pub fn may_be_secret(path: &str) -> bool {
    match path.split_once('.') {
        Some(("executor_config", key)) => !HARMLESS_SETTINGS.contains(&key),
        Some(("metadata", key)) => !key.starts_with(DOMAIN),
        Some(("processors", key)) => key.contains('.'),
        Some((field, _)) => field != "tags",
        None => file::known_keys().all(|known| known != path),
    }
}

/// Quotes a text only if its beginning, its end or a line break would not be seen otherwise.
pub fn show(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() && text.trim() == text && !text.contains(char::is_control) => {
            text.clone()
        }
        other => other.to_string(),
    }
}
