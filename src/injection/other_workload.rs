//! Checks the pod template of a Deployment, a DaemonSet, a ReplicaSet, a Job or a CronJob.
//!
//! No user sees the warning for a pod that a controller creates, or its rejection.

use std::ops::ControlFlow::Continue;

use super::analysis::labels::inject_label;
use super::analysis::workload::Workload;
use super::container::entry_point;
use super::container::find_dkron::Hints;
use super::verdict::{Decision, Verdict};
use super::{Engine, Request};
use crate::common::config::options::Role;
use crate::common::diagnostics;
use crate::injection::json::Pointer;

/// Never changes the workload, because agents are injected when their pods are created. It is only rejected for the one
/// mistake that would do harm in silence.
pub fn decide(engine: &Engine, request: &Request<'_>) -> Verdict {
    let (spec, path, is_long_running) = match &request.object.spec.job_template {
        Some(job) => (&job.spec, Pointer::new("/spec/jobTemplate/spec/template"), false),
        None => (&request.object.spec, Pointer::new("/spec/template"), true),
    };
    let Some(template) = &spec.template else { return Verdict::skip() };
    let opt_in = inject_label(&template.metadata.labels);
    let hints = Hints { is_opted_in: opt_in == Some(true), is_long_running };
    match Workload::analyze(template, path, &engine.settings.options, hints) {
        Continue(workload) if opt_in != Some(false) && workload.role.value == Some(Role::Server) => {
            let text = "not injected: dkron servers need stable names, so run them in a StatefulSet instead";
            Verdict::skip_with_warning(diagnostics::UNSUPPORTED_SERVER_OWNER, text)
        }
        Continue(workload) if opt_in != Some(false) => {
            if let Err(rejection) = entry_point::require_known(&workload.container, &workload.options) {
                return Verdict::reject(rejection);
            }
            let warnings = workload.node_name_warning().into_iter().chain(workload.grace_period_warning());
            Verdict::new(Decision::Skip(None), warnings.collect())
        }
        _ => Verdict::skip(),
    }
}
