//! Checks whether a pod can be scheduled onto a node on which the wrapper runs.

use std::ops::ControlFlow::{Break, Continue};

use crate::common::diagnostics;
use crate::injection::json::{List, Text, objects};
use crate::injection::object::Object;
use crate::injection::verdict::{Flow, Verdict};

const OS_LABEL: &str = "kubernetes.io/os";
const ARCHITECTURE_LABEL: &str = "kubernetes.io/arch";
const SUPPORTED_ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

objects! {
    NodeAffinity { required: NodeSelector<'a> = "requiredDuringSchedulingIgnoredDuringExecution", }

    NodeSelector { terms: List<Term<'a>> = "nodeSelectorTerms", }

    Term { requirements: List<Requirement<'a>> = "matchExpressions", }

    Requirement {
        key: Text<'a> = "key",
        operator: Text<'a> = "operator",
        values: List<Text<'a>> = "values",
    }
}

impl Term<'_> {
    /// Whether this term can match a node on which the label `key` has this `value`.
    fn allows(&self, key: &str, value: &str) -> bool {
        self.requirements.iter().filter(|requirement| *requirement.key == *key).all(|requirement| {
            let is_listed = requirement.values.iter().any(|listed| **listed == *value);
            match &*requirement.operator {
                "In" => is_listed,
                "NotIn" => !is_listed,
                "DoesNotExist" => false,
                _ => true,
            }
        })
    }
}

/// Skips a pod or pod template that only selects nodes on which the wrapper cannot run.
pub fn check(pod: &Object<'_>) -> Flow<()> {
    let spec = &pod.spec;
    // An injected StatefulSet's pod must stay injected, or the admission policy would reject it.
    let affinity: NodeAffinity<'_> = if pod.metadata.is_injected() {
        NodeAffinity::default()
    } else {
        spec.affinity.node_affinity.parse_or_default()
    };
    let terms = &affinity.required.terms;
    let affinity_allows = |matches: &dyn Fn(&Term<'_>) -> bool| terms.is_empty() || terms.iter().any(matches);
    let allows_linux = |term: &Term<'_>| term.allows(OS_LABEL, "linux");
    if *spec.os.name == *"windows"
        || spec.node_selector.get(OS_LABEL) == Some("windows")
        || !affinity_allows(&allows_linux)
    {
        let text = "not injected: the pod is for Windows nodes, and the wrapper only runs on Linux";
        return Break(Verdict::skip_with_warning(diagnostics::WINDOWS_POD, text));
    }
    let selected = spec.node_selector.get(ARCHITECTURE_LABEL);
    let is_supported = |term: &Term<'_>| {
        allows_linux(term) && SUPPORTED_ARCHITECTURES.iter().any(|name| term.allows(ARCHITECTURE_LABEL, name))
    };
    let text = match selected.filter(|name| !SUPPORTED_ARCHITECTURES.contains(name)) {
        Some(name) => format!("not injected: the pod is for {name} nodes, and the wrapper needs amd64 or arm64"),
        None if affinity_allows(&is_supported) => return Continue(()),
        None => {
            "not injected: the pod's node affinity excludes amd64 and arm64, and the wrapper needs one of them".into()
        }
    };
    Break(Verdict::skip_with_warning(diagnostics::UNSUPPORTED_ARCHITECTURE, text))
}
