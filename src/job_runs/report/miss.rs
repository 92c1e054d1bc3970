//! An entry of the report: runs of one job that were due and have no execution.
//!
//! A [`Miss`] says what made the runs due ([`Trigger`]), which fault hit them ([`Cause`]), and what became of them
//! ([`Outcome`]). Similar misses share an entry: a job that is due every minute has one entry with `runs: 10` after an
//! outage of ten minutes.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Doubt, JobStamp, MissState, Proof};

/// A job's misses with the same cause share an entry if they are at most this far apart.
const MERGE_DISTANCE: SignedDuration = SignedDuration::from_hours(1);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Miss {
    pub job: String,
    pub trigger: Trigger,
    /// Zero if the job's due times are unknown.
    pub runs: usize,
    pub first_due: Timestamp,
    pub last_due: Timestamp,
    /// Whether `runs` is a lower bound, because too many runs were due to count them all.
    pub at_least: bool,
    pub cause: Cause,
    /// What has shown that the latest of these runs did not start. It explains a start, and no decision depends on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
    pub(super) outcome: Outcome,
    /// The node on which a run in doubt may have started, if one is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Box<str>>,
    /// See [`Self::lost_at`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lost_at: Option<Timestamp>,
    /// The job as it was when the miss was found, for as long as the run can be made up. Earlier releases store none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<JobStamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) repair: Option<Repair>,
    /// Whether the job has run since a run in doubt. A lost run gets the outcome `Superseded` instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) ran_since: bool,
}

/// The command that has last changed the [state](MissState) of a miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// See [`crate::job_runs::requests::Request::id`].
    pub request: u32,
    pub at: Timestamp,
}

/// What made a run due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Trigger {
    /// The success of the job's parent.
    Parent,
    /// A failed attempt of a job with `retries`.
    Retry,
    #[serde(other)]
    Schedule,
}

/// The fault that kept a run from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    NoScheduler,
    /// No live node had the job's tags.
    NoNode,
    /// A node that dkron needed for the run had just failed or left, or could not be reached.
    NodeGone,
    /// The job forbids overlapping runs, and dkron took a run that had ended for unfinished.
    Blocked,
    /// A new leader restarted the period of an `@every` job.
    PeriodRestarted,
    /// dkron failed between the result of the parent and the start of this child, usually with a notification.
    FollowUpFailed,
    /// The parent of this child has succeeded only on a retry.
    ParentRetried,
    /// The job forbids overlapping runs, and dkron failed to list the runs in progress although no server was gone.
    OverlapUnchecked,
    /// The job was [paused](crate::job_runs::pause). Such a run fires no alert, and is not caught up.
    Paused,
    #[serde(other)]
    Unknown,
}

/// What became of a miss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub enum Outcome {
    /// The run may have started, so it is never caught up.
    Unknown {
        /// For readers only. Decisions depend on `doubt`.
        reason: String,
        #[serde(default)]
        doubt: Doubt,
    },
    /// The job asks for catch-up, which may start it until `deadline`.
    Waiting {
        deadline: Timestamp,
    },
    /// A sidecar is about to start the job, or has asked dkron to. No other sidecar may start it for this miss.
    Claimed {
        at: Timestamp,
        deadline: Timestamp,
    },
    CaughtUp {
        at: Timestamp,
    },
    /// The job has started in another way, so there is nothing to catch up.
    Superseded {
        at: Timestamp,
    },
    /// The deadline passed before the job could be started.
    Expired,
    /// The job was deleted, disabled or rescheduled, has expired, or no longer asks for catch-up.
    Cancelled,
    /// A claim has led to no execution, and dkron's answer to it is unknown.
    Unconfirmed {
        at: Timestamp,
    },
    /// A person wants no late run, or has checked a run in doubt.
    Dismissed,
    /// The job does not ask for catch-up, or starting it would repeat the run on other nodes.
    #[serde(other)]
    Lost,
}

impl Cause {
    pub fn text(self) -> &'static str {
        match self {
            Self::NoScheduler => "no scheduler",
            Self::NoNode => "no live node",
            Self::NodeGone => "node was gone",
            Self::Blocked => "job was blocked",
            Self::PeriodRestarted => "period restarted",
            Self::FollowUpFailed => "follow-up failed",
            Self::ParentRetried => "parent was retried",
            Self::OverlapUnchecked => "overlap unchecked",
            Self::Paused => "paused",
            Self::Unknown => "not known",
        }
    }
}

impl From<Doubt> for Outcome {
    fn from(doubt: Doubt) -> Self {
        Self::Unknown { reason: doubt.text().into(), doubt }
    }
}

impl Outcome {
    /// An unknown run with a reason from an earlier release, or one that has no [`Doubt`].
    pub fn unknown(reason: String) -> Self {
        Self::Unknown { doubt: Doubt::from_text(&reason), reason }
    }

    pub fn text(&self) -> &'static str {
        match self {
            Self::Unknown { .. } => "unknown",
            Self::Waiting { .. } => "waiting",
            Self::Claimed { .. } => "starting",
            Self::CaughtUp { .. } => "caught up",
            Self::Superseded { .. } => "ran since",
            Self::Expired => "too late",
            Self::Cancelled => "cancelled",
            Self::Unconfirmed { .. } => "unconfirmed",
            Self::Dismissed => "dismissed",
            Self::Lost => "lost",
        }
    }

    /// Whether the run has not taken place as far as anyone knows, and dkron-ha will not start it.
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost | Self::Expired | Self::Cancelled | Self::Unconfirmed { .. })
    }

    /// Whether the run is unknown because its owner changed the job at about that time.
    pub fn follows_an_edit(&self) -> bool {
        matches!(self, Self::Unknown { doubt, .. } if doubt.follows_an_edit())
    }

    /// Whether the run, or a start that was to make up for it, may have taken place.
    pub fn is_in_doubt(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::Unconfirmed { .. })
    }

    /// The deadline of a catch-up that is still to be completed.
    pub fn deadline(&self) -> Option<Timestamp> {
        match self {
            Self::Waiting { deadline } | Self::Claimed { deadline, .. } => Some(*deadline),
            _ => None,
        }
    }
}

impl Miss {
    /// One run that was due at `due`, of a job that does not ask for catch-up.
    pub fn new(job: &str, due: Timestamp, cause: Cause) -> Self {
        Self {
            job: job.to_owned(),
            trigger: Trigger::Schedule,
            runs: 1,
            first_due: due,
            last_due: due,
            at_least: false,
            cause,
            proof: None,
            outcome: Outcome::Lost,
            node: None,
            lost_at: None,
            stamp: None,
            repair: None,
            ran_since: false,
        }
    }

    /// Gives a new miss its outcome, without an alert. One that is in the report changes through [`Self::apply`].
    #[must_use]
    pub fn with_outcome(self, outcome: Outcome) -> Self {
        Self { outcome, ..self }
    }

    /// Makes a new miss alert from `now` on, if its outcome needs a person.
    #[must_use]
    pub fn found_at(mut self, now: Timestamp) -> Self {
        self.set_outcome(self.outcome.clone(), now);
        self
    }

    /// Gives a new miss the state of its job, without which it cannot be made up.
    #[must_use]
    pub fn with_stamp(self, stamp: Option<JobStamp>) -> Self {
        Self { stamp, ..self }
    }

    #[must_use]
    pub fn with_trigger(self, trigger: Trigger) -> Self {
        Self { trigger, ..self }
    }

    pub fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    /// When it last became clear that one of these runs stays lost or unknown, so that someone has to be alerted.
    pub fn lost_at(&self) -> Option<Timestamp> {
        self.lost_at
    }

    pub fn repair(&self) -> Option<Repair> {
        self.repair
    }

    pub fn is_unknown(&self) -> bool {
        matches!(self.outcome, Outcome::Unknown { .. })
    }

    /// Whether the job has started since, without anyone having been alerted or having had to act.
    pub fn was_made_up_unaided(&self) -> bool {
        self.state() == MissState::Closed && self.repair.is_none()
    }

    pub fn has_run_since(&self) -> bool {
        self.ran_since || matches!(self.outcome, Outcome::CaughtUp { .. } | Outcome::Superseded { .. })
    }

    pub fn was_run_by_hand(&self) -> bool {
        matches!(self.outcome, Outcome::CaughtUp { .. }) && self.repair.is_some()
    }

    pub fn request(&self) -> Option<u32> {
        self.repair.map(|repair| repair.request)
    }

    pub fn outcome_text(&self) -> &'static str {
        if self.was_run_by_hand() { "run by hand" } else { self.outcome.text() }
    }

    /// Until when catch-up may have been trying to start the job for this entry.
    pub fn tried_until(&self) -> Option<Timestamp> {
        match self.outcome {
            Outcome::Waiting { .. } | Outcome::Claimed { .. } => Some(Timestamp::MAX),
            Outcome::CaughtUp { at } | Outcome::Superseded { at } => Some(at),
            Outcome::Expired | Outcome::Cancelled | Outcome::Unconfirmed { .. } => self.lost_at,
            Outcome::Dismissed => self.repair.map(|repair| repair.at),
            Outcome::Unknown { .. } | Outcome::Lost => None,
        }
    }

    /// Sets the outcome, renews the alert if it needs a person, and drops the stamp if the run can no longer be made
    /// up.
    pub(super) fn set_outcome(&mut self, outcome: Outcome, now: Timestamp) {
        let is_alarming =
            outcome.is_lost() || (matches!(outcome, Outcome::Unknown { .. }) && !outcome.follows_an_edit());
        // One start makes up for one run, even if that has fired the alert while it was waiting.
        let is_made_up = self.runs == 1 && matches!(outcome, Outcome::CaughtUp { .. });
        if is_alarming {
            self.lost_at = Some(now);
        } else if is_made_up {
            self.lost_at = None;
        }
        let is_certainly_lost = outcome.is_lost() && !outcome.is_in_doubt();
        self.stamp = self.stamp.filter(|_| outcome.deadline().is_some() || is_certainly_lost);
        self.outcome = outcome;
    }

    /// Whether `later`, a miss of the same job, belongs into this entry.
    pub(super) fn is_continued_by(&self, later: &Self) -> bool {
        let is_waiting = |miss: &Self| matches!(miss.outcome, Outcome::Waiting { .. });
        // A frequent job that loses every other run would otherwise fill the report.
        let loses_again = matches!(self.outcome, Outcome::Superseded { .. })
            && self.lost_at.is_some()
            && later.outcome == Outcome::Lost;
        self.trigger == later.trigger
            && self.cause == later.cause
            && self.repair.is_none()
            && (self.outcome == later.outcome || loses_again || (is_waiting(self) && is_waiting(later)))
            && later.first_due.duration_since(self.last_due).abs() <= MERGE_DISTANCE
    }

    /// Counts the runs of `later` in this entry, and leaves its state as it is.
    pub fn add_runs(&mut self, later: &Self) {
        self.runs = self.runs.saturating_add(later.runs);
        self.proof = if later.last_due >= self.last_due { later.proof } else { self.proof };
        self.first_due = self.first_due.min(later.first_due);
        self.last_due = self.last_due.max(later.last_due);
        self.at_least |= later.at_least;
        self.node.clone_from(&later.node);
    }

    /// Merges `later` into this entry, which takes over its outcome.
    pub(super) fn extend(&mut self, later: Self, now: Timestamp) {
        // Each new miss moves the deadline, so a job that keeps missing runs would otherwise never count as lost.
        let window = later.outcome.deadline().map(|deadline| deadline.duration_since(later.last_due));
        let is_overdue = window.is_some_and(|window| now.duration_since(self.first_due) > window);
        self.lost_at = later.lost_at.or(is_overdue.then_some(now)).or(self.lost_at);
        self.add_runs(&later);
        self.outcome = later.outcome;
        self.stamp = later.stamp;
        self.ran_since = false;
    }
}
