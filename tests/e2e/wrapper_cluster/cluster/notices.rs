//! Reads what a wrapper reports: its notices, which the sidecar would publish as Events, and its metrics.

use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::common::names::path::{METRICS, NOTICES};
use dkron_ha::common::protocol::notices::{Notice, Notices};
use test_support::http;
use test_support::wait::wait_until_with;

use super::{Cluster, Ordinal, WRAPPER_PORT};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// The notice with this Event reason, if the wrapper has recorded one since its container started.
    pub fn notice(&self, ordinal: Ordinal, reason: &str) -> Result<Option<Notice>> {
        let response = http::get((self.address(ordinal)?, WRAPPER_PORT), NOTICES, REQUEST_TIMEOUT)?;
        let notices: Notices = serde_json::from_value(response.json()?)?;
        Ok(notices.all().iter().find(|notice| notice.reason == reason).cloned())
    }

    /// Waits for a notice with this Event reason. The container may restart meanwhile.
    pub fn wait_for_notice(&self, ordinal: Ordinal, reason: &str, timeout: Duration) -> Result<Notice> {
        let what = format!("the notice {reason} of server {ordinal}");
        let poll = || Ok(self.notice(ordinal, reason).ok().flatten());
        let notice = wait_until_with(&what, timeout, Duration::from_millis(100), poll)?;
        self.log.line(format_args!("server {ordinal} reports {reason}: {}", notice.text));
        Ok(notice)
    }

    /// How often the wrapper has started dkron since its container started.
    pub fn dkron_starts(&self, ordinal: Ordinal) -> Result<u64> {
        let response = http::get((self.address(ordinal)?, WRAPPER_PORT), METRICS, REQUEST_TIMEOUT)?;
        let metrics = response.body;
        let line = metrics.lines().find(|line| line.starts_with("dkron_ha_wrapper_dkron_starts_total"));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).context("the metrics have no count of starts")
    }
}
