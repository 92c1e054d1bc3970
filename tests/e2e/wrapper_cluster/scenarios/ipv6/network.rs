//! An IPv6-only or dual-stack pod network. The test process's network namespace is the router, and each pod is connected
//! to it by a veth pair. No address is used twice, and packets to a deleted pod are dropped.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, Ordering};

use anyhow::{Context, Result, anyhow, ensure};

const SET_UP_ROUTER: &str = "
echo 1 > /proc/sys/net/ipv4/ip_forward
echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
ip link set lo up
ip addr add fd00:78::ffff/128 dev lo
ip addr add 10.78.255.254/32 dev lo
ip route add blackhole fd00:78::/64
ip route add blackhole 10.78.0.0/24";

static ROUTER: LazyLock<Result<()>> = LazyLock::new(|| shell(SET_UP_ROUTER));

static POD_COUNT: AtomicU8 = AtomicU8::new(0);

/// The address families that pods have. The primary address is always IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stack {
    Ipv6Only,
    Dual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    Ipv4,
    Ipv6,
}

#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub ipv6: Ipv6Addr,
    pub ipv4: Option<Ipv4Addr>,
}

impl Addresses {
    pub fn of(self, family: Family) -> Option<IpAddr> {
        match family {
            Family::Ipv4 => self.ipv4.map(IpAddr::from),
            Family::Ipv6 => Some(self.ipv6.into()),
        }
    }
}

/// Whether the kernel supports IPv6, and enables it on new interfaces.
pub fn is_available() -> bool {
    fs::read_to_string("/proc/sys/net/ipv6/conf/default/disable_ipv6").is_ok_and(|value| value.trim() == "0")
}

/// Connects the network namespace of process `pid` to the router. The link disappears together with that namespace.
pub fn connect(pid: u32, stack: Stack) -> Result<Addresses> {
    ROUTER.as_ref().map_err(|error| anyhow!("setting up the pod network: {error:#}"))?;
    let number = POD_COUNT.fetch_add(1, Ordering::Relaxed) + 1;
    let link = format!("ipv6-pod{number}");
    let in_pod = format!("nsenter --target {pid} --net --");
    let ipv6 = Ipv6Addr::new(0xfd00, 0x78, 0, 0, 0, 0, 0, number.into());
    // Without `nodad`, an address cannot be used until duplicate address detection has finished.
    shell(&format!(
        "ip link add {link} type veth peer name eth0 netns {pid}
         ip addr add fe80::1/64 dev {link} nodad
         ip link set {link} up
         {in_pod} ip addr add {ipv6}/128 dev eth0 nodad
         {in_pod} ip link set eth0 up
         {in_pod} ip -6 route add default via fe80::1 dev eth0
         ip route add {ipv6}/128 dev {link}"
    ))?;
    let ipv4 = (stack == Stack::Dual).then(|| Ipv4Addr::new(10, 78, 0, number));
    if let Some(ipv4) = ipv4 {
        shell(&format!(
            "ip addr add 169.254.1.1/32 dev {link}
             ip route add {ipv4}/32 dev {link} src 10.78.255.254
             {in_pod} ip addr add {ipv4}/32 dev eth0
             {in_pod} ip route add 169.254.1.1/32 dev eth0
             {in_pod} ip route add default via 169.254.1.1 dev eth0 src {ipv4}"
        ))?;
    }
    Ok(Addresses { ipv6, ipv4 })
}

fn shell(script: &str) -> Result<()> {
    let output = Command::new("sh").args(["-ec", script]).output().context("starting sh")?;
    ensure!(output.status.success(), "{}\n{script}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
