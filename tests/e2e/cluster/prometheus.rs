//! A real Prometheus with what `deploy/monitoring` holds. The operator's part is played: `PodMonitors` become scrape configurations.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::cli::check::{each, text};
use dkron_ha::common::k8s::manifest;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::control_plane::LOGS;
use crate::installed::Cluster;
use crate::kubernetes::process::Process;
use crate::pod_client;

const PORT: u16 = 19_090;

/// Named, and not looked for: Debian's is built without the discovery of pods.
pub fn program() -> Option<PathBuf> {
    std::env::var_os("DKRON_HA_PROMETHEUS").map(PathBuf::from).filter(|file| file.is_file())
}

/// A file of `deploy/monitoring`.
pub fn shipped(file: &str) -> Result<Value> {
    let text = fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/monitoring").join(file))?;
    Ok(serde_json::from_str(&manifest::read(&text)?[0].json)?)
}

/// Scrapes each second while it lives, and its alerts wait for two.
pub struct Prometheus {
    _process: Process,
    _folder: TempDir,
    port: u16,
}

impl Prometheus {
    /// For the webhook, and the servers of one namespace: those of earlier scenarios may still be on their way out.
    pub fn start(cluster: &Cluster, namespace: &str) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let mut scrapes = Vec::new();
        for monitor in [shipped("podmonitor-webhook.yaml")?, shipped("podmonitor-servers.yaml")?] {
            let (spec, own) = (&monitor["spec"], text(&monitor["metadata"]["namespace"]));
            let discovery = json!([{
                "role": "pod", "kubeconfig_file": cluster.control.credentials.kubeconfig("admin"),
                "namespaces": {"names": [if spec["namespaceSelector"]["any"] == true { namespace } else { own }]},
            }]);
            for endpoint in each(&spec["podMetricsEndpoints"]) {
                let (name, rules) = (scrapes.len().to_string(), relabelings(&spec["selector"], endpoint)?);
                scrapes.push(json!({"job_name": name, "kubernetes_sd_configs": discovery, "relabel_configs": rules}));
            }
        }
        let mut rules = shipped("rules.yaml")?["spec"].take();
        rules["groups"][0]["rules"]
            .as_array_mut()
            .context("no rules")?
            .iter_mut()
            .for_each(|rule| rule["for"] = "2s".into());
        fs::write(folder.path().join("rules"), rules.to_string())?;
        let global = json!({"scrape_interval": "1s", "evaluation_interval": "1s"});
        fs::write(
            folder.path().join("config"),
            json!({"global": global, "rule_files": ["rules"], "scrape_configs": scrapes}).to_string(),
        )?;
        let at = folder.path().display();
        let flags = [
            format!("--config.file={at}/config"),
            format!("--storage.tsdb.path={at}/data"),
            format!("--web.listen-address=127.0.0.1:{PORT}"),
        ];
        let process = Process::start("prometheus", &program().context("no prometheus")?, &flags, &[], Path::new(LOGS))?;
        Ok(Self { _process: process, _folder: folder, port: PORT })
    }

    /// The series of a query that have a number.
    pub fn query(&self, query: &str) -> Result<Vec<Value>> {
        let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let answer = pod_client::get(
            (Ipv4Addr::LOCALHOST, self.port),
            &format!("/api/v1/query?query={query}"),
            Duration::from_secs(20),
        )?;
        Ok(each(&answer.json()?["data"]["result"]).filter(|series| series["value"][1] != "NaN").cloned().collect())
    }

    /// Names of the alerts in this state, a regular expression.
    pub fn alerts(&self, state: &str) -> Result<BTreeSet<String>> {
        let alerts = self.query(&format!("ALERTS{{alertstate=~'{state}'}}"))?;
        Ok(alerts.iter().map(|alert| text(&alert["metric"]["alertname"]).to_owned()).collect())
    }
}

fn relabelings(selector: &Value, endpoint: &Value) -> Result<Value> {
    let meta = |name: &str| [format!("__meta_kubernetes_{}", name.replace(['.', '/', '-'], "_"))];
    let keep = |name: &str, value: &str| json!({"action": "keep", "sourceLabels": meta(name), "regex": value});
    let labels = selector["matchLabels"].as_object().into_iter().flatten();
    let mut all: Vec<_> = labels.map(|(key, value)| keep(&format!("pod_label_{key}"), text(value))).collect();
    all.extend(
        each(&selector["matchExpressions"])
            .map(|exists| keep(&format!("pod_labelpresent_{}", text(&exists["key"])), "true")),
    );
    all.extend(endpoint["port"].as_str().map(|port| keep("pod_container_port_name", port)));
    all.extend(
        [("namespace", "namespace"), ("pod_name", "pod")]
            .map(|(from, to)| json!({"sourceLabels": meta(from), "targetLabel": to})),
    );
    all.extend(each(&endpoint["relabelings"]).cloned());
    Ok(serde_json::from_str(&json!(all).to_string().replace("Label", "_label"))?)
}
