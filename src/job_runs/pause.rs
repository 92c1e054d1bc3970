//! The pauses of `dkron-ha jobs pause`. Does no I/O.
//!
//! A paused job is disabled, and has its pauses in its `metadata`. So they are in Raft and in the backup, and any
//! command can tell the job from one that its owner has disabled.
//!
//! A job can have several pauses, which differ in their [`Scope`] or their reason. It runs again when all have ended.
//!
//! [`begin`] and [`end`] compute the new pauses for `jobs pause` and `jobs resume`. For example, one person pauses
//! `--all` jobs for an upgrade, and another pauses `billing` by name. `resume --all` then ends the first pause, and
//! `billing` stays paused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::common::text::{Names, excerpt};
use crate::dkron::types::Job;

pub const MAX_REASON_BYTES: usize = 200;

/// The number of different pauses that are shown.
const MAX_SHOWN: usize = 5;

/// How a command has selected its jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// The pause is from 0.9.0, which did not record that.
    #[default]
    Unknown,
    Named,
    All,
    Owner(String),
}

/// The times are from the clock of the command.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Pause {
    /// The pause alerts from this time on. It never ends by itself.
    pub until: Timestamp,
    pub reason: String,
    pub since: Timestamp,
    pub scope: Scope,
    /// Makes it harmless to repeat a `resume` that has no `--reason`. It holds the scopes of such commands that have
    /// ended another pause of the job, and have left this one.
    ///
    /// For example, a job has two pauses of `--all`. A first `resume --all` ends the newer one, and adds `All` to this
    /// field of the older one. A second `resume --all` finds that mark, and ends nothing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub outlasted: BTreeSet<Scope>,
}

impl Pause {
    fn is_same(&self, other: &Self) -> bool {
        self.scope == other.scope && self.reason == other.reason
    }
}

/// The pauses of one job, the oldest first. The oldest has the format of 0.9.0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Pauses {
    #[serde(flatten)]
    first: Pause,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    others: Vec<Pause>,
    /// When the job was disabled, if that was not at the start of the first pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    disabled_since: Option<Timestamp>,
    /// The `--reason` of the last `resume` that has ended another pause of this job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_reason: Option<String>,
}

impl Pauses {
    /// A damaged value gives a pause that is overdue, so that a person is told.
    pub fn of(job: &Job) -> Option<Self> {
        job.pause().filter(|_| job.disabled).map(|text| serde_json::from_str(text).unwrap_or_default())
    }

    pub fn iter(&self) -> impl Iterator<Item = &Pause> + Clone {
        [&self.first].into_iter().chain(&self.others)
    }

    /// Since when the job has been paused without a break.
    pub fn since(&self) -> Timestamp {
        self.disabled_since.unwrap_or(self.first.since)
    }

    pub fn new(mut pauses: impl Iterator<Item = Pause>, since: Timestamp) -> Option<Self> {
        let first = pauses.next()?;
        Some(Self {
            disabled_since: Some(since).filter(|since| *since != first.since),
            first,
            others: pauses.collect(),
            ended_reason: None,
        })
    }
}

/// The pauses of the jobs that a command has selected, by the job's name.
pub type Selection<'a> = BTreeMap<&'a str, Option<Pauses>>;

/// Adds `pause` to each job, or extends it.
///
/// Without a reason, it continues the newest pause of its scope. If it would cut that one short, it gets a reason of
/// its own instead, because the longer pause may be another person's.
pub fn begin(jobs: &mut Selection<'_>, pause: &Pause) {
    adopt_pause_without_scope(jobs, pause);
    for_each_group(jobs, &pause.scope, |group| {
        let pause = Pause { reason: choose_reason(group, pause), ..pause.clone() };
        for pauses in group {
            let mut list: Vec<_> = pauses.iter().flat_map(Pauses::iter).cloned().collect();
            match list.iter_mut().find(|other| other.is_same(&pause)) {
                Some(same) => *same = Pause { since: same.since, ..pause.clone() },
                None => list.push(pause.clone()),
            }
            **pauses = Pauses::new(list.into_iter(), pauses.as_ref().map_or(pause.since, Pauses::since));
        }
    });
}

/// The reason under which [`begin`] stores `pause`. If a pause has that reason and the same scope, it is continued.
fn choose_reason(group: &[&mut Option<Pauses>], pause: &Pause) -> String {
    if !pause.reason.is_empty() {
        return pause.reason.clone();
    }
    let Some(existing) = newest(all_pauses(group), &pause.scope) else { return String::new() };
    let would_cut_short = existing.until > pause.until;
    if would_cut_short { format!("begun at {:.0}", pause.since) } else { existing.reason.clone() }
}

/// Lets `pause --all` extend a pause from release 0.9.0, instead of adding a second one.
///
/// That release did not store the scope. Its pause gets the scope `All` if every selected job has such a pause as its
/// oldest, and the new `pause` continues it: the new one ends no earlier, and has the same reason or none.
fn adopt_pause_without_scope(jobs: &mut Selection<'_>, pause: &Pause) {
    let is_continued = |old: &Pause| {
        (old.scope == Scope::Unknown && old.until <= pause.until)
            && (pause.reason.is_empty() || old.reason == pause.reason)
    };
    if pause.scope == Scope::All
        && jobs.values().all(|pauses| pauses.as_ref().is_some_and(|it| is_continued(&it.first)))
    {
        jobs.values_mut().flatten().for_each(|pauses| pauses.first.scope = Scope::All);
    }
}

/// Ends the pause that has this `scope` and `reason`. Without a reason, it ends the newest pause of the scope, or else
/// the only one.
pub fn end(jobs: &mut Selection<'_>, scope: &Scope, reason: Option<&str>) {
    for_each_group(jobs, scope, |group| {
        let Some(chosen) = choose_pause_to_end(group, scope, reason) else { return };
        for pauses in group {
            let Some(old) = pauses.take() else { continue };
            let left = old.iter().filter(|pause| !pause.is_same(&chosen)).cloned().map(|mut pause| {
                if reason.is_none() {
                    pause.outlasted.insert(scope.clone());
                }
                pause
            });
            **pauses =
                Pauses::new(left, old.since()).map(|left| Pauses { ended_reason: reason.map(Into::into), ..left });
        }
    });
}

fn choose_pause_to_end(group: &[&mut Option<Pauses>], scope: &Scope, reason: Option<&str>) -> Option<Pause> {
    let chosen = match reason {
        // A pause from 0.9.0 has no scope, so its reason alone selects it.
        Some(reason) => find_pause(group, scope, reason).or_else(|| find_pause(group, &Scope::Unknown, reason)),
        None => newest(all_pauses(group), scope).or_else(|| only_pause_to_end(group, scope)),
    };
    chosen.cloned()
}

fn find_pause<'a>(group: &'a [&mut Option<Pauses>], scope: &Scope, reason: &str) -> Option<&'a Pause> {
    all_pauses(group).find(|pause| pause.scope == *scope && pause.reason == reason)
}

/// The group's only pause, which a `resume` without a reason ends even if the pause has another scope. That does not
/// hold for a `resume --owner`, or for a command that repeats an earlier one.
fn only_pause_to_end<'a>(group: &'a [&mut Option<Pauses>], scope: &Scope) -> Option<&'a Pause> {
    let first = all_pauses(group).next()?;
    let has_several_pauses = all_pauses(group).any(|pause| !pause.is_same(first));
    let is_repeated_command = all_pauses(group).any(|pause| pause.outlasted.contains(scope));
    let is_for_owner = matches!(scope, Scope::Owner(_));
    if has_several_pauses || is_repeated_command || is_for_owner { None } else { Some(first) }
}

/// Calls `change` with each group of jobs for which one pause is chosen. That is the whole selection, unless the jobs
/// were named: those may have been paused by separate commands, so each is a group by itself.
fn for_each_group(jobs: &mut Selection<'_>, scope: &Scope, mut change: impl FnMut(&mut [&mut Option<Pauses>])) {
    if *scope == Scope::Named {
        for pauses in jobs.values_mut() {
            change(&mut [pauses]);
        }
    } else {
        let mut all: Vec<_> = jobs.values_mut().collect();
        change(&mut all);
    }
}

fn all_pauses<'a>(group: &'a [&mut Option<Pauses>]) -> impl Iterator<Item = &'a Pause> + Clone {
    group.iter().flat_map(|pauses| pauses.iter()).flat_map(Pauses::iter)
}

/// The newest pause of the `scope`, apart from those that an earlier `resume` of that scope has left in place. Skipping
/// them makes a repeated `resume` harmless: after `resume --all` has ended the newer of two pauses, a second
/// `resume --all` does not find the older one. See [`Pause::outlasted`].
///
/// A mark on one job counts for all of them, because an interrupted `resume` can have marked only some.
fn newest<'a>(pauses: impl Iterator<Item = &'a Pause> + Clone, scope: &Scope) -> Option<&'a Pause> {
    let own = pauses.filter(|pause| pause.scope == *scope);
    let spared: BTreeSet<_> = own.clone().filter(|it| it.outlasted.contains(scope)).map(|it| &it.reason).collect();
    own.filter(|pause| !spared.contains(&pause.reason)).max_by_key(|pause| pause.since)
}

/// The jobs that share a pause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PausedGroup {
    #[serde(flatten)]
    pub pause: Pause,
    pub jobs: Names,
}

impl PausedGroup {
    /// Returns the pauses that should end first.
    pub fn list<'a>(jobs: impl Iterator<Item = &'a Job>) -> Vec<Self> {
        Self::gather(jobs.filter_map(|job| Some((&*job.name, Pauses::of(job)?))))
    }

    pub fn gather<'a>(jobs: impl Iterator<Item = (&'a str, Pauses)>) -> Vec<Self> {
        let mut groups = BTreeMap::<_, Names>::new();
        for (name, pauses) in jobs {
            for pause in pauses.iter() {
                let reason = excerpt(&pause.reason, MAX_REASON_BYTES);
                groups.entry(Pause { reason, outlasted: BTreeSet::new(), ..pause.clone() }).or_default().add(name);
            }
        }
        groups.into_iter().take(MAX_SHOWN).map(|(pause, jobs)| Self { pause, jobs }).collect()
    }
}

impl fmt::Display for PausedGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pause: Pause { until, reason, since, scope, .. }, jobs } = self;
        write!(f, "{jobs}, since {since:.0}, planned until {until:.0}")?;
        match scope {
            Scope::Unknown | Scope::Named => {}
            Scope::All => f.write_str(", with --all")?,
            Scope::Owner(owner) => write!(f, ", with --owner {}", excerpt(owner, MAX_REASON_BYTES))?,
        }
        if reason.is_empty() { Ok(()) } else { write!(f, " ({})", excerpt(reason, MAX_REASON_BYTES)) }
    }
}
