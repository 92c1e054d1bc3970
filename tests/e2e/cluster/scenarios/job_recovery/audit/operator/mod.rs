//! A simulated user who keeps changing jobs at random through all of dkron's job API, preferably around their due times.
//!
//! A seed fixes the first jobs and the first round of actions. Later choices also depend on timing.

mod definition;
mod log;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use fastrand::Rng;
use serde_json::{Value, json};
use test_support::pod_client;
use test_support::wait::pause;
use test_support::workload::jobs::Tag;
use test_support::workload::unix_time;

use crate::scenarios::jobs::wait_for_leader;
use crate::scenarios::seconds;
use crate::servers::{Servers, is_leader};

use super::job_api::JobApi;
use definition::{Definition, Timing, name};
pub use log::{Entry, Log};

/// A job counts as being around its due time for this many seconds before and after it.
const NEAR_SECONDS: u64 = 3;

/// The operator creates this job first, and never touches it again. It is due every ten seconds and has no catch-up, so
/// every outage costs it a run that must be reported, whatever the seed does to the other jobs.
pub const BYSTANDER: &str = "job-0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    SaveUnchanged,
    Reschedule,
    DisableBySave,
    EnableBySave,
    DisableByToggle,
    EnableByToggle,
    Delete,
    Recreate,
    ClearHistory,
    Run,
    /// Restores the previous export, and takes the next one just before that.
    Restore,
}

impl Action {
    /// How often each action on a single job occurs for every 20 jobs in a round. A round also has one restore.
    pub const WEIGHTS: [(Self, usize); 11] = [
        (Self::Create, 3),
        (Self::SaveUnchanged, 2),
        (Self::Reschedule, 5),
        (Self::DisableBySave, 1),
        (Self::EnableBySave, 1),
        (Self::DisableByToggle, 1),
        (Self::EnableByToggle, 1),
        (Self::Delete, 2),
        (Self::Recreate, 2),
        (Self::ClearHistory, 1),
        (Self::Run, 1),
    ];

    fn applies_to(self, job: Option<&Definition>) -> bool {
        match (self, job) {
            (_, None) => self == Self::Create,
            (Self::Create, Some(_)) => false,
            (Self::DisableBySave | Self::DisableByToggle | Self::Run, Some(job)) => !job.disabled,
            (Self::EnableBySave | Self::EnableByToggle, Some(job)) => job.disabled,
            _ => true,
        }
    }
}

/// How much the operator has to do.
#[derive(Clone)]
pub struct Profile {
    pub job_count: usize,
    /// The share of jobs that are due every few seconds.
    pub frequent_percent: u8,
    /// The pause between two actions.
    pub pause: Duration,
    /// The jobs take turns in using these tags.
    pub targets: Vec<Tag>,
}

impl Profile {
    fn target(&self, number: usize) -> &Tag {
        &self.targets[number % self.targets.len()]
    }
}

/// The jobs by number.
type Jobs = BTreeMap<usize, Definition>;

pub struct Operator<'a> {
    servers: &'a Servers<'a>,
    api: JobApi,
    ledger: SocketAddr,
    profile: Profile,
    random: Rng,
    /// What the operator believes to exist. It does not notice when an ephemeral job deletes itself.
    jobs: Jobs,
    export: (Value, Jobs),
    /// Whether dkron knows the schedule `@after`, which 4.0.9 lacks.
    has_after: bool,
    log: Log,
}

impl<'a> Operator<'a> {
    /// Creates the first jobs.
    pub fn start(servers: &'a Servers<'a>, ledger: SocketAddr, profile: Profile, seed: u64) -> Result<Self> {
        let api = JobApi { server: wait_for_leader(servers)?, timeout: seconds(10) };
        let (random, jobs, export, log) = (Rng::with_seed(seed), Jobs::new(), Default::default(), Log::default());
        let probe = json!({"name": "probe", "schedule": "@after 2020-01-01T00:00:00Z <PT1S", "disabled": true});
        let has_after = api.save(&probe).and_then(|()| api.delete("probe")).is_ok();
        let mut operator = Self { servers, api, ledger, profile, random, jobs, export, has_after, log };
        operator.create_bystander()?;
        for number in 1..=operator.profile.job_count {
            let (at, job) = (unix_time(), operator.random_job(number));
            pod_client::jobs::send(api.server, &job.to_json(number, operator.profile.target(number), ledger))?;
            operator.jobs.insert(number, job);
            operator.record(at, Action::Create, number, &Ok(()));
        }
        operator.export = (operator.export_own_jobs()?, operator.jobs.clone());
        Ok(operator)
    }

    fn create_bystander(&mut self) -> Result<()> {
        let timing = Timing::Cron { period: 10, offset: 0 };
        let job = Definition { timing, disabled: false, forbid: false, ephemeral: false, needs_retry: false };
        let mut json = job.to_json(0, self.profile.target(0), self.ledger);
        json["metadata"]["dkron-ha.io/catch-up"] = json!("0");
        let at = unix_time();
        pod_client::jobs::send(self.api.server, &json)?;
        let entry = Entry { at, action: Action::Create, job: BYSTANDER.into(), definition: Some(job), error: None };
        self.log.0.push(entry);
        Ok(())
    }

    fn export_own_jobs(&self) -> Result<Value> {
        let export = self.api.export().context("exporting")?;
        Ok(export.as_array().into_iter().flatten().filter(|job| job["name"] != BYSTANDER).cloned().collect())
    }

    /// Acts until `is_done`. A request that fails is only logged: dkron refuses some, and a fault interrupts others.
    pub fn operate(mut self, is_done: impl Fn(&Log) -> bool) -> Result<Log> {
        let mut round = Vec::new();
        while !is_done(&self.log) {
            match round.pop() {
                Some(action) => self.act(action),
                None => round = self.plan_round(),
            }
            pause(self.profile.pause)?;
        }
        Ok(self.log)
    }

    fn plan_round(&mut self) -> Vec<Action> {
        let repeat = |(action, weight)| vec![action; weight * self.profile.job_count / 20];
        let mut round: Vec<_> = Action::WEIGHTS.into_iter().flat_map(repeat).chain([Action::Restore]).collect();
        self.random.shuffle(&mut round);
        round
    }

    fn act(&mut self, action: Action) {
        let at = unix_time();
        let (numbers, result) = if action == Action::Restore {
            let (known, unknown): (Vec<_>, Vec<_>) =
                self.export.1.keys().partition(|number| self.is_exported(**number));
            let result = self.restore();
            for number in unknown {
                self.record(at, action, number, &Err(anyhow!("the export lacks this definition")));
            }
            (known, result)
        } else {
            let Some(number) = self.choose_job(action) else { return };
            (vec![number], self.change(number, action))
        };
        for number in numbers {
            self.record(at, action, number, &result);
        }
        if result.is_err() && !is_leader(self.api.server) {
            // While there is no leader, or the API server is down, the old address is as good as any.
            let mut addresses = self.servers.list().unwrap_or_default().into_iter().filter_map(|server| server.address);
            self.api.server = addresses.find(|address| is_leader(*address)).unwrap_or(self.api.server);
        }
    }

    /// Every other time, chooses a job that is around its due time, or whose name is a prefix of such a job's name.
    fn choose_job(&mut self, action: Action) -> Option<usize> {
        let now = unix_time().as_secs();
        let is_near =
            |job: &Definition| job.timing.only_due_time().is_some_and(|due| due.abs_diff(now) <= NEAR_SECONDS);
        let near: Vec<_> = self.jobs.iter().filter(|(_, job)| is_near(job)).map(|(number, _)| name(*number)).collect();
        let all: Vec<_> =
            (1..=self.profile.job_count).filter(|number| action.applies_to(self.jobs.get(number))).collect();
        let preferred: Vec<_> =
            all.iter().copied().filter(|number| near.iter().any(|job| job.starts_with(&name(*number)))).collect();
        let candidates = if self.random.bool() && !preferred.is_empty() { preferred } else { all };
        self.random.choice(candidates)
    }

    fn change(&mut self, number: usize, action: Action) -> Result<()> {
        let name = name(number);
        let Some(job) = self.jobs.get(&number).copied() else {
            let job = self.random_job(number);
            return self.save(number, job);
        };
        let mut changed = job;
        match action {
            Action::Reschedule => changed.timing = self.random_timing(number),
            Action::DisableBySave | Action::EnableBySave => changed.disabled = !job.disabled,
            Action::DisableByToggle | Action::EnableByToggle => {
                changed.disabled = self.api.toggle(&name)?;
                self.jobs.insert(number, changed);
                return Ok(());
            }
            Action::Delete => return self.delete(number),
            Action::Recreate => self.delete(number)?,
            Action::ClearHistory => return self.api.clear_history(&name),
            // The operator does not wait for a run that hangs on a dead node.
            Action::Run => return JobApi { timeout: seconds(3), ..self.api }.run(&name),
            Action::Create | Action::SaveUnchanged | Action::Restore => {}
        }
        self.save(number, changed)
    }

    fn save(&mut self, number: usize, job: Definition) -> Result<()> {
        self.api.save(&job.to_json(number, self.profile.target(number), self.ledger))?;
        self.jobs.insert(number, job);
        Ok(())
    }

    fn delete(&mut self, number: usize) -> Result<()> {
        self.api.delete(&name(number))?;
        self.jobs.remove(&number);
        Ok(())
    }

    /// A job may have deleted itself, and the loss of the disks may have undone an edit.
    fn is_exported(&self, number: usize) -> bool {
        let expected = self.export.1[&number].to_json(number, self.profile.target(number), self.ledger);
        let fields = ["name", "schedule", "disabled", "ephemeral", "concurrency", "retries"];
        self.export
            .0
            .as_array()
            .into_iter()
            .flatten()
            .any(|job| fields.iter().all(|field| job[field] == expected[field]))
    }

    fn restore(&mut self) -> Result<()> {
        let next = (self.export_own_jobs()?, self.jobs.clone());
        let (export, jobs) = std::mem::replace(&mut self.export, next);
        self.api.restore(&export)?;
        self.jobs.extend(jobs);
        Ok(())
    }

    fn random_job(&mut self, number: usize) -> Definition {
        let timing = self.random_timing(number);
        Definition::random(&mut self.random, timing)
    }

    /// A parent has a lower number than its child, so that no edit or restore can make a cycle.
    fn random_timing(&mut self, number: usize) -> Timing {
        let parents: Vec<_> = self.jobs.range(..number).map(|(parent, _)| *parent).collect();
        match Timing::random(&mut self.random, self.profile.frequent_percent, &parents) {
            Timing::After { due } if !self.has_after => Timing::At { due },
            timing => timing,
        }
    }

    fn record(&mut self, at: Duration, action: Action, number: usize, result: &Result<()>) {
        let (definition, error) = (self.jobs.get(&number).copied(), result.as_ref().err().map(ToString::to_string));
        self.log.0.push(Entry { at, action, job: name(number), definition, error });
    }
}
