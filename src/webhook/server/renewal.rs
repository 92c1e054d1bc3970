//! Polls the certificate files, and serves a new certificate when they change.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::task::{JoinError, spawn_blocking};
use tokio::time::sleep;

use super::metrics::Metrics;
use crate::pki::{CertDir, CertResolver, ServingCert};

/// Polls `files` until the future is dropped. If a new certificate is unusable, that is logged and counted, and the
/// current one stays in use.
///
/// # Errors
/// Fails if a poll panics.
pub async fn run(
    mut files: CertDir,
    served: Arc<CertResolver>,
    metrics: Arc<Metrics>,
    poll_interval: Duration,
) -> Result<(), JoinError> {
    loop {
        sleep(poll_interval).await;
        let current = served.current();
        // Read the files on a blocking thread, because their volume may hang.
        let poll = move || {
            let reloaded = files.reload(&current, SystemTime::now());
            (files, reloaded)
        };
        let reloaded;
        (files, reloaded) = spawn_blocking(poll).await?;
        match reloaded {
            Ok(None) => {}
            Ok(Some(pair)) => {
                log_certificate(&pair, Some(&files), "serving a new certificate");
                served.replace(Arc::new(pair));
                metrics.record_reload("swapped");
            }
            Err(error) => {
                tracing::warn!(%error, "failed to load the new certificate; still serving the current one");
                metrics.record_reload("kept");
            }
        }
    }
}

/// Logs the certificate that is served from now on, and warns if the CA file beside it does not verify it.
pub fn log_certificate(pair: &ServingCert, files: Option<&CertDir>, message: &str) {
    let names = pair.names().join(" ");
    let not_after = pair.validity().not_after;
    tracing::info!(names, not_after, "{message}");
    if let Some(warning) = files.and_then(|files| files.ca_mismatch_warning(pair, SystemTime::now())) {
        tracing::warn!("{warning}");
    }
}
