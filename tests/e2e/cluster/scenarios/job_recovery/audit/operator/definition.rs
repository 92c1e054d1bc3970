//! The random jobs of the operator.

use std::net::SocketAddr;

use fastrand::Rng;
use serde_json::{Value, json};
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::images::{TIME_ZONE, TIME_ZONE_OFFSET};
use crate::scenarios::job_recovery::audit::single_server::{daily, in_seconds, once, rfc_3339};

const SHORTEST_PERIOD: u64 = 2;

/// Names a job by its number, so that `job-1` is a prefix of `job-12`, and that one of `job-120`.
pub fn name(number: usize) -> String {
    format!("job-{number}")
}

/// When a job is due. Times are Unix seconds, and periods are seconds.
#[derive(Clone, Copy, Debug)]
pub enum Timing {
    Cron {
        period: u64,
        offset: u64,
    },
    Every {
        period: u64,
    },
    /// Once a minute, at a second that dkron derives from the name.
    Hashed,
    Descriptor(&'static str),
    Daily {
        due: u64,
    },
    DailyInZone {
        due: u64,
    },
    At {
        due: u64,
    },
    After {
        due: u64,
    },
    Manual,
    Child {
        parent: usize,
    },
}

impl Timing {
    /// `parents` are the jobs of which this one may become a child.
    pub fn random(random: &mut Rng, frequent_percent: u8, parents: &[usize]) -> Self {
        if random.u8(..100) < frequent_percent {
            let period = random.u64(SHORTEST_PERIOD..=5);
            return Self::Cron { period, offset: random.u64(..period) };
        }
        let due = in_seconds(random.u64(2..50));
        match random.u8(..16) {
            0..2 => Self::Every { period: random.u64(3..40) },
            2 => Self::Hashed,
            3 => Self::Descriptor(["@minutely", "@hourly", "@daily"][random.usize(..3)]),
            4..8 => Self::Daily { due },
            8 => Self::DailyInZone { due },
            9..12 => Self::At { due },
            12 => Self::After { due },
            13 => Self::Manual,
            _ => random.choice(parents).map_or(Self::Manual, |&parent| Self::Child { parent }),
        }
    }

    /// The due time of a job that is due only once during a scenario.
    pub fn only_due_time(self) -> Option<u64> {
        match self {
            Self::Daily { due } | Self::DailyInZone { due } | Self::At { due } | Self::After { due } => Some(due),
            _ => None,
        }
    }

    /// Whether the job with this name is due at this Unix second. Only fixed due times count.
    pub fn is_due(self, name: &str, second: u64) -> bool {
        match self {
            Self::Cron { period, offset } => Schedule::Every { period, offset }.is_due(second),
            Self::Hashed => second % 60 == name.bytes().map(u64::from).sum::<u64>() % 60,
            Self::Descriptor("@minutely") => second.is_multiple_of(60),
            _ => self.only_due_time() == Some(second),
        }
    }

    /// The shortest time between two due times, if the job can be due repeatedly during a scenario.
    pub fn period(self) -> Option<u64> {
        match self {
            Self::Cron { period, .. } | Self::Every { period } => Some(period),
            Self::Hashed | Self::Descriptor("@minutely") => Some(60),
            Self::Child { .. } => Some(SHORTEST_PERIOD),
            _ => None,
        }
    }

    pub fn parent(self) -> Option<usize> {
        if let Self::Child { parent } = self { Some(parent) } else { None }
    }

    fn schedule(self) -> String {
        match self {
            Self::Cron { period, offset } => Schedule::Every { period, offset }.cron(),
            Self::Every { period } => format!("@every {period}s"),
            Self::Hashed => "~ * * * * *".into(),
            Self::Descriptor(descriptor) => descriptor.into(),
            Self::Daily { due } => daily(due),
            Self::DailyInZone { due } => daily(due + TIME_ZONE_OFFSET),
            Self::At { due } => once(due),
            Self::After { due } => format!("@after {} <PT10S", rfc_3339(due)),
            Self::Manual => "@manually".into(),
            Self::Child { .. } => String::new(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "these are independent fields of a dkron job")]
pub struct Definition {
    pub timing: Timing,
    pub disabled: bool,
    pub forbid: bool,
    pub ephemeral: bool,
    pub needs_retry: bool,
}

impl Definition {
    pub fn random(random: &mut Rng, timing: Timing) -> Self {
        let mut one_in = |count| random.u8(..count) == 0;
        let ephemeral = one_in(3) && timing.only_due_time().is_some();
        Self { timing, disabled: false, forbid: one_in(3), ephemeral, needs_retry: one_in(8) }
    }

    /// Whether each due time has to show as one start in the ledger. A frequent job may be skipped or retried instead,
    /// and an ephemeral one is gone after its first run.
    pub fn starts_at_each_due_time(self) -> bool {
        let is_irregular = self.forbid || self.needs_retry || self.ephemeral;
        !self.disabled && (self.timing.only_due_time().is_some() || !is_irregular)
    }

    /// The body for `POST /v1/jobs`.
    pub fn to_json(self, number: usize, target: &Tag, ledger: SocketAddr) -> Value {
        let mut job = Job::new(&name(number), Schedule::At(0), 0, target).over_http();
        job.forbid = self.forbid;
        job.needs_retry = self.needs_retry;
        job.parent = self.timing.parent().map(name);
        let mut definition = job.definition(ledger);
        definition["schedule"] = json!(self.timing.schedule());
        definition["disabled"] = json!(self.disabled);
        definition["ephemeral"] = json!(self.ephemeral);
        if matches!(self.timing, Timing::DailyInZone { .. }) {
            definition["timezone"] = json!(TIME_ZONE);
        }
        definition
    }
}
