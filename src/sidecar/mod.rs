//! `dkron-ha label`: the sidecar that speaks with Kubernetes for its pod. It keeps the label `dkron-ha.io/leader` true to what its dkron
//! says, tells the wrapper what Kubernetes wants, and Kubernetes what the wrapper says.
//!
//! | module | what it is |
//! | --- | --- |
//! | `labels` | the own label, and those of servers that lead no more |
//! | `desired` | what the set and its pods, as they were read, say; pure |
//! | `set` | reads them, and writes `desired.json` |
//! | `events` | what the wrapper says, as Events |
//! | `jobs` | the copy of the jobs, while this server leads |
//! | `neighbours` | questions to dkron, with TLS and credentials where it wants them, and to the wrapper |
//! | `own_certificate` | TLS with a dkron Pro that nobody vouches for |
//! | `api_proxy` | dkron's HTTP API for the wrapper, which knows no TLS, by a Unix socket |
//! | `port`, `metrics` | the own port |
//! | `config`, `api_server` | what it is told, and where the API server is |
//!
//! A native sidecar is told to stop after dkron is gone. As a plain container it is told at the same time as dkron, and goes on until
//! the wrapper is gone: the wrapper's farewell needs Kubernetes' word, and the leader its label.

mod api_proxy;
mod api_server;
mod config;
mod desired;
mod events;
mod jobs;
mod labels;
mod metrics;
mod neighbours;
mod own_certificate;
mod port;
mod set;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

pub use config::{LabelConfig, LabelError, Pace};
pub use neighbours::DkronApi;

use crate::common::names::path;
use labels::Labels;
pub use metrics::Metrics;
use neighbours::AskError;

/// What dkron answers: 200 where this server leads, 404 where it does not.
const IS_LEADER: &str = "/v1/isleader";

/// Between two questions whether the wrapper is still there.
const GONE_PAUSE: Duration = Duration::from_millis(200);

/// So often in a row nobody listened: the wrapper is gone.
const GONE: u32 = 3;

/// Keeps the label until `shutdown` completes and the wrapper is gone, then sets it to `"false"`, for [`Pace::farewell`] at most.
///
/// # Errors
/// [`LabelError`] where no client for the API server can be made. Nothing that happens afterwards ends it.
pub async fn run(config: LabelConfig, shutdown: impl Future<Output = ()>) -> Result<(), LabelError> {
    let client = api_server::client(config.api.clone()).map_err(LabelError::Client)?;
    let metrics = Arc::new(Metrics::default());
    let (tell, seen) = watch::channel(None);
    // They end with this.
    let mut beside = JoinSet::new();
    beside.spawn(port::serve(config.clone(), Arc::clone(&metrics)));
    beside.spawn(set::follow(client.clone(), config.clone(), Arc::clone(&metrics), tell));
    beside.spawn(events::tell(client.clone(), config.clone(), Arc::clone(&metrics), seen.clone()));
    let leading = watch::Sender::new(false);
    beside.spawn(jobs::keep(client.clone(), config.clone(), Arc::clone(&metrics), seen.clone(), leading.subscribe()));
    if config.dkron.is_guarded() {
        beside.spawn(api_proxy::serve(config.clone()));
    }
    let mut over = pin!(async {
        shutdown.await;
        let _ = timeout(config.pace.outlive, wrapper_is_gone(&config)).await;
    });
    let mut labels = Labels::new(client, &config, &metrics);
    let mut polls = interval(config.pace.poll);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let leads = tokio::select! {
            biased;
            () = &mut over => break,
            leads = async {
                polls.tick().await;
                leads(&config, &metrics).await
            } => leads,
        };
        leading.send_replace(leads);
        let seen = seen.borrow().clone();
        // Never abandoned: a patch might be carried out after the last one.
        labels.keep(leads, seen.as_ref()).await;
    }
    labels.farewell().await;
    Ok(())
}

/// Whether dkron says that it leads.
async fn leads(config: &LabelConfig, metrics: &Metrics) -> bool {
    let answer = neighbours::dkron(config, IS_LEADER).await;
    if let Err(error) = &answer {
        tracing::debug!(%error, "no answer from dkron");
    }
    metrics.polled(answer.as_ref().ok().copied());
    answer.is_ok_and(|status| status == 200)
}

/// Completes when nobody listens at the wrapper's port any more.
async fn wrapper_is_gone(config: &LabelConfig) {
    let mut missed = 0;
    while missed < GONE {
        let answer = neighbours::wrapper(config, path::PROBE_LIVE).await;
        missed = if let Err(AskError::Connect { .. }) = answer { missed + 1 } else { 0 };
        sleep(GONE_PAUSE).await;
    }
}
