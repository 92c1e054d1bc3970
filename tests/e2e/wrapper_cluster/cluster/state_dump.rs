//! Saves the cluster's final state next to its logs when a scenario fails.

use std::fs;
use std::net::IpAddr;

use test_support::pod_client::describe_server;

use super::Cluster;
use super::pod::Pod;

impl Cluster {
    /// Writes the leadership history, the state of every server and the hosts file to `end.txt`.
    pub fn dump_state(&self) {
        let mut sections =
            vec![format!("leaders: first seen, last seen, pod instance\n{}", self.observer.format_tenures())];
        for (pod, (instance, address)) in self.pods.iter().filter_map(|pod| Some((pod, pod.instance()?))) {
            sections.push(self.describe_pod(pod, &instance, address));
        }
        sections.push(format!("hosts:\n{}", fs::read_to_string(self.hosts.path()).unwrap_or_default()));
        if let Err(error) = fs::write(self.dir.join("end.txt"), sections.join("\n")) {
            self.log.line(format_args!("failed to write end.txt: {error}"));
        }
    }

    fn describe_pod(&self, pod: &Pod, instance: &str, address: IpAddr) -> String {
        format!(
            "{instance} at {address}; directory {}\n{}",
            pod.dir().display(),
            describe_server(&self.dkron_cli, address)
        )
    }
}
