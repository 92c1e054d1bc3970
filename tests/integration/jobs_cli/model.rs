//! Several operators use the real program at once, on a mock cluster that kills their commands at any request, rejects
//! jobs, holds elections and loses its disks. The rules are checked after every request.
//!
//! A seed fixes the commands and the sequence of faults, but not how the processes interleave. `DKRON_HA_SEED` selects
//! other seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::Bytes;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::{Value, json};
use test_support::cases;
use test_support::job_api::Job;

use crate::cluster::{Api, State, job};

const ROUNDS: usize = 7;
const SEEDS: u64 = 3;

/// On average, one request in this many meets a fault.
const REQUESTS_PER_FAULT: usize = 30;

/// The backup follows the jobs after this many requests.
const BACKUP_INTERVAL: usize = 8;

/// A job's name is `TEAM-NUMBER-VARIANT`. A rename changes the variant.
fn team_of(job: &str) -> &str {
    job.split('-').next().unwrap_or_default()
}

/// One running program.
#[derive(Default)]
struct Process {
    /// The team whose jobs it may change. A pause concerns all.
    team: Option<&'static str>,
    is_dead: bool,
    holds_lock: bool,
    /// How often the disks had been lost when it first reached dkron. It notices a further loss as an error.
    losses: Option<usize>,
}

#[derive(Default)]
struct World {
    state: State,
    random: Rng,
    has_faults: bool,
    faults: usize,
    losses: usize,
    /// The numbers of the requests with which an election and a restore end.
    election_until: usize,
    restore_at: usize,
    /// The jobs of each team's last complete prune, and of its files since.
    in_files: BTreeSet<String>,
    /// The jobs of each pause that a command has confirmed, by its reason.
    paused: BTreeMap<&'static str, BTreeSet<String>>,
    /// The jobs that have existed throughout each `pause` that is still running.
    pausing: BTreeMap<&'static str, BTreeSet<String>>,
    log: Vec<String>,
    violations: BTreeSet<String>,
}

impl World {
    fn handle(&mut self, process: &mut Process, method: &Method, path: &str, body: &[u8]) -> Response {
        self.run_sidecar();
        if self.has_faults && self.random.usize(..REQUESTS_PER_FAULT) == 0 {
            self.inject_fault(process);
        }
        let is_electing = self.state.requests < self.election_until;
        let is_cut_off = path.contains("/proxy/") && {
            *process.losses.get_or_insert(self.losses) != self.losses || (is_electing && method != Method::GET)
        };
        if process.is_dead || is_cut_off {
            self.state.requests += 1;
            return StatusCode::BAD_GATEWAY.into_response();
        }
        let before = self.state.api.jobs.clone();
        let response = self.state.handle(method, path, body);
        if path.contains("/leases") && response.status().is_success() && method != Method::GET {
            process.holds_lock = method != Method::DELETE;
        }
        self.check(process.team, &before);
        if is_electing && path.ends_with("/vars") { "{\n\"scheduler_started\": 0\n}".into_response() } else { response }
    }

    fn inject_fault(&mut self, process: &mut Process) {
        self.faults += 1;
        let fault = match self.random.u8(..6) {
            0 => {
                self.election_until = self.state.requests + self.random.usize(..8);
                "an election"
            }
            1 => {
                self.state.api.jobs.clear();
                (self.losses, self.state.is_restore_pending) = (self.losses + 1, true);
                self.restore_at = self.state.requests + self.random.usize(..25);
                "the loss of all disks"
            }
            _ => {
                // The Lease expires at once, to save time.
                if std::mem::take(&mut process.holds_lock) {
                    self.state.objects.stored.retain(|key, _| !key.starts_with("leases"));
                }
                process.is_dead = true;
                "a kill"
            }
        };
        self.log.push(format!("{fault}, in a command of {:?}", process.team));
    }

    fn run_sidecar(&mut self) {
        let State { api, backup, is_restore_pending, requests, .. } = &mut self.state;
        if *is_restore_pending && *requests >= self.restore_at {
            for (name, job) in backup.iter().flatten() {
                api.jobs.entry(name.clone()).or_insert_with(|| job.clone());
            }
            *is_restore_pending = false;
        }
        if !*is_restore_pending && (backup.is_none() || requests.is_multiple_of(BACKUP_INTERVAL)) {
            *backup = Some(api.jobs.clone());
        }
    }

    fn check(&mut self, team: Option<&str>, before: &BTreeMap<String, Job>) {
        let jobs = &self.state.api.jobs;
        for name in before.keys().filter(|name| !jobs.contains_key(*name)) {
            self.paused.values_mut().chain(self.pausing.values_mut()).for_each(|names| _ = names.remove(name));
        }
        let is_live =
            |job: &&Job| std::iter::successors(Some(*job), |it| jobs.get(&it.parent_job)).all(|it| !it.disabled);
        let mut variants = BTreeSet::new();
        for Job { name, .. } in jobs.values().filter(is_live) {
            let rules = [
                (self.in_files.contains(name), "runs, but is in no file"),
                (variants.insert(name.rsplit_once('-').map(|(stem, _)| stem)), "runs under two names"),
                (self.paused.values().all(|names| !names.contains(name)), "runs in a pause"),
            ];
            self.violations.extend(rules.iter().filter(|(holds, _)| !holds).map(|(_, text)| format!("{name} {text}")));
        }
        let is_foreign = |name: &&String| team.is_some_and(|team| team != team_of(name));
        let changed = jobs.keys().chain(before.keys()).filter(is_foreign).filter(|it| jobs.get(*it) != before.get(*it));
        self.violations.extend(changed.map(|name| format!("{name} was changed by {team:?}")));
    }
}

#[derive(Clone)]
struct Game(Arc<Mutex<World>>);

impl Game {
    fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().expect("an unpoisoned lock")
    }

    /// Returns whether the command has succeeded.
    async fn run(&self, team: Option<&'static str>, command: &str, jobs: &[Value]) -> bool {
        let (game, process) = (self.clone(), Arc::new(Mutex::new(Process { team, ..Process::default() })));
        let shared = Arc::clone(&process);
        let router = Router::new().fallback(async move |method: Method, uri: Uri, body: Bytes| {
            game.world().handle(&mut shared.lock().expect("an unpoisoned lock"), &method, uri.path(), &body)
        });
        let output =
            Api::serve(router).await.run(&command.split(' ').collect::<Vec<_>>(), json!(jobs).to_string()).await;
        let names: Vec<_> = jobs.iter().map(name_of).collect();
        self.world().log.push(format!("{command} {names:?}: {output:?}"));
        output.code == 0 && !process.lock().expect("an unpoisoned lock").is_dead
    }

    async fn apply(&self, team: &'static str, jobs: &[Value], prunes: bool) -> bool {
        self.world().in_files.extend(jobs.iter().map(name_of));
        let command = format!("apply -f - --owner={team}{}", if prunes { " --prune --yes" } else { "" });
        let is_done = self.run(Some(team), &command, jobs).await;
        if is_done && prunes {
            self.world().in_files.retain(|name| team_of(name) != team || jobs.iter().any(|job| job["name"] == *name));
        }
        is_done
    }

    /// Returns the team's last files.
    async fn play_team(&self, team: &'static str, mut random: Rng) -> Vec<Value> {
        let (mut previous, mut current) = (commit(team, &mut random), commit(team, &mut random));
        for round in 0..ROUNDS {
            match random.u8(..6) {
                0 | 1 => {
                    let extra = |variant| [job(&format!("{team}-extra{round}{variant}-a"), &json!({}))];
                    join_all(["x", "y", "z"].map(async |variant| self.apply(team, &extra(variant), false).await)).await;
                    continue;
                }
                2 => std::mem::swap(&mut previous, &mut current),
                _ => previous = std::mem::replace(&mut current, commit(team, &mut random)),
            }
            let mut jobs = current.clone();
            if random.u8(..4) == 0 {
                jobs[random.usize(..current.len())]["owner"] = "rejected".into();
            }
            self.apply(team, &jobs, true).await;
        }
        current
    }

    async fn play_operator(&self, reason: &'static str, mut random: Rng) {
        for _ in 0..ROUNDS {
            match random.u8(..5) {
                0..=2 => {
                    let names = self.world().state.api.jobs.keys().cloned().collect();
                    self.world().pausing.insert(reason, names);
                    let is_done = self.run(None, &format!("pause --all --reason={reason}"), &[]).await;
                    let mut world = self.world();
                    let mut names = world.pausing.remove(reason).filter(|_| is_done).unwrap_or_default();
                    // A new job can have been lost with the disks before the pause began.
                    let backup = world.state.backup.as_ref().expect("a backup");
                    names.retain(|name| backup.get(name).is_some_and(|job| job.disabled));
                    world.paused.entry(reason).or_default().extend(names);
                }
                3 => self.resume(reason).await,
                _ => _ = self.run(None, "restore --enable", &[]).await,
            }
        }
    }

    async fn resume(&self, reason: &'static str) {
        self.world().paused.remove(reason);
        self.run(None, &format!("resume --all --reason={reason}"), &[]).await;
    }
}

fn name_of(job: &Value) -> String {
    job["name"].as_str().expect("a name").into()
}

fn commit(team: &str, random: &mut Rng) -> Vec<Value> {
    let mut jobs = Vec::<Value>::new();
    for number in 0..random.usize(1..5) {
        let parent = random.choice(&jobs).filter(|_| random.u8(..3) == 0).map(name_of);
        let name = format!("{team}-{number}-{}", if random.u8(..3) == 0 { "b" } else { "a" });
        jobs.push(job(&name, &json!({"parent_job": parent, "retries": random.u8(..2)})));
    }
    jobs
}

async fn play(seed: u64, teams: &[&'static str], reasons: &[&'static str]) {
    let mut random = Rng::with_seed(seed);
    let mut state = State::default();
    state.rejected_text = Some("rejected".into());
    let game = Game(Arc::new(Mutex::new(World { state, random: random.fork(), has_faults: true, ..World::default() })));
    let players = join_all(teams.iter().map(|team| game.play_team(team, random.fork())));
    let operators = join_all(reasons.iter().map(|reason| game.play_operator(reason, random.fork())));
    let (files, _) = tokio::join!(players, operators);

    game.world().has_faults = false;
    let mut is_done = true;
    for (team, jobs) in teams.iter().zip(&files) {
        is_done &= game.apply(team, jobs, true).await;
    }
    for reason in reasons {
        game.resume(reason).await;
    }
    let world = game.world();
    let describe =
        |job: &Job| format!("{} {} {} {:?}", job.name, job.parent_job, job.disabled, job.other_fields.get("retries"));
    let found: BTreeSet<_> = world.state.api.jobs.values().map(describe).collect();
    let wanted = files.concat().into_iter().map(|job| describe(&serde_json::from_value(job).expect("a job"))).collect();
    let differences: Vec<_> = found.symmetric_difference(&wanted).collect();
    assert!(
        is_done && world.violations.is_empty() && differences.is_empty() && world.faults > 0,
        "{}\nseed {seed}: {:?}; in the end, these differ: {differences:?}",
        world.log.join("\n"),
        world.violations
    );
}

async fn play_seeds(teams: &[&'static str], reasons: &[&'static str]) {
    let first = cases::seed().unwrap_or(1);
    join_all((first..first + SEEDS).map(|seed| play(seed, teams, reasons))).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_one_team_and_one_operator() {
    play_seeds(&["default"], &["incident"]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_three_teams_and_two_operators() {
    play_seeds(&["default", "red", "blue"], &["incident", "deployment"]).await;
}
