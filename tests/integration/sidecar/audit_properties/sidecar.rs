//! Runs the auditor of one leader, and answers its requests from the [`World`].

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Response};
use dkron_ha::common::protocol::run_log::{LineKind, RunLog, RunLogQuery};
use dkron_ha::dkron::{DkronError, DkronTransport};
use dkron_ha::job_runs::Jobs;
use dkron_ha::job_runs::activity::Unfinished;
use dkron_ha::job_runs::audit_loop::{AuditError, Auditor, Environment, LogAnswer, Observed, Versioned};
use dkron_ha::job_runs::catch_up::RunAnswer;
use dkron_ha::job_runs::report::{Heartbeat, SchedulerStart};
use dkron_ha::job_runs::requests::{Action, Request, Selection};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use test_support::job_api::{complete_execution, complete_job};
use tokio::sync::oneshot;

use super::world::{Defect, Execution, Job, Remains, Situation, World};
use crate::backup_properties::lock;

const LIST_INTERVAL: SignedDuration = SignedDuration::from_secs(15);

const DISPATCH_LIMIT: SignedDuration = SignedDuration::from_secs(55);

/// After its term, a server is cut off from the others. It still has its executions, and still reaches the API server.
pub struct Sidecar<'a> {
    world: &'a Mutex<World>,
    term: usize,
}

impl<'a> Sidecar<'a> {
    pub fn new(world: &'a Mutex<World>) -> Self {
        Self { world, term: lock(world).term }
    }

    /// Does what the sidecar's audit loop does, until some time after the end of its term.
    pub async fn run(self, start: SchedulerStart) {
        let mut auditor = None;
        let mut jobs = self.list_jobs();
        let mut last_seen = start.started_by;
        let overtime = SignedDuration::from_secs(lock(self.world).random.i64(0..120));
        while self.now() < last_seen + overtime + LIST_INTERVAL {
            let wake_at = lock(self.world).in_seconds(1..6);
            poll_fn(|_| if self.now() < wake_at { Poll::Pending } else { Poll::Ready(()) }).await;
            if self.now() >= jobs.read_at + LIST_INTERVAL {
                jobs = self.list_jobs();
            }
            if self.is_leader(&lock(self.world)) {
                last_seen = self.now();
            }
            match self.step(&mut auditor, start, &jobs).await {
                Err(AuditError::Outdated) => {
                    lock(self.world).situations.insert(Situation::ReportOutdated);
                    auditor = None;
                }
                _ => self.write_heartbeat(auditor.as_ref(), last_seen).await,
            }
        }
        if let Some(auditor) = auditor {
            let _ = auditor.hand_over(&self, DISPATCH_LIMIT).await;
        }
    }

    async fn step(&self, auditor: &mut Option<Auditor>, start: SchedulerStart, jobs: &Jobs) -> Result<(), AuditError> {
        let auditor = if let Some(auditor) = auditor {
            auditor
        } else {
            let heartbeat = self.reach_api_server().await?.heartbeat.clone();
            auditor.insert(Auditor::open(self, start, heartbeat.as_ref()).await?)
        };
        let unfinished = Unfinished::default();
        auditor
            .step(
                self,
                &Observed {
                    jobs: Some(jobs),
                    unfinished,
                    dispatch_limit: DISPATCH_LIMIT,
                    default_window: None,
                    is_terminating: false,
                    requests: self.requests(),
                },
            )
            .await
    }

    /// Each person replaces their command from time to time. Former leaders see the requests too.
    fn requests(&self) -> Vec<Request> {
        let world = lock(self.world);
        let request = |period: i64| Request {
            id: u32::try_from(period * 1000 + world.second() / period).expect("a small number"),
            until: world.now,
            action: Action::RunMissed { since: Timestamp::UNIX_EPOCH },
        };
        let is_acting = world.has_people && (!world.has_owners || world.second() % 350 > 310);
        let jobs = Selection::Named([format!("job-{}", world.second() / 13 % 24)].into());
        let dismissal = world.has_owners.then(|| Request { action: Action::Dismiss { jobs }, ..request(13) });
        [40, 70].into_iter().filter(|_| is_acting).map(request).chain(dismissal).collect()
    }

    async fn write_heartbeat(&self, auditor: Option<&Auditor>, running_at: Timestamp) {
        if let Some(auditor) = auditor.filter(|auditor| auditor.is_stored())
            && let Ok(mut world) = self.reach_api_server().await
        {
            let stopped_by = running_at + SignedDuration::from_secs(20);
            world.heartbeat =
                Some(Heartbeat { running_at, stopped_by, progress: auditor.progress(), ..Heartbeat::default() });
        }
    }

    fn list_jobs(&self) -> Jobs {
        let world = lock(self.world);
        let parse = |job| serde_json::from_value(self.describe(job)).expect("a job");
        Jobs::new(world.jobs.iter().map(parse).collect(), world.now)
    }

    fn executions<'j>(&self, job: &'j Job, remains: Remains) -> impl Iterator<Item = &'j Execution> {
        let term = self.term;
        job.executions.iter().filter(move |execution| execution.term <= term && execution.remains >= remains)
    }

    fn describe(&self, job: &Job) -> Value {
        complete_job(&json!({
            "name": job.name,
            "schedule": format!("@at {}", job.due),
            "next": job.due,
            "disabled": job.is_disabled,
            "status": self.executions(job, Remains::Status).next().map(|_| "success"),
            "success_count": self.executions(job, Remains::Counters).count(),
            "last_success": self.executions(job, Remains::Counters).map(|execution| execution.stored_at).max(),
            "metadata": job.has_catch_up.then(|| json!({"dkron-ha.io/catch-up": "1h"})),
        }))
    }

    fn is_leader(&self, world: &World) -> bool {
        self.term == world.term
    }

    /// Lets the rest of the world go on before a request arrives.
    async fn wait_for_turn(&self) -> MutexGuard<'a, World> {
        let mut has_waited = false;
        poll_fn(|context| {
            // Concurrent requests are only polled again once they have been woken.
            context.waker().wake_by_ref();
            if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        lock(self.world)
    }

    async fn reach_api_server(&self) -> Result<MutexGuard<'a, World>, AuditError> {
        let mut world = self.wait_for_turn().await;
        if world.now < world.api_down_until || world.fails(15) {
            return Err(AuditError::Unavailable("the request was lost".into()));
        }
        Ok(world)
    }
}

impl DkronTransport for Sidecar<'_> {
    async fn request(&self, _: Method, path: &str, _: Vec<u8>) -> Result<Response<Body>, DkronError> {
        let mut world = self.wait_for_turn().await;
        if world.fails(40) {
            return Err(DkronError::Failed("the request was lost".into()));
        }
        let job = || world.jobs.iter().find(|job| Some(&*job.name) == path.split('/').nth(3)).expect("a known job");
        let execution = |run: &Execution| {
            let group = i64::try_from(run.dispatched_at.as_nanosecond()).expect("a time of this century");
            complete_execution(&json!({
                "node_name": "a", "group": group, "started_at": run.stored_at, "finished_at": run.stored_at, "success": true,
            }))
        };
        let response = match path {
            "/v1/busy" => json!([]),
            "/v1" => json!({"tags": {}}),
            "/v1/members" => {
                let status = if world.now < world.no_node_until { 3 } else { 1 };
                json!([{"Name": "a", "Addr": null, "Status": status, "Tags": {"rpc_addr": "127.0.0.2:6868"}}])
            }
            _ if path.contains("/executions") => self.executions(job(), Remains::Everything).map(execution).collect(),
            _ => self.describe(job()),
        };
        Ok(Response::new(response.to_string().into()))
    }
}

impl Environment for Sidecar<'_> {
    async fn read_report(&self) -> Result<Versioned, AuditError> {
        let world = self.reach_api_server().await?;
        Ok(Versioned { version: Some(world.version.to_string()), data: world.config_map.clone() })
    }

    async fn write_report(&self, report: Versioned) -> Result<(), AuditError> {
        let mut world = self.reach_api_server().await?;
        if report.version != Some(world.version.to_string()) && world.defect != Some(Defect::FormerLeaderCanWrite) {
            world.situations.insert(Situation::Conflict);
            return Err(AuditError::Unavailable("the object has been modified".into()));
        }
        world.config_map = report.data;
        world.version += 1;
        if world.fails(6) {
            world.situations.insert(Situation::WriteAppliedButFailed);
            return Err(AuditError::Unavailable("the response was lost".into()));
        }
        Ok(())
    }

    async fn confirm_leadership(&self) -> Result<(), DkronError> {
        let mut world = self.wait_for_turn().await;
        if self.is_leader(&world) || world.defect == Some(Defect::FormerLeaderCanWrite) {
            return Ok(());
        }
        world.situations.insert(Situation::FormerLeaderRefused);
        Err(DkronError::Failed("this server is no longer the leader".into()))
    }

    async fn read_run_log(&self, ip: IpAddr, RunLogQuery { after, max_age }: RunLogQuery) -> LogAnswer {
        let mut world = self.wait_for_turn().await;
        if world.fails(10) {
            return LogAnswer::Silent;
        }
        let is_own = ip == IpAddr::from([127, 0, 0, 1]);
        let (node, log) = if is_own { ("leader", &world.leader_logs[self.term]) } else { ("a", &world.node_log) };
        let now = world.now.as_microsecond();
        let since = after.max(now - max_age * 1_000_000);
        LogAnswer::Page(RunLog {
            node: Some(node.into()),
            now,
            since,
            until: now,
            recognized: vec![LineKind::SchedulerStarting, LineKind::Sent, LineKind::Received],
            lines: log.iter().filter(|line| line.at > since).copied().collect(),
            ..RunLog::default()
        })
    }

    fn namespace(&self) -> &'static str {
        "jobs"
    }

    /// A former leader forwards the request to its successor.
    fn request_run(&self, name: &str, _: Duration) -> oneshot::Receiver<RunAnswer> {
        let mut world = lock(self.world);
        let (answer, receiver) = oneshot::channel();
        let job = world.jobs.iter().position(|job| job.name == name).expect("a known job");
        // A run by hand can always come between a sidecar's last look and its request.
        let has_run = world.jobs[job].run_by_hand_at.is_some_and(|at| at + LIST_INTERVAL < world.now);
        world.jobs[job].was_started_wrongly |= has_run || world.jobs[job].was_closed;
        if world.is_scheduling() && !world.fails(10) {
            world.dispatch(job, Some(answer));
        }
        receiver
    }

    fn now(&self) -> Timestamp {
        lock(self.world).now
    }
}
