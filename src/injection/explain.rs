//! What was understood of a workload, for people.

use super::account;
use super::identity::Owner;
use super::object::Object;
use super::probes::Asks;
use super::program::program;
use super::said::{By, Said};
use super::workload::Workload;
use super::{Engine, Kind, Request, opted};
use crate::common::config::options::Role;
use crate::common::diagnostics::QUIET;
use crate::common::names::label;
use crate::injection::json::Pointer;
use std::fmt::Write as _;

impl Engine {
    /// What is understood of a Pod or of a StatefulSet of a namespace, and who says it: a table, and below it what nobody has to act on. Nothing
    /// where it is left alone for a reason that is told anyway.
    pub fn explain(&self, namespace: &str, json: &str) -> Option<String> {
        let object: Object<'_> = serde_json::from_str(json).ok()?;
        let (pod, at, kind) = match &object.spec.template {
            Some(template) => (&**template, Pointer::of("/spec/template"), Kind::StatefulSet),
            None => (&object, Pointer::root(), Kind::Pod),
        };
        let wishes = [&object, pod].map(|object| opted(&object.metadata.labels));
        let view =
            (wishes.contains(&Some(true)), object.spec.template.is_some() || Owner::of(&object.metadata).is_lasting());
        let workload = Workload::understand(pod, at, namespace, &self.settings.options, view).ok()?;
        if wishes.contains(&Some(false)) {
            return Some(format!("left as it is, by the label {}\n", label::INJECT));
        }
        let mut table = format!("dkron is the container {:?}\n", &*workload.container.json.name);
        for (what, is, by) in workload.rows(self, object.spec.replicas.read()) {
            // A table is written into memory.
            _ = writeln!(table, "  {what:<16} {is:<24} {by}");
        }
        let verdict = self.decide(&Request { kind, namespace, object: &object, old: None, templates: None });
        for warning in verdict.warnings.iter().filter(|warning| QUIET.contains(&warning.code)) {
            _ = writeln!(table, "  {warning}");
        }
        Some(table)
    }
}

impl Workload<'_> {
    fn rows(&self, engine: &Engine, replicas: Option<u32>) -> Vec<(&'static str, String, String)> {
        let mut rows = Vec::new();
        let mut row = |what, said: Said<String>| {
            rows.push((what, said.value.unwrap_or_else(|| "known when it runs".into()), said.by.to_string()));
        };
        row("role", self.role.clone().map(|role| role.text().to_owned()));
        if let Ok(program) = program(&self.container, &self.options) {
            row("program", program.map(|words| words.join(" ")));
        }
        let serves = self.role.value != Some(Role::Agent);
        if let Some(sizes) = self.sizes(engine, replicas).ok().filter(|_| serves) {
            row("servers", sizes.chosen().map(|size| size.to_string()));
            row("data", self.storage.clone().map(|storage| storage.text().to_owned()));
            row("copy of jobs", self.jobs_copy().map(|copy| copy.text().to_owned()));
        }
        row("HTTP port", self.http_port.clone().map(|port| port.to_string()));
        let joins = ["retry-join", "join"].map(|name| self.container.setting(name));
        let said = joins.into_iter().find(|said| said.by != By::Nobody);
        let usual = if serves { "the other servers" } else { "the servers of its namespace" };
        row("joins", said.unwrap_or(Said::is(usual.into(), By::Nobody)));
        let role = self.role.value.unwrap_or(Role::Server);
        row(
            "account",
            match account::needed(self, role) {
                Some(ours) => Said::is(ours.into(), By::Nobody),
                None => Said::is(self.account.as_deref().unwrap_or("default").into(), By::Manifest),
            },
        );
        for probe in &self.probes {
            match probe.asks {
                Asks::Http(_) | Asks::Tcp(_) => row(probe.name, Said::is("asks the wrapper".into(), By::Manifest)),
                Asks::Late(what) => row(probe.name, Said::is(format!("stays ({what})"), By::Manifest)),
                Asks::Other => {}
            }
        }
        rows
    }
}
