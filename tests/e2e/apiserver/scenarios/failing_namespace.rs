//! Checks how the controller reports a namespace that it cannot reconcile, and that it keeps retrying.
//!
//! The scenario has a cluster of its own, because the metrics have no label for the namespace.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use dkron_ha::common::names::object::{INSTALLATION, SERVER_ACCOUNT};
use serde_json::json;
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::kubernetes::kubectl::Kubectl;
use test_support::wait::wait_until;

use super::samples::SERVERS;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::dedicated_cluster::DedicatedCluster;
use crate::program;
use crate::replica::Replica;

const FAILURE_MESSAGE: &str = "failed to reconcile a namespace";
const RECOVERY_MESSAGE: &str = "reconciled a namespace that had been failing";

const ERRORS: &str = r#"dkron_ha_reconciles_total{result="error"}"#;
const SUCCESSES: &str = r#"dkron_ha_reconciles_total{result="success"}"#;
const TIMED_RECONCILES: &str = "dkron_ha_reconcile_duration_seconds_count";
const FAILING_NAMESPACES: &str = "dkron_ha_failing_namespaces";

/// How many failed reconciles to wait for before counting the log lines.
const FAILURES: u64 = 3;

/// Longer than the longest delay between two retries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(200);

/// The Service range has 16 addresses, so that it is quick to fill.
const SERVICE_PREFIX_LENGTH: u32 = 28;

const RANGE_IS_FULL: &str = "range is full";

/// A namespace that keeps failing is logged once, in one readable line, and shows in the metrics. It does not hold up
/// other namespaces. When the cause is removed, a retry succeeds although no watched object has changed, and the
/// controller logs the recovery. This holds for a failed read and for a failed write.
pub fn is_logged_once_counted_and_retried(shared: &Cluster) -> Result<()> {
    let cluster = DedicatedCluster::start(shared.assets_dir(), "failing-namespace", SERVICE_PREFIX_LENGTH)?;
    let kubectl = cluster.control_plane.kubectl();
    let mut replica = cluster.start_replica("dkron-ha-serve", program::path(), &[])?;
    cluster.add_when_ready(&mut replica)?;
    let fixture = Fixture { api: &cluster.api, kubectl, replica };
    // The failed list comes first, because it affects every opted-in namespace that exists.
    let outcome = fixture.fail_to_list().and_then(|()| fixture.fail_to_create_a_service());
    outcome.with_context(|| fixture.replica.process.log_tail())
}

struct Fixture<'a> {
    api: &'a ApiClient,
    kubectl: &'a Kubectl,
    replica: Replica,
}

impl Fixture<'_> {
    fn fail_to_list(&self) -> Result<()> {
        let namespace = "unreadable";
        self.create_namespace(namespace)?;
        self.wait_for_object("rolebinding", namespace, SERVER_ACCOUNT)?;
        let role = self.kubectl.get_json("clusterrole", "", INSTALLATION)?;
        let mut rules = role["rules"].as_array().context("the ClusterRole has no rules")?.iter();
        let index = rules.position(|rule| rule["resources"] == json!(["poddisruptionbudgets"]));
        let index = index.context("the ClusterRole has no rule for PodDisruptionBudgets")?;
        let set_verbs = |verbs| {
            let patch = json!([{"op": "replace", "path": format!("/rules/{index}/verbs"), "value": verbs}]);
            self.run(&["patch", "clusterrole", INSTALLATION, "--type=json", "-p", &patch.to_string()])
        };

        set_verbs(json!(["watch"]))?;
        let user = format!("--as=system:serviceaccount:{INSTALLATION}:{INSTALLATION}");
        wait_until("the controller to lose its permission", CONTROLLER_TIMEOUT, || {
            let output = self.kubectl.run(&["auth", "can-i", "list", "poddisruptionbudgets", &user], None)?;
            Ok(output.stdout.starts_with("no").then_some(()))
        })?;
        // Changing the namespace triggers a reconcile.
        self.run(&["annotate", "namespace", namespace, "example.com/reconcile=again"])?;
        self.wait_for_failures(0)?;
        self.ensure_one_warning(namespace, &["list", "poddisruptionbudgets", "is forbidden"])?;

        set_verbs(role["rules"][index]["verbs"].clone())?;
        self.wait_for_recovery(namespace)
    }

    fn fail_to_create_a_service(&self) -> Result<()> {
        let namespace = "no-address";
        self.create_namespace(namespace)?;
        self.fill_service_range()?;
        let errors_before = self.replica.metric(ERRORS)?;
        self.kubectl.apply(SERVERS, &["-n", namespace])?.ok()?;
        self.wait_for_failures(errors_before)?;

        let successes_before = self.replica.metric(SUCCESSES)?;
        self.create_namespace("healthy")?;
        self.wait_for_object("rolebinding", "healthy", SERVER_ACCOUNT)?;
        self.wait_for_metric(SUCCESSES, |successes| successes > successes_before)?;
        self.wait_for_metric(TIMED_RECONCILES, |count| count > successes_before + errors_before + FAILURES)?;
        self.wait_for_metric(FAILING_NAMESPACES, |count| count == 1)?;
        self.ensure_one_warning(namespace, &["Service dkron-leader", RANGE_IS_FULL])?;

        self.run(&["delete", "service", "filler-0", "filler-1"])?;
        self.wait_for_recovery(namespace)?;
        self.kubectl.get_json("service", namespace, "dkron-leader")?;
        self.kubectl.get_json("service", namespace, "dkron-join")?;
        let log = self.replica.log()?;
        let recoveries = log.matches(RECOVERY_MESSAGE).count();
        ensure!(recoveries == 2, "two namespaces recovered, but the log reports {recoveries} recoveries");
        // The Kubernetes client logs each response with status 500 as an error of its own, unless it is silenced.
        ensure!(!log.contains(" ERROR "), "the failed requests were also logged as errors");
        Ok(())
    }

    /// Creates Services in the namespace `default` until no address is left.
    fn fill_service_range(&self) -> Result<()> {
        let mut index = 0;
        loop {
            let service = json!({"metadata": {"name": format!("filler-{index}")}, "spec": {"ports": [{"port": 80}]}});
            let response = self.api.call(&ApiRequest::post("/api/v1/namespaces/default/services".into(), service))?;
            if response.message().contains(RANGE_IS_FULL) {
                return Ok(());
            }
            ensure!(response.is_success(), "creating the Service filler-{index}: {}", response.message());
            index += 1;
        }
    }

    fn wait_for_failures(&self, errors_before: u64) -> Result<()> {
        self.wait_for_metric(ERRORS, |errors| errors >= errors_before + FAILURES)?;
        self.wait_for_metric(FAILING_NAMESPACES, |count| count == 1)
    }

    /// Fails unless exactly one warning names the namespace, contains each of `expected`, and is readable.
    fn ensure_one_warning(&self, namespace: &str, expected: &[&str]) -> Result<()> {
        let warnings = self.log_lines("WARN", namespace)?;
        let [line] = warnings.as_slice() else { bail!("expected one warning about {namespace}: {warnings:#?}") };
        for text in [FAILURE_MESSAGE, "namespace=", "error="].iter().chain(expected) {
            ensure!(line.contains(text), "the warning does not contain {text:?}: {line}");
        }
        for text in ["Status {", "Some(", "None"] {
            ensure!(!line.contains(text), "the warning contains a debug dump: {line}");
        }
        Ok(())
    }

    /// Waits until the namespace is reported as recovered, and checks that the retries until then logged nothing.
    fn wait_for_recovery(&self, namespace: &str) -> Result<()> {
        wait_until(&format!("the recovery of {namespace} to be logged"), RETRY_TIMEOUT, || {
            Ok(self.log_lines("INFO", namespace)?.iter().any(|line| line.contains(RECOVERY_MESSAGE)).then_some(()))
        })?;
        self.wait_for_metric(FAILING_NAMESPACES, |count| count == 0)?;
        self.ensure_one_warning(namespace, &[])
    }

    /// The log lines of this level that mention the namespace.
    fn log_lines(&self, level: &str, namespace: &str) -> Result<Vec<String>> {
        let log = self.replica.log()?;
        let lines = log.lines().filter(|line| line.split_whitespace().nth(1) == Some(level));
        Ok(lines.filter(|line| line.contains(namespace)).map(str::to_owned).collect())
    }

    fn wait_for_metric(&self, series: &str, condition: impl Fn(u64) -> bool) -> Result<()> {
        let mut value = 0;
        let result = wait_until(&format!("the expected value of {series}"), CONTROLLER_TIMEOUT, || {
            value = self.replica.metric(series)?;
            Ok(condition(value).then_some(()))
        });
        result.with_context(|| format!("{series} is {value}"))
    }

    fn wait_for_object(&self, kind: &str, namespace: &str, name: &str) -> Result<()> {
        wait_until(&format!("the controller to create {kind} {name} in {namespace}"), CONTROLLER_TIMEOUT, || {
            Ok(self.kubectl.find(kind, namespace, name)?.map(drop))
        })
    }

    fn create_namespace(&self, name: &str) -> Result<()> {
        let metadata = json!({"name": name, "labels": {(INJECTION): INJECTION_ENABLED}});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        self.kubectl.apply(&namespace.to_string(), &[])?.ok().map(drop)
    }

    fn run(&self, arguments: &[&str]) -> Result<()> {
        self.kubectl.run(arguments, None)?.ok().map(drop)
    }
}
