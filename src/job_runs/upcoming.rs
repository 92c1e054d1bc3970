//! The next runs of a job, for a person to check its schedule. Does no I/O.

use std::fmt;
use std::iter::successors;

use k8s_openapi::jiff::tz::TimeZone;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::schedule::Schedule;
use super::zones::Zones;
use crate::common::text::list_names;
use crate::dkron::types::Job;

/// The number of runs that commands show.
pub const SHOWN_RUNS: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Upcoming {
    Times {
        times: Vec<Timestamp>,
        zone: TimeZone,
    },
    /// The schedule has fixed times, but none is left.
    Never,
    Every(SignedDuration),
    AfterParent(Box<str>),
    ByHand,
    Unknown(String),
}

impl Upcoming {
    /// Finds up to `count` runs after `now`, whether or not the job is enabled.
    pub fn of(job: &Job, zones: &Zones, now: Timestamp, count: usize) -> Self {
        if !job.parent_job.is_empty() {
            return Self::AfterParent(job.parent_job.clone());
        }
        let schedule = match Schedule::of(job, zones) {
            Err(reason) => return Self::Unknown(reason),
            Ok(Schedule::Never) => return Self::ByHand,
            Ok(Schedule::Every(_)) if job.expires_at.is_some_and(|end| end <= now) => return Self::Never,
            Ok(Schedule::Every(period)) => return Self::Every(period),
            Ok(schedule) => schedule,
        };
        let due_times = successors(schedule.next_after(job.active_after(now)), |time| schedule.next_after(*time));
        let times: Vec<_> = due_times.take(count).take_while(|time| job.is_active_at(*time)).collect();
        let zone = match schedule {
            Schedule::Cron { zone, .. } => zone,
            _ => zones.get(&job.timezone).unwrap_or(TimeZone::UTC),
        };
        if times.is_empty() { Self::Never } else { Self::Times { times, zone } }
    }

    pub fn times(&self) -> &[Timestamp] {
        if let Self::Times { times, .. } = self { times } else { &[] }
    }
}

impl fmt::Display for Upcoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Times { times, zone } => {
                let format = |time: &Timestamp| time.to_zoned(zone.clone()).strftime("%a %F %T %Z").to_string();
                f.write_str(&times.iter().map(format).collect::<Vec<_>>().join(", "))
            }
            Self::Never => f.write_str("never"),
            Self::Every(period) => write!(f, "every {period:#}, from the last save or change of leader"),
            Self::AfterParent(parent) => write!(f, "after each success of {}", list_names([&**parent])),
            Self::ByHand => f.write_str("only by hand"),
            Self::Unknown(reason) => write!(f, "unknown, because {reason}"),
        }
    }
}
