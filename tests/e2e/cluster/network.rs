//! The cluster's network: a bridge that acts as a switch, a veth pair from it to each node, and a pod subnet per node.
//!
//! The network is in a namespace without a route to the outside, so its addresses cannot conflict with the host's.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The IP address of the bridge that connects the nodes. kube-apiserver, `CoreDNS` and the test process itself use this
/// address.
pub const CONTROL_PLANE_IP: Ipv4Addr = Ipv4Addr::new(172, 30, 0, 2);
pub const POD_CIDR: &str = "10.244.0.0/16";
pub const SERVICE_CIDR: &str = "10.96.0.0/24";
/// The cluster IP of the API server's Service, to which Kubernetes gives the first address of the Service range.
pub const API_SERVICE_IP: &str = "10.96.0.1";
/// The address that Kubernetes installers conventionally give to the DNS Service.
pub const DNS_SERVICE_IP: &str = "10.96.0.10";

const SWITCH: &str = "switch";

/// The highest node number. Routes to the pod subnets of all possible nodes are set up in advance, so adding a node
/// changes nothing on the others.
const MAX_NODES: u8 = 9;

pub const fn node_ip(node: u8) -> Ipv4Addr {
    Ipv4Addr::new(172, 30, 0, 10 + node)
}

pub fn pod_subnet(node: u8) -> String {
    format!("10.244.{node}.0/24")
}

/// The address of the bridge to which a node's pods are attached.
pub const fn pod_gateway(node: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 244, node, 1)
}

pub fn create_switch() -> Result<()> {
    run_ip("link set lo up")?;
    run_ip(&format!("link add {SWITCH} type bridge"))?;
    // Keep bridged packets out of iptables, because the control plane's rules must not apply to traffic between two
    // nodes.
    set_net_sysctl("bridge/bridge-nf-call-iptables", "0")?;
    let pod_routes = (1..=MAX_NODES).map(pod_route_command);
    interface_commands(CONTROL_PLANE_IP, SWITCH).into_iter().chain(pod_routes).try_for_each(|command| run_ip(&command))
}

/// Creates the veth pair between the bridge that connects the nodes and the network namespace of the process
/// `init_pid`.
pub fn create_link(node: u8, init_pid: i32) -> Result<()> {
    run_ip(&format!("link add {} type veth peer name eth0 netns {init_pid}", link_name(node)))?;
    run_ip(&format!("link set {} up", link_name(node)))?;
    connect(node)
}

/// Attaches a node's veth pair to the bridge that connects the nodes.
pub fn connect(node: u8) -> Result<()> {
    run_ip(&format!("link set {} master {SWITCH}", link_name(node)))
}

/// Detaches a node's veth pair from the bridge that connects the nodes. The link stays up, so packets are dropped
/// silently.
pub fn disconnect(node: u8) -> Result<()> {
    run_ip(&format!("link set {} nomaster", link_name(node)))
}

/// Deletes both ends of a node's veth pair, and with them any packets in flight.
pub fn delete_link(node: u8) -> Result<()> {
    run_ip(&format!("link del {}", link_name(node)))
}

/// The `ip` commands that configure the network inside a node.
pub fn node_setup_commands(node: u8) -> impl Iterator<Item = String> {
    let pod_routes = (1..=MAX_NODES).filter(move |other| *other != node).map(pod_route_command);
    ["link set lo up".to_owned()].into_iter().chain(interface_commands(node_ip(node), "eth0")).chain(pod_routes)
}

fn interface_commands(address: Ipv4Addr, device: &str) -> [String; 3] {
    [
        format!("address add {address}/24 dev {device}"),
        format!("link set {device} up"),
        // Add a route for the Service range. A process outside a pod cannot send packets to a Service address without
        // one, even though kube-proxy's rules then rewrite the destination.
        format!("route add {SERVICE_CIDR} dev {device}"),
    ]
}

fn pod_route_command(node: u8) -> String {
    format!("route add {} via {}", pod_subnet(node), node_ip(node))
}

fn link_name(node: u8) -> String {
    format!("cable-{node}")
}

fn run_ip(command: &str) -> Result<()> {
    let output = Command::new("ip").args(command.split(' ')).output().context("running ip")?;
    ensure!(output.status.success(), "ip {command}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

fn set_net_sysctl(name: &str, value: &str) -> Result<()> {
    let file = Path::new("/proc/sys/net").join(name);
    std::fs::write(&file, value).with_context(|| format!("writing {}", file.display()))
}
