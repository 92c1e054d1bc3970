//! The output of `dkron-ha inject --explain`: the settings that injection detected in a manifest, and the source of
//! each.

use std::fmt::Write as _;

use serde::Deserialize;

use super::analysis::identity::Owner;
use super::analysis::labels::inject_label;
use super::analysis::workload::Workload;
use super::container::find_dkron::Hints;
use super::container::probes::ProbeTarget;
use super::container::sourced::{Source, Sourced};
use super::container::{dkron_pro, entry_point};
use super::object::Object;
use super::{Decision, Engine, Kind, Request, Warning, pod};
use crate::common::config::options::Role;
use crate::common::diagnostics::INFORMATIONAL;
use crate::common::dkron_args::describe_join_target;
use crate::common::names::label;
use crate::common::text::leading_name;
use crate::injection::json::Pointer;

/// One line of the table.
struct Row {
    name: &'static str,
    setting: Sourced<String>,
}

impl Engine {
    /// Describes the Pod or StatefulSet in `json` as a table of settings. The table is followed by the informational
    /// warnings that `kubectl apply` does not print.
    ///
    /// Returns `None` if the object cannot be analyzed as a dkron workload. `Engine::decide` reports the reason for
    /// that.
    pub fn explain(&self, namespace: &str, json: &str) -> Option<String> {
        let object: Object<'_> = serde_json::from_str(json).ok()?;
        let (pod, pod_path, kind) = match &object.spec.template {
            Some(template) if is_other_workload(json) => {
                (&**template, Pointer::new("/spec/template"), Kind::OtherWorkload)
            }
            Some(template) => (&**template, Pointer::new("/spec/template"), Kind::StatefulSet),
            None => (&object, Pointer::root(), Kind::Pod),
        };
        let inject_labels = [inject_label(&object.metadata.labels), inject_label(&pod.metadata.labels)];
        let is_long_running =
            if kind == Kind::Pod { pod::is_long_running(&object.metadata) } else { !pod.spec.runs_to_completion() };
        let hints = Hints { is_opted_in: inject_labels.contains(&Some(true)), is_long_running };
        let workload = Workload::analyze(pod, pod_path, &self.settings.options, hints).continue_value()?;
        if inject_labels.contains(&Some(false)) {
            return Some(format!("not injected: the label {} is \"false\"\n", label::INJECT));
        }
        let request = Request { kind, namespace, object: &object, old_object: None, templates: None };
        let verdict = self.decide(&request);
        match verdict.decision {
            Decision::Patch(_) | Decision::Retry => {}
            Decision::Skip(None) if kind == Kind::OtherWorkload => return None,
            Decision::Skip(None) => return Some("not injected\n".into()),
            Decision::Skip(Some(code)) => return Some(format!("not injected ({code}): {}\n", code.title())),
            Decision::Reject(_) => return None,
        }
        let rows = table_rows(&workload, self, &request);
        Some(render(&workload.container.spec.name, rows, &verdict.warnings))
    }
}

/// Formats the table, followed by those of `warnings` that are only informational.
fn render(container_name: &str, rows: Vec<Row>, warnings: &[Warning]) -> String {
    // Writing to a `String` cannot fail.
    let mut output = format!("dkron runs in container {container_name:?}\n");
    for Row { name, setting } in rows {
        let value = setting.value.as_deref().unwrap_or("determined at run time");
        _ = writeln!(output, "  {name:<16} {value:<24} {}", setting.source);
    }
    for warning in warnings.iter().filter(|warning| INFORMATIONAL.contains(&warning.code)) {
        _ = writeln!(output, "  {warning}");
    }
    output
}

/// Whether an object with a pod template is something other than a StatefulSet, such as a Deployment.
fn is_other_workload(json: &str) -> bool {
    #[derive(Deserialize)]
    struct Typed {
        kind: String,
    }
    serde_json::from_str(json).is_ok_and(|Typed { kind }| kind != "StatefulSet")
}

fn is_injected_as_server(workload: &Workload<'_>, request: &Request<'_>) -> bool {
    let metadata = &request.object.metadata;
    let role = workload.role.value;
    match request.kind {
        Kind::OtherWorkload | Kind::Namespace => false,
        Kind::StatefulSet => role != Some(Role::Agent),
        Kind::Pod => {
            pod::is_injected_as_server(metadata, &Owner::from_metadata(metadata), role, workload.container.is_wrapped)
        }
    }
}

fn table_rows(workload: &Workload<'_>, engine: &Engine, request: &Request<'_>) -> Vec<Row> {
    let replicas = request.object.spec.replicas.parse_or_default();
    let mut rows = Vec::new();
    let mut add_row = |name, setting| rows.push(Row { name, setting });
    add_row("role", workload.role.clone().map(|role| role.text().to_owned()));
    if let Ok(entry_point) = entry_point::resolve(&workload.container, &workload.options) {
        add_row("entry point", entry_point.map(|args| leading_name(&args.join(" "))));
    }
    let is_server = is_injected_as_server(workload, request);
    if is_server && let Ok(sizes) = workload.size_sources(&engine.settings.options, replicas) {
        add_row("cluster size", sizes.effective().map(|size| size.to_string()));
        add_row("storage", workload.storage.clone().map(|storage| storage.text().to_owned()));
        add_row("job backup", workload.job_backup().map(|backup| backup.text().to_owned()));
    }
    let pro_sign = dkron_pro::find_sign(&workload.container, workload.options.acl_token_secret.as_deref());
    if is_server
        && !workload.dkron_pro_env.is_empty()
        && let Some(sign) = pro_sign
    {
        add_row("Dkron Pro", sign.map(|reason| format!("yes, {reason}")));
    }
    add_row("HTTP port", workload.http_port.clone().map(|port| port.to_string()));

    let join_settings = ["retry-join", "join"].map(|name| workload.container.setting(name));
    let configured_join = join_settings.into_iter().find(Sourced::is_configured);
    let configured_join = configured_join.map(|setting| setting.map(|value| describe_join_target(&value)));
    let default_join = if is_server { "the other servers" } else { "servers in its namespace" };
    add_row("joins", configured_join.unwrap_or(Sourced::known(default_join.into(), Source::Default)));

    // Injection only redirects the probes of servers.
    if !is_server {
        return rows;
    }
    for probe in &workload.probes {
        let treatment = match probe.target {
            ProbeTarget::DkronHttp(_) | ProbeTarget::DkronTcp(_) => "answered by the wrapper".into(),
            ProbeTarget::MayFailBeforeJoin(kind) => format!("unchanged ({kind})"),
            ProbeTarget::Other => continue,
        };
        add_row(probe.field, Sourced::known(treatment, Source::Manifest));
    }
    rows
}
