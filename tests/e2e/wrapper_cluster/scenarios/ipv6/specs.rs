//! Builds the command and environment that the webhook would give a pod whose primary address is IPv6.

use std::ffi::OsString;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::time::Duration;

use dkron_ha::common::names::env;

use super::SERVERS;
use super::container::ContainerSpec;
use crate::cluster::{LaunchMode, pod_name};

/// The termination grace period.
pub const GRACE: Duration = Duration::from_secs(120);

const NAME: &str = "dkron";
const NAMESPACE: &str = "test";
const DOMAIN: &str = "cluster.local";

/// What differs from one pod to the next.
pub struct PodSpec {
    pub name: String,
    pub ip: Ipv6Addr,
    /// The directory that contains the `dkron` executable.
    pub bin_dir: PathBuf,
    pub data_dir: PathBuf,
    /// The volume that is shared with the sidecar.
    pub shared_dir: PathBuf,
    /// The volume that only the dkron container writes.
    pub run_dir: PathBuf,
}

/// The fully qualified DNS name of a server pod, without the trailing dot.
pub fn host_name(pod: &str) -> String {
    format!("{}.{DOMAIN}", service_name(pod))
}

fn service_name(pod: &str) -> String {
    format!("{pod}.{NAME}.{NAMESPACE}.svc")
}

pub fn server(pod: &PodSpec, launch_mode: LaunchMode) -> ContainerSpec {
    let mut flags = vec!["--server".to_owned(), "--disable-usage-stats".to_owned()];
    if launch_mode != LaunchMode::Wrapped {
        flags.push(format!("--bootstrap-expect={SERVERS}"));
        flags.extend(join_flags());
    }
    let container = plain(pod, flags);
    if launch_mode == LaunchMode::Plain {
        return container;
    }
    let peers: Vec<String> = (0..SERVERS).map(|server| service_name(&pod_name(server))).collect();
    let variables = vec![
        (env::ROLE, "server".into()),
        (env::INITIAL_CLUSTER_SIZE, SERVERS.to_string().into()),
        (env::STATEFULSET_NAME, NAME.into()),
        (env::PEERS, peers.join(",").into()),
        (env::CLUSTER, NAME.into()),
        (env::STORAGE, "persistent".into()),
        ("DKRON_HA_DESIRED", pod.shared_dir.join("desired.json").into()),
    ];
    inject(container, pod, variables)
}

pub fn agent(pod: &PodSpec) -> ContainerSpec {
    let flags = join_flags().chain(["--tag=worker=cron".to_owned()]).collect();
    inject(plain(pod, flags), pod, vec![(env::ROLE, "agent".into())])
}

fn join_flags() -> impl Iterator<Item = String> {
    let targets = (0..SERVERS).map(|server| format!("--retry-join={}", host_name(&pod_name(server))));
    targets.chain(["--retry-interval=1s".to_owned()])
}

fn plain(pod: &PodSpec, flags: Vec<String>) -> ContainerSpec {
    let mut argv: Vec<OsString> =
        vec!["dkron".into(), "agent".into(), format!("--data-dir={}", pod.data_dir.display()).into()];
    argv.extend(flags.into_iter().map(OsString::from));
    let path = format!("{}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", pod.bin_dir.display());
    let environment =
        vec![("PATH".into(), path.into()), ("HOSTNAME".into(), pod.name.clone().into()), ("HOME".into(), "/".into())];
    ContainerSpec { argv, environment }
}

fn inject(mut container: ContainerSpec, pod: &PodSpec, role_variables: Vec<(&str, OsString)>) -> ContainerSpec {
    let wrapper = std::env::var_os("DKRON_HA_INIT").unwrap_or_else(|| env!("CARGO_BIN_EXE_dkron-ha-init").into());
    container.argv.splice(..0, [wrapper, "run".into(), "--".into()]);
    let common_variables = [
        (env::POD_NAME, pod.name.clone().into()),
        (env::POD_IP, pod.ip.to_string().into()),
        (env::STATEFULSET_NAMESPACE, NAMESPACE.into()),
        (env::GRACE, GRACE.as_secs().to_string().into()),
        (env::CLUSTER_DOMAIN, DOMAIN.into()),
        ("DKRON_HA_RUN", pod.run_dir.clone().into()),
    ];
    let variables = role_variables.into_iter().chain(common_variables);
    container.environment.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    container
}
