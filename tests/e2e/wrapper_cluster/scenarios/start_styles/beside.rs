//! Compares how a container stops in which dkron runs beside an application, with and without injection.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use test_support::report::Row;
use test_support::skip::NotApplicable;
use test_support::wait::wait_until;

use super::combination::{Combination, Role, Style};
use super::inject::inject;
use super::observe::{self, STEP_TIMEOUT};
use super::options::Options;
use super::{compare, containers};
use crate::cluster::{
    Cluster, DATA_VOLUME, DKRON_PATH, Dkron, FILES_VOLUME, ManifestContainer, StopResult, agent_name, pod_name,
};
use crate::report::RowExt as _;

/// Writes `stopped` to the file `events` when it gets SIGTERM, and exits with a code that dkron does not use. Its workers
/// run until the file `work-is-done` exists.
const APPLICATION: &str = "#!/bin/sh
trap 'echo stopped >> /mnt/data/events; exit 7' TERM
touch /mnt/data/events
echo >> /mnt/data/starts
for worker in 1 2; do until [ -e /mnt/data/work-is-done ]; do sleep 1; done & done
while :; do sleep 1 & wait $!; done
";

/// Ends a few seconds after the pod's deletion.
const JOB: &str = "mkdir /mnt/data/began || exit 0; until [ -e /mnt/data/deleted ]; do sleep 0.1; done; \
    sleep 5; echo job ended >> /mnt/data/events";

/// Precedes [`JOB`]. The first run kills its plugin, and the first run on the restarted dkron does nothing. dkron takes runs
/// about 200 ms before it handles SIGTERM, and until then the signal ends it without a wait for jobs.
const FORCE_RESTART: &str = "[ -e /mnt/data/killed ] || { touch /mnt/data/killed; kill -9 $PPID; exit 1; }; \
    [ -e /mnt/data/restarted ] || { touch /mnt/data/restarted; exit 0; };";

/// How much later than an ordinary agent's pod the application's may stop. dkron checks for jobs once a second.
const TOLERANCE: Duration = Duration::from_millis(1200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// `dkron agent & exec app`
    Background,
    /// A loop in the background starts dkron again whenever it exits.
    RestartLoop,
    /// A script waits for dkron, and cleans up in a trap.
    Trap,
    /// Like `Trap`, in a loop. Before the stop, dkron loses a plugin, so that the wrapper has the loop restart it.
    TrapAfterRestart,
    /// supervisord runs dkron by its path, and so bypasses the shim.
    Supervisord,
    SupervisordWithShim,
    /// `(dkron agent &); exec app`
    Subshell,
    /// `setsid --fork dkron agent; exec app`
    Setsid,
}

impl Layout {
    pub const ALL: [Self; 8] = [
        Self::TrapAfterRestart,
        Self::Trap,
        Self::RestartLoop,
        Self::SupervisordWithShim,
        Self::Supervisord,
        Self::Background,
        Self::Subshell,
        Self::Setsid,
    ];
}

#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub layout: Layout,
    pub role: Role,
    pub has_job: bool,
}

#[derive(Debug)]
struct Stop {
    events: String,
    code: Option<i32>,
    elapsed: Duration,
}

pub fn application_gets_its_signal() -> Result<()> {
    compare_cases(&[
        Case { layout: Layout::Background, role: Role::Agent, has_job: false },
        Case { layout: Layout::RestartLoop, role: Role::Agent, has_job: true },
        Case { layout: Layout::Background, role: Role::Server, has_job: true },
    ])
}

pub fn script_runs_its_trap() -> Result<()> {
    compare_cases(&[
        Case { layout: Layout::Trap, role: Role::Agent, has_job: false },
        Case { layout: Layout::Trap, role: Role::Server, has_job: false },
        Case { layout: Layout::TrapAfterRestart, role: Role::Agent, has_job: true },
    ])
}

pub fn detached_dkron_is_stopped_first() -> Result<()> {
    let cases = in_both_roles(&[Layout::Subshell, Layout::Setsid]);
    compare_cases(&cases.into_iter().map(|case| Case { has_job: true, ..case }).collect::<Vec<_>>())
}

pub fn in_both_roles(layouts: &[Layout]) -> Vec<Case> {
    layouts
        .iter()
        .flat_map(|&layout| [Role::Server, Role::Agent].map(|role| Case { layout, role, has_job: false }))
        .collect()
}

pub fn require_supervisord() -> Result<()> {
    Command::new("supervisord").arg("--version").output().map_err(|_| NotApplicable("supervisord is not installed"))?;
    Ok(())
}

pub fn supervisord_stops_its_programs() -> Result<()> {
    require_supervisord()?;
    compare_cases(&[false, true].map(|has_job| Case { layout: Layout::Supervisord, role: Role::Agent, has_job }))
}

fn compare_cases(cases: &[Case]) -> Result<()> {
    let dkron = Dkron::primary()?;
    let expected = "the application stops as without injection, but after the jobs";
    let mut row = Row::new("dkron beside an application, plain and injected", &dkron, cases.len(), expected);
    for &case in cases {
        let container = container(case);
        let injected =
            stop(&dkron, case, inject(&container, case.role)?, false).with_context(|| format!("{case:?}"))?;
        // The plain application does not wait for a job.
        let plain = stop(&dkron, Case { has_job: false, ..case }, container, true).context("plain")?;
        ensure!(plain.events == "stopped\n", "{case:?} without injection: {plain:?}");
        let events = if case.has_job { "job ended\nstopped\n" } else { "stopped\n" };
        let is_same = injected.events == events && injected.code == plain.code;
        row = row
            .measure(
                &format!("{:?} {:?}{}", case.layout, case.role, if case.has_job { " with a job" } else { "" }),
                format!("{:.1?}", injected.elapsed),
            )
            .check(is_same, &format!("{case:?}: {injected:?}, and without injection {plain:?}"));
        if case.layout == Layout::Background && !case.has_job {
            let ordinary = stop(&dkron, case, inject(&containers::plain(&combination(case)), case.role)?, false)?;
            row = row.measure("an ordinary agent", format!("{:.1?}", ordinary.elapsed)).at_most(
                injected.elapsed,
                ordinary.elapsed + TOLERANCE,
                "stopping beside an application",
            );
        }
    }
    row.finish()
}

pub fn combination(case: Case) -> Combination {
    Combination { style: Style::Args, role: case.role, settings: Vec::new() }
}

pub fn container(case: Case) -> ManifestContainer {
    let arguments = format!("agent {}", Options::of(&combination(case)).shell_words());
    let application = format!("{FILES_VOLUME}/app");
    let script = match case.layout {
        Layout::Background => format!("dkron {arguments} & exec {application}"),
        Layout::RestartLoop => format!("while :; do dkron {arguments}; done & exec {application}"),
        Layout::Trap => {
            format!("trap 'kill $!; wait; echo stopped >> events; exit 7' TERM; touch events; dkron {arguments} & wait")
        }
        Layout::TrapAfterRestart => format!(
            "trap 'echo stopped >> events; exit 7' TERM; touch events; while :; do dkron {arguments} & wait; done"
        ),
        Layout::Subshell => format!("(dkron {arguments} &); exec {application}"),
        Layout::Setsid => format!("setsid --fork dkron {arguments}; exec {application}"),
        Layout::Supervisord | Layout::SupervisordWithShim => {
            format!("exec supervisord --nodaemon -c {FILES_VOLUME}/supervisord.conf")
        }
    };
    let program = if case.layout == Layout::Supervisord { DKRON_PATH } else { "dkron" };
    let programs = format!(
        "[supervisord]\ndirectory={DATA_VOLUME}\n[program:dkron]\ncommand={program} {arguments}\nautorestart=true\n\
         [program:app]\ncommand={application}\n"
    );
    containers::shell(&script).file("app", APPLICATION.into()).file("supervisord.conf", programs).0
}

/// Starts all pods, and returns the name of the one to test.
pub fn start(cluster: &Cluster, case: Case, is_plain: bool) -> Result<String> {
    let is_unmanaged = is_plain || case.layout == Layout::Supervisord;
    compare::start_pods(cluster, &combination(case), is_unmanaged && case.role == Role::Server)?;
    if !is_plain && case.role == Role::Agent {
        cluster.wait_for_join_probe(0)?;
    }
    Ok(if case.role == Role::Server { pod_name(2) } else { agent_name(0) })
}

pub fn delete(cluster: &Cluster, case: Case) -> Result<StopResult> {
    if case.role == Role::Server { cluster.delete(2) } else { cluster.delete_agent(0) }
}

fn stop(dkron: &Dkron, case: Case, container: ManifestContainer, is_plain: bool) -> Result<Stop> {
    let has_application = container.files.contains_key("app");
    let combination = combination(case);
    let mut spec = compare::spec(dkron, &combination, container);
    spec.grace = Duration::from_secs(90);
    Cluster::with(spec, "beside", |cluster| {
        let pod = start(cluster, case, is_plain)?;
        let volume = cluster.volume_of(&pod)?;
        let wait_for = |file| wait_until(file, STEP_TIMEOUT, || Ok(volume.join(file).exists().then_some(())));
        if has_application {
            wait_for("events")?;
        }
        if case.has_job {
            let command = format!("{} {JOB}", if case.layout == Layout::TrapAfterRestart { FORCE_RESTART } else { "" });
            observe::save_tagged_job(cluster, "last", &command, false)?;
            wait_for("began")?;
        }
        // The jobs of the other servers must end too, because this one may have dispatched them.
        for other in observe::SERVERS.map(pod_name).iter().chain([&pod]) {
            fs::write(cluster.volume_of(other)?.join("deleted"), "")?;
        }
        let stop = delete(cluster, case)?;
        let events = fs::read_to_string(volume.join("events")).unwrap_or_default();
        Ok(Stop { events, code: stop.code, elapsed: stop.elapsed })
    })
}
