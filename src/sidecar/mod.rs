//! The sidecar (`dkron-ha label`), which makes all Kubernetes API calls for a dkron server pod.
//!
//! It keeps the label `dkron-ha.io/leader` in sync with dkron, passes the StatefulSet's state to the wrapper, publishes
//! the wrapper's notices as Events, and backs up and monitors the jobs.
//!
//! | module | purpose |
//! | --- | --- |
//! | `labels` | sets this pod's leader label, and resets the label of former leaders |
//! | `stateful_set` | reads the StatefulSet and its pods, and writes `desired.json` |
//! | `desired` | derives the desired state from those objects, without I/O |
//! | `events` | publishes the wrapper's notices as Events |
//! | `leader` | the tasks of the leader's sidecar: the job backup, the job monitor, and announcements to agents |
//! | `wrapper_client` | HTTP client for the wrappers |
//! | `api_proxy` | Unix socket through which the wrapper calls a dkron that needs TLS or credentials |
//! | `http_server`, `metrics` | the sidecar's readiness, status and metrics endpoints |
//! | `config`, `api_server` | the sidecar's settings, and its Kubernetes client |
//!
//! A native sidecar receives SIGTERM after dkron has exited, but an ordinary container receives it at the same time as
//! dkron. The sidecar therefore keeps running until the wrapper has exited: a graceful shutdown needs an up-to-date
//! `desired.json`, and the leader still needs its label.

mod api_proxy;
mod api_server;
mod config;
mod desired;
mod events;
mod http_server;
mod job_metrics;
mod labels;
mod leader;
mod metrics;
mod stateful_set;
mod wrapper_client;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

pub use config::{SidecarConfig, SidecarError, Timing};
pub use metrics::Metrics;

use crate::common::names::path;
use crate::dkron::direct::DkronSession;
use crate::job_runs::overview::response::JobsStatus;
use labels::LeaderLabels;
use wrapper_client::WrapperError;

/// How often the sidecar checks during shutdown whether the wrapper has exited.
const WRAPPER_EXIT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The wrapper is considered to have exited after this many consecutive failures to connect to it.
const WRAPPER_EXIT_THRESHOLD: u32 = 3;

/// Runs the sidecar until `shutdown` completes and the wrapper has exited, then sets the leader label to `"false"`.
///
/// # Errors
/// Fails only if the Kubernetes client cannot be created. Later failures never stop the sidecar.
pub async fn run(config: SidecarConfig, shutdown: impl Future<Output = ()>) -> Result<(), SidecarError> {
    let client = api_server::client(config.kube_config.clone()).map_err(SidecarError::Client)?;
    let metrics = Arc::new(Metrics::default());
    let (snapshot_tx, snapshots) = watch::channel(None);
    let is_leader_tx = watch::Sender::new(false);
    let status = watch::Sender::new(JobsStatus::default());

    // Dropping the `JoinSet` aborts these tasks when this function returns.
    let mut tasks = JoinSet::new();
    let reports = http_server::Reports {
        metrics: Arc::clone(&metrics),
        status: status.clone(),
        is_leader: is_leader_tx.subscribe(),
        snapshots: snapshots.clone(),
        kube_config: Arc::new(config.kube_config.clone()),
    };
    tasks.spawn(http_server::serve(config.clone(), reports));
    tasks.spawn(stateful_set::run(client.clone(), config.clone(), Arc::clone(&metrics), snapshot_tx));
    tasks.spawn(events::run(client.clone(), config.clone(), Arc::clone(&metrics), snapshots.clone()));
    let context =
        leader::Context::new(client.clone(), config.clone(), Arc::clone(&metrics), snapshots.clone(), status.clone());
    // Nothing is sent on this channel. It closes when the leader's tasks have ended.
    let (leader_running, leader_ended) = oneshot::channel::<()>();
    tasks.spawn(leader::run(context, is_leader_tx.subscribe()).map(|()| drop(leader_running)));
    if config.dkron.needs_proxy() {
        tasks.spawn(api_proxy::serve(config.clone(), snapshots.clone()));
    }

    let mut stop = pin!(async {
        shutdown.await;
        let _ = timeout(config.timing.wrapper_exit_timeout, wait_for_wrapper_exit(&config)).await;
    });
    let mut labels = LeaderLabels::new(client, &config, &metrics);
    let mut session = config.dkron.session();
    let mut ticker = interval(config.timing.leader_poll_interval);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_leader = tokio::select! {
            biased;
            () = &mut stop => break,
            is_leader = async {
                ticker.tick().await;
                poll_is_leader(&config, &mut session, &metrics).await
            } => is_leader,
        };
        is_leader_tx.send_replace(is_leader);
        let snapshot = snapshots.borrow().clone();
        // Update the leader labels outside the `select!`, so that shutdown cannot cancel a patch in flight. The API
        // server could apply a cancelled patch after the final one that sets `"false"`, which would leave this pod's
        // label `"true"`.
        labels.reconcile(is_leader, snapshot.as_ref()).await;
        status.send_modify(|status| status.label_error = labels.error());
    }
    // dkron is gone. A last heartbeat tells the next leader that no run can have started since.
    is_leader_tx.send_replace(false);
    drop(is_leader_tx);
    let _ = tokio::join!(labels.reset_on_shutdown(), timeout(config.timing.label_reset_timeout, leader_ended));
    Ok(())
}

/// Asks dkron whether it is the leader. A failed request counts as "no".
///
/// The polls share one connection, which halves their cost in dkron and in the sidecar.
async fn poll_is_leader<'a>(config: &'a SidecarConfig, session: &mut DkronSession<'a>, metrics: &Metrics) -> bool {
    let status = session.leader_status(config.timing.local_request_timeout).await;
    if let Err(error) = &status {
        // A new session reads the CA file again.
        *session = config.dkron.session();
        tracing::debug!(%error, "failed to ask dkron whether it is the leader");
    }
    metrics.record_poll(status.as_ref().ok().copied());
    config.dkron.observed.record_poll(status.as_ref().ok().copied());
    status.is_ok_and(|status| status == 200)
}

/// Completes once the wrapper's port no longer accepts connections.
async fn wait_for_wrapper_exit(config: &SidecarConfig) {
    let mut failures = 0;
    while failures < WRAPPER_EXIT_THRESHOLD {
        let response = wrapper_client::get(config, path::PROBE_LIVE).await;
        failures = if let Err(WrapperError::Connect { .. }) = response { failures + 1 } else { 0 };
        sleep(WRAPPER_EXIT_POLL_INTERVAL).await;
    }
}
