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
use crate::common::diagnostics::RUNS_ABANDONED;
use crate::common::moment::Moment;

/// The reason of the only notice that names jobs.
pub const RUNS_ABANDONED_REASON: &str = "RunsAbandoned";

/// Two log messages with the same Event reason count as one ongoing problem if they are at most this far apart. The
/// limit is longer than the 10 s interval at which a waiting wrapper repeats its log message.
const MAX_REPEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Describes the Event that a log message turns into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoticeKind {
    /// The Event's `reason`.
    pub reason: &'static str,
    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub is_warning: bool,
    /// How long the log message must keep repeating before it is queued for publication as an Event. With zero, it is
    /// queued immediately.
    pub min_duration: Duration,
}

/// A log message of the wrapper that may also need to be published as a Kubernetes Event.
pub trait AsEvent: Display {
    /// Describes the Kubernetes Event to publish for this log message, or returns `None` if it should only be logged.
    fn as_event(&self) -> Option<NoticeKind>;
}

/// A log message of the wrapper that the sidecar should publish as a Kubernetes Event. Only the latest message for each
/// Event reason is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The Event's `reason`.
    pub reason: Cow<'static, str>,
    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub warning: bool,
    /// The log message.
    pub text: String,
    /// How many messages with this Event reason have been recorded since the wrapper started.
    pub count: u32,
    /// When the latest message with this Event reason was recorded, in milliseconds of `CLOCK_MONOTONIC`.
    pub at: u64,
}

/// The log messages that a wrapper has queued since it started, for the sidecar to publish as Kubernetes Events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notices {
    /// The namespace of the wrapper's pod.
    namespace: Name,
    /// The name of the wrapper's pod.
    pod: Name,
    /// When the wrapper started, in milliseconds of `CLOCK_MONOTONIC`.
    began: u64,
    /// The port of dkron's HTTP API, once the wrapper has seen dkron start. The webhook cannot pass it to the sidecar if a
    /// script or a configuration file sets it.
    #[serde(rename = "httpPort", default, skip_serializing_if = "Option::is_none")]
    pub dkron_port: Option<u16>,
    /// The latest queued log message for each Event reason.
    #[serde(rename = "notices")]
    latest: Vec<Notice>,
    #[serde(skip)]
    wait: Option<Wait>,
}

/// A series of repeated log messages with the same Event reason. The message is only queued as an Event once the series
/// has lasted for its `NoticeKind::min_duration`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wait {
    reason: &'static str,
    first_seen: Moment,
    last_seen: Moment,
}

impl Notices {
    /// An empty list for a wrapper that starts at `now`.
    pub fn new(namespace: Name, pod: Name, now: Moment) -> Self {
        Self { namespace, pod, began: now.0, dkron_port: None, latest: Vec::new(), wait: None }
    }

    /// Whether this list comes from the wrapper of the given pod. With `hostNetwork`, another pod may be serving the
    /// wrapper's port.
    pub fn is_from(&self, namespace: &str, pod: &str) -> bool {
        *self.namespace == *namespace && *self.pod == *pod
    }

    /// When the wrapper started, in milliseconds of `CLOCK_MONOTONIC`. A new value means that the wrapper has
    /// restarted, so every `Notice::count` has been reset.
    pub fn began(&self) -> u64 {
        self.began
    }

    /// The latest queued log message for each Event reason.
    pub fn all(&self) -> &[Notice] {
        &self.latest
    }

    /// Replaces the text of the notice that names jobs.
    pub fn hide_job_names(&mut self) {
        for notice in self.latest.iter_mut().filter(|notice| notice.reason == RUNS_ABANDONED_REASON) {
            notice.text = format!(
                "{RUNS_ABANDONED}: {}; see dkron-ha jobs missed, or the log of this pod",
                RUNS_ABANDONED.title()
            );
        }
    }

    /// Queues a log message for the sidecar to publish as a Kubernetes Event. The message is only queued if its
    /// `as_event` returns a `NoticeKind`, and it has been repeating for that kind's `min_duration`. Returns whether the
    /// message was queued.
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

    /// Returns for how long log messages with this Event `reason` have been repeating. The time restarts at zero if the
    /// reason has changed, or if the previous message is older than `MAX_REPEAT_INTERVAL`.
    fn track_wait(&mut self, reason: &'static str, now: Moment) -> Duration {
        let first_seen = match self.wait {
            Some(wait) if wait.reason == reason && now.since(wait.last_seen) <= MAX_REPEAT_INTERVAL => wait.first_seen,
            _ => now,
        };
        self.wait = Some(Wait { reason, first_seen, last_seen: now });
        now.since(first_seen)
    }
}
