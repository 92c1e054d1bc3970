//! Reads dkron's `provider=k8s` discovery queries, to tell whether one of them selects a given server.
//!
//! Such a query is a value of `retry-join`, as in `provider=k8s namespace=jobs label_selector="app=cron"`.

use std::collections::BTreeMap;

use crate::common::names::label;

/// A query for the pods of one namespace that match a label selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryQuery {
    namespace: String,
    selector: String,
}

impl DiscoveryQuery {
    /// Parses a value of `retry-join`. Returns `None` unless it is a Kubernetes query of which every part is understood.
    pub fn parse(join: &str) -> Option<Self> {
        // A flag has another level of quotes than a variable or the configuration file. No valid part contains any.
        let join = join.replace(['"', '\\'], "");
        let mut query = Self { namespace: "default".into(), selector: String::new() };
        let mut is_kubernetes = false;
        for part in join.split_whitespace() {
            match part.split_once('=')? {
                ("provider", "k8s") => is_kubernetes = true,
                ("namespace", namespace) => namespace.clone_into(&mut query.namespace),
                ("label_selector", selector) => selector.clone_into(&mut query.selector),
                ("host_network", _) => {}
                _ => return None,
            }
        }
        is_kubernetes.then_some(query)
    }

    /// Whether this query selects the servers of exactly this cluster.
    pub fn names_cluster(&self, namespace: &str, cluster: &str) -> bool {
        self.namespace == namespace && self.selector.split_once('=') == Some((label::SERVER_OF, cluster))
    }

    /// Whether dkron would find a server with these labels with this query.
    pub fn selects(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        namespace == self.namespace
            && self.selector.split_terminator(',').all(|requirement| is_met(requirement, labels))
    }
}

/// Evaluates one requirement of a label selector: `key=value`, `key==value`, `key!=value`, `key` or `!key`.
fn is_met(requirement: &str, labels: &BTreeMap<String, String>) -> bool {
    let label = |key: &str| labels.get(key).map(String::as_str);
    match requirement.split_once('=') {
        Some((key, value)) => match key.strip_suffix('!') {
            Some(key) => label(key) != Some(value),
            None => label(key) == Some(value.trim_start_matches('=')),
        },
        None => match requirement.strip_prefix('!') {
            Some(key) => label(key).is_none(),
            None => label(requirement).is_some(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selects(join: &str) -> bool {
        let labels = [("app".into(), "cron".into()), ("role".into(), "server".into())].into();
        DiscoveryQuery::parse(join).is_some_and(|query| query.selects("n", &labels))
    }

    #[test]
    fn selects_a_server_that_dkron_would_find() {
        for join in [
            r#""provider=k8s label_selector=""app=cron"" namespace=""n""""#,
            r#"provider=k8s namespace=n label_selector="app==cron,role,tier!=x,!legacy" host_network=true"#,
            "provider=k8s namespace=n",
        ] {
            assert!(selects(join), "{join}");
        }
    }

    #[test]
    fn selects_no_server_if_in_doubt() {
        for join in [
            r#"provider=k8s label_selector="app=cron""#,
            r#"provider=k8s namespace=m label_selector="app=cron""#,
            r#"provider=k8s namespace=n label_selector="app=cron,role=agent""#,
            r#"provider=k8s namespace=n label_selector="role!=server""#,
            r#"provider=k8s namespace=n label_selector="!role""#,
            r#"provider=k8s namespace=n label_selector="app in (cron)""#,
            r#"provider=k8s namespace=n field_selector="spec.nodeName=x""#,
            "provider=k8s namespace=n kubeconfig=/other",
            "provider=aws namespace=n",
            "namespace=n",
            "cron-0.cron",
        ] {
            assert!(!selects(join), "{join}");
        }
    }
}
