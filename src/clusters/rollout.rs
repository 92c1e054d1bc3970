//! What a StatefulSet shows of its leader-last rollouts, in which the controller replaces its pods.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde::{Deserialize, Serialize};

use crate::common::config::options::RolloutMode;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::annotation;

/// The value of the field `step` in the annotation `dkron-ha.io/rollout-status` once a rollout has finished.
pub const STEP_DONE: &str = "done";

/// Whether a StatefulSet of servers uses leader-last rollouts, in which dkron-ha's controller replaces the pods.
///
/// The rollout mode must be `leader-last`. The mode comes from the pod template's
/// annotation `dkron-ha.io/rollout`, or else from `default_rollout`. The webhook must also have set the update strategy
/// to `OnDelete`, or Kubernetes would replace the pods too.
pub fn is_leader_last(set: &StatefulSet, default_rollout: Option<RolloutMode>) -> bool {
    let wants_leader_last = match set.template_metadata().and_then(|template| template.annotation(annotation::ROLLOUT))
    {
        Some(value) => value == "leader-last",
        None => default_rollout == Some(RolloutMode::LeaderLast),
    };
    wants_leader_last && set.is_on_delete()
}

/// The annotation `dkron-ha.io/rollout-status`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ReportedStatus {
    pub revision: String,
    pub step: String,
    pub updated: usize,
    pub servers: usize,
    pub note: String,
}

impl ReportedStatus {
    /// A damaged annotation counts as the report of an unfinished rollout.
    pub fn parse(annotation: &str) -> Self {
        serde_json::from_str(annotation).unwrap_or_default()
    }

    pub fn is_done(&self) -> bool {
        self.step == STEP_DONE
    }
}
