//! Looks for new certificates in files, and serves them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::task::{JoinError, spawn_blocking};
use tokio::time::sleep;

use super::metrics::Metrics;
use crate::pki::{CertDir, Pair, Served};

/// Looks into `files` `every` so often; ends only when dropped. What cannot be served is logged and counted, and the old pair stays.
///
/// # Errors
/// Where looking panicked.
pub async fn run(
    mut files: CertDir,
    served: Arc<Served>,
    metrics: Arc<Metrics>,
    every: Duration,
) -> Result<(), JoinError> {
    loop {
        sleep(every).await;
        let present = served.pair();
        // They may lie on a volume that hangs.
        let look = move || {
            let next = files.next(&present, SystemTime::now());
            (files, next)
        };
        let next;
        (files, next) = spawn_blocking(look).await?;
        match next {
            Ok(None) => {}
            Ok(Some(pair)) => {
                announce(&pair, Some(&files), "a new certificate is served");
                served.replace(Arc::new(pair));
                metrics.reloaded("swapped");
            }
            Err(error) => {
                tracing::warn!(%error, "a new certificate cannot be served; the present one stays");
                metrics.reloaded("kept");
            }
        }
    }
}

/// Says in the log what is served from now on.
pub fn announce(pair: &Pair, files: Option<&CertDir>, what: &str) {
    let (names, not_after) = (pair.names().join(" "), pair.validity().not_after);
    tracing::info!(names, not_after, "{what}");
    if let Some(doubt) = files.and_then(|files| files.doubt(pair, SystemTime::now())) {
        tracing::warn!("{doubt}");
    }
}
