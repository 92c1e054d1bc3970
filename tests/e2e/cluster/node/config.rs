//! Writes the configuration files for a node's containerd, CNI plugins, kubelet and kube-proxy.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::json;

use crate::assets::CNI_PLUGIN_DIR;
use crate::control_plane::credentials::Credentials;
use crate::images::PAUSE;
use crate::network::{CONTROL_PLANE_IP, DNS_SERVICE_IP, POD_CIDR, node_ip, pod_gateway, pod_subnet};

use super::{ZONE_LABEL, cgroup, zone_of};

/// The paths of a node's configuration files, from which the command lines of its programs are built.
pub struct NodeConfig {
    number: u8,
    name: String,
    containerd: PathBuf,
    kubelet: PathBuf,
    kubeconfig: PathBuf,
    kube_proxy: PathBuf,
}

impl NodeConfig {
    pub fn write(number: u8, name: &str, disk: &Path, credentials: &Credentials) -> Result<Self> {
        fs::create_dir_all(disk.join("cni")).context("creating the CNI configuration directory")?;
        let write_file = |file: &str, contents: String| {
            let path = disk.join(file);
            fs::write(&path, contents).with_context(|| format!("writing {file}"))?;
            anyhow::Ok(path)
        };
        let serving_cert = credentials.write_server_cert("kubelet", &[name, &node_ip(number).to_string()], disk)?;
        write_file("resolv.conf", format!("nameserver {CONTROL_PLANE_IP}\n"))?;
        write_file("cni/10-tier.conflist", cni_config(number, disk))?;
        let kubelet = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": false}, "x509": {"clientCAFile": credentials.ca_file}},
            "authorization": {"mode": "Webhook"},
            "tlsCertFile": serving_cert.certificate,
            "tlsPrivateKeyFile": serving_cert.key,
            "clusterDNS": [DNS_SERVICE_IP],
            "clusterDomain": "cluster.local",
            "resolvConf": disk.join("resolv.conf"),
            "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": format!("/{}", cgroup::name_for_node(name)?),
            "failCgroupV1": false,
            "failSwapOn": false,
            "enforceNodeAllocatable": [],
            // The node shares the host's disk, so a nearly full host disk must not evict pods or remove images.
            "evictionHard": {
                "memory.available": "50Mi",
                "nodefs.available": "1%",
                "imagefs.available": "1%",
                "nodefs.inodesFree": "1%",
            },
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
            containerd: write_file("containerd.toml", containerd_config(disk))?,
            kubelet: write_file("kubelet.json", kubelet.to_string())?,
            kubeconfig: credentials.write_kubeconfig(
                "kubelet",
                &format!("system:node:{name}"),
                &["system:nodes"],
                disk,
            )?,
            kube_proxy: write_kube_proxy_config(name, credentials, disk)?,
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
            format!("--node-ip={}", node_ip(self.number)),
            format!("--node-labels={ZONE_LABEL}={}", zone_of(self.number)),
        ]
    }

    pub fn kube_proxy_flags(&self) -> Vec<String> {
        vec![format!("--config={}", self.kube_proxy.display())]
    }
}

/// Writes the configuration of a kube-proxy that identifies itself as `node_name`, and returns its path.
pub fn write_kube_proxy_config(node_name: &str, credentials: &Credentials, directory: &Path) -> Result<PathBuf> {
    let path = directory.join("proxy.json");
    let config = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": {"kubeconfig": credentials.kubeconfig("proxy")},
        "mode": "iptables",
        "clusterCIDR": POD_CIDR,
        "hostnameOverride": node_name,
        // Set the conntrack values to zero, which tells kube-proxy to leave the kernel's conntrack settings alone.
        // Changing those settings would affect the whole host.
        "conntrack": {"maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
        "oomScoreAdj": 0,
    });
    fs::write(&path, config.to_string()).context("writing kube-proxy's configuration")?;
    Ok(path)
}

/// Returns a containerd configuration that keeps persistent data under `disk`. The socket and the runtime state stay in
/// their default directory, which a simulated power failure empties.
fn containerd_config(disk: &Path) -> String {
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
  # On Ubuntu with Linux 6.17, the default profile denies signals from processes that `kubectl exec` starts.
  disable_apparmor = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{CNI_PLUGIN_DIR}"
    conf_dir = "{disk}/cni"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      SystemdCgroup = false
"#
    )
}

fn cni_config(number: u8, disk: &Path) -> String {
    let range = json!([{"subnet": pod_subnet(number), "gateway": pod_gateway(number)}]);
    let bridge = json!({
        "type": "bridge",
        "bridge": "pods",
        "isGateway": true,
        "hairpinMode": true,
        "ipMasq": false,
        "ipam": {
            "type": "host-local",
            "dataDir": disk.join("addresses"),
            "ranges": [range],
            "routes": [{"dst": "0.0.0.0/0"}],
        },
    });
    let portmap = json!({"type": "portmap", "capabilities": {"portMappings": true}});
    json!({"cniVersion": "0.4.0", "name": "tier", "plugins": [bridge, portmap]}).to_string()
}
