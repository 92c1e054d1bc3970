//! The network of the cluster: one switch, a cable from it to each node, and a range of pods behind each. Its addresses are free to
//! choose: it is in a namespace without a way out, so that nothing on the machine, and no download, ever meets them.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The control plane, which has the switch: kube-apiserver, `CoreDNS`, and whoever asks from outside.
pub const CONTROL_PLANE: Ipv4Addr = Ipv4Addr::new(172, 30, 0, 2);
/// All pods.
pub const PODS: &str = "10.244.0.0/16";
/// Cluster addresses of Services.
pub const SERVICES: &str = "10.96.0.0/24";
/// The first of them is the API server's.
pub const API_SERVICE: &str = "10.96.0.1";
/// `CoreDNS`, as installers choose it.
pub const DNS_SERVICE: &str = "10.96.0.10";

const SWITCH: &str = "switch";

/// Each knows the way to all others from the beginning.
const MOST_NODES: u8 = 9;

/// The node of this number.
pub const fn node(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(172, 30, 0, 10 + number)
}

/// Its pods.
pub fn pods_of(number: u8) -> String {
    format!("10.244.{number}.0/24")
}

/// The bridge that they hang at.
pub const fn gateway_of(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 244, number, 1)
}

/// Makes the switch.
pub fn make_switch() -> Result<()> {
    ip("link set lo up")?;
    ip(&format!("link add {SWITCH} type bridge"))?;
    // Between two nodes nothing but the switch has a say.
    set("bridge/bridge-nf-call-iptables", "0")?;
    settle(CONTROL_PLANE, SWITCH).into_iter().chain((1..=MOST_NODES).map(route_to)).try_for_each(|line| ip(&line))
}

/// Lays the cable to a node, whose first process this is.
pub fn lay_cable(number: u8, process: i32) -> Result<()> {
    ip(&format!("link add {} type veth peer name eth0 netns {process}", cable(number)))?;
    ip(&format!("link set {} up", cable(number)))?;
    plug_in(number)
}

/// Whatever is sent to the node or by it arrives.
pub fn plug_in(number: u8) -> Result<()> {
    ip(&format!("link set {} master {SWITCH}", cable(number)))
}

/// Nothing arrives any more, and nobody is told.
pub fn unplug(number: u8) -> Result<()> {
    ip(&format!("link set {} nomaster", cable(number)))
}

/// Takes the cable away: with both ends of it, whatever was under way.
pub fn remove_cable(number: u8) -> Result<()> {
    ip(&format!("link del {}", cable(number)))
}

/// What a node does to its own end, line by line for `ip`.
pub fn of_node(number: u8) -> impl Iterator<Item = String> {
    let others = (1..=MOST_NODES).filter(move |other| *other != number).map(route_to);
    ["link set lo up".to_owned()].into_iter().chain(settle(node(number), "eth0")).chain(others)
}

fn settle(address: Ipv4Addr, device: &str) -> [String; 3] {
    [
        format!("address add {address}/24 dev {device}"),
        format!("link set {device} up"),
        // A process of the machine finds Services, whose addresses kube-proxy replaces on the way out.
        format!("route add {SERVICES} dev {device}"),
    ]
}

fn route_to(number: u8) -> String {
    format!("route add {} via {}", pods_of(number), node(number))
}

fn cable(number: u8) -> String {
    format!("cable-{number}")
}

fn ip(line: &str) -> Result<()> {
    let output = Command::new("ip").args(line.split(' ')).output().context("running ip")?;
    ensure!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

fn set(name: &str, value: &str) -> Result<()> {
    let setting = Path::new("/proc/sys/net").join(name);
    std::fs::write(&setting, value).with_context(|| format!("writing {}", setting.display()))
}
