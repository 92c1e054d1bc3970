//! Configures the API server's audit log, and uses it to count the requests of a ServiceAccount.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::{Value, json};

/// The number of requests that one ServiceAccount has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// The number of requests other than watches and heartbeats, both reads and writes.
    pub non_watches: u32,
    pub watches: u32,
    /// The number of writes to a Lease.
    pub heartbeats: u32,
}

/// Which requests the API server logs.
#[derive(Clone, Copy)]
pub enum AuditPolicy {
    /// The requests of service accounts, except for the accounts of Kubernetes' built-in controllers.
    ServiceAccounts,
    /// One request for each reconcile of the dkron-ha controller: its list of the namespace's disruption budgets.
    Reconciles,
}

impl AuditPolicy {
    fn rules(self) -> Value {
        match self {
            Self::ServiceAccounts => json!([
                {"level": "None", "userGroups": ["system:serviceaccounts:kube-system"]},
                {"level": "Metadata", "userGroups": ["system:serviceaccounts"]},
                {"level": "None"},
            ]),
            Self::Reconciles => json!([
                {
                    "level": "Metadata",
                    "users": [format!("system:serviceaccount:{INSTALLATION}:{INSTALLATION}")],
                    "verbs": ["list"],
                    "resources": [{"group": "policy", "resources": ["poddisruptionbudgets"]}],
                },
                {"level": "None"},
            ]),
        }
    }
}

#[derive(Clone)]
pub struct AuditLog {
    path: PathBuf,
}

impl AuditLog {
    /// Writes the audit policy into `directory`. Start kube-apiserver with [`Self::arguments`] to make it use the
    /// policy.
    pub fn in_directory(directory: &Path, policy: AuditPolicy) -> Result<Self> {
        let policy = json!({
            "apiVersion": "audit.k8s.io/v1",
            "kind": "Policy",
            "omitStages": ["RequestReceived"],
            "rules": policy.rules(),
        });
        fs::write(policy_file(directory), policy.to_string()).context("writing the audit policy")?;
        Ok(Self { path: log_file(directory) })
    }

    /// The kube-apiserver flags for the audit policy and the audit log in `directory`.
    pub fn arguments(directory: &Path) -> [String; 2] {
        [
            format!("--audit-policy-file={}", policy_file(directory).display()),
            format!("--audit-log-path={}", log_file(directory).display()),
        ]
    }

    /// The log file, which has one JSON object on each line.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Counts the requests that a ServiceAccount has sent so far.
    pub fn count_requests(&self, namespace: &str, account: &str) -> Result<RequestCounts> {
        let user = format!("system:serviceaccount:{namespace}:{account}");
        let text = fs::read_to_string(&self.path).context("reading the audit log")?;
        let mut counts = RequestCounts::default();
        for line in text.lines() {
            // The last line may be incomplete, because the API server is still writing to the log.
            let Ok(entry) = serde_json::from_str::<Value>(line) else { continue };
            if entry["user"]["username"] != user.as_str() {
                continue;
            }
            // Count a watch when it starts, and any other request when it completes.
            let is_watch = entry["verb"] == "watch";
            let is_start = entry["stage"] == "ResponseStarted";
            match (is_watch, is_start) {
                (true, true) => counts.watches += 1,
                (false, false) if entry["verb"] == "patch" && entry["objectRef"]["resource"] == "leases" => {
                    counts.heartbeats += 1;
                }
                (false, false) => counts.non_watches += 1,
                _ => {}
            }
        }
        Ok(counts)
    }
}

fn policy_file(directory: &Path) -> PathBuf {
    directory.join("audit-policy.json")
}

fn log_file(directory: &Path) -> PathBuf {
    directory.join("audit.log")
}
