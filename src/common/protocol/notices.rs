//! `GET /v1/notices`: the messages of the wrapper that the sidecar writes as Events.
//!
//! Only the latest notice of each reason is kept, with a count. The list therefore stays short however long a problem lasts.

use std::borrow::Cow;
use std::fmt::Display;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::state::Name;
use crate::common::moment::Moment;

/// A wait is told every 10 s. One that was told after a longer pause is another one.
const SAME_WAIT: Duration = Duration::from_secs(15);

/// How a reason is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sort {
    /// The Event's reason.
    pub reason: &'static str,
    /// Whether it is a warning.
    pub warning: bool,
    /// It has to last for so long, repeated, before it is told.
    pub after: Duration,
}

/// A log message that may deserve an Event.
pub trait AsEvent: Display {
    /// The kind of Event, or `None` if the log line is enough.
    fn as_event(&self) -> Option<Sort>;
}

/// The last notice of one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The Event's reason.
    pub reason: Cow<'static, str>,
    /// Whether it is a warning.
    pub warning: bool,
    /// The line of the log.
    pub text: String,
    /// How often it was told since this program began.
    pub count: u32,
    /// Milliseconds of `CLOCK_MONOTONIC` when it was told last.
    pub at: u64,
}

/// All notices of this program's life.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notices {
    /// Whose they are: on the network of a node the port may be another pod's.
    namespace: Name,
    pod: Name,
    /// Milliseconds of `CLOCK_MONOTONIC` when this program began: counts are of this life.
    began: u64,
    #[serde(rename = "notices")]
    all: Vec<Notice>,
    /// The present wait: its reason, and when it was told first and last.
    #[serde(skip)]
    wait: Option<(&'static str, Moment, Moment)>,
}

impl Notices {
    /// None yet, of a program that begins now as PID 1 of this pod.
    pub fn new(namespace: Name, pod: Name, now: Moment) -> Self {
        Self { namespace, pod, began: now.0, all: Vec::new(), wait: None }
    }

    /// Whether they are of this pod.
    pub fn is_of(&self, namespace: &str, pod: &str) -> bool {
        *self.namespace == *namespace && *self.pod == *pod
    }

    /// When the program began, in milliseconds of `CLOCK_MONOTONIC`.
    pub fn began(&self) -> u64 {
        self.began
    }

    /// One for each reason.
    pub fn all(&self) -> &[Notice] {
        &self.all
    }

    /// A reason was told. Says whether that is, or has become, something for people.
    pub fn hear(&mut self, told: &impl AsEvent, now: Moment) -> bool {
        let Some(Sort { reason, warning, after }) = told.as_event() else { return false };
        if after > Duration::ZERO {
            let since = match self.wait {
                Some((of, since, last)) if of == reason && now.since(last) <= SAME_WAIT => since,
                _ => now,
            };
            self.wait = Some((reason, since, now));
            if now.since(since) < after {
                return false;
            }
        }
        let text = told.to_string();
        match self.all.iter_mut().find(|notice| notice.reason == reason) {
            Some(notice) => (notice.text, notice.count, notice.at) = (text, notice.count.saturating_add(1), now.0),
            None => self.all.push(Notice { reason: reason.into(), warning, text, count: 1, at: now.0 }),
        }
        true
    }
}
