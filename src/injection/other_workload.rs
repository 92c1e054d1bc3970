//! Checks the pod template of a Deployment, a DaemonSet, a ReplicaSet, a Job or a CronJob.
//!
//! The pods of these workloads are injected when a controller creates them, and a warning or a rejection at that time
//! never reaches the user. So the template is checked here, when the workload is applied.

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

/// Never changes the workload. It is rejected only if its image's entry point is unknown, because injection would skip
/// that entry point without any error. The role of a server, a fixed node name and a short grace period get a warning.
/// A template in which no single container is found to run dkron gets neither.
pub fn decide(engine: &Engine, request: &Request<'_>) -> Verdict {
    let (spec, path) = match &request.object.spec.job_template {
        Some(job) => (&job.spec, Pointer::new("/spec/jobTemplate/spec/template")),
        None => (&request.object.spec, Pointer::new("/spec/template")),
    };
    let Some(template) = &spec.template else { return Verdict::skip() };
    let opt_in = inject_label(&template.metadata.labels);
    if opt_in == Some(false) {
        return Verdict::skip();
    }
    let hints = Hints { is_opted_in: opt_in == Some(true), is_long_running: !template.spec.runs_to_completion() };
    let Continue(workload) = Workload::analyze(template, path, &engine.settings.options, hints) else {
        return Verdict::skip();
    };
    if workload.role.value == Some(Role::Server) {
        let text = "not injected: dkron servers need stable names, so run them in a StatefulSet instead";
        return Verdict::skip_with_warning(diagnostics::UNSUPPORTED_SERVER_OWNER, text);
    }
    if let Err(rejection) = entry_point::require_known(&workload.container, &workload.options) {
        return Verdict::reject(rejection);
    }
    let warnings = workload.node_name_warning().into_iter().chain(workload.grace_period_warning());
    Verdict::new(Decision::Skip(None), warnings.collect())
}
