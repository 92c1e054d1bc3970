//! Manages servers and agents with `OpenTofu` and its Kubernetes provider, which compare the stored objects with theirs.

use std::path::PathBuf;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::kubernetes::command::{self, Output};
use test_support::report::Row;

use crate::cluster::Cluster;
use crate::images::DKRON;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{STARTUP_TIMEOUT, seconds};

/// Another name for [`DKRON`], to which the image is changed.
const NEXT_IMAGE: &str = "docker.io/dkron/dkron:4.2.1-next";

/// A directory with `bin/tofu`, and the provider below `plugins`, as `.ci/run` installs them from conda-forge.
pub fn installation() -> Option<PathBuf> {
    Some(PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("target/ci/opentofu"))
        .filter(|root| root.join("bin/tofu").is_file())
}

/// A StatefulSet or a Deployment.
struct Workload {
    namespace: String,
    name: &'static str,
    image: &'static str,
    is_server: bool,
    policy: Option<&'static str>,
}

impl Workload {
    fn container(&self) -> Value {
        let role = if self.is_server { "--server" } else { "--tag=worker=cron" };
        json!({"name": "dkron", "image": self.image, "args": ["agent", role]})
    }

    fn as_manifest(&self) -> Value {
        let labels = json!({"app": self.name});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [self.container()]}});
        let mut spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
        if self.is_server {
            json_patch::merge(&mut spec, &json!({"replicas": 3, "podManagementPolicy": self.policy}));
        }
        let kind = if self.is_server { "StatefulSet" } else { "Deployment" };
        let metadata = json!({"name": self.name, "namespace": self.namespace});
        let manifest = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec});
        json!({"kubernetes_manifest": {self.name: {"manifest": manifest}}})
    }

    fn as_typed_resource(&self) -> Value {
        let labels = json!({"app": self.name});
        let template = json!({"metadata": {"labels": labels}, "spec": {"container": self.container()}});
        let mut spec = json!({"replicas": 1, "selector": {"match_labels": labels}, "template": template});
        if self.is_server {
            let fields = json!({"replicas": 3, "service_name": self.name, "pod_management_policy": self.policy});
            json_patch::merge(&mut spec, &fields);
        }
        let kind = if self.is_server { "kubernetes_stateful_set_v1" } else { "kubernetes_deployment_v1" };
        let metadata = json!({"name": self.name, "namespace": self.namespace});
        json!({kind: {self.name: {"metadata": metadata, "spec": spec, "wait_for_rollout": false}}})
    }
}

pub fn manifest_resources(cluster: &Cluster) -> Result<()> {
    manage(cluster, "kubernetes_manifest", Workload::as_manifest, None)
}

pub fn manifest_resources_in_order(cluster: &Cluster) -> Result<()> {
    manage(cluster, "kubernetes_manifest with OrderedReady", Workload::as_manifest, Some("OrderedReady"))
}

pub fn typed_resources(cluster: &Cluster) -> Result<()> {
    manage(cluster, "kubernetes_stateful_set_v1", Workload::as_typed_resource, Some("OrderedReady"))
}

fn manage(cluster: &Cluster, title: &str, render: fn(&Workload) -> Value, policy: Option<&'static str>) -> Result<()> {
    let installation = installation().context("OpenTofu is missing")?;
    let servers = Servers::apply(cluster, "terraform", "")?;
    let directory = tempfile::tempdir()?;
    let tofu = |arguments: &[&str]| -> Result<Output> {
        let mut tofu = servers.kubectl.with_environment(&installation.join("bin/tofu"));
        tofu.env("KUBE_CONFIG_PATH", &servers.kubectl.kubeconfig)
            .current_dir(&directory)
            .args(arguments)
            .arg("-no-color");
        command::run(&mut tofu, "", format!("tofu {}", arguments.join(" ")))?.ok()
    };
    let configure = |image| {
        let providers = json!({"kubernetes": {"source": "registry.terraform.io/hashicorp/kubernetes"}});
        let mut configuration = json!({"terraform": {"required_providers": providers}, "resource": {}});
        for (name, is_server) in [("dkron", true), ("dkron-agent", false)] {
            let workload = Workload { namespace: servers.namespace.clone(), name, image, is_server, policy };
            json_patch::merge(&mut configuration["resource"], &render(&workload));
        }
        fs::write(directory.path().join("main.tf.json"), configuration.to_string())
    };
    let set_uid =
        || servers.run_kubectl(&["get", "statefulset/dkron", "-o=jsonpath={.metadata.uid}"]).map(|it| it.stdout);

    configure(DKRON)?;
    tofu(&["init", &format!("-plugin-dir={}", installation.join("plugins").display())])?;
    tofu(&["apply", "-auto-approve"])?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.wait_for_members(4, STARTUP_TIMEOUT)?;
    tofu(&["plan", "-detailed-exitcode"]).context("the second plan is not empty")?;

    let (uid, pods, mut workload) = (set_uid()?, servers.pod_uids()?, servers.start_short_workload()?);
    cluster.tag_image(&format!("docker.io/{DKRON}"), NEXT_IMAGE)?;
    configure(NEXT_IMAGE)?;
    tofu(&["apply", "-auto-approve"])?;
    servers.wait_for_rollout(seconds(400))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let report = workload.report()?;
    tofu(&["plan", "-detailed-exitcode"]).context("the plan after the change is not empty")?;
    ensure!(set_uid()? == uid && servers.pod_uids()?.is_disjoint(&pods), "the pods were not replaced by a rollout");
    Row::new(cluster, &format!("a new image through {title}"), "empty plans, and no run lost")
        .no_run_lost(&report)
        .finish()
}
