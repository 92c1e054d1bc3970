//! What `demo` prints.

use super::summary;
use crate::cli::diff;
use crate::cli::exit::Done;
use crate::cli::offline::{Act, Played};
use crate::common::k8s::manifest::to_yaml;
use anstyle::{AnsiColor, Style};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::Duration;

/// Where the play took place, and how long it took.
pub struct Stage<'a> {
    /// Address of the HTTPS server.
    pub address: SocketAddr,
    /// Name that its certificate was verified for.
    pub name: &'a str,
    /// Protocol version.
    pub tls: &'a str,
    /// From the command to the first verified connection.
    pub ready: Duration,
    /// Round trip of each review.
    pub times: &'a [Duration],
}

const TITLE: Style = Style::new().bold();
const WARNING: Style = Style::new().fg_color(Some(anstyle::Color::Ansi(AnsiColor::Yellow)));
const ERROR: Style = Style::new().fg_color(Some(anstyle::Color::Ansi(AnsiColor::Red)));

/// Prints the play, in short or with the whole difference.
pub fn tell(out: &mut impl Write, stage: &Stage<'_>, played: &[Played], full: bool) -> anyhow::Result<Done> {
    if full {
        differences(out, stage, played)?;
    } else {
        reasons(out, stage, played)?;
    }
    times(out, stage.times)?;
    let mut acts = played.iter().flat_map(|played| &played.acts);
    if acts.clone().any(|act| act.admitted.refusal.is_some()) {
        return Ok(Done::Refused);
    }
    next(out, acts.find(|act| act.admitted.operations > 0).map_or("NAMESPACE", |act| &act.namespace))?;
    Ok(Done::Well)
}

/// What was added to each object, and why. What was said of an object before is only counted.
fn reasons(out: &mut impl Write, stage: &Stage<'_>, played: &[Played]) -> anyhow::Result<()> {
    writeln!(out, "The webhook was ready after {} ms. What it injects, and why:\n", stage.ready.as_millis())?;
    let (mut said, mut warned) = (BTreeSet::new(), BTreeSet::new());
    for act in select(played) {
        let Shown::Whole(act, alike) = act else { continue };
        let admitted = &act.admitted;
        let more = if alike > 0 { format!(", and {alike} more like it") } else { String::new() };
        writeln!(out, "{TITLE}{}{TITLE:#}{more}", act.title)?;
        let lines = summary::lines(&serde_json::from_str(&act.before.json)?, &serde_json::from_str(&admitted.json)?);
        let (new, known): (Vec<_>, Vec<_>) = lines.into_iter().partition(|line| said.insert(line.clone()));
        for line in &new {
            writeln!(out, "  - {line}")?;
        }
        match (new.len(), known.len()) {
            (0, 0) if admitted.refusal.is_none() => writeln!(out, "  left as it is")?,
            (_, 0) => {}
            (_, known) => writeln!(out, "  - {known} of the above")?,
        }
        warnings(out, act, |warning| warned.insert(warning.to_owned()))?;
    }
    writeln!(out)?;
    Ok(())
}

/// Every line that was changed.
fn differences(out: &mut impl Write, stage: &Stage<'_>, played: &[Played]) -> anyhow::Result<()> {
    let Stage { address, name, tls, ready, .. } = stage;
    writeln!(out, "The webhook serves https://{address} after {} ms; {tls}, verified as {name}.", ready.as_millis())?;
    writeln!(out, "What an API server would send it, and would store:\n")?;
    for act in select(played) {
        match act {
            Shown::Whole(act, _) => scene(out, act)?,
            Shown::Like(act, first) => {
                let operations = act.admitted.operations;
                writeln!(out, "{TITLE}{}{TITLE:#}: {operations} operations, as for {first}\n", act.title)?;
            }
        }
    }
    Ok(())
}

/// An act, in full or by reference to one that looks the same.
enum Shown<'a> {
    /// With the number of those that follow and look the same.
    Whole(&'a Act, usize),
    Like(&'a Act, &'a str),
}

/// Of several pods of one workload only the first is shown in full: the others differ in their names.
fn select(played: &[Played]) -> Vec<Shown<'_>> {
    let mut shown = Vec::new();
    for document in played {
        let is_like = |act: &&Act| act.preview && act.admitted.refusal.is_none();
        let mut first: Option<&Act> = None;
        for act in &document.acts {
            match first {
                Some(first) if is_like(&act) => shown.push(Shown::Like(act, &first.title)),
                _ => {
                    let alike =
                        if first.is_none() && act.preview { document.acts.iter().filter(is_like).count() } else { 0 };
                    first = first.or(act.preview.then_some(act));
                    shown.push(Shown::Whole(act, alike.saturating_sub(1)));
                }
            }
        }
    }
    shown
}

fn scene(out: &mut impl Write, act: &Act) -> anyhow::Result<()> {
    let made = if act.preview { " (as its controller makes it)" } else { "" };
    let admitted = &act.admitted;
    if admitted.operations == 0 && admitted.refusal.is_none() {
        writeln!(out, "{TITLE}{}{TITLE:#}{made}: left as it is; what is not dkron's is not even sent", act.title)?;
    } else {
        writeln!(out, "{TITLE}{}{TITLE:#}{made}: {} operations", act.title, admitted.operations)?;
    }
    warnings(out, act, |_| true)?;
    diff::write(out, &to_yaml(&act.before.json)?, &to_yaml(&admitted.json)?)?;
    writeln!(out)?;
    Ok(())
}

/// What `kubectl` would print of it.
fn warnings(out: &mut impl Write, act: &Act, mut wanted: impl FnMut(&str) -> bool) -> io::Result<()> {
    for warning in act.admitted.warnings.iter().filter(|warning| wanted(warning)) {
        writeln!(out, "  {WARNING}Warning: {warning}{WARNING:#}")?;
    }
    if let Some(refusal) = &act.admitted.refusal {
        writeln!(out, "  {ERROR}refused: {refusal}{ERROR:#}")?;
    }
    Ok(())
}

fn times(out: &mut impl Write, times: &[Duration]) -> io::Result<()> {
    let mut sorted = times.to_vec();
    sorted.sort();
    let (Some(least), Some(most)) = (sorted.first(), sorted.last()) else {
        return writeln!(out, "Nothing here is dkron: no review was sent.");
    };
    let [least, median, most] = [least, &sorted[sorted.len() / 2], most].map(|time| time.as_secs_f64() * 1e3);
    let reviews = sorted.len();
    writeln!(out, "Reviews over one connection: {reviews}, in {least:.2} to {most:.2} ms each (median {median:.2}).")
}

fn next(out: &mut impl Write, namespace: &str) -> io::Result<()> {
    writeln!(
        out,
        "
Next, with the image of a release or your own (--full: all that changed):
  dkron-ha manifests --image IMAGE | kubectl apply -f -
  kubectl label namespace {namespace} dkron-ha.io/injection=enabled"
    )
}
