//! Predicts whether servers will have a job backup if their jobs can read the token of their own ServiceAccount.
//!
//! The controller makes the real decision, in `controller::backup_access`. It also sees the ServiceAccount and the other
//! pods that use it, which an admission request does not show.

use super::workload::Workload;
use crate::common::config::defaults_version;
use crate::common::config::options::JobBackupMode;
use crate::common::diagnostics;
use crate::common::names::{annotation, label, object, path};
use crate::injection::object::VolumeMount;
use crate::injection::verdict::Warning;
use crate::injection::{Engine, Kind, KnownClusters, Request};

/// What follows for the job backup from jobs being able to read the servers' token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedToken {
    /// There is a backup, and jobs can read it.
    Allowed,
    /// There is no backup until the StatefulSet has the label `dkron-ha.io/allow-backup-access`.
    NeedsOptIn,
    /// There is no backup, because bare pods cannot opt in.
    BarePod,
}

impl SharedToken {
    /// Examines the servers of `request`. Returns `None` if they want no backup, or if jobs cannot read their token.
    pub fn find(workload: &Workload<'_>, request: &Request<'_>, engine: &Engine) -> Option<Self> {
        workload.service_account.as_deref().filter(|account| *account != object::SERVER_ACCOUNT)?;
        // The API server has already mounted the token in a pod. It has not done so in a template, or in a file.
        let is_token = |mount: &VolumeMount<'_>| *mount.mount_path == *path::SERVICE_ACCOUNT_DIR;
        let mounts_token = workload.container.spec.volume_mounts.iter().any(|mount| is_token(mount));
        let may_mount_token = mounts_token || workload.spec().automount_token.0 != "false";
        if !may_mount_token || workload.job_backup().value != Some(JobBackupMode::Secret) {
            return None;
        }
        if request.kind == Kind::Pod {
            return Some(Self::BarePod);
        }
        let metadata = &request.object.metadata;
        let old_template = request.old_object.and_then(|old| old.spec.template.as_deref());
        let templates = [Some(workload.object), old_template].into_iter().flatten();
        let mut injected = templates.filter(|template| template.metadata.is_injected()).peekable();
        let is_new = injected.peek().is_none();
        let defaults = injected.find_map(|template| template.metadata.annotations.get(annotation::DEFAULTS_VERSION));
        let has_other_cluster = match engine.clusters.lookup(request.namespace, None) {
            KnownClusters::Found(clusters) => clusters.iter().any(|cluster| *cluster.name != *metadata.name),
            KnownClusters::NotWatched | KnownClusters::NotSynced => false,
        };
        let is_allowed_by_default = (is_new || defaults_version::allows_shared_token(defaults))
            && !has_other_cluster
            && workload.dkron_pro_env.is_empty();
        let has_opted_in = metadata.labels.get(label::ALLOW_BACKUP_ACCESS) == Some("true");
        Some(if has_opted_in || is_allowed_by_default { Self::Allowed } else { Self::NeedsOptIn })
    }

    pub fn warning(self) -> Warning {
        match self {
            Self::Allowed => Warning::new(
                diagnostics::BACKUP_READABLE_BY_JOBS,
                "jobs can read the job backup; without an opt-in, it stops if other workloads use this ServiceAccount",
            ),
            Self::NeedsOptIn => Warning::new(
                diagnostics::BACKUP_NEEDS_OPT_IN,
                format!(
                    "no job backup, as jobs could read it; to allow it, label the set {}=true",
                    label::ALLOW_BACKUP_ACCESS
                ),
            ),
            Self::BarePod => Warning::new(
                diagnostics::BACKUP_NEEDS_OPT_IN,
                "no job backup, as jobs could read it; set automountServiceAccountToken: false",
            ),
        }
    }
}
