//! Compares what the other processes of a container see, with and without injection: how often each has started, which
//! signals it got, and its exit code.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use test_support::report::Row;
use test_support::wait::wait_until;

use super::beside::{self, Case, Layout};
use super::combination::Role;
use super::inject::inject;
use super::observe::{self, STEP_TIMEOUT};
use super::options::Options;
use super::{compare, containers, in_workers};
use crate::cluster::{Cluster, DKRON_PATH, Dkron, FILES_VOLUME, ManifestContainer, agent_name, pod_name};
use crate::report::RowExt as _;

/// Every process appends what it sees to the file `seen`.
const PROLOGUE: &str = "#!/bin/sh
note() { echo \"$*\" >> /mnt/data/seen; }
note script started
(trap 'note helper got TERM; exit' TERM; note helper started; while :; do sleep 1 & wait $!; done) &
renice -n 3 $$ > /dev/null; umask 027; ulimit -n 777; mkdir -p app; cd app; export FROM_SCRIPT=yes
";

/// Shows what the script has prepared for dkron, and keeps the second agent busy until after the pod's deletion.
const JOB: &str = "mkdir /mnt/data/began || exit 0; \
    echo job has $(nice) $(umask) $(ulimit -Hn) $(pwd) $FROM_SCRIPT >> /mnt/data/seen; touch /mnt/data/noted; \
    [ -n \"$IS_SECOND\" ] || exit 0; until [ -e /mnt/data/deleted ]; do sleep 0.1; done; \
    sleep 5; echo job ended >> /mnt/data/seen";

/// Acts like tini: runs its arguments, passes SIGTERM on, and exits as they do.
const INIT: &str = r#"#!/bin/bash
exec -a tini bash -c '"$@" & trap "kill $!" TERM; wait; wait $!' tini "$@""#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Script {
    /// `exec /path/dkron`
    PathWithExec,
    /// The same, under a program that has the name of an init program.
    PathUnderInit,
    /// `/path/dkron & wait`
    PathWithoutExec,
    /// Two agents start at once, each with its own configuration file. A trap stops both, and waits for them.
    TwoAgents,
    /// `exec dkron`, which a hook stops before the container gets its signal.
    StoppedByHook,
}

#[derive(Debug, PartialEq, Eq)]
struct Seen {
    /// Sorted, because the processes run concurrently.
    lines: Vec<String>,
    code: Option<i32>,
}

pub fn server_by_its_path() -> Result<()> {
    compare_scripts(Role::Server, &[Script::PathWithExec, Script::PathUnderInit, Script::PathWithoutExec])
}

pub fn agent_by_its_path() -> Result<()> {
    compare_scripts(Role::Agent, &[Script::PathWithExec, Script::PathWithoutExec])
}

pub fn two_agents() -> Result<()> {
    compare_scripts(Role::Agent, &[Script::TwoAgents])
}

pub fn hook_stops_dkron() -> Result<()> {
    compare_scripts(Role::Server, &[Script::StoppedByHook])
}

fn compare_scripts(role: Role, scripts: &[Script]) -> Result<()> {
    let dkron = Dkron::primary()?;
    let results = in_workers(scripts, |&script| {
        let plain = run(&dkron, role, script, true).with_context(|| format!("{script:?} without injection"))?;
        let injected = run(&dkron, role, script, false).with_context(|| format!("{script:?}"))?;
        ensure!(injected == plain, "{script:?}: {injected:?}, and without injection {plain:?}");
        Ok(())
    })?;
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    Row::new(&format!("{role:?} in {scripts:?}"), &dkron, scripts.len(), "the other processes see no difference")
        .check(failures.is_empty(), &failures.join("\n"))
        .finish()
}

/// The flags are the container's arguments, so that the wrapper can manage a dkron that bypasses the shim.
fn container(case: Case, script: Script, is_plain: bool) -> ManifestContainer {
    let mut options = Options::of(&beside::combination(case));
    let mut flags = options.flags();
    // An agent without a join setting is the one that the wrapper has to help.
    flags.retain(|flag| is_plain || case.role == Role::Server || !flag.starts_with("--retry-join"));
    let second = format!(
        "{}node-name: second\nrpc-port: 6870\nbind-addr: {ADDRESS}\nadvertise-addr: {ADDRESS}\n",
        options.yaml(),
        ADDRESS = "\"{{ GetPrivateIP }}:8950\""
    );
    options.tags.iter_mut().for_each(|tag| tag.value = "other");
    let start = match script {
        Script::PathWithExec | Script::PathUnderInit => format!("exec {DKRON_PATH} \"$@\""),
        Script::PathWithoutExec => format!("{DKRON_PATH} \"$@\" & trap \"kill $!; wait $!; exit 7\" TERM; wait"),
        Script::StoppedByHook => "exec dkron \"$@\"".to_owned(),
        Script::TwoAgents => format!(
            "dkron agent --config={FILES_VOLUME}/first.yml & A=$!
             IS_SECOND=1 dkron agent --config={FILES_VOLUME}/second.yml & B=$!
             trap 'note script got TERM; kill $A $B' TERM; wait; wait $A $B; exit 7"
        ),
    };
    // With a helper, the wrapper would not restart dkron anyway.
    let prologue = PROLOGUE.lines().filter(|line| script != Script::StoppedByHook || !line.contains("helper"));
    let text = prologue.chain([start.as_str()]).collect::<Vec<_>>().join("\n");
    let [init, start] = ["init", "start.sh"].map(|name| format!("{FILES_VOLUME}/{name}"));
    let under_init = [init.as_str(), &start];
    let mut manifest =
        containers::command(if script == Script::PathUnderInit { &under_init } else { &under_init[1..] })
            .file("init", INIT.into())
            .file("start.sh", text)
            .file("first.yml", options.yaml())
            .file("second.yml", second)
            .0;
    manifest.container.args = Some(["agent".to_owned()].into_iter().chain(flags).collect());
    manifest
}

fn run(dkron: &Dkron, role: Role, script: Script, is_plain: bool) -> Result<Seen> {
    let case = Case { layout: Layout::Background, role, has_job: true };
    let combination = beside::combination(case);
    let plain = container(case, script, is_plain);
    let mut spec = compare::spec(dkron, &combination, if is_plain { plain } else { inject(&plain, role)? });
    (spec.grace, spec.records_leadership) = (Duration::from_secs(90), true);
    Cluster::with(spec, "neighbours", |cluster| {
        let is_unmanaged = is_plain || script == Script::PathWithoutExec;
        let servers = beside::combination(Case { role: Role::Server, ..case });
        compare::start_pods(cluster, &servers, is_unmanaged && role == Role::Server)?;
        let pod = if role == Role::Server { pod_name(2) } else { agent_name(0) };
        if role == Role::Agent {
            cluster.start_agent(0)?;
            if !is_plain {
                observe::retry("the announcement", STEP_TIMEOUT, || cluster.announce_leader(0))?;
            }
            observe::wait_for_member(cluster, &pod)?;
        }
        let volume = cluster.volume_of(&pod)?;
        if role == Role::Server {
            let is_reported = cluster.notice(2, "ServerNotManaged").is_ok_and(|notice| notice.is_some());
            ensure!(is_reported == (is_unmanaged && !is_plain), "the server is reported as unmanaged: {is_reported}");
        }
        if script == Script::TwoAgents {
            let has_both = || Ok((cluster.call_api(0, "GET", "/v1/members", None)?[4]["Status"] == 1).then_some(()));
            wait_until("both agents", STEP_TIMEOUT, has_both)?;
        }
        observe::save_tagged_job(cluster, "note", JOB, false)?;
        wait_until("the job", STEP_TIMEOUT, || Ok(volume.join("noted").exists().then_some(())))?;
        let code = if script == Script::StoppedByHook {
            let container = cluster.container_of(&pod)?;
            ensure!(container.signal_dkron(Signal::TERM), "dkron is not running");
            container.wait(Duration::from_secs(60)).context("the container has outlived dkron")?.code()
        } else {
            fs::write(volume.join("deleted"), "")?;
            beside::delete(cluster, case)?.code
        };
        let mut lines: Vec<_> = fs::read_to_string(volume.join("seen"))?.lines().map(str::to_owned).collect();
        lines.sort();
        // The kubelet starts the container again, because the pod was not deleted.
        lines.dedup_by(|a, b| a == b && script == Script::StoppedByHook);
        Ok(Seen { lines, code })
    })
}
