//! Saves what is needed to debug a failed scenario: objects, Events, logs, and the state that each server reports.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use dkron_ha::common::names::label::SERVER_OF;
use dkron_ha::common::names::object::INSTALLATION;
use test_support::pod_client;

use crate::cluster::Cluster;
use crate::control_plane::log_dir;

const EVENT_COLUMNS: &str = "-o=custom-columns=TIME:.metadata.creationTimestamp,LAST:.lastTimestamp,\
                             OBJECT:.involvedObject.name,REASON:.reason,MESSAGE:.message";

/// Saves diagnostics for the current scenario's namespaces and for dkron-ha's namespace. Returns their directory.
pub fn save(cluster: &Cluster, scenario: &str) -> Result<PathBuf> {
    let directory = log_dir().join(scenario.replace("::", "-"));
    for namespace in cluster.scenario_namespaces().iter().map(String::as_str).chain([INSTALLATION]) {
        save_namespace(cluster, namespace, &directory.join(namespace))?;
    }
    Ok(directory)
}

fn save_namespace(cluster: &Cluster, namespace: &str, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory).context("creating the diagnostics directory")?;
    let save = |file: &str, kubectl_arguments: &[&str]| -> Result<()> {
        let output = cluster.kubectl().run(&[kubectl_arguments, &["-n", namespace]].concat(), None)?;
        Ok(fs::write(directory.join(file), output.to_string())?)
    };
    save("objects.yaml", &["get", "all,serviceaccounts,rolebindings,pdb,pvc,endpointslices", "-o=yaml"])?;
    save("describe.txt", &["describe", "statefulsets,pods"])?;
    save("events.txt", &["get", "events", "--sort-by=.metadata.creationTimestamp", EVENT_COLUMNS])?;
    for pod in cluster.kubectl().list_json("pods", namespace)? {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        save(&format!("{name}.log"), &["logs", name, "--all-containers", "--prefix", "--timestamps", "--tail=-1"])?;
        save(&format!("{name}.before.log"), &["logs", name, "-c=dkron", "--previous", "--timestamps", "--tail=-1"])?;
        let is_server = !pod["metadata"]["labels"][SERVER_OF].is_null();
        let address = pod["status"]["podIP"].as_str().and_then(|address| address.parse::<std::net::IpAddr>().ok());
        if let Some(address) = address.filter(|_| is_server) {
            fs::write(
                directory.join(format!("{name}.says.txt")),
                pod_client::describe_server(&cluster.assets.dkron, address),
            )?;
        }
    }
    Ok(())
}
