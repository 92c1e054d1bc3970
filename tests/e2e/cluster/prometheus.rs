//! Runs a real Prometheus with the monitors and alert rules from `deploy/monitoring`.
//!
//! There is no Prometheus Operator, so this module translates each `PodMonitor` into scrape configurations itself.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::k8s::manifest;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::http;
use test_support::kubernetes::process::Process;
use test_support::markdown;
use test_support::skip::NotApplicable;
use test_support::wait::wait_until_with;

use crate::cluster::Cluster;
use crate::control_plane::log_dir;
use crate::json::{array_items, str_or_empty};

const SERIES_TIMEOUT: Duration = Duration::from_secs(240);

static NEXT_PORT: AtomicU16 = AtomicU16::new(19_090);

/// Returns the Prometheus that `.ci/run` installs. `PATH` is not searched, because Debian's build lacks
/// Kubernetes service discovery.
pub fn program() -> Option<PathBuf> {
    Some(PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("target/ci/prometheus/bin/prometheus"))
        .filter(|file| file.is_file())
}

/// Parses the first document of a file in `deploy/monitoring`.
pub fn read_monitoring_file(file: &str) -> Result<Value> {
    let contents = fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/monitoring").join(file))?;
    Ok(serde_json::from_str(&manifest::read(&contents)?[0].json)?)
}

/// Runs the unit tests in `alert_rule_tests.yaml` with the `promtool` in `PATH`.
pub fn run_rule_tests() -> Result<()> {
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("rules"), read_monitoring_file("rules.yaml")?["spec"].to_string())?;
    let own_rule = markdown::code_block(include_str!("../../../docs/monitoring.md"), "no-server-alert")?;
    fs::write(directory.path().join("own-rules"), rule_file(&own_rule))?;
    fs::write(directory.path().join("tests"), include_str!("alert_rule_tests.yaml"))?;
    let output = match Command::new("promtool").args(["test", "rules", "tests"]).current_dir(&directory).output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(NotApplicable("promtool is not in PATH").into());
        }
        output => output.context("running promtool")?,
    };
    let report = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "the unit tests of the alert rules failed: {}", String::from_utf8_lossy(&report));
    Ok(())
}

/// Puts a YAML list of rules into a group.
fn rule_file(rules: &str) -> String {
    format!("groups:\n- name: own\n  rules:\n  {}", rules.replace('\n', "\n  "))
}

/// How a Prometheus differs from the usual one.
#[derive(Clone, Copy, Default)]
pub struct Setup<'a> {
    /// A user's own rules, as a YAML list. Their durations are not shortened.
    pub own_rules: &'a str,
    pub has_real_durations: bool,
    /// Whether it lacks the `PodMonitor` of the servers.
    pub omits_servers: bool,
}

/// A running Prometheus. To keep the test short, it scrapes every second and usually fires alerts after two seconds.
pub struct Prometheus {
    _process: Process,
    _directory: TempDir,
    port: u16,
}

impl Prometheus {
    /// Scrapes the webhook and the servers in `namespace`. Other namespaces are left out, because servers of earlier
    /// scenarios may still be terminating there.
    pub fn start(cluster: &Cluster, namespace: &str) -> Result<Self> {
        Self::start_with(cluster, namespace, Setup::default())
    }

    pub fn start_with(cluster: &Cluster, namespace: &str, setup: Setup<'_>) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let scrape_configs = scrape_configs(cluster, namespace, setup)?;
        let mut rules = read_monitoring_file("rules.yaml")?["spec"].take();
        for rule in rules["groups"][0]["rules"].as_array_mut().context("rules.yaml has no rules")? {
            if !setup.has_real_durations {
                rule["for"] = "2s".into();
                rule["expr"] = str_or_empty(&rule["expr"]).replace("offset 2m", "offset 5s").into();
            }
        }
        fs::write(directory.path().join("rules"), rules.to_string())?;
        fs::write(directory.path().join("own-rules"), rule_file(setup.own_rules))?;
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules", "own-rules"],
            "scrape_configs": scrape_configs,
        });
        fs::write(directory.path().join("config"), config.to_string())?;
        let path = directory.path().display();
        let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
        let flags = [
            format!("--config.file={path}/config"),
            format!("--storage.tsdb.path={path}/data"),
            format!("--web.listen-address=127.0.0.1:{port}"),
        ];
        let program = program().context("Prometheus is not installed")?;
        let process = Process::start("prometheus", &program, &flags, &[], &log_dir())?;
        Ok(Self { _process: process, _directory: directory, port })
    }

    /// Runs an instant query, and returns the series whose value is not `NaN`.
    pub fn query(&self, query: &str) -> Result<Vec<Value>> {
        let percent_encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let path = format!("/api/v1/query?query={percent_encoded}");
        let response = http::get((Ipv4Addr::LOCALHOST, self.port), &path, Duration::from_secs(20))?;
        Ok(array_items(&response.json()?["data"]["result"])
            .filter(|series| series["value"][1] != "NaN")
            .cloned()
            .collect())
    }

    /// Waits until the query returns a series. A query fails until Prometheus has started.
    pub fn wait_for(&self, query: &str) -> Result<()> {
        wait_until_with(query, SERIES_TIMEOUT, Duration::from_secs(1), || {
            Ok(self.query(query).unwrap_or_default().pop().map(drop))
        })
    }

    /// Returns the names of the alerts whose state matches a regular expression.
    pub fn alerts(&self, state_regex: &str) -> Result<BTreeSet<String>> {
        let alerts = self.query(&format!("ALERTS{{alertstate=~'{state_regex}'}}"))?;
        Ok(alerts.iter().map(|alert| str_or_empty(&alert["metric"]["alertname"]).to_owned()).collect())
    }
}

/// Returns one scrape configuration per endpoint of each `PodMonitor`. A monitor that selects all namespaces is limited
/// to `dkron_namespace`, and so are the controller's series about clusters.
fn scrape_configs(cluster: &Cluster, dkron_namespace: &str, setup: Setup<'_>) -> Result<Vec<Value>> {
    let mut configs = Vec::new();
    for monitor in [read_monitoring_file("podmonitor-webhook.yaml")?, read_monitoring_file("podmonitor-servers.yaml")?]
    {
        let spec = &monitor["spec"];
        let selects_all_namespaces = spec["namespaceSelector"]["any"] == true;
        if selects_all_namespaces && setup.omits_servers {
            continue;
        }
        let namespace =
            if selects_all_namespaces { dkron_namespace } else { str_or_empty(&monitor["metadata"]["namespace"]) };
        let discovery = json!([{
            "role": "pod",
            "kubeconfig_file": cluster.control_plane.credentials.kubeconfig("admin"),
            "namespaces": {"names": [namespace]},
        }]);
        for endpoint in array_items(&spec["podMetricsEndpoints"]) {
            let name = configs.len().to_string();
            let rules = relabel_configs(&spec["selector"], endpoint)?;
            configs.push(json!({
                "job_name": name, "kubernetes_sd_configs": discovery, "relabel_configs": rules,
                "honor_labels": endpoint["honorLabels"] == true,
                "metric_relabel_configs":
                    [{"action": "keep", "source_labels": ["namespace"], "regex": format!("{namespace}|{dkron_namespace}")}],
            }));
        }
    }
    Ok(configs)
}

/// Translates a `PodMonitor`'s selector and one of its endpoints into relabeling rules. Every match expression is
/// assumed to use the operator `Exists`.
fn relabel_configs(selector: &Value, endpoint: &Value) -> Result<Value> {
    let meta_label = |name: &str| [format!("__meta_kubernetes_{}", name.replace(['.', '/', '-'], "_"))];
    let keep = |name: &str, value: &str| json!({"action": "keep", "sourceLabels": meta_label(name), "regex": value});
    let mut rules = Vec::new();
    for (key, value) in selector["matchLabels"].as_object().into_iter().flatten() {
        rules.push(keep(&format!("pod_label_{key}"), str_or_empty(value)));
    }
    for expression in array_items(&selector["matchExpressions"]) {
        rules.push(keep(&format!("pod_labelpresent_{}", str_or_empty(&expression["key"])), "true"));
    }
    if let Some(port) = endpoint["port"].as_str() {
        rules.push(keep("pod_container_port_name", port));
    }
    for (source, target) in [("namespace", "namespace"), ("pod_name", "pod")] {
        rules.push(json!({"sourceLabels": meta_label(source), "targetLabel": target}));
    }
    rules.extend(array_items(&endpoint["relabelings"]).cloned());
    // Rename the keys of the relabeling rules: the Prometheus Operator's `sourceLabels` and `targetLabel` are
    // `source_labels` and `target_label` in Prometheus's own configuration.
    Ok(serde_json::from_str(&json!(rules).to_string().replace("Label", "_label"))?)
}
