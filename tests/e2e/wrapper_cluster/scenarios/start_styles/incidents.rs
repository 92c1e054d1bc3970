//! Puts each layout of `beside` through the same incidents, with and without injection. The wrapper must disturb neither
//! the application nor a healthy dkron, and after each incident the jobs run again, or a code says why not.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::diagnostics::{AGENT_DISCONNECTED, Code, PLUGIN_EXITED, RESTART_NEEDED, START_NOT_CONTROLLED};
use rustix::process::Signal;
use test_support::report::Row;
use test_support::wait::{pause, wait_until};

use super::beside::{self, Case, Layout};
use super::combination::Role;
use super::inject::inject_with_grace;
use super::observe::{self, STEP_TIMEOUT};
use super::{compare, in_workers};
use crate::cluster::{Cluster, Dkron};
use crate::report::RowExt as _;

const GRACE: Duration = Duration::from_secs(30);

/// Longer than the grace period, and than the interval at which an agent's wrapper lists the plugins.
const WATCH_TIME: Duration = Duration::from_secs(35);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Incident {
    WorkersExit,
    PluginDies,
    Crash,
    Hang,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    JobsRun,
    /// The number of the code.
    Reported(u16),
    /// Only plain dkron may end like this.
    Silence,
}

pub fn detached_agent() -> Result<()> {
    let case = Case { layout: Layout::Subshell, role: Role::Agent, has_job: false };
    let endings = run(&Dkron::primary()?, case, &[Incident::WorkersExit, Incident::PluginDies], false)?;
    ensure!(endings == [Ending::JobsRun, Ending::Reported(PLUGIN_EXITED.number())], "{endings:?}");
    Ok(())
}

pub fn server_in_a_loop() -> Result<()> {
    let case = Case { layout: Layout::TrapAfterRestart, role: Role::Server, has_job: false };
    let endings = run(&Dkron::primary()?, case, &[Incident::Hang, Incident::Hang], false)?;
    ensure!(endings == [Ending::JobsRun; 2], "{endings:?}");
    Ok(())
}

pub fn every_layout() -> Result<()> {
    const INCIDENTS: [Incident; 4] = [Incident::WorkersExit, Incident::PluginDies, Incident::Hang, Incident::Crash];
    beside::require_supervisord()?;
    let dkron = Dkron::primary()?;
    let cases = beside::in_both_roles(&Layout::ALL);
    let results = in_workers(&cases, |&case| {
        let injected = run(&dkron, case, &INCIDENTS, false).with_context(|| format!("{case:?}"))?;
        let plain = run(&dkron, case, &INCIDENTS, true).with_context(|| format!("{case:?} without injection"))?;
        let summary = format!("{:?} {:?}: {injected:?}, and without injection {plain:?}", case.layout, case.role);
        println!("    {summary}");
        let is_worse = |(injected, plain): (&Ending, &Ending)| *plain == Ending::JobsRun && injected != plain;
        ensure!(!injected.iter().zip(&plain).any(is_worse), "{summary}");
        Ok(())
    })?;
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    Row::new("incidents beside an application", &dkron, cases.len(), "jobs run again, or a code says why not")
        .check(failures.is_empty(), &failures.join("\n"))
        .finish()
}

/// Causes the incidents one after the other in the same pod, and then stops it.
fn run(dkron: &Dkron, case: Case, incidents: &[Incident], is_plain: bool) -> Result<Vec<Ending>> {
    let plain = beside::container(case);
    let container = if is_plain { plain } else { inject_with_grace(&plain, case.role, Some(GRACE))? };
    let mut spec = compare::spec(dkron, &beside::combination(case), container);
    spec.grace = GRACE;
    Cluster::with(spec, "incidents", |cluster| {
        let name = beside::start(cluster, case, is_plain)?;
        let pod = Subject { cluster, volume: cluster.volume_of(&name)?, name, is_plain };
        observe::save_tagged_job(cluster, "tick", "echo >> /mnt/data/ticks", false)?;
        wait_until("the first run", STEP_TIMEOUT, || Ok((pod.count("ticks") > 0).then_some(())))?;
        let follow = |&incident: &Incident| pod.follow(incident).with_context(|| format!("after {incident:?}"));
        let endings = incidents.iter().map(follow).collect::<Result<_>>()?;
        ensure!(pod.count("events") == 0, "the application has received a signal");
        ensure!(pod.count("starts") <= 1, "the application was started again");
        let stop = beside::delete(cluster, case)?;
        ensure!(is_plain || (stop.code.is_some() && pod.count("events") == 1), "the stop has failed: {stop:?}");
        Ok(endings)
    })
}

/// The pod that has the incidents.
struct Subject<'a> {
    cluster: &'a Cluster,
    name: String,
    volume: PathBuf,
    is_plain: bool,
}

impl Subject<'_> {
    fn count(&self, file: &str) -> usize {
        fs::read_to_string(self.volume.join(file)).map_or(0, |text| text.lines().count())
    }

    fn follow(&self, incident: Incident) -> Result<Ending> {
        self.cluster.note(&format!("{incident:?} in {}", self.name));
        let container = || self.cluster.container_of(&self.name);
        let logged = self.cluster.log_of(&self.name)?.len();
        let before = container()?.dkron();
        let has_happened = match incident {
            Incident::WorkersExit => fs::write(self.volume.join("work-is-done"), "").is_ok(),
            Incident::PluginDies => container()?.kill_plugins(),
            Incident::Hang => container()?.signal_dkron(Signal::STOP),
            Incident::Crash => container()?.signal_dkron(Signal::KILL),
        };
        ensure!(has_happened, "dkron is not running");
        // One more run may be under way.
        let ticks = self.count("ticks") + 1;
        let find_ending = || {
            let log = self.cluster.log_of(&self.name)?;
            let has_code = |code: &Code| log[logged..].lines().any(|line| is_final_report(line, *code));
            // A supervisor needs a moment to replace a crashed dkron, even if the wrapper does not manage it.
            let is_unmanaged = matches!(incident, Incident::PluginDies | Incident::Hang)
                && log.contains(&START_NOT_CONTROLLED.to_string());
            let code = [PLUGIN_EXITED, RESTART_NEEDED, AGENT_DISCONNECTED].into_iter().find(has_code);
            let report =
                code.or(is_unmanaged.then_some(START_NOT_CONTROLLED)).map(|code| Ending::Reported(code.number()));
            Ok((self.count("ticks") > ticks).then_some(Ending::JobsRun).or(report))
        };
        if self.is_plain {
            return Ok(wait_until("a run", WATCH_TIME / 2, find_ending).unwrap_or(Ending::Silence));
        }
        let ending = wait_until("a run or a code", STEP_TIMEOUT, find_ending)?;
        if ending == Ending::JobsRun {
            let healthy = if incident == Incident::WorkersExit { before } else { container()?.dkron() };
            pause(WATCH_TIME)?;
            ensure!(container()?.dkron() == healthy, "a healthy dkron was stopped");
        }
        Ok(ending)
    }
}

/// Whether a log line has the code, and does not promise a restart that an idle agent performs at once.
fn is_final_report(line: &str, code: Code) -> bool {
    line.contains(&code.to_string()) && !line.contains("waits for any running job")
}
