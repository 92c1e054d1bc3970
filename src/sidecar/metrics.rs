//! What the label updater counts.

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::common::diagnostics::Code;

/// Content type of [`Metrics::text`].
pub(super) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// One series for each value of a label.
type Counters = Family<[(&'static str, &'static str); 1], Counter>;

/// Everything that is counted.
pub struct Metrics {
    registry: Registry,
    leader: Gauge,
    polls: Counters,
    patches: Counters,
    reads: Counters,
    events: Counters,
    copies: Counter,
    copy_size: Gauge,
    copy_problem: Family<[(&'static str, String); 1], Gauge>,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("dkron_ha_label");
        let (leader, polls) = (Gauge::default(), Family::default());
        let (patches, reads, events) = (Family::default(), Family::default(), Family::default());
        registry.register("leader", "1 if the label was last written as true", leader.clone());
        registry.register("polls", "Questions to dkron by its answer", polls.clone());
        registry.register("patches", "Patches of the label by outcome", patches.clone());
        registry.register("reads", "Reads of the set and its pods by outcome", reads.clone());
        registry.register("events", "Writes of Events by outcome", events.clone());
        let (copies, copy_size, copy_problem) = (Counter::default(), Gauge::default(), Family::default());
        registry.register("jobs_copies", "Copies of the jobs that were written", copies.clone());
        registry.register("jobs_copy_bytes", "The jobs as they were read last, compressed", copy_size.clone());
        registry.register("jobs_copy_problem", "1 for the code that keeps jobs uncopied", copy_problem.clone());
        Self { registry, leader, polls, patches, reads, events, copies, copy_size, copy_problem }
    }
}

impl Metrics {
    /// dkron answered with this status, or not at all.
    pub fn polled(&self, status: Option<u16>) {
        let answer = match status {
            Some(200) => "leader",
            Some(404) => "follower",
            Some(_) => "other",
            None => "none",
        };
        self.polls.get_or_create(&[("answer", answer)]).inc();
    }

    /// A patch was tried.
    pub fn patched(&self, leads: bool, accepted: bool) {
        let outcome = if accepted { "written" } else { "failed" };
        self.patches.get_or_create(&[("outcome", outcome)]).inc();
        if accepted {
            self.leader.set(leads.into());
        }
    }

    /// The set and its pods were read, or could not be.
    pub fn read(&self, done: bool) {
        self.reads.get_or_create(&[("outcome", if done { "read" } else { "failed" })]).inc();
    }

    /// An Event was `written`, `refused` for good, or has `failed`, and is tried again.
    pub fn told(&self, outcome: &'static str) {
        self.events.get_or_create(&[("outcome", outcome)]).inc();
    }

    /// A copy of the jobs was written.
    pub fn copied(&self) {
        self.copies.inc();
    }

    /// The jobs take so many bytes, whether or not there is room for them.
    pub fn copy_size(&self, bytes: usize) {
        self.copy_size.set(bytes.try_into().unwrap_or(i64::MAX));
    }

    /// What keeps the jobs from being copied or put back at present.
    pub fn copy_problem(&self, code: Option<Code>) {
        self.copy_problem.clear();
        if let Some(code) = code {
            self.copy_problem.get_or_create(&[("code", code.to_string())]).set(1);
        }
    }

    /// All of it as `OpenMetrics` text.
    ///
    /// # Errors
    /// Never in practice: writing to a string.
    pub fn text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        encode(&mut text, &self.registry)?;
        Ok(text)
    }
}
