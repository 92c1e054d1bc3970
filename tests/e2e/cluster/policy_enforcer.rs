//! Runs kube-router on every node to enforce `NetworkPolicy` objects, which the cluster otherwise ignores.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use test_support::wait::wait_until;

use crate::assets::Assets;
use crate::cluster::Cluster;
use crate::network::SERVICE_CIDR;
use crate::node::Node;

const PROGRAM: &str = "kube-router";

const FORWARD_CHAIN: &str = "KUBE-ROUTER-FORWARD";

/// kube-router's top-level iptables chains. Every packet to or from a pod passes through one of them.
const CHAINS: [&str; 3] = ["KUBE-ROUTER-INPUT", FORWARD_CHAIN, "KUBE-ROUTER-OUTPUT"];

/// Returns why policies cannot be enforced on this machine, or `None` if they can.
pub fn skip_reason(assets: &Assets) -> Option<&'static str> {
    if !assets.tool(PROGRAM).is_file() {
        return Some("kube-router has not been built");
    }
    let output = Command::new("ipset").args(["list", "-name"]).output();
    let has_ipset = output.is_ok_and(|output| output.status.success());
    (!has_ipset).then_some("the program `ipset` is missing, or the kernel does not support it")
}

/// Enforces network policies on all nodes until it is dropped.
pub struct PolicyEnforcer {
    nodes: Vec<Arc<Node>>,
}

impl PolicyEnforcer {
    pub fn start(cluster: &Cluster) -> Result<Self> {
        let enforcer = Self { nodes: cluster.nodes().values().cloned().collect() };
        for node in &enforcer.nodes {
            node.start_program(PROGRAM, &cluster.assets.tool(PROGRAM), flags(node, cluster))?;
        }
        wait_until("network policies to be enforced", Duration::from_secs(30), || {
            // Treat the policies as enforced once any node has firewall rules for pods. Waiting for all nodes could
            // hang, because a node without pods never gets such rules.
            let has_rules = enforcer.nodes.iter().any(|node| {
                node.run("iptables", &["-w", "-S", FORWARD_CHAIN]).is_ok_and(|rules| rules.contains("-j KUBE-POD-FW-"))
            });
            Ok(has_rules.then_some(()))
        })?;
        Ok(enforcer)
    }
}

impl Drop for PolicyEnforcer {
    /// Stops kube-router, and flushes its top-level iptables chains. kube-router leaves its rules behind when it exits,
    /// and the flush makes them unreachable.
    fn drop(&mut self) {
        for node in &self.nodes {
            let stopped = node.stop_program(PROGRAM);
            let flushed = CHAINS.iter().try_for_each(|chain| node.run("iptables", &["-w", "-F", chain]).map(drop));
            if let Err(error) = stopped.and(flushed) {
                eprintln!("network policies may still be enforced: {error:#}");
            }
        }
    }
}

/// Returns kube-router's flags, which enable only its firewall. Its other features are not needed, because pod routes
/// are static and kube-proxy handles Services.
fn flags(node: &Node, cluster: &Cluster) -> Vec<String> {
    vec![
        format!("--kubeconfig={}", cluster.control_plane.credentials.kubeconfig("admin").display()),
        "--run-firewall=true".to_owned(),
        "--run-router=false".to_owned(),
        "--run-service-proxy=false".to_owned(),
        format!("--hostname-override={}", node.name),
        format!("--service-cluster-ip-range={SERVICE_CIDR}"),
        "--health-port=0".to_owned(), // Disables the health endpoint.
    ]
}
