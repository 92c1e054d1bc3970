//! Finds the agents that could no longer join their cluster without dkron-ha. Does no I/O.

use serde_json::Value;

use crate::cli::cluster::api_client::ApiError;
use crate::cli::offline::{is_finished_or_derived, next_pod};
use crate::common::config::settings::Settings;
use crate::common::diagnostics::AGENTS_NEED_INJECTION;
use crate::common::k8s::leader_service;
use crate::common::names::annotation;
use crate::common::text::list_names;
use crate::injection::uninject::uninject;
use crate::injection::{AgentJoin, Engine, KnownCluster, NoClusters};

/// Returns a warning for each workload or bare pod of agents that relies on injection to join. With `cluster`, the
/// agents that name another cluster are left out. `lost_labels` are those that the servers lose.
pub fn warnings(objects: &[Value], cluster: Option<&KnownCluster>, lost_labels: &[&str]) -> Vec<String> {
    let engine = Engine::new(Settings::default(), Box::new(NoClusters));
    let is_leader_service = |host: &str| match cluster {
        Some(cluster) => host == leader_service::name(&cluster.name),
        None => host.ends_with(&leader_service::name("")),
    };
    let is_lost = |target: &String| {
        lost_labels.iter().any(|label| target.contains(label))
            || target.split(['.', ':']).next().is_some_and(is_leader_service)
    };
    let warning = |object: &Value| {
        let named = &next_pod(object.clone())?["metadata"]["annotations"][annotation::CLUSTER];
        if cluster.zip(named.as_str()).is_some_and(|(cluster, named)| cluster.name != named) {
            return None;
        }
        let mut plain = object.clone();
        uninject(&mut plain);
        let problem = match engine.examine_agent(&next_pod(plain)?.to_string())? {
            AgentJoin::Injected => "has no join setting",
            AgentJoin::MaybeInjected => "has no join setting, unless a script, envFrom or a configuration file has one",
            AgentJoin::QueryWithoutAccount => "lists pods to find the servers, but has no ServiceAccount of its own",
            AgentJoin::Own(targets) if !targets.is_empty() && targets.iter().all(is_lost) => {
                "finds the servers by the leader Service, or by a label that only injected pods have"
            }
            AgentJoin::Own(_) => return None,
        };
        Some(format!(
            "{AGENTS_NEED_INJECTION}: {} {} {problem}; without dkron-ha its next agents would get no runs, so give them \
             --retry-join={} ({})",
            object["kind"].as_str()?,
            list_names(object["metadata"]["name"].as_str()),
            cluster.map_or("HEADLESS_SERVICE", |cluster| &cluster.service),
            AGENTS_NEED_INJECTION.docs_link()
        ))
    };
    objects.iter().filter(|object| !is_finished_or_derived(object)).filter_map(warning).collect()
}

pub fn unchecked_warning(error: &ApiError) -> String {
    format!(
        "{AGENTS_NEED_INJECTION}: make sure that all agents have --retry-join; they could not be listed: {error} ({})",
        AGENTS_NEED_INJECTION.docs_link()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::names::label;

    #[test]
    fn warns_only_about_agents_whose_way_to_the_servers_ends() {
        let query = |label| format!("--retry-join=provider=k8s label_selector={label}=cron");
        let cluster = KnownCluster { name: "cron".into(), service: "peers".into(), ..KnownCluster::default() };
        for (flag, account, is_warned) in [
            ("--tag=kind=join", "own", true),
            ("--retry-join=cron-leader.billing:8946", "own", true),
            (&query("app"), "", true),
            (&query("app"), "dkron-ha-agent", true),
            (&query(label::CLUSTER), "own", true),
            (&query("app"), "own", false),
            ("--retry-join=peers", "", false),
            ("--server", "", false),
        ] {
            let container = json!({"name": "dkron", "image": "dkron/dkron", "args": ["agent", flag]});
            let spec = json!({"serviceAccountName": account, "containers": [container]});
            let pod = json!({"kind": "Pod", "metadata": {"name": "worker"}, "spec": spec});
            let in_a_file = warnings(std::slice::from_ref(&pod), None, &[label::CLUSTER]);
            assert_eq!(in_a_file.len(), usize::from(is_warned), "{flag} as {account:?}");
            let text = warnings(&[pod], Some(&cluster), &[label::CLUSTER]).concat();
            assert_eq!(text.contains("--retry-join=peers"), is_warned, "{flag} as {account:?}: {text}");
        }
    }
}
