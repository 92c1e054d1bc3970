//! What containerd, CNI, the kubelet and kube-proxy of a node are told.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::json;

use crate::control_plane::credentials::Credentials;
use crate::images::PAUSE;
use crate::network::{CONTROL_PLANE, DNS_SERVICE, PODS, gateway_of, node, pods_of};
use crate::parts::CNI;

use super::{ZONE, control_group, zone_of};

/// Files, and flags for what no file can say.
pub struct Settings {
    number: u8,
    name: String,
    containerd: PathBuf,
    kubelet: PathBuf,
    kubeconfig: PathBuf,
    proxy: PathBuf,
}

impl Settings {
    pub fn write(number: u8, name: &str, disk: &Path, credentials: &Credentials) -> Result<Self> {
        fs::create_dir_all(disk.join("cni")).context("making a directory")?;
        let written = |name: &str, text: String| {
            let path = disk.join(name);
            fs::write(&path, text).with_context(|| format!("writing {name}"))?;
            anyhow::Ok(path)
        };
        let server = credentials.server("kubelet", &[name, &node(number).to_string()], disk)?;
        written("resolv.conf", format!("nameserver {CONTROL_PLANE}\n"))?;
        written("cni/10-tier.conflist", cni(number, disk))?;
        let kubelet = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": false}, "x509": {"clientCAFile": credentials.authority}},
            "authorization": {"mode": "Webhook"},
            "tlsCertFile": server.certificate,
            "tlsPrivateKeyFile": server.key,
            "clusterDNS": [DNS_SERVICE],
            "clusterDomain": "cluster.local",
            "resolvConf": disk.join("resolv.conf"),
            "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": format!("/{}", control_group::name_of(name)?),
            "failCgroupV1": false,
            "failSwapOn": false,
            "enforceNodeAllocatable": [],
            // The machine is not the node's own: a full disk of it is nobody's here.
            "evictionHard": {"memory.available": "50Mi", "nodefs.available": "1%", "imagefs.available": "1%", "nodefs.inodesFree": "1%"},
            "imageGCHighThresholdPercent": 100,
            "maxPods": 200,
            "serializeImagePulls": false,
            "podLogsDir": disk.join("kubelet/logs"),
            "volumePluginDir": disk.join("kubelet/volume-plugins"),
            "oomScoreAdj": 0,
        });
        Ok(Self {
            number,
            name: name.to_owned(),
            containerd: written("containerd.toml", containerd(disk))?,
            kubelet: written("kubelet.json", kubelet.to_string())?,
            kubeconfig: credentials.user("kubelet", &format!("system:node:{name}"), &["system:nodes"], disk)?,
            proxy: proxy(name, credentials, disk)?,
        })
    }

    pub fn containerd_flags(&self) -> Vec<String> {
        vec![format!("--config={}", self.containerd.display())]
    }

    pub fn kubelet_flags(&self, disk: &Path) -> Vec<String> {
        vec![
            format!("--config={}", self.kubelet.display()),
            format!("--kubeconfig={}", self.kubeconfig.display()),
            format!("--root-dir={}", disk.join("kubelet").display()),
            format!("--cert-dir={}", disk.join("kubelet/certificates").display()),
            format!("--hostname-override={}", self.name),
            format!("--node-ip={}", node(self.number)),
            format!("--node-labels={ZONE}={}", zone_of(self.number)),
        ]
    }

    pub fn proxy_flags(&self) -> Vec<String> {
        vec![format!("--config={}", self.proxy.display())]
    }
}

/// The configuration of a kube-proxy on whatever machine, for the node of this name.
pub fn proxy(name: &str, credentials: &Credentials, directory: &Path) -> Result<PathBuf> {
    let path = directory.join("proxy.json");
    let settings = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": {"kubeconfig": credentials.kubeconfig("proxy")},
        "mode": "iptables",
        "clusterCIDR": PODS,
        "hostnameOverride": name,
        // Tables of connections are the whole machine's.
        "conntrack": {"maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
        "oomScoreAdj": 0,
    });
    fs::write(&path, settings.to_string()).context("writing the settings of kube-proxy")?;
    Ok(path)
}

/// Sockets and running containers are where containerd has them by itself, which a power cut empties.
fn containerd(disk: &Path) -> String {
    let disk = disk.display();
    format!(
        r#"version = 2
root = "{disk}/containerd"
disabled_plugins = [
  "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.devmapper",
  "io.containerd.snapshotter.v1.zfs", "io.containerd.tracing.processor.v1.otlp", "io.containerd.internal.v1.tracing",
]
[plugins."io.containerd.internal.v1.opt"]
  path = "{disk}/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{PAUSE}"
  stream_server_address = "127.0.0.1"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{CNI}"
    conf_dir = "{disk}/cni"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      SystemdCgroup = false
"#
    )
}

fn cni(number: u8, disk: &Path) -> String {
    let range = json!([{"subnet": pods_of(number), "gateway": gateway_of(number)}]);
    json!({"cniVersion": "0.4.0", "name": "tier", "plugins": [
        {"type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true, "ipMasq": false, "ipam": {
            "type": "host-local", "dataDir": disk.join("addresses"), "ranges": [range], "routes": [{"dst": "0.0.0.0/0"}],
        }},
        {"type": "portmap", "capabilities": {"portMappings": true}},
    ]})
    .to_string()
}
