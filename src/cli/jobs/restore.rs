//! `dkron-ha jobs restore`: creates the jobs of a file, or enables or discards those that a restore has held back.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, ensure};
use axum::body::Body;
use hyper::{Method, Response};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::Client;

use super::backup::{LeaderJobs, read_from_leader};
use crate::cli::api_client::{self, PodProxy, labelled};
use crate::cli::cluster_health::ProxiedWrappers;
use crate::cli::input::read_input;
use crate::cli::kubernetes::ClusterFlags;
use crate::cli::progress::with_progress;
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::k8s::manifest;
use crate::common::names::label;
use crate::common::text::{count_of, list_names};
use crate::dkron::types::Member;
use crate::dkron::{Dkron, DkronError, DkronTransport};
use crate::health::{PodSummary, RunSearch};
use crate::job_backup::apply::{Applied, Distance, Progress, Writer};
use crate::job_backup::definition::JobSummary;
use crate::job_backup::pause::Mark;
use crate::job_backup::plan::Rejected;
use crate::job_backup::restore::{self, Created, Enabled, ManualRestore, Target};
use crate::job_backup::source::JobSource;
use crate::job_runs::earlier_runs::{self, ForbidJob, Obstacles};

pub fn from_file(flags: &ClusterFlags, set: Option<&str>, file: &Path, allow_existing: bool) -> anyhow::Result<()> {
    let input = read_input(file)?;
    let context = || format!("{} was not restored", input.name);
    let json = manifest::decode_text(&input.bytes).with_context(context)?;
    let wanted = JobSource::from_file(json.trim_start_matches('\u{feff}')).with_context(context)?;
    let mut held = Vec::new();
    let ManualRestore { created, enabled } = change_jobs(flags, set, async |writer, existing| {
        let marks: BTreeMap<_, _> = existing.jobs.iter().map(|job| (&job.name, job.mark)).collect();
        let is_held = |job: &&JobSummary| marks.get(&job.name).unwrap_or(&job.mark).is_some_and(Mark::is_held);
        held.extend(wanted.jobs.iter().filter(is_held).map(|job| &*job.name));
        let advice = if marks.values().flatten().any(|mark| mark.is_held()) {
            "to replace those that a restore has held, run `dkron-ha jobs restore --discard` first"
        } else {
            "use --missing to create only the missing ones"
        };
        let detail = format!("found {} jobs; {advice}", existing.jobs.len());
        ensure!(allow_existing || existing.jobs.is_empty(), JobError::new(diagnostics::CLUSTER_HAS_JOBS, detail));
        let result = Box::pin(restore::restore_manually(writer, &wanted, existing, Timestamp::now())).await;
        result.context("the restore was interrupted")
    })?;
    report_waiting(&enabled)?;
    let Some(Created { applied, finished, not_children }) = created else {
        let count = enabled.count;
        return Ok(writeln!(
            io::stdout(),
            "finished an interrupted restore: {count} jobs enabled, none created; \
             if that restore was of another file, run this command again"
        )?);
    };
    let existed = wanted.jobs.len().saturating_sub(applied.count + applied.rejected.len() + finished.len());
    writeln!(io::stdout(), "{} jobs created, {existed} already existed", applied.count)?;
    note(held.into_iter(), "held by an automatic restore, and disabled until `dkron-ha jobs restore --enable`")?;
    let finished_note = "not created, because the time of such an ephemeral job has passed, and it has probably run; \
                         to run it, give it a new time";
    note(finished.iter().map(String::as_str), finished_note)?;
    let link_note = "listed as a dependent by a job that is not its parent_job, and will not run after that job";
    note(not_children.iter().map(String::as_str), link_note)?;
    report_rejected(&applied)
}

pub fn enable_held(flags: &ClusterFlags, set: Option<&str>) -> anyhow::Result<()> {
    let enabled = change_jobs(flags, set, async |writer, listed| {
        let result = restore::enable(writer, &listed, |mark, _| mark.is_held() || mark == Mark::AwaitingRun).await;
        result.context("not all jobs were enabled; run the command again")
    })?;
    writeln!(
        io::stdout(),
        "{} enabled, except for any that was disabled in the backup",
        count_of(enabled.count, "job")
    )?;
    report_waiting(&enabled)
}

pub fn discard_held(flags: &ClusterFlags, set: Option<&str>) -> anyhow::Result<()> {
    let applied = change_jobs(flags, set, async |writer, listed| {
        let applied = restore::discard_held(writer, &listed).await;
        let applied = applied.context("not all jobs were deleted; run the command again")?;
        let (held, others): (Vec<_>, Vec<_>) = listed.jobs.iter().partition(|job| job.mark.is_some_and(Mark::is_held));
        let erased = others.iter().filter(|job| held.iter().any(|held| job.name.starts_with(&*held.name)));
        let erased_note = "dkron has erased its history, because its name begins with that of a deleted job";
        note(erased.map(|job| &*job.name), erased_note)?;
        Ok(applied)
    })?;
    writeln!(io::stdout(), "{} deleted", count_of(applied.count, "held job"))?;
    let describe = |rejected: &Rejected| format!("{} stays: {}", list_names([&*rejected.job]), rejected.cause);
    ensure!(applied.rejected.is_empty(), applied.rejected.iter().map(describe).collect::<Vec<_>>().join("; "));
    Ok(())
}

/// Lists the leader's jobs, and runs `change` with a progress line.
fn change_jobs<T>(
    flags: &ClusterFlags,
    set: Option<&str>,
    change: impl AsyncFnOnce(&Writer<'_, Leader<'_>>, JobSource) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    flags.with_client(async |client| {
        let LeaderJobs { cluster, leader, jobs } = read_from_leader(&client, set).await?;
        let defers_to_sidecar = jobs.paused.values().any(|mark| mark.is_held() || *mark == Mark::AwaitingRun);
        let (dkron, progress) =
            (&Leader { client: &client, cluster, proxy: leader, defers_to_sidecar }, &Progress::default());
        let writer = Writer { dkron, distance: Distance::Remote, progress };
        with_progress(Count(progress), change(&writer, JobSource::from_listing(jobs)?)).await
    })
}

struct Count<'a>(&'a Progress);

impl fmt::Display for Count<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Made {} of {} changes", self.0.done.load(Ordering::Relaxed), self.0.total.load(Ordering::Relaxed))
    }
}

fn note<'a>(jobs: impl Iterator<Item = &'a str>, text: &str) -> io::Result<()> {
    let names = list_names(jobs);
    if names.is_empty() { Ok(()) } else { writeln!(io::stderr(), "{names}: {text}") }
}

fn report_waiting(enabled: &Enabled) -> anyhow::Result<()> {
    let Some(waiting) = earlier_runs::describe(&enabled.waiting) else { return Ok(()) };
    Ok(writeln!(io::stderr(), "{waiting}; the leader's sidecar enables such a job once no node is running it")?)
}

fn report_rejected(applied: &Applied) -> anyhow::Result<()> {
    for rejected in &applied.rejected {
        let answer = rejected.answer.as_ref().map(|answer| format!(" ({answer})")).unwrap_or_default();
        writeln!(io::stderr(), "{} was rejected: {}{answer}", list_names([&*rejected.job]), rejected.cause)?;
    }
    applied.rejection().map_or(Ok(()), |problem| Err(problem.into()))
}

/// A cluster's leader, through the API server.
struct Leader<'a> {
    client: &'a Client,
    cluster: String,
    proxy: PodProxy<'a>,
    /// Whether the cluster has jobs that its sidecar's restore has left disabled.
    defers_to_sidecar: bool,
}

impl DkronTransport for Leader<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        self.proxy.request(method, path, json).await
    }
}

impl Target for Leader<'_> {
    async fn find_earlier_runs(&self, jobs: &[ForbidJob<'_>]) -> Obstacles {
        let (client, namespace, dkron) = (self.client, self.client.default_namespace(), Dkron(self));
        let (path, selector) = (format!("/api/v1/namespaces/{namespace}/pods"), labelled(label::INJECTED));
        let (pods, dispatched) =
            tokio::join!(api_client::list::<Pod>(client, &path, &selector), dkron.dispatched_executions());
        let pods: Vec<_> = match pods {
            Ok(pods) => pods.iter().filter_map(PodSummary::new).collect(),
            Err(error) => return earlier_runs::all_unknown(jobs, &error.message),
        };
        // Only the sidecar can reach the agents outside of this namespace, and the lost cluster may have left them a run.
        if self.defers_to_sidecar {
            let is_outside =
                |member: &Member| !pods.iter().any(|pod| member.addr.is_some_and(|ip| pod.ips.contains(&ip)));
            let members = dkron.members().await.unwrap_or_default();
            if members.iter().any(|member| member.is_alive() && !member.is_server() && is_outside(member)) {
                return earlier_runs::all_unknown(jobs, "this command cannot ask the agents outside of the namespace");
            }
        }
        let dispatched = &dispatched.unwrap_or_default();
        let search = RunSearch { cluster: &self.cluster, pods: &pods, other_nodes: &[], dispatched };
        search.find(&ProxiedWrappers { client, namespace }, jobs).await
    }
}
