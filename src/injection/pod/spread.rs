//! Asks the scheduler to spread the servers of a cluster over zones and nodes, since servers on one node fail together.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::common::names::label;
use crate::injection::edit::Edit;
use crate::injection::json::Pointer;
use crate::injection::object::Spec;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Constraint<'a> {
    max_skew: u8,
    topology_key: &'static str,
    when_unsatisfiable: &'static str,
    label_selector: &'a Selector<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Selector<'a> {
    match_labels: BTreeMap<&'static str, &'a str>,
}

/// Does nothing if the user has set pod affinity, anti-affinity or spread constraints.
pub fn add_constraints(edit: &mut Edit, spec: &Spec<'_>, cluster: &str) {
    let user_rules = [spec.affinity.pod_affinity, spec.affinity.pod_anti_affinity, spec.topology_spread_constraints];
    if user_rules.iter().any(|rule| !rule.is_unset()) {
        return;
    }
    let label_selector = &Selector { match_labels: BTreeMap::from([(label::CLUSTER, cluster)]) };
    let constraints = ["topology.kubernetes.io/zone", "kubernetes.io/hostname"].map(|topology_key| Constraint {
        max_skew: 1,
        topology_key,
        when_unsatisfiable: "ScheduleAnyway",
        label_selector,
    });
    edit.set(spec.topology_spread_constraints, &Pointer::new("/spec"), "topologySpreadConstraints", &constraints);
}
