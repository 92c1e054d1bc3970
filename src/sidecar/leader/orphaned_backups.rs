//! Finds the backups whose cluster no longer exists, as after a StatefulSet has been renamed.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;

use super::context::Context;
use crate::common::k8s::request::within;
use crate::common::names::label;
use crate::job_runs::overview::response::OtherBackup;

/// The limit on the backups that are examined, each with one or two requests.
const MAX_BACKUPS: usize = 50;

/// Publishes those of `backups` that have no cluster, and returns whether there are any. If the API server fails, the
/// previous result stays.
pub(super) async fn report(context: &Context, backups: &[OtherBackup]) -> bool {
    let Ok(orphaned) = within(context.config.timing.api_timeout, find(context, backups)).await else { return false };
    context.show(|status| status.orphaned_backups.clone_from(&orphaned));
    !orphaned.is_empty()
}

async fn find(context: &Context, backups: &[OtherBackup]) -> kube::Result<Vec<OtherBackup>> {
    let (sets, pods) = (context.api::<StatefulSet>(), context.api::<Pod>());
    let mut orphaned = Vec::new();
    for backup in backups.iter().take(MAX_BACKUPS) {
        // Bare pods, and those of a StatefulSet that has just been deleted, still run the jobs.
        let servers = ListParams::default().labels(&format!("{}={}", label::SERVER_OF, backup.cluster)).limit(1);
        if sets.get_opt(&backup.cluster).await?.is_none() && pods.list(&servers).await?.items.is_empty() {
            orphaned.push(backup.clone());
        }
    }
    Ok(orphaned)
}
