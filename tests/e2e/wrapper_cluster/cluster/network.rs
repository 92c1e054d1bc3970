//! The pod network. The test process's network namespace is the router, and each pod is connected to it by a veth pair.
//!
//! Each cluster gets its own /24 and /64, in which an address is used twice only on request. Depending on the network
//! plugin, Kubernetes either drops packets to a deleted pod or refuses the connection. [`DeadAddress`] selects between
//! the two.

use std::collections::VecDeque;
use std::fs;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};

use super::name_server;

/// The address of the test process, in the same /16 as the pods. The suite has its own network namespace, so these
/// addresses cannot conflict with any other program's.
pub const HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 254);

/// The default gateway of every pod. The router's end of each veth pair has this address.
const GATEWAY: &str = "169.254.1.1";
const GATEWAY_V6: &str = "fe80::1";

/// The address families that pods have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpStack {
    Ipv4,
    Ipv6,
    /// Both, with IPv6 as the primary one.
    Dual,
}

impl IpStack {
    /// Whether the kernel supports IPv6, and enables it on new interfaces.
    pub fn has_ipv6() -> bool {
        fs::read_to_string("/proc/sys/net/ipv6/conf/default/disable_ipv6").is_ok_and(|value| value.trim() == "0")
    }
}

/// The addresses of a pod. They are the same unless the pod has both families.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// The address that Kubernetes reports, and that the kubelet probes.
    pub primary: IpAddr,
    /// The address that plain dkron chooses for Serf and Raft. It prefers IPv4.
    pub gossip: IpAddr,
}

/// What happens to traffic for the address of a pod that no longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadAddress {
    /// Packets are dropped.
    Blackhole,
    /// Connections are refused.
    Refused,
}

/// The third bytes of the address ranges that no cluster has, starting with the one that has been free for longest.
type FreeRanges = Arc<Mutex<VecDeque<u8>>>;

pub struct Router {
    free_ranges: FreeRanges,
}

impl Router {
    /// Turns this process's network namespace into the router, and starts the DNS server.
    pub fn set_up() -> Result<Self> {
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("enabling IP forwarding")?;
        ip(&[], &format!("link set lo up\naddr add {HOST_ADDRESS}/32 dev lo\n"))?;
        name_server::serve(HOST_ADDRESS)?;
        Ok(Self { free_ranges: Arc::new(Mutex::new((0..255).collect())) })
    }

    /// Allocates the address range for a new cluster.
    pub fn network(&self, dead_address: DeadAddress, stack: IpStack) -> Result<Network> {
        let cluster = self.free_ranges.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        let cluster = cluster.context("no address range is left for another cluster")?;
        let route = match dead_address {
            DeadAddress::Blackhole => format!("blackhole 10.77.{cluster}.0/24"),
            DeadAddress::Refused => format!("local 10.77.{cluster}.0/24 dev lo table main"),
        };
        ip(&[], &format!("route add {route}\n"))?;
        if stack != IpStack::Ipv4 {
            fs::write("/proc/sys/net/ipv6/conf/all/forwarding", "1").context("enabling IPv6 forwarding")?;
            ip(
                &[],
                &format!("addr replace fd00:77:ffff::1/128 dev lo\nroute replace blackhole fd00:77:{cluster:x}::/64\n"),
            )?;
        }
        Ok(Network { cluster, stack, route, pod_count: AtomicU8::new(0), free_ranges: Arc::clone(&self.free_ranges) })
    }
}

/// The address range of one cluster.
pub struct Network {
    cluster: u8,
    stack: IpStack,
    route: String,
    pod_count: AtomicU8,
    free_ranges: FreeRanges,
}

impl Drop for Network {
    fn drop(&mut self) {
        // If the route cannot be deleted, the range is not used again.
        if ip(&[], &format!("route del {}\n", self.route)).is_ok() {
            self.free_ranges.lock().unwrap_or_else(PoisonError::into_inner).push_back(self.cluster);
        }
    }
}

impl Network {
    /// Connects the network namespace of process `pid` to the router, with new addresses or those of a deleted pod.
    pub fn connect(&self, pid: u32, reused: Option<IpAddr>) -> Result<Link> {
        let pod = match reused {
            Some(IpAddr::V4(address)) => address.octets()[3],
            Some(IpAddr::V6(address)) => address.octets()[15],
            None => self.pod_count.fetch_add(1, Ordering::Relaxed) + 1,
        };
        ensure!(pod < 255, "the cluster has no address left for another pod");
        let v4 = IpAddr::from(Ipv4Addr::new(10, 77, self.cluster, pod));
        let v6 = IpAddr::from(Ipv6Addr::new(0xfd00, 0x77, self.cluster.into(), 0, 0, 0, 0, pod.into()));
        let addresses = match self.stack {
            IpStack::Ipv4 => Addresses { primary: v4, gossip: v4 },
            IpStack::Ipv6 => Addresses { primary: v6, gossip: v6 },
            IpStack::Dual => Addresses { primary: v6, gossip: v4 },
        };
        let name = format!("pod{}-{pod}", self.cluster);
        let mut in_router =
            vec![format!("link add {name} type veth peer name eth0 netns {pid}"), format!("link set {name} up")];
        let mut in_pod = vec!["link set eth0 up".to_owned()];
        if addresses.gossip == v4 {
            in_router.push(format!("addr add {GATEWAY}/32 dev {name}"));
            in_router.push(format!("route add {v4}/32 dev {name} src {HOST_ADDRESS}"));
            in_pod.push(format!("addr add {v4}/32 dev eth0"));
            in_pod.push(format!("route add {GATEWAY}/32 dev eth0"));
            in_pod.push(format!("route add 0.0.0.0/0 via {GATEWAY} dev eth0 src {v4}"));
        }
        if addresses.primary == v6 {
            // Without `nodad`, an address cannot be used until duplicate address detection has finished.
            in_router.push(format!("addr add {GATEWAY_V6}/64 dev {name} nodad"));
            in_router.push(format!("route add {v6}/128 dev {name}"));
            in_pod.push(format!("addr add {v6}/128 dev eth0 nodad"));
            in_pod.push(format!("route add ::/0 via {GATEWAY_V6} dev eth0"));
        }
        let link = Link { name, addresses };
        ip(&[], &(in_router.join("\n") + "\n"))?;
        ip(&["nsenter", "--target", &pid.to_string(), "--net", "--"], &(in_pod.join("\n") + "\n"))?;
        Ok(link)
    }
}

/// The veth pair of one pod. Dropping it disconnects the pod.
pub struct Link {
    name: String,
    pub addresses: Addresses,
}

impl Drop for Link {
    fn drop(&mut self) {
        // Ignore errors, because the link may already have been removed together with the pod's network namespace.
        let _ = ip(&[], &format!("link del {}\n", self.name));
    }
}

/// A routing rule that drops the TCP packets from one pod to one port of another, until this value is dropped.
pub struct BlockedPort {
    rule: String,
}

impl BlockedPort {
    pub fn new(from: IpAddr, to: IpAddr, port: u16) -> Result<Self> {
        let rule = format!("from {from} to {to} ipproto tcp dport {port} blackhole");
        ip(&[], &format!("rule add {rule}\n"))?;
        Ok(Self { rule })
    }
}

impl Drop for BlockedPort {
    fn drop(&mut self) {
        // If this fails, so does the scenario that waits for the connection.
        let _ = ip(&[], &format!("rule del {}\n", self.rule));
    }
}

/// Runs `commands` with `ip -batch`. `prefix` is an optional command to run it through, such as `nsenter`.
fn ip(prefix: &[&str], commands: &str) -> Result<()> {
    let argv: Vec<&str> = prefix.iter().copied().chain(["ip", "-batch", "-"]).collect();
    let mut child = Command::new(argv[0])
        .args(&argv[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("starting ip")?;
    child
        .stdin
        .take()
        .context("opening the stdin of ip")?
        .write_all(commands.as_bytes())
        .context("writing commands to ip")?;
    let output = child.wait_with_output().context("waiting for ip")?;
    ensure!(output.status.success(), "ip: {}\n{commands}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
