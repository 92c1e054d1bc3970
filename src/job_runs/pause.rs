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
    /// The scopes of the `resume` commands without a reason that have ended another pause instead. Repeating one
    /// must not end this pause.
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
        let reason = match newest(all_pauses(group), &pause.scope).filter(|_| pause.reason.is_empty()) {
            Some(longer) if longer.until > pause.until => format!("begun at {:.0}", pause.since),
            continued => continued.unwrap_or(pause).reason.clone(),
        };
        let pause = Pause { reason, ..pause.clone() };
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

/// A pause of 0.9.0 has no scope. If every job has one that `pause` for all jobs continues, it was one of all jobs too.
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
    let with_reason = |scope: &Scope| all_pauses(group).find(|it| it.scope == *scope && Some(&*it.reason) == reason);
    // The group's only pause ends whatever its scope, unless the command is for an owner or only repeats an earlier
    // one.
    let is_only = |only: &&Pause| all_pauses(group).all(|it| it.is_same(only) && !it.outlasted.contains(scope));
    let only = || all_pauses(group).next().filter(is_only).filter(|_| !matches!(scope, Scope::Owner(_)));
    let chosen = match reason {
        Some(_) => with_reason(scope).or_else(|| with_reason(&Scope::Unknown)),
        None => newest(all_pauses(group), scope).or_else(only),
    };
    chosen.cloned()
}

/// Calls `change` with each group of jobs for which one pause is chosen. That is the whole selection, unless the jobs
/// were named: those may have been paused by separate commands, so each is a group by itself.
fn for_each_group(jobs: &mut Selection<'_>, scope: &Scope, change: impl FnMut(&mut [&mut Option<Pauses>])) {
    let size = if *scope == Scope::Named { 1 } else { usize::MAX };
    jobs.values_mut().collect::<Vec<_>>().chunks_mut(size).for_each(change);
}

fn all_pauses<'a>(group: &'a [&mut Option<Pauses>]) -> impl Iterator<Item = &'a Pause> + Clone {
    group.iter().flat_map(|pauses| pauses.iter()).flat_map(Pauses::iter)
}

/// The newest pause of the `scope` that has outlasted no `resume` of that scope.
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
