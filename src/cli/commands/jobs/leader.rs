//! Changes the jobs of a cluster through its leader, and reports the result.
//!
//! A command calls [`change_jobs`], or [`read_jobs`] if it changes nothing. Both find the leader, list its jobs, and
//! pass them to the command in a [`Session`]. [`Leader`] is the connection to the leader's dkron, and can also ask the
//! wrappers whether a job is running.
//!
//! dkron can undo a save that coincides with the start of a run. A list of jobs is settled if it was read after the
//! time in which that can happen.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write as _};
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use hyper::{Method, Response};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;

use super::lock::Lock;
use super::read::{LeaderJobs, read_from_leader};
use super::record::Record;
use crate::cli::cluster::api_client::{ApiResult, PodProxy, list_in};
use crate::cli::cluster::leader_pod::{announce_cluster, find_leader_pod};
use crate::cli::cluster::observe_health::ProxiedWrappers;
use crate::cli::terminal::output::stderr;
use crate::cli::terminal::progress::with_progress;
use crate::clusters::cluster_name;
use crate::common::job_error::JobError;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::label;
use crate::common::text::list_names;
use crate::dkron::types::{Execution, Member};
use crate::dkron::{Dkron, DkronError, DkronTransport};
use crate::health::{PodSummary, RunSearch};
use crate::job_backup::restore::{self, Enabled, Target};
use crate::job_definitions::apply::{Applied, Distance, Progress, Writer};
use crate::job_definitions::definition::JobSummary;
use crate::job_definitions::restore_mark::Mark;
use crate::job_definitions::source::JobSource;
use crate::job_runs::earlier_runs::{self, ForbidJob, Obstacle, Obstacles};

/// When dkron starts a run, it reads the job and saves all of it again. That undoes a save which comes in between.
const OVERWRITE_WINDOW: Duration = Duration::from_millis(200);

/// A run that dkron has just sent shows on its node within this time.
pub const RUN_DELAY: Duration = Duration::from_secs(2);

/// How often a command tries again to save a job that keeps changing back.
pub const MAX_SAVES: usize = 5;

/// Lists the jobs once dkron can no longer [undo](OVERWRITE_WINDOW) a save.
pub async fn list_settled(leader: &Leader<'_>) -> Result<JobSource, JobError> {
    tokio::time::sleep(OVERWRITE_WINDOW).await;
    restore::list(leader).await
}

/// After a save, calls `save_again` with a settled list, until that returns false because dkron has changed no job
/// back. Returns the last list.
pub async fn save_until_settled(
    leader: &Leader<'_>,
    save_again: impl AsyncFn(&JobSource) -> anyhow::Result<bool>,
) -> anyhow::Result<JobSource> {
    for _ in 0..MAX_SAVES {
        let listed = list_settled(leader).await?;
        if !save_again(&listed).await? {
            return Ok(listed);
        }
    }
    anyhow::bail!("some jobs keep changing back; check whether another client saves them")
}

/// A cluster's jobs and their owners, and the way to change them.
pub struct Session<'a> {
    pub writer: &'a Writer<'a, Leader<'a>>,
    pub listed: JobSource,
    /// Which owner has which job. It is a `Result` because only some commands need it, and the right to read it.
    pub record: anyhow::Result<Record>,
}

/// Takes the cluster's lock for `command`, lists the jobs, and runs `change`.
pub async fn change_jobs<T>(
    client: &Client,
    set: Option<&str>,
    command: &str,
    change: impl AsyncFnOnce(Session<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let pod = find_leader_pod(client, set).await?;
    announce_cluster(client, &pod)?;
    let cluster = cluster_name(&pod).unwrap_or_default().to_owned();
    let lock = Lock::acquire(client, &cluster, command).await?;
    let has_waited = lock.has_waited;
    let work = async {
        let pod = if has_waited { find_leader_pod(client, Some(&cluster)).await? } else { pod };
        open_session(client, pod, change).await
    };
    lock.hold(Box::pin(work)).await
}

/// Like [`change_jobs`], for a command that changes nothing, and so takes no lock.
pub async fn read_jobs<T>(
    client: &Client,
    set: Option<&str>,
    read: impl AsyncFnOnce(Session<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let pod = find_leader_pod(client, set).await?;
    announce_cluster(client, &pod)?;
    Box::pin(open_session(client, pod, read)).await
}

async fn open_session<T>(
    client: &Client,
    pod: Pod,
    work: impl AsyncFnOnce(Session<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let cluster = cluster_name(&pod).unwrap_or_default().to_owned();
    let (read, record) = tokio::join!(read_from_leader(client, pod), Record::read(client, &cluster));
    let LeaderJobs { pod, jobs } = read?;
    let defers_to_sidecar = jobs.marks.values().any(|mark| mark.is_held() || *mark == Mark::AwaitingRun);
    let (dkron, progress) = (&Leader { defers_to_sidecar, ..Leader::new(client, &pod) }, &Progress::default());
    let writer = &Writer { dkron, distance: Distance::Remote, progress };
    with_progress(Count(progress), work(Session { writer, listed: JobSource::from_listing(jobs)?, record })).await
}

/// The progress line of a session.
struct Count<'a>(&'a Progress);

impl fmt::Display for Count<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Made {} of {} changes", self.0.done.load(Ordering::Relaxed), self.0.total.load(Ordering::Relaxed))
    }
}

/// Prints `JOBS: text` on stderr, unless there are no `jobs`.
pub fn note<'a>(jobs: impl Iterator<Item = &'a str>, text: &str) -> io::Result<()> {
    let names = list_names(jobs);
    if names.is_empty() { Ok(()) } else { writeln!(stderr(), "{names}: {text}") }
}

/// Names the jobs that stay disabled because an earlier run may be alive.
pub fn report_waiting(enabled: &Enabled) -> anyhow::Result<()> {
    let Some(waiting) = earlier_runs::describe(&enabled.waiting) else { return Ok(()) };
    Ok(writeln!(stderr(), "{waiting}; the leader's sidecar enables such a job once no node is running it")?)
}

/// Prints why each rejected job was rejected, and fails if there is one.
pub fn report_rejected(applied: &Applied) -> anyhow::Result<()> {
    for rejected in &applied.rejected {
        let answer = rejected.answer.as_ref().map(|answer| format!(" ({answer})")).unwrap_or_default();
        writeln!(stderr(), "{} was rejected: {}{answer}", list_names([&*rejected.job]), rejected.cause)?;
    }
    applied.rejection().map_or(Ok(()), |problem| Err(problem.into()))
}

/// A cluster's leader, through the API server.
pub struct Leader<'a> {
    pub client: &'a Client,
    pub pod: Pod,
    pub cluster: String,
    pub is_injected: bool,
    /// Whether its Raft state outlives the pod.
    pub has_volume: bool,
    proxy: PodProxy<'a>,
    /// Whether the cluster has jobs that its sidecar's restore has left disabled.
    defers_to_sidecar: bool,
}

impl<'a> Leader<'a> {
    pub fn new(client: &'a Client, pod: &Pod) -> Self {
        let cluster = cluster_name(pod).unwrap_or_default().into();
        let has_volume = PodSummary::new(pod).is_some_and(|pod| !pod.persistent_mounts.is_empty());
        Self {
            client,
            pod: pod.clone(),
            cluster,
            is_injected: pod.metadata.is_injected(),
            has_volume,
            proxy: PodProxy::to_dkron(client, pod),
            defers_to_sidecar: false,
        }
    }

    /// Returns those of the jobs that may be running. dkron forgets a run when the server that sent it restarts, so the
    /// wrappers are asked too.
    pub async fn find_running(&self, jobs: &[&JobSummary]) -> anyhow::Result<Option<Running>> {
        let jobs: Vec<_> = jobs.iter().map(|job| ForbidJob { name: &job.name, is_shell: job.is_shell }).collect();
        let dkron = Dkron(self);
        let (pods, dispatched) = tokio::join!(self.list_injected_pods(), dkron.dispatched_executions());
        let dispatched = dispatched?;
        let found = self.ask_wrappers(&pods?, &dispatched, &jobs).await;
        let doubt = match found.values().max() {
            Some(Obstacle::Unknown { cause }) => Some(cause.clone()),
            _ => None,
        };
        let sent: BTreeSet<_> = dispatched.iter().map(|run| &*run.job_name).collect();
        let sent = jobs.iter().filter(|job| sent.contains(job.name)).map(|job| job.name.to_owned());
        let running = Running { jobs: found.into_keys().chain(sent).collect(), doubt };
        Ok(if running.jobs.is_empty() { None } else { Some(running) })
    }

    async fn list_injected_pods(&self) -> ApiResult<Vec<PodSummary>> {
        let pods = list_in(self.client, self.client.default_namespace(), label::INJECTED).await?;
        Ok(pods.iter().filter_map(PodSummary::new).collect())
    }

    async fn ask_wrappers(&self, pods: &[PodSummary], dispatched: &[Execution], jobs: &[ForbidJob<'_>]) -> Obstacles {
        let search = RunSearch { cluster: &self.cluster, pods, other_nodes: &[], dispatched };
        search.find(&ProxiedWrappers { client: self.client, namespace: self.client.default_namespace() }, jobs).await
    }
}

/// The jobs that may have a run in progress.
pub struct Running {
    pub jobs: BTreeSet<String>,
    /// Why a run cannot be ruled out, if none was seen.
    doubt: Option<String>,
}

impl fmt::Display for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} may still be running", list_names(self.jobs.iter().map(String::as_str)))?;
        self.doubt.iter().try_for_each(|doubt| write!(f, " ({doubt})"))
    }
}

impl DkronTransport for Leader<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        self.proxy.request(method, path, json).await
    }
}

impl Target for Leader<'_> {
    async fn find_earlier_runs(&self, jobs: &[ForbidJob<'_>]) -> Obstacles {
        // Without a sidecar, nothing would end the wait.
        if !self.is_injected {
            return Obstacles::new();
        }
        let dkron = Dkron(self);
        let (pods, dispatched) = tokio::join!(self.list_injected_pods(), dkron.dispatched_executions());
        let pods = match pods {
            Ok(pods) => pods,
            Err(error) => return earlier_runs::all_unknown(jobs, &error.message),
        };
        // Only the sidecar can reach the agents outside of this namespace, and the lost cluster may have left them a
        // run.
        if self.defers_to_sidecar {
            let is_outside =
                |member: &Member| !pods.iter().any(|pod| member.addr.is_some_and(|ip| pod.ips.contains(&ip)));
            let members = match dkron.members().await {
                Ok(members) => members,
                Err(error) => return earlier_runs::all_unknown(jobs, &error.to_string()),
            };
            if members.iter().any(|member| member.is_alive() && !member.is_server() && is_outside(member)) {
                return earlier_runs::all_unknown(jobs, "this command cannot ask the agents outside of the namespace");
            }
        }
        self.ask_wrappers(&pods, &dispatched.unwrap_or_default(), jobs).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_job_waits_if_the_members_cannot_be_read() {
        // This is an empty list of pods, but no list of members.
        let respond = async |_| Response::builder().body(Body::from(r#"{"metadata":{},"items":[]}"#));
        let client = Client::new(tower::service_fn(respond), "billing");
        for defers_to_sidecar in [false, true] {
            let leader = Leader { defers_to_sidecar, is_injected: true, ..Leader::new(&client, &Pod::default()) };
            let obstacles = leader.find_earlier_runs(&[ForbidJob { name: "bill", is_shell: true }]).await;
            assert_eq!(obstacles.contains_key("bill"), defers_to_sidecar);
        }
    }
}
