//! Warns about dkron servers in a Deployment or DaemonSet, and about agents there that share a node name.
//!
//! No user sees the warning for a pod that a controller creates.

use std::ops::ControlFlow::Continue;

use super::analysis::labels::inject_label;
use super::analysis::workload::Workload;
use super::container::find_dkron::Hints;
use super::verdict::{Decision, Verdict};
use super::{Engine, Request};
use crate::common::config::options::Role;
use crate::common::diagnostics;
use crate::injection::json::Pointer;

/// Never changes or rejects the workload. Agents are injected, and their mistakes rejected, when their pods are created.
pub fn decide(engine: &Engine, request: &Request<'_>) -> Verdict {
    let Some(template) = &request.object.spec.template else { return Verdict::skip() };
    let opt_in = inject_label(&template.metadata.labels);
    let hints = Hints { is_opted_in: opt_in == Some(true), is_long_running: true };
    let path = Pointer::new("/spec/template");
    match Workload::analyze(template, path, &engine.settings.options, hints) {
        Continue(workload) if opt_in != Some(false) && workload.role.value == Some(Role::Server) => {
            let text = "not injected: dkron servers need stable names, so run them in a StatefulSet instead";
            Verdict::skip_with_warning(diagnostics::UNSUPPORTED_SERVER_OWNER, text)
        }
        Continue(workload) if opt_in != Some(false) => {
            let warnings = workload.node_name_warning().into_iter().chain(workload.grace_period_warning());
            Verdict::new(Decision::Skip(None), warnings.collect())
        }
        _ => Verdict::skip(),
    }
}
