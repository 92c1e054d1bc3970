//! The response of `GET /v1/runs/JOB`, in which a wrapper reports the signs of job runs in its container. The leader's
//! sidecar uses them to find out whether a run has ended.
//!
//! Times are Unix milliseconds on the container's clock, which is also the clock of dkron's `started_at`.

use serde::{Deserialize, Serialize};

use super::state::Name;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunActivity {
    pub namespace: Name,
    pub pod: Name,
    /// dkron's node name, if the wrapper knows it.
    pub node: Option<Name>,
    /// When dkron was first started in this container. The response says nothing about earlier runs.
    pub since: Option<i64>,
    /// When dkron was last started.
    pub latest_start: Option<i64>,
    pub now: i64,
    /// The process trees that belong to the requested job, or to an unknown job.
    pub processes: Vec<JobProcess>,
    /// The sockets on which dkron listens for its plugins. It opens one for each run, and closes it when the run ends.
    /// Empty if `processes` already shows that the job is running.
    pub sockets: Vec<PluginSocket>,
    /// The number of plugins that have outlived their dkron. Such a plugin can continue a run that has no socket.
    pub orphaned_plugins: usize,
    /// Whether a [`TrialRun`] has shown that this dkron opens such a socket.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub opens_run_sockets: bool,
}

/// The response of `GET /v1/trial-run`: the signs that dkron left of a run which the wrapper sent to it. The leader's
/// sidecar asks for that if a node has a release that is not tested, because the proofs rely on those signs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TrialRun {
    /// dkron had a socket open during the run, and closed it afterwards.
    pub opens_run_sockets: bool,
    /// The wrapper recognizes the line with which dkron logs that it has received a run.
    pub logs_received_runs: bool,
}

/// The names with which a wrapper signs an answer about runs.
#[derive(Clone, Copy)]
pub struct Signature<'a> {
    pub namespace: &'a str,
    pub node: Option<&'a str>,
}

impl Signature<'_> {
    /// Whether the answer is from the member `node` of a cluster whose servers are in `namespace`.
    ///
    /// The address of a member that is gone may belong to another pod by now. Servers of different clusters often have
    /// the same names, so theirs only count in their own namespace. An agent can live in any.
    pub fn is_of(self, node: &str, is_server: bool, namespace: &str) -> bool {
        let is_local = self.namespace == namespace;
        self.node.map_or(is_local, |name| name == node && (is_local || !is_server))
    }
}

/// The topmost process of a process tree that is not part of dkron itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobProcess {
    pub started_at: i64,
    /// Whether the environment names the requested job. If false, it names no job or cannot be read.
    pub identified: bool,
    /// Whether the parent is not a dkron plugin, for example because dkron or the job's shell has died.
    pub orphaned: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PluginSocket {
    /// `None` if the socket's file has been deleted.
    pub created_at: Option<i64>,
}
