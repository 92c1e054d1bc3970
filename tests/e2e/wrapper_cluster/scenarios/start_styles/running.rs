//! Compares what an operator can do with a running dkron, and what its jobs inherit, with and without injection.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use test_support::report::Row;

use super::combination::{Combination, JOB_TAG, Role, Style};
use super::inject::inject;
use super::observe::{self, STEP_TIMEOUT};
use super::{compare, containers};
use crate::cluster::{Cluster, Dkron, ManifestContainer, agent_name, pod_name};
use crate::report::RowExt as _;

const CONFIG_FILE: &str = "dkron.yml";

/// Prints the job's pod, and the state that it has inherited. The last line has the names of its variables.
const JOB_COMMAND: &str = "echo $(uname -n) $(id) $(pwd) $(umask) $(nice) $PATH $HOME; ulimit -a; \
    grep -E '^(SigBlk|SigIgn|NoNewPrivs|CapEff)' /proc/self/status; ls /proc/self/fd; echo $(env | cut -d= -f1)";

/// The variables that injection adds, besides those that start with `DKRON_HA_`. `docs/internals/interfaces.md` lists them.
const INJECTED_VARIABLES: [&str; 7] =
    ["POD_NAME", "POD_IP", "POD_IPS", "POD_UID", "STATEFULSET_NAME", "STATEFULSET_NAMESPACE", "INITIAL_CLUSTER_SIZE"];

#[derive(Debug, PartialEq, Eq)]
struct Behaviour {
    tags_after_reloads: Vec<BTreeMap<String, String>>,
    job_state: String,
    job_variables: BTreeSet<String>,
    exit_code: Option<i32>,
}

pub fn same_behaviour() -> Result<()> {
    let dkron = Dkron::primary()?;
    let mut row =
        Row::new("running dkron, plain and injected", &dkron, 2, "same reloads, job environment and exit code");
    for role in [Role::Server, Role::Agent] {
        let combination = Combination { style: Style::ConfigFile, role, settings: Vec::new() };
        let mut container = containers::plain(&combination);
        // The file has no tags at first, which is when the wrapper sets one of its own.
        let file = container.files.get_mut(CONFIG_FILE).context("no configuration file")?;
        file.truncate(file.find("tags:").context("the file has no tags")?);
        let settings = file.clone();
        let run = |container: ManifestContainer, is_plain: bool| {
            Cluster::with(compare::spec(&dkron, &combination, container), "running", |cluster| {
                compare::start_pods(cluster, &combination, is_plain && role == Role::Server)?;
                operate(cluster, role, &settings)
            })
        };
        let injected = run(inject(&container, role)?, false).with_context(|| format!("injected {role:?}"))?;
        let plain = run(container, true).with_context(|| format!("plain {role:?}"))?;
        row = row.check(injected == plain, &format!("{role:?}: {injected:#?} instead of {plain:#?}"));
    }
    row.finish()
}

/// Adds tags, changes them, runs a job, and stops the pod.
fn operate(cluster: &Cluster, role: Role, settings: &str) -> Result<Behaviour> {
    let pod = if role == Role::Server { pod_name(2) } else { agent_name(0) };
    observe::wait_for_member(cluster, &pod)?;
    let reload = |duty: &str, more: &str| {
        let tags = format!("tags: {{duty: {duty}, {more}}}\n");
        observe::retry(&format!("the tag duty={duty}"), STEP_TIMEOUT, || {
            cluster.reload_with(&pod, CONFIG_FILE, &format!("{settings}{tags}"))?;
            let tags = observe::stable_tags(&observe::wait_for_member(cluster, &pod)?)?;
            ensure!(tags.get("duty").is_some_and(|value| value == duty), "the tags are {tags:?}");
            Ok(tags)
        })
    };
    let tags_after_reloads =
        vec![reload("resting", "spare: disk")?, reload("active", &format!("{}: {}", JOB_TAG.key, JOB_TAG.value))?];

    let output = observe::run_tagged_job(cluster, "inherit", JOB_COMMAND, std::slice::from_ref(&pod))?.concat();
    let (state, variables) = output.rsplit_once('\n').context("the job has printed only one line")?;
    let is_own = |name: &&str| !name.starts_with("DKRON_HA_") && !INJECTED_VARIABLES.contains(name);
    let stop = if role == Role::Server { cluster.delete(2)? } else { cluster.delete_agent(0)? };
    Ok(Behaviour {
        tags_after_reloads,
        job_state: state.to_owned(),
        job_variables: variables.split(' ').filter(is_own).map(str::to_owned).collect(),
        exit_code: stop.code,
    })
}
