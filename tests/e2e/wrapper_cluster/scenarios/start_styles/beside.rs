//! Compares how a container stops in which dkron runs beside an application, with and without injection.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use test_support::report::Row;
use test_support::skip::NotApplicable;
use test_support::wait::wait_until;

use super::combination::{Combination, JOB_TAG, Role, Style};
use super::inject::inject;
use super::observe::{self, STEP_TIMEOUT};
use super::options::Options;
use super::{compare, containers};
use crate::cluster::{Cluster, DATA_VOLUME, DKRON_PATH, Dkron, FILES_VOLUME, ManifestContainer, agent_name, pod_name};
use crate::report::RowExt as _;

/// Writes `stopped` to the file `events` when it gets SIGTERM, and exits with a code that dkron does not use.
const APPLICATION: &str = "#!/bin/sh
trap 'echo stopped >> /mnt/data/events; exit 7' TERM
touch /mnt/data/events
while :; do sleep 1 & wait $!; done
";

/// Ends a few seconds after the pod's deletion.
const JOB: &str = "mkdir /mnt/data/began || exit 0; until [ -e /mnt/data/deleted ]; do sleep 0.1; done; \
    sleep 5; echo job ended >> /mnt/data/events";

/// How much later than an ordinary agent's pod the application's may stop. dkron checks for jobs once a second.
const TOLERANCE: Duration = Duration::from_millis(1200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    /// `dkron agent & exec app`
    Background,
    /// A loop in the background starts dkron again whenever it exits.
    RestartLoop,
    /// A script waits for dkron, and cleans up in a trap.
    Trap,
    /// Like `Trap`, in a loop. Before the stop, dkron loses a plugin, so that the wrapper has the loop restart it.
    TrapAfterRestart,
    Supervisord,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    layout: Layout,
    role: Role,
    has_job: bool,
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

pub fn supervisord_stops_its_programs() -> Result<()> {
    Command::new("supervisord").arg("--version").output().map_err(|_| NotApplicable("supervisord is not installed"))?;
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

fn combination(case: Case) -> Combination {
    Combination { style: Style::Args, role: case.role, settings: Vec::new() }
}

fn container(case: Case) -> ManifestContainer {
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
        Layout::Supervisord => format!("exec supervisord --nodaemon -c {FILES_VOLUME}/supervisord.conf"),
    };
    let programs = format!(
        "[supervisord]\ndirectory={DATA_VOLUME}\n[program:dkron]\ncommand={DKRON_PATH} {arguments}\nautorestart=true\n\
         [program:app]\ncommand={application}\n"
    );
    containers::shell(&script).file("app", APPLICATION.into()).file("supervisord.conf", programs).0
}

fn stop(dkron: &Dkron, case: Case, container: ManifestContainer, is_plain: bool) -> Result<Stop> {
    let has_application = container.files.contains_key("app");
    let combination = combination(case);
    let mut spec = compare::spec(dkron, &combination, container);
    spec.grace = Duration::from_secs(90);
    Cluster::with(spec, "beside", |cluster| {
        compare::start_pods(cluster, &combination, is_plain && case.role == Role::Server)?;
        let pod = if case.role == Role::Server { pod_name(2) } else { agent_name(0) };
        let volume = cluster.volume_of(&pod)?;
        let wait_for = |file| wait_until(file, STEP_TIMEOUT, || Ok(volume.join(file).exists().then_some(())));
        if !is_plain && case.role == Role::Agent {
            cluster.wait_for_join_probe(0)?;
        }
        if has_application {
            wait_for("events")?;
        }
        if case.has_job {
            let kill_plugin = "[ -e /mnt/data/killed ] || { touch /mnt/data/killed; kill -9 $PPID; exit 1; };";
            let command = format!("{} {JOB}", if case.layout == Layout::TrapAfterRestart { kill_plugin } else { "" });
            let job = serde_json::json!({
                "name": "last", "schedule": "*/2 * * * * *", "tags": {JOB_TAG.key: JOB_TAG.value},
                "executor": "shell", "executor_config": {"shell": "true", "command": command},
            });
            observe::retry("the job to be saved", STEP_TIMEOUT, || {
                cluster.call_api(0, "POST", "/v1/jobs", Some(&job))
            })?;
            wait_for("began")?;
        }
        // The jobs of the other servers must end too, because this one may have dispatched them.
        for other in observe::SERVERS.map(pod_name).iter().chain([&pod]) {
            fs::write(cluster.volume_of(other)?.join("deleted"), "")?;
        }
        let stop = if case.role == Role::Server { cluster.delete(2)? } else { cluster.delete_agent(0)? };
        let events = fs::read_to_string(volume.join("events")).unwrap_or_default();
        Ok(Stop { events, code: stop.code, elapsed: stop.elapsed })
    })
}
