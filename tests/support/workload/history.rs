//! Collects dkron's own records of job runs. dkron keeps only 100 for each job, so they are copied periodically.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::http;
use crate::pod_client::DKRON_HTTP;
use crate::pod_client::jobs::{self, Executions};

const COPY_INTERVAL: Duration = Duration::from_secs(15);
const LEADER_TIMEOUT: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Executions by job name.
pub type Records = BTreeMap<String, Executions>;

pub struct History {
    servers: Box<dyn Fn() -> Vec<IpAddr> + Send + Sync>,
    records: Mutex<Records>,
}

impl History {
    /// Copies dkron's execution records in a background thread, until the returned `History` is dropped. `servers`
    /// returns the servers' current addresses.
    pub fn start(servers: impl Fn() -> Vec<IpAddr> + Send + Sync + 'static) -> Arc<Self> {
        let history = Arc::new(Self { servers: Box::new(servers), records: Mutex::default() });
        let weak = Arc::downgrade(&history);
        thread::spawn(move || {
            // Ignore a failed refresh. Errors are expected while the cluster is disrupted, and the next refresh catches
            // up.
            while weak.upgrade().map(|history| history.refresh()).is_some() {
                thread::sleep(COPY_INTERVAL);
            }
        });
        history
    }

    pub fn track(&self, job: &str) {
        self.records.lock().unwrap_or_else(PoisonError::into_inner).entry(job.to_owned()).or_default();
    }

    /// Fetches the execution records that dkron's leader currently has, and returns them together with all that were
    /// fetched earlier.
    pub fn refresh(&self) -> Result<Records> {
        let leader = self.leader().context("the cluster has no leader")?;
        let mut records = self.records.lock().unwrap_or_else(PoisonError::into_inner);
        for (job, executions) in records.iter_mut() {
            let mut current = Executions::new();
            jobs::executions(leader, job, &mut current)?;
            // An execution that was lost with a server's disk blocks nothing.
            executions.retain(|id, known| known.finished || current.contains_key(id));
            // Never overwrite the record of a successful execution, because a leader that is replaying its log may show
            // a finished execution as running.
            current.retain(|id, _| !executions.get(id).is_some_and(|known| known.success));
            executions.extend(current);
        }
        Ok(records.clone())
    }

    pub fn wait_for_leader(&self) -> Result<IpAddr> {
        let started = Instant::now();
        loop {
            if let Some(leader) = self.leader() {
                return Ok(leader);
            }
            ensure!(started.elapsed() < LEADER_TIMEOUT, "no leader within {LEADER_TIMEOUT:?}");
            thread::sleep(REQUEST_TIMEOUT);
        }
    }

    fn leader(&self) -> Option<IpAddr> {
        (self.servers)().into_iter().find(|server| {
            http::get((*server, DKRON_HTTP), "/v1/isleader", REQUEST_TIMEOUT).is_ok_and(|answer| answer.status == 200)
        })
    }
}
