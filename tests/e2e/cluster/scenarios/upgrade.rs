//! Another release of dkron-ha, and its end.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::injected::LABEL_UPDATER;
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::json;

use crate::figures::{Row, Times};
use crate::images;
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::servers::{Servers, names_of_jobs};
use crate::watcher::Watcher;

use super::adoption::{JOBS, keep_jobs};
use super::{FORMED_WITHIN, PLAIN, seconds};

/// Upgrading rolls no cluster; pods that come later are of the new release, beside old ones.
pub fn two_releases_in_one_set(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "upgrade", PLAIN)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    let before = uids(&servers)?;
    let watcher = Watcher::of(&servers)?;
    let outcome = with_next(cluster, || {
        ensure!(uids(&servers)? == before, "the upgrade replaced pods");
        let took = servers.replace(&servers.follower()?, &[], seconds(90))?;
        let images: BTreeSet<String> =
            servers.all()?.iter().map(|server| server.pod["spec"]["initContainers"][0]["image"].to_string()).collect();
        ensure!(images.len() == 2, "the installers are of {images:?}");
        Ok(took)
    })?;
    let seen = watcher.seen()?;
    Row::new(
        cluster,
        "dkron-ha upgraded, then a follower deleted: two releases in one set",
        "no pod replaced by the upgrade; a voter again <= 15 s; the leader stays",
    )
    .took("a ready voter again", outcome)
    .shows("changes of leaders", seen.changes())
    .at_most(outcome, seconds(15), "coming back")
    .claim(seen.changes() == 0, "the leader changed")
    .finish()
}

/// Servers of the first release become present ones, and the way back. For each roll both live in one set.
pub fn from_the_first_release(cluster: &Cluster) -> Result<()> {
    let row = Row::new(
        cluster,
        "servers of the first release rolled to this one, and back",
        "all jobs kept; <= 3 s without a leader; each <= 120 s",
    );
    if cluster.parts.first_image.is_none() {
        return row.shows("not tried:", "DKRON_HA_FIRST_IMAGE_TAR is not set").finish();
    }
    let servers = of_the_first_release(cluster)?;
    servers.job_each_second("tick")?;
    let watcher = Watcher::of(&servers)?;
    let mut times = Times::default();
    for next in [images::DKRON_HA, images::DKRON_HA_FIRST] {
        let begun = Instant::now();
        use_image(&servers, next)?;
        servers.until_rolled_out(seconds(240))?;
        servers.until_whole(3, seconds(60))?;
        times.push(begun.elapsed());
    }
    let seen = watcher.seen()?;
    let kept = names_of_jobs(servers.leader()?.address.context("a leader without an address")?)?.len();
    row.shows("each roll", &times)
        .took("longest without a leader", seen.longest_gap)
        .shows("jobs", format!("{kept} of {}", JOBS + 1))
        .at_most(times.longest(), seconds(120), "a roll")
        .at_most(seen.longest_gap, seconds(3), "a time without a leader")
        .claim(kept == JOBS + 1, "jobs are gone")
        .finish()
}

/// Old and new wrappers, each beside an old and a new label updater.
pub fn all_four_pairs(cluster: &Cluster) -> Result<()> {
    let row = Row::new(
        cluster,
        "wrappers and label updaters of the first release and of this one, in all four pairs",
        "four ready voters, one labelled as the leader, after a restart of each; all jobs kept",
    );
    if cluster.parts.first_image.is_none() {
        return row.shows("not tried:", "DKRON_HA_FIRST_IMAGE_TAR is not set").finish();
    }
    let servers = of_the_first_release(cluster)?;
    servers.run(&["patch", "statefulset", "dkron", "-p", "spec: {updateStrategy: {rollingUpdate: {partition: 2}}}"])?;
    use_image(&servers, images::DKRON_HA)?;
    servers.run(&["scale", "statefulset/dkron", "--replicas=4"])?;
    wait_until("two servers of this release", seconds(120), || {
        let new =
            servers.all()?.into_iter().filter(|new| new.pod["spec"]["initContainers"][0]["image"] == images::DKRON_HA);
        Ok((new.filter(|server| server.ready).count() == 2).then_some(()))
    })?;
    for (pod, image) in [("dkron-1", images::DKRON_HA), ("dkron-3", images::DKRON_HA_FIRST)] {
        servers.run(&["set", "image", "pod", pod, &format!("{LABEL_UPDATER}={image}")])?;
    }
    for name in ["dkron-0", "dkron-1", "dkron-2", "dkron-3"] {
        let before = servers.server(name)?;
        let node = cluster.nodes().values().find(|node| before.pod["spec"]["nodeName"] == *node.name).cloned();
        let node = node.context("a pod on no node")?;
        // A label updater that is told to stop waits for its wrapper.
        node.end_container(&before.uid, "dkron")?;
        wait_until("the wrapper to be back, beside the label updater that is wanted", seconds(360), || {
            let now = servers.server(name)?;
            let wanted = now.pod["spec"]["initContainers"][1]["image"].as_str().unwrap_or_default();
            let runs = now.pod["status"]["initContainerStatuses"][1]["restartCount"] != 0;
            let is_same = now.pod["spec"]["initContainers"][0]["image"] == wanted;
            Ok((now.restarts > before.restarts && now.ready && (is_same || runs)).then_some(()))
        })?;
        servers.until_whole(4, seconds(120))?;
    }
    let kept = names_of_jobs(servers.leader()?.address.context("a leader without an address")?)?.len();
    row.shows("jobs", format!("{kept} of {JOBS}")).claim(kept == JOBS, "jobs are gone").finish()
}

/// Three servers with jobs.
fn of_the_first_release(cluster: &Cluster) -> Result<Servers<'_>> {
    let labels = "      labels: {app: dkron, role: server}";
    let annotated = format!("      annotations: {{dkron-ha.io/image: '{}'}}\n{labels}", images::DKRON_HA_FIRST);
    let servers = Servers::apply(cluster, "first", &PLAIN.replacen(labels, &annotated, 1))?;
    servers.until_whole(3, FORMED_WITHIN)?;
    keep_jobs(servers.leader()?.address.context("a leader without an address")?)?;
    Ok(servers)
}

fn use_image(servers: &Servers<'_>, image: &str) -> Result<()> {
    let patch = json!({"spec": {"template": {"metadata": {"annotations": {"dkron-ha.io/image": image}}}}});
    servers.run(&["patch", "statefulset", "dkron", "-p", &patch.to_string()]).map(drop)
}

/// While the next release is installed; afterwards the tested one is again.
fn with_next<T>(cluster: &Cluster, scenario: impl FnOnce() -> Result<T>) -> Result<T> {
    let outcome = cluster.install_instead(images::DKRON_HA_NEXT).and_then(|()| scenario());
    cluster.install_instead(images::DKRON_HA)?;
    outcome
}

/// The last of all: as docs/install.md tells it.
pub fn uninstalled(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "uninstall", PLAIN)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    let before = uids(&servers)?;
    let watcher = Watcher::of(&servers)?;
    let began = Instant::now();
    let kubectl = cluster.kubectl();
    kubectl.run(&["delete", "mutatingwebhookconfiguration", INSTALLATION], None)?.ok()?;
    let manifests = cluster.manifests(images::DKRON_HA)?;
    kubectl.run(&["delete", "--ignore-not-found", "--wait=false", "-f", "-"], Some(&manifests))?.ok()?;
    cluster.end_replicas()?;
    wait_until("the installation to be gone", seconds(180), || {
        Ok(kubectl.find("namespace", "", INSTALLATION)?.is_none().then_some(()))
    })?;
    let took = began.elapsed();
    let left: Vec<String> = cluster.objects()?.difference(cluster.found()).cloned().collect();
    servers.until_whole(3, seconds(30))?;
    let seen = watcher.seen()?;
    Row::new(cluster, "uninstalled", "nothing left behind; running pods of dkron go on")
        .took("gone", took)
        .shows("objects before and after", cluster.found().len())
        .shows("left behind", left.len())
        .never_long_without_a_leader(&seen)
        .claim(left.is_empty(), &format!("left behind: {left:?}"))
        .claim(uids(&servers)? == before, "pods were replaced")
        .finish()
}

fn uids(servers: &Servers<'_>) -> Result<BTreeSet<String>> {
    Ok(servers.all()?.into_iter().map(|server| server.uid).collect())
}
