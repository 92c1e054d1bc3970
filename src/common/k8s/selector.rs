//! Matches label selectors against labels.

use std::collections::BTreeMap;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};

pub type Labels = BTreeMap<String, String>;

/// Whether `selector` matches these labels. A missing selector matches everything.
pub fn selects(selector: Option<&LabelSelector>, labels: &Labels) -> bool {
    selector.is_none_or(|selector| Selector::try_from(selector.clone()).is_ok_and(|selector| selector.matches(labels)))
}

/// Whether a PodDisruptionBudget selects pods with these labels. A missing selector selects no pod, and an empty one
/// selects all pods.
pub fn budget_selects(budget: &PodDisruptionBudget, labels: &Labels) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some() && selects(selector, labels)
}
