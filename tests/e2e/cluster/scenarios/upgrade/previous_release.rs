//! Upgrades from the previous release and downgrades again, as a user would: each release is installed with the
//! manifests that its own program prints.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::Workload;
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::cluster::{Cluster, is_terminating};
use crate::report::RowExt as _;
use crate::scenarios::adoption::IDLE_JOB_COUNT;
use crate::scenarios::jobs::{BackedUpCluster, custom_job, names};
use crate::scenarios::seconds;
use crate::servers::Servers;
use crate::{images, ledger, shell};

use super::{uninstall, wait_for_release};

/// What `dkron-ha status` says about pods whose wrapper is not that of the installed release.
const RESTART_NOTICES: [&str; 2] = ["need a restart", "needs a restart"];

/// Every job and the job backup must survive an upgrade and a downgrade, and each release must be able to restore the
/// backup that the other one wrote.
pub fn from_the_previous_release(cluster: &Cluster) -> Result<()> {
    with_previous_release(cluster, upgrade_and_downgrade)
}

/// Uninstalls dkron-ha, runs `scenario` with the previous release, and installs the current one again.
pub(super) fn with_previous_release(cluster: &Cluster, scenario: fn(&Cluster, &Release) -> Result<()>) -> Result<()> {
    let previous = Release::previous(cluster)?;
    uninstall(cluster)?;
    let result = scenario(cluster, &previous);
    cluster.switch_image(images::DKRON_HA)?;
    result
}

fn upgrade_and_downgrade(cluster: &Cluster, previous: &Release) -> Result<()> {
    let current = Release::current(cluster);
    previous.install(cluster)?;
    let mut sets = Sets::start(cluster)?;

    let mut row = sets.install(&current, "an upgrade from the previous release")?;
    let status = current.status(&sets.rolled.servers)?;
    let names_all_pods = pods_to_restart(&status) == ["dkron-0", "dkron-1", "dkron-2"];
    row = row.check(names_all_pods, &format!("the status does not say that all pods need a restart:\n{status}"));
    row = sets.replace_pods(&current, "added-after-upgrade", row)?;
    let status = current.status(&sets.rolled.servers)?;
    let failure = format!("the status still asks for a restart after the rollout:\n{status}");
    let upgraded = row.check(pods_to_restart(&status).is_empty(), &failure).finish();

    let row = sets.install(previous, "a downgrade to the previous release")?;
    let row = sets.replace_pods(previous, "added-after-downgrade", row)?;
    previous.status(&sets.rolled.servers)?;
    upgraded.and(row.finish())
}

pub(super) struct Release {
    pub image: &'static str,
    /// The release's `dkron-ha`.
    pub program: PathBuf,
}

impl Release {
    pub fn current(cluster: &Cluster) -> Self {
        Self { image: images::DKRON_HA, program: cluster.assets.dkron_ha.clone() }
    }

    /// Takes the program of the previous release out of its image.
    fn previous(cluster: &Cluster) -> Result<Self> {
        let program = cluster.control_plane.state_dir.join("previous-dkron-ha");
        let node = cluster.nodes().values().next().cloned().context("the cluster has no node")?;
        node.copy_from_image(images::DKRON_HA_PREVIOUS, "usr/local/bin/dkron-ha", &program)?;
        Ok(Self { image: images::DKRON_HA_PREVIOUS, program })
    }

    /// Applies the release's manifests, and waits until the webhook pods of any other release are gone. Until then,
    /// those pods answer on the API server's existing connections, and so can still inject their own wrapper.
    pub fn install(&self, cluster: &Cluster) -> Result<()> {
        let command = format!("'{}' manifests --image {} | kubectl apply -f -", self.program.display(), self.image);
        shell::run(cluster, cluster.kubectl(), &command)?;
        cluster.wait_for_webhook()?;
        wait_until("the old webhook pods to be gone", seconds(180), || {
            Ok((!cluster.kubectl().list_json("pods", INSTALLATION)?.iter().any(is_terminating)).then_some(()))
        })
    }

    pub fn run_missed(&self, servers: &Servers<'_>) -> Result<()> {
        servers.run_shell(&format!("'{}' jobs run --missed", self.program.display())).map(drop)
    }

    fn status(&self, servers: &Servers<'_>) -> Result<String> {
        Ok(servers.run_shell(&format!("'{}' status", self.program.display()))?.stdout)
    }
}

/// Returns the pods that the output of `dkron-ha status` names in a line with one of the [`RESTART_NOTICES`].
fn pods_to_restart(status: &str) -> Vec<&str> {
    let is_pod = |word: &&str| word.strip_prefix("dkron-").is_some_and(|ordinal| ordinal.parse::<u8>().is_ok());
    let notices = status.lines().filter(|line| RESTART_NOTICES.iter().any(|notice| line.contains(notice)));
    notices.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '-')).filter(is_pod).collect()
}

/// Two StatefulSets with the same jobs, which change releases in different ways.
struct Sets<'c> {
    /// Has volumes, and gets a rolling restart.
    rolled: BackedUpCluster<'c>,
    /// An additional job in `rolled` that is due every second.
    ticks: Workload,
    /// Has no volumes, and loses all its pods at once. Its new pods therefore restore a backup that only the other
    /// release has written.
    restored: BackedUpCluster<'c>,
}

impl<'c> Sets<'c> {
    fn start(cluster: &'c Cluster) -> Result<Self> {
        let mut rolled = BackedUpCluster::start(cluster, ledger::MANIFEST_WITH_VOLUMES, IDLE_JOB_COUNT)?;
        let restored = BackedUpCluster::start(cluster, &ledger::manifest_without_volumes()?, IDLE_JOB_COUNT)?;
        let tick_job = Job::new("tick", Schedule::Every { period: 1, offset: 0 }, 0, &Tag::server()).allow_overlap();
        let ticks = rolled.servers.start_workload(vec![tick_job])?;
        // Write nothing more, but expect the new job from now on, and wait until it is in the backup.
        rolled.write_jobs([])?;
        Ok(Self { rolled, ticks, restored })
    }

    /// Installs a release, which must replace no pod, move no leader, change no job and leave one budget.
    fn install(&self, release: &Release, scenario: &str) -> Result<Row> {
        let cluster = self.rolled.servers.cluster;
        let uids = || anyhow::Ok([self.rolled.servers.pod_uids()?, self.restored.servers.pod_uids()?]);
        let original_uids = uids()?;
        let leader = self.rolled.servers.leader()?.name;
        let started_at = Instant::now();
        release.install(cluster)?;
        let install_time = started_at.elapsed();
        ensure!(uids()? == original_uids, "installing {} replaced dkron pods", release.image);
        let servers = &self.rolled.servers;
        ensure!(servers.leader()?.name == leader, "installing {} moved the leader", release.image);
        wait_until("one budget, which does not have the name of the StatefulSet", seconds(60), || {
            let budgets = servers.kubectl.list_json("poddisruptionbudgets", &servers.namespace)?;
            Ok(matches!(&budgets[..], [budget] if budget["metadata"]["name"] != "dkron").then_some(()))
        })?;
        check_jobs_and_backup(&self.rolled)?;
        check_jobs_and_backup(&self.restored)?;
        let expected =
            "all jobs unchanged and backed up; a new job is backed up; the other release's backup is restored";
        Ok(Row::new(cluster, scenario, expected).measure_time("old webhook pods gone after", install_time))
    }

    /// Moves both StatefulSets to the installed release. Then adds a job to each, and waits until it is in the backup.
    fn replace_pods(&mut self, release: &Release, new_job: &str, row: Row) -> Result<Row> {
        let servers = &self.rolled.servers;
        // Discard the runs so far, so that the next report covers only the rollout.
        self.ticks.report()?;
        servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
        let row = row.measure_time("rollout", wait_for_release(servers, release.image)?);
        let row = row.no_run_duplicated(&self.ticks.report()?);

        self.restored.delete_all_pods()?;
        let row = self.restored.check_jobs_return(row)?;
        wait_for_release(&self.restored.servers, release.image)?;

        for set in [&mut self.rolled, &mut self.restored] {
            check_jobs_and_backup(set)?;
            let earlier_jobs = set.jobs.clone();
            set.write_jobs([custom_job(new_job, &json!({}))])?;
            let is_only_change = set.jobs.iter().filter(|job| job["name"] != new_job).eq(&earlier_jobs);
            ensure!(is_only_change && names(&set.jobs).contains(&new_job), "{new_job} is not the only new job");
        }
        Ok(row.measure("jobs after the rollout", self.rolled.jobs.len()))
    }
}

/// Fails unless the cluster has exactly its expected jobs, and its backup holds all of them.
fn check_jobs_and_backup(set: &BackedUpCluster<'_>) -> Result<()> {
    set.wait_for_jobs()?;
    let backup = set.backup("latest")?;
    ensure!(names(&backup) == names(&set.jobs), "the backup in {} holds {:?}", set.servers.namespace, names(&backup));
    Ok(())
}
