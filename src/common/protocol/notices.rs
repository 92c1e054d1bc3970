//! The response of `GET /v1/notices`.
//!
//! A *notice* is a log message that the wrapper queues for the sidecar to publish as a Kubernetes Event, because the
//! wrapper has no Kubernetes client. Only the latest notice of each Event reason is kept, with a count. The list
//! therefore stays short however long a problem lasts.

use std::borrow::Cow;
use std::fmt::Display;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::state::Name;
use crate::common::moment::Moment;

/// While the wrapper waits for something, it repeats its message every 10 s. A longer gap than this starts a new wait.
const MAX_REPEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Describes the Event that a log message turns into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoticeKind {
    /// The Event's `reason`.
    pub reason: &'static str,
    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub is_warning: bool,
    /// How long the message must keep repeating before it becomes a notice. With zero, it becomes one immediately.
    pub min_duration: Duration,
}

/// A log message that may deserve an Event.
pub trait AsEvent: Display {
    /// The kind of Event, or `None` if the log line is enough.
    fn as_event(&self) -> Option<NoticeKind>;
}

/// The latest message for one Event reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The Event's `reason`.
    pub reason: Cow<'static, str>,
    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub warning: bool,
    /// The log message.
    pub text: String,
    /// How many notices with this reason have been recorded since the wrapper started.
    pub count: u32,
    /// When the latest one was recorded, in milliseconds of `CLOCK_MONOTONIC`.
    pub at: u64,
}

/// All notices since the wrapper started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notices {
    /// The namespace of the wrapper's pod.
    namespace: Name,
    /// The name of the wrapper's pod.
    pod: Name,
    /// When the wrapper started, in milliseconds of `CLOCK_MONOTONIC`.
    began: u64,
    /// The latest notice of each Event reason.
    #[serde(rename = "notices")]
    latest: Vec<Notice>,
    #[serde(skip)]
    wait: Option<Wait>,
}

/// A run of repeated messages with the same Event reason, which only becomes a notice once it has lasted long enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wait {
    reason: &'static str,
    first_seen: Moment,
    last_seen: Moment,
}

impl Notices {
    /// An empty list for a wrapper that starts at `now`.
    pub fn new(namespace: Name, pod: Name, now: Moment) -> Self {
        Self { namespace, pod, began: now.0, latest: Vec::new(), wait: None }
    }

    /// Whether the notices come from the given pod. With `hostNetwork`, another pod may be serving the wrapper's port.
    pub fn is_from(&self, namespace: &str, pod: &str) -> bool {
        *self.namespace == *namespace && *self.pod == *pod
    }

    /// When the wrapper started, in milliseconds of `CLOCK_MONOTONIC`. A new value means that the counts were reset.
    pub fn began(&self) -> u64 {
        self.began
    }

    /// The latest notice of each Event reason.
    pub fn all(&self) -> &[Notice] {
        &self.latest
    }

    /// Records a log message. Returns whether that added or updated a notice.
    pub fn record(&mut self, message: &impl AsEvent, now: Moment) -> bool {
        let Some(kind) = message.as_event() else { return false };
        if kind.min_duration > Duration::ZERO {
            let waited = self.track_wait(kind.reason, now);
            if waited < kind.min_duration {
                return false;
            }
        }
        let text = message.to_string();
        if let Some(notice) = self.latest.iter_mut().find(|notice| notice.reason == kind.reason) {
            notice.text = text;
            notice.count = notice.count.saturating_add(1);
            notice.at = now.0;
        } else {
            self.latest.push(Notice {
                reason: kind.reason.into(),
                warning: kind.is_warning,
                text,
                count: 1,
                at: now.0,
            });
        }
        true
    }

    /// Continues the current wait or starts a new one. Returns how long the wait has lasted.
    fn track_wait(&mut self, reason: &'static str, now: Moment) -> Duration {
        let first_seen = match self.wait {
            Some(wait) if wait.reason == reason && now.since(wait.last_seen) <= MAX_REPEAT_INTERVAL => wait.first_seen,
            _ => now,
        };
        self.wait = Some(Wait { reason, first_seen, last_seen: now });
        now.since(first_seen)
    }
}
