//! Checks that the sidecar corrects its pod's leader label when that label is wrong or missing.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::annotation;
use dkron_ha::common::names::label::LEADER;
use dkron_ha::common::names::path::READYZ;
use test_support::mock_server::{MockServer, Request, respond};
use test_support::report::{Row, Times};
use test_support::wait::wait_until;

use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::report::RowExt as _;
use crate::server_set::{SERVER_COUNT, ServerSet, expected_labels};

/// The longest time for which a pod's leader label may stay wrong.
const REPAIR_LIMIT: Duration = Duration::from_secs(5);

/// How long to wait for the leader labels to be correct. Much longer than [`REPAIR_LIMIT`], so that a slow repair is
/// still measured.
const LABEL_TIMEOUT: Duration = Duration::from_secs(60);

/// The ordinals of the servers whose ServiceAccount tokens the scenario rotates: the leader and one follower.
const ROTATED_ORDINALS: [usize; 2] = [0, 2];

/// How long to wait for a revoked token to stop working. The API server caches the result of authenticating a token, so
/// this delay is longer than that cache's lifetime.
const TOKEN_CACHE_DELAY: Duration = Duration::from_secs(12);

/// The leader label is corrected within 5 s after a manual edit, after the pod is recreated, and after an edit that
/// follows a rotation of the sidecar's ServiceAccount token. The leader's sidecar also sets the label to `false` before
/// it exits. `dkron-0` is always the leader.
pub fn repairs_the_label_after_edits_pod_recreation_and_token_rotation(cluster: &Cluster) -> Result<()> {
    let mut servers = ServerSet::start(cluster, "label-repair")?;
    servers.set_leader(Some(0));
    servers.wait_for_leader_label(Some(0), LABEL_TIMEOUT)?;
    ensure_ready_and_formed(&servers)?;

    let mut after_edit = Times::default();
    for (ordinal, edit) in [(0, format!("{LEADER}=false")), (1, format!("{LEADER}=true")), (0, format!("{LEADER}-"))] {
        after_edit.push(edit_label_and_time_repair(&servers, ordinal, &edit)?);
    }
    let mut after_recreation = Times::default();
    for ordinal in [1, 0] {
        after_recreation.push(recreate_pod_and_time_repair(&mut servers, ordinal)?);
    }
    for ordinal in ROTATED_ORDINALS {
        rotate_token(&servers, ordinal)?;
    }
    thread::sleep(TOKEN_CACHE_DELAY);
    let mut after_rotation = Times::default();
    for ordinal in ROTATED_ORDINALS {
        after_rotation.push(edit_label_and_time_repair(&servers, ordinal, &format!("{LEADER}-"))?);
    }
    let shutdown_time = terminate_leader_sidecar(&mut servers)?;

    Row::new("the label is edited, the pod is recreated, or the token is rotated", "the label is corrected in <= 5 s")
        .measure("after an edit", &after_edit)
        .measure("after the sidecar of a recreated pod starts", &after_recreation)
        .measure("after an edit with a rotated token", &after_rotation)
        .measure("label `false` and sidecar exited after SIGTERM", format!("{:.2} s", shutdown_time.as_secs_f64()))
        .at_most(after_edit.longest(), REPAIR_LIMIT, "correcting an edited label")
        .at_most(after_recreation.longest(), REPAIR_LIMIT, "labelling a recreated pod")
        .at_most(after_rotation.longest(), REPAIR_LIMIT, "correcting a label with a rotated token")
        .finish()
}

/// Fails unless every sidecar forwards its wrapper's readiness response, and sets the `dkron-ha.io/formed` annotation
/// on its pod, which records that the server has reported a leader.
fn ensure_ready_and_formed(servers: &ServerSet<'_>) -> Result<()> {
    for server in &servers.members {
        let response = server.sidecar()?.get(READYZ)?;
        ensure!(
            response.status == 200 && response.body == "the server is ready\n",
            "the sidecar did not forward the mock wrapper's readiness: {} {}",
            response.status,
            response.body
        );
        wait_until("the annotation that records that the cluster has formed", CONTROLLER_TIMEOUT, || {
            let pod = servers.namespace.get("pod", &server.name)?;
            Ok((pod["metadata"]["annotations"][annotation::FORMED] == "true").then_some(()))
        })?;
    }
    Ok(())
}

/// Passes `edit` to `kubectl label`, and returns how long it takes until the leader labels of all pods are correct
/// again.
fn edit_label_and_time_repair(servers: &ServerSet<'_>, ordinal: usize, edit: &str) -> Result<Duration> {
    let edited_at = Instant::now();
    servers.namespace.run(&["label", "--overwrite", &format!("pod/dkron-{ordinal}"), edit])?;
    let context = || format!("after the edit {edit} on dkron-{ordinal}");
    // Wait until the pod watch reports the edited label. Otherwise the still correct labels from before the edit would
    // be mistaken for the repair.
    servers.labels.wait_until(LABEL_TIMEOUT, |labels| *labels != expected_labels(Some(0))).with_context(context)?;
    let repaired_at = servers.wait_for_leader_label(Some(0), LABEL_TIMEOUT).with_context(context)?;
    Ok(repaired_at.saturating_duration_since(edited_at))
}

/// Deletes a pod, waits for its replacement, and starts a new sidecar as the kubelet would. Returns the time from that
/// start until the leader labels of all pods are correct.
fn recreate_pod_and_time_repair(servers: &mut ServerSet<'_>, ordinal: usize) -> Result<Duration> {
    let name = servers.members[ordinal].name.clone();
    let old_uid = servers.namespace.get("pod", &name)?["metadata"]["uid"].clone();
    servers.members[ordinal].sidecar = None;
    servers.namespace.run(&["delete", "pod", &name, "--wait=false"])?;
    wait_until("the StatefulSet controller to recreate the pod", CONTROLLER_TIMEOUT, || {
        let pod = servers.namespace.kubectl.find("pod", &servers.namespace.name, &name)?;
        Ok(pod.filter(|pod| pod["metadata"]["uid"] != old_uid).map(drop))
    })?;
    servers.namespace.wait_for_pods("dkron", SERVER_COUNT)?;
    ensure!(
        servers.labels.current() != expected_labels(Some(0)),
        "the new pod has a leader label before its sidecar has started"
    );
    let started = Instant::now();
    servers.start_sidecar(ordinal)?;
    Ok(servers.wait_for_leader_label(Some(0), LABEL_TIMEOUT)?.saturating_duration_since(started))
}

/// Makes a sidecar use one token, then replaces that token with a second one and revokes the first. Each token is bound
/// to a Secret, so deleting the Secret revokes it.
fn rotate_token(servers: &ServerSet<'_>, ordinal: usize) -> Result<()> {
    let directory = servers.members[ordinal].directory.path();
    let write_token_bound_to = |secret: &str| -> Result<()> {
        servers.namespace.run(&["create", "secret", "generic", secret])?;
        servers.write_token(directory, &["--bound-object-kind=Secret", &format!("--bound-object-name={secret}")])
    };
    let first_secret = format!("first-{ordinal}");
    let second_secret = format!("second-{ordinal}");
    write_token_bound_to(&first_secret)?;
    edit_label_and_time_repair(servers, ordinal, &format!("{LEADER}-"))?;
    write_token_bound_to(&second_secret)?;
    servers.namespace.run(&["delete", "secret", &first_secret])?;
    Ok(())
}

/// Stops the leader's wrapper and sends SIGTERM to its sidecar, as at the end of a pod's shutdown. Fails unless the
/// sidecar sets its pod's leader label to `false` before it exits, and returns how long the exit took.
fn terminate_leader_sidecar(servers: &mut ServerSet<'_>) -> Result<Duration> {
    let leader = &mut servers.members[0];
    let sidecar = leader.sidecar.take().context("the leader's sidecar is not running")?;
    // Simulate the wrapper's exit by replacing the mock wrapper, which closes its port. The replacement listens on a
    // port that the sidecar does not know.
    leader.wrapper = MockServer::start((Ipv4Addr::LOCALHOST, 0), |_: &Request| respond(503, ""))?;
    let signalled_at = Instant::now();
    sidecar.terminate()?;
    let labels = servers.labels.current();
    ensure!(
        labels == expected_labels(None),
        "every leader label should be false after the leader's shutdown: {labels:?}"
    );
    Ok(signalled_at.elapsed())
}
