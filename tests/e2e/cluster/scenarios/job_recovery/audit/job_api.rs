//! The calls of dkron's HTTP API with which users change their jobs. No call is repeated after an error.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Result;
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::Value;
use test_support::http;

#[derive(Clone, Copy)]
pub struct JobApi {
    pub server: Ipv4Addr,
    pub timeout: Duration,
}

impl JobApi {
    pub fn get(self, job: &str) -> Result<Value> {
        self.call("GET", &format!("/v1/jobs/{job}"))
    }

    pub fn save(self, definition: &Value) -> Result<()> {
        http::post((self.server, DKRON_HTTP), "/v1/jobs", definition, self.timeout)?.json().map(drop)
    }

    /// Disables or enables the job, and returns whether it is disabled now.
    pub fn toggle(self, job: &str) -> Result<bool> {
        Ok(self.call("POST", &format!("/v1/jobs/{job}/toggle"))?["disabled"] == true)
    }

    pub fn delete(self, job: &str) -> Result<()> {
        self.call("DELETE", &format!("/v1/jobs/{job}")).map(drop)
    }

    pub fn count_executions(self, job: &str) -> Result<usize> {
        Ok(self.call("GET", &format!("/v1/jobs/{job}/executions"))?.as_array().map_or(0, Vec::len))
    }

    /// Fails with dkron 4.0.9, which lacks this route.
    pub fn clear_history(self, job: &str) -> Result<()> {
        self.call("DELETE", &format!("/v1/jobs/{job}/executions")).map(drop)
    }

    /// Returns when the run and those of the job's children have ended. A timeout does not cancel them.
    pub fn run(self, job: &str) -> Result<()> {
        self.call("POST", &format!("/v1/jobs/{job}/run")).map(drop)
    }

    pub fn busy(self) -> Result<Value> {
        self.call("GET", "/v1/busy")
    }

    pub fn export(self) -> Result<Value> {
        self.call("GET", "/v1/jobs")
    }

    /// Saves every job of an export. Other jobs stay.
    pub fn restore(self, export: &Value) -> Result<()> {
        http::post_file((self.server, DKRON_HTTP), "/v1/restore", &export.to_string(), self.timeout)?.json().map(drop)
    }

    fn call(self, method: &str, path: &str) -> Result<Value> {
        http::request((self.server, DKRON_HTTP), method, path, None, self.timeout)?.json()
    }
}
