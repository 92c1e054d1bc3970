//! The copy of the jobs, kept while this server leads. What is to be done is decided in [`crate::job_backup::copies`].

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::runtime::events::{Event, EventType};
use kube::{Api, Client};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::metrics::Metrics;
use super::set::Seen;
use super::{LabelConfig, events};
use crate::common::diagnostics::{self, Code};
use crate::common::names::{injected, object};
use crate::job_backup::copies::{Copies, Live, Next, Summary};
use crate::job_backup::{Problem, dkron, list, order};

/// While no job changes the Secret is read so often: somebody may have deleted it, and what is kept expires.
const CONFIRM: Duration = Duration::from_secs(600);

/// Each job makes the pause between two readings so much longer: 10,000 are read once a minute.
const PER_JOB: Duration = Duration::from_micros(4500);

/// A problem that lasts is told again before Kubernetes forgets its Event.
const TOLD: Duration = Duration::from_secs(50 * 60);

/// For a Secret of 1 MiB, with a tenth of a processor.
const PATIENCE: Duration = Duration::from_secs(20);

/// What lasts for one time as the leader.
struct Copier<'a> {
    client: &'a Client,
    config: &'a LabelConfig,
    metrics: &'a Metrics,
    /// How many jobs were read last.
    jobs: u32,
    /// A hash of the cluster with which the Secret agreed, and when it did.
    agreed: Option<(u64, Instant)>,
    told: BTreeMap<Code, Instant>,
}

/// Copies and restores whenever this server `leads`, for ever.
pub(super) async fn keep(
    client: Client,
    config: LabelConfig,
    metrics: Arc<Metrics>,
    seen: watch::Receiver<Option<Seen>>,
    mut leads: watch::Receiver<bool>,
) {
    while leads.wait_for(|leads| *leads).await.is_ok() {
        let (client, config, told) = (&client, &config, BTreeMap::new());
        // May be given up at any point: all that the next leader must know stands in the Secret.
        tokio::select! {
            () = Copier { client, config, metrics: &metrics, jobs: 0, agreed: None, told }.run(&seen) => {}
            _ = leads.wait_for(|leads| !*leads) => {}
        }
        metrics.copy_problem(None);
    }
}

impl Copier<'_> {
    async fn run(mut self, seen: &watch::Receiver<Option<Seen>>) {
        let pace = self.config.pace;
        let (mut pause, mut failing) = (pace.settle, None);
        loop {
            sleep(pause).await;
            let Some(seen) = seen.borrow().clone().filter(|seen| seen.wants_copy) else {
                self.metrics.copy_problem(None);
                continue;
            };
            let problem = self.reconcile(&seen).await.err();
            // These are over at once, and an alert has to see them.
            let missed = [diagnostics::CLUSTER_HAS_JOBS, diagnostics::JOBS_REFUSED]
                .into_iter()
                .find(|code| self.has_told(*code));
            self.metrics.copy_problem(problem.as_ref().map(|problem| problem.code).or(missed));
            pause = pace.jobs + PER_JOB * self.jobs;
            let may_pass = problem.as_ref().is_some_and(|problem| problem.code == diagnostics::JOBS_OUT_OF_REACH);
            failing = may_pass.then(|| failing.unwrap_or_else(Instant::now));
            match problem {
                Some(problem) if failing.is_some_and(|since| since.elapsed() < pace.copy) => {
                    tracing::info!("{problem}");
                    pause = pace.settle;
                }
                Some(problem) => self.warn(&seen, &problem).await,
                None => {}
            }
        }
    }

    async fn reconcile(&mut self, seen: &Seen) -> Result<(), Problem> {
        if let Some(container) = &seen.shares_token_with {
            return Err(Problem::new(diagnostics::COPY_EXPOSED, format!("container {container} mounts it")));
        }
        let state = events::state(self.config).await.ok_or_else(|| Problem::failed("the wrapper does not answer"))?;
        // A cluster that is being adopted has no id yet. It then takes the UID of its set.
        let Some((id, owner)) = state.owner.and_then(|owner| Some((owner.cluster_id.clone()?, owner))) else {
            return Ok(());
        };
        let bootstrapped = !owner.set_uid.iter().chain(&owner.former).any(|uid| *uid == id);
        let live =
            Live { id: id.to_string(), bootstrapped, list: dkron::read(&self.config.dkron, list::LONGEST).await? };
        self.jobs = live.list.names.len().try_into().unwrap_or_default();
        self.metrics.copy_size(live.list.packed.len());
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((&live.id, &live.list.packed));
        if self.agreed.is_some_and(|(agreed, at)| agreed == hash && at.elapsed() < CONFIRM) {
            return Ok(());
        }
        self.agreed = None;
        let mut secret = within(self.secrets().get(object::JOBS)).await?;
        match self.open(&mut secret, &owner.cluster)?.reconcile(&live, Timestamp::now(), self.config.pace.copy)? {
            Next::Wait => return Ok(()),
            Next::Nothing => {}
            Next::Write(passed_over) => {
                self.write(secret).await?;
                self.metrics.copied();
                tracing::info!(jobs = self.jobs, "the jobs are copied into the Secret {}", object::JOBS);
                if let Some(Summary { at, jobs }) = passed_over {
                    let detail = format!("{jobs} jobs of {at:.0} are kept for 7 days");
                    self.warn(seen, &Problem::new(diagnostics::CLUSTER_HAS_JOBS, detail)).await;
                }
            }
            Next::Restore(list, summary) => {
                self.write(secret).await?;
                let refused = dkron::restore(&self.config.dkron, &order::ordered(&list)?, &live.list.names).await?;
                drop(list);
                return self.restored(seen, &owner.cluster, summary, &refused).await;
            }
        }
        self.agreed = Some((hash, Instant::now()));
        Ok(())
    }

    async fn restored(&mut self, seen: &Seen, cluster: &str, copy: Summary, refused: &[String]) -> Result<(), Problem> {
        // Anew: another cluster of the namespace may have written meanwhile.
        let mut secret = within(self.secrets().get(object::JOBS)).await?;
        self.open(&mut secret, cluster)?.restored(refused.is_empty(), Timestamp::now())?;
        self.write(secret).await?;
        let note =
            format!("{} jobs are back, from the copy of {:.0}", copy.jobs.saturating_sub(refused.len()), copy.at);
        tracing::info!("{note}");
        self.tell(seen, EventType::Normal, "JobsRestored", &note).await;
        if let Some(problem) = dkron::refusal(refused) {
            self.warn(seen, &problem).await;
        }
        Ok(())
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), &self.config.namespace)
    }

    fn open<'s>(&self, secret: &'s mut Secret, cluster: &'s str) -> Result<Copies<'s>, Problem> {
        Copies::open(secret.data.get_or_insert_default(), &self.config.namespace, cluster)
    }

    /// Over the version that was read, or not at all.
    async fn write(&self, secret: Secret) -> Result<(), Problem> {
        let params = PostParams { field_manager: Some(injected::LABEL_UPDATER.into()), ..PostParams::default() };
        within(self.secrets().replace(object::JOBS, &params, &secret)).await.map(drop)
    }

    fn has_told(&self, code: Code) -> bool {
        self.told.get(&code).is_some_and(|at| at.elapsed() < TOLD)
    }

    async fn warn(&mut self, seen: &Seen, problem: &Problem) {
        if self.has_told(problem.code) {
            return;
        }
        let reason = match problem.code {
            diagnostics::COPY_EXPOSED | diagnostics::COPY_TOO_LARGE => "JobsNotCopied",
            diagnostics::CLUSTER_HAS_JOBS | diagnostics::JOBS_REFUSED => "JobsNotRestored",
            diagnostics::COPY_OF_ANOTHER | diagnostics::COPY_UNREADABLE => "JobsCopyRefused",
            _ => "JobsCopyFailed",
        };
        tracing::warn!("{problem}");
        if self.tell(seen, EventType::Warning, reason, &problem.to_string()).await {
            self.told.insert(problem.code, Instant::now());
        }
    }

    /// On the set, which outlives its pods.
    async fn tell(&self, seen: &Seen, type_: EventType, reason: &str, note: &str) -> bool {
        let note = Some(events::shortened(note));
        let event = Event { type_, reason: reason.into(), note, action: "CopyingJobs".into(), secondary: None };
        let (recorder, about) = (events::recorder(self.client, self.config), seen.set.as_ref().unwrap_or(&seen.pod));
        events::publish(&recorder, &event, about, self.metrics, self.config.pace.api).await
    }
}

async fn within(request: impl Future<Output = kube::Result<Secret>>) -> Result<Secret, Problem> {
    match timeout(PATIENCE, request).await {
        Ok(Ok(secret)) => Ok(secret),
        Ok(Err(kube::Error::Api(status))) => Err(Problem::failed(status.message)),
        Ok(Err(_)) | Err(_) => Err(Problem::failed("the API server does not answer")),
    }
}
