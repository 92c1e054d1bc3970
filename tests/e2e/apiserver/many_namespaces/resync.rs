//! Follows the new controller's first pass over all namespaces.
//!
//! The progress comes from the API server's audit log, which has one line for each reconcile. Unlike the controller's
//! metrics, that tells a first reconcile from a retry, and works with every release.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

use crate::audit::AuditLog;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AuditEvent {
    object_ref: ObjectRef,
    request_received_timestamp: MicroTime,
    /// When the response was complete.
    stage_timestamp: MicroTime,
}

#[derive(Deserialize)]
struct ObjectRef {
    /// Empty for a list across all namespaces.
    #[serde(default)]
    namespace: String,
}

/// Reads the events that are added to the audit log.
pub struct AuditTail {
    reader: BufReader<File>,
    /// The start of a line that the API server has not finished writing.
    line: String,
}

impl AuditTail {
    pub fn from_end(audit: &AuditLog) -> Result<Self> {
        let mut reader = BufReader::new(File::open(audit.path()).context("opening the audit log")?);
        // Skip to the end of the last line, which may still be incomplete.
        reader.seek(SeekFrom::End(-1))?;
        reader.skip_until(b'\n')?;
        Ok(Self { reader, line: String::new() })
    }

    fn next_event(&mut self) -> Result<Option<AuditEvent>> {
        self.reader.read_line(&mut self.line)?;
        if !self.line.ends_with('\n') {
            return Ok(None);
        }
        let line = std::mem::take(&mut self.line);
        serde_json::from_str(&line).map(Some).with_context(|| format!("parsing the audit event {line}"))
    }
}

pub struct Resync {
    /// When the new replica acquired the Lease. Earlier requests came from the old replica.
    started_at: Timestamp,
    waiting: BTreeSet<String>,
    /// When each of the other namespaces was first read.
    reached_at: Vec<Timestamp>,
}

impl Resync {
    pub fn new(started_at: Timestamp, namespaces: impl Iterator<Item = String>) -> Self {
        Self { started_at, waiting: namespaces.collect(), reached_at: Vec::new() }
    }

    pub fn update(&mut self, audit: &mut AuditTail) -> Result<()> {
        while let Some(event) = audit.next_event()? {
            if event.request_received_timestamp.0 >= self.started_at && self.waiting.remove(&event.object_ref.namespace)
            {
                self.reached_at.push(event.stage_timestamp.0);
            }
        }
        Ok(())
    }

    pub fn is_complete(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The time from acquiring the Lease until the last namespace was read.
    pub fn duration(&self) -> Duration {
        let last = self.reached_at.iter().max();
        last.map_or(Duration::ZERO, |last| last.duration_since(self.started_at).unsigned_abs())
    }

    pub fn namespaces_waiting_at(&self, time: Timestamp) -> usize {
        self.waiting.len() + self.reached_at.iter().filter(|&&reached| reached > time).count()
    }
}
