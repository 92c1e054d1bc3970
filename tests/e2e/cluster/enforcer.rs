//! kube-router for a while: it enforces `NetworkPolicies`, which nothing else on a node does.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;

use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::network::SERVICES;
use crate::node::Node;
use crate::parts::Parts;

const PROGRAM: &str = "kube-router";

/// Every packet of a pod passes one of them.
const CHAINS: [&str; 3] = ["KUBE-ROUTER-INPUT", "KUBE-ROUTER-FORWARD", "KUBE-ROUTER-OUTPUT"];

/// What it lacks here, if anything.
pub fn lacking(parts: &Parts) -> Option<&'static str> {
    if !parts.kubernetes(PROGRAM).is_file() {
        return Some("no kube-router could be built");
    }
    let sets = Command::new("ipset").args(["list", "-name"]).output();
    let there = sets.is_ok_and(|output| output.status.success());
    (!there).then_some("no program `ipset`, or a kernel without it")
}

/// Policies are enforced on all nodes while it lives.
pub struct Enforcer(Vec<Arc<Node>>);

impl Enforcer {
    pub fn start(cluster: &Cluster) -> Result<Self> {
        let enforcer = Self(cluster.nodes().values().cloned().collect());
        for node in &enforcer.0 {
            node.start_program(PROGRAM, &cluster.parts.kubernetes(PROGRAM), flags(node, cluster))?;
        }
        wait_until("policies to be enforced", Duration::from_secs(30), || {
            // A node without pods has no rules.
            let enforced = enforcer.0.iter().any(|node| {
                node.run("iptables", &["-w", "-S", CHAINS[1]]).is_ok_and(|rules| rules.contains("-j KUBE-POD-FW-"))
            });
            Ok(enforced.then_some(()))
        })?;
        Ok(enforcer)
    }
}

impl Drop for Enforcer {
    /// It leaves its rules when it ends. Once these chains are empty no packet meets the others.
    fn drop(&mut self) {
        for node in &self.0 {
            let stopped = node.end_program(PROGRAM);
            let emptied = CHAINS.iter().try_for_each(|chain| node.run("iptables", &["-w", "-F", chain]).map(drop));
            if let Err(error) = stopped.and(emptied) {
                eprintln!("policies may still be enforced: {error:#}");
            }
        }
    }
}

/// Routes and Services are left to others.
fn flags(node: &Node, cluster: &Cluster) -> Vec<String> {
    vec![
        format!("--kubeconfig={}", cluster.control.credentials.kubeconfig("admin").display()),
        "--run-firewall=true".to_owned(),
        "--run-router=false".to_owned(),
        "--run-service-proxy=false".to_owned(),
        format!("--hostname-override={}", node.name),
        format!("--service-cluster-ip-range={SERVICES}"),
        "--health-port=0".to_owned(), // serves nothing
    ]
}
