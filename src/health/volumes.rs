//! The findings about the servers' data volumes.

use super::cluster::{Cluster, Server};
use super::finding::Finding;
use super::finding::Severity::{Error, Warning};
use crate::common::diagnostics::{VOLUME_ALMOST_FULL, VOLUME_UNUSABLE};
use crate::common::protocol::diagnosis::VolumeFault;

const MIN_FREE_PERCENT: u64 = 20;

/// This much is enough whatever the percentage. The data may be on a node's disk, which is often mostly full.
const AMPLE_BYTES: u64 = 1 << 30;

const ENLARGE: &str = "enlarge the volume, or free space on it; never delete files in dkron's directory raft";

pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (fault, fix) in [
        (VolumeFault::Full, ENLARGE),
        (VolumeFault::ReadOnly, "check readOnly in the pod template, and the node's kernel log for disk errors"),
    ] {
        let pods = cluster.servers_with(|server| server.volume_fault() == Some(fault));
        let problem = format!("the data volume of {pods} is {}, so dkron cannot write its Raft log", fault.text());
        findings.extend((pods.count > 0).then(|| Finding::new(Error, VOLUME_UNUSABLE, problem, fix).about(pods)));
    }
    if let Some(free_bytes) = cluster.servers.iter().filter_map(scarce_space).min() {
        let pods = cluster.servers_with(|server| scarce_space(server).is_some());
        let problem = format!("the data volume of {pods} is almost full, with {} MiB left", free_bytes >> 20);
        findings.push(Finding::new(Warning, VOLUME_ALMOST_FULL, problem, ENLARGE).about(pods));
    }
    findings
}

/// The free bytes of a volume that still works, if they are few.
fn scarce_space(server: &Server) -> Option<u64> {
    let volume = server.diagnosis.volume.filter(|volume| volume.fault.is_none())?;
    (volume.free_bytes < AMPLE_BYTES.min(volume.total_bytes / 100 * MIN_FREE_PERCENT)).then_some(volume.free_bytes)
}
