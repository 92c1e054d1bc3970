//! Checks of a namespace that runs dkron: whether it is opted in, whether the objects that dkron pods need exist, and
//! whether its dkron workloads are injected. Does no I/O.
#![allow(clippy::missing_errors_doc, reason = "every error is the failed API request that prevented the check")]

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::rbac::v1::RoleBinding;
use serde_json::Value;

use super::wrapper_port::Network;
use super::{CheckResult, Fault, Findings};
use crate::cli::cluster::api_client::{ApiError, ApiResult, optional_object};
use crate::cli::cluster::select::{find_clusters, find_dkron_sets};
use crate::clusters::{Cluster, DkronSet, NamespaceObjects, Owner, explain_plain_pods, explain_uninjected, services};
use crate::common::config::options::Role;
use crate::common::config::settings::Settings;
use crate::common::diagnostics;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::names::{EXCLUDED_NAMESPACES, join_service, label, object};
use crate::injection::{Engine, Kind, NoClusters, Warning};

/// The API server's responses for one namespace and the objects in it.
#[derive(Debug)]
pub struct NamespaceSnapshot<'a> {
    pub name: &'a str,
    /// The namespace that dkron-ha is installed in.
    pub install_namespace: &'a str,
    pub stateful_sets: ApiResult<Vec<StatefulSet>>,
    /// The Deployments, and the other objects that create pods.
    pub other_workloads: Vec<Value>,
    /// The kinds that `other_workloads` lacks. They are a warning, so that they do not change the exit code for a user
    /// whose role only covers what dkron uses.
    pub unlisted_kinds: Vec<UnlistedKind>,
    pub injected_pods: ApiResult<Vec<Pod>>,
    pub service_accounts: ApiResult<Vec<ServiceAccount>>,
    pub role_bindings: ApiResult<Vec<RoleBinding>>,
    pub services: ApiResult<Vec<Service>>,
    pub network_policies: ApiResult<Vec<NetworkPolicy>>,
    pub namespace_object: ApiResult<Namespace>,
}

/// A kind of workload that could not be listed.
#[derive(Debug)]
pub struct UnlistedKind {
    pub kind: &'static str,
    pub error: ApiError,
}

impl NamespaceSnapshot<'_> {
    /// Runs the checks of this namespace that only evaluate the stored API responses. Checks that create a pod as a dry
    /// run are not included.
    pub fn run_checks(&self) -> Vec<CheckResult> {
        let result = |statement, failure, findings| CheckResult::of_namespace(self.name, statement, failure, findings);
        let mut results =
            vec![result("namespace is opted in to injection", "namespace is not opted in", self.check_opt_in())];
        if !self.may_run_dkron() {
            return results;
        }
        // If the StatefulSets or the pods could not be listed, that error makes the next three outcomes unknown.
        let clusters = self.objects().map(find_clusters);
        let with_clusters = |check: fn(&Self, &[Cluster<'_>]) -> Findings| check(self, clusters.as_ref()?);
        results.push(result(
            "ServiceAccounts and RoleBindings exist",
            "a ServiceAccount or RoleBinding is missing",
            with_clusters(|it, _| it.check_service_accounts()),
        ));
        results.push(result(
            "Services exist and give the servers DNS names",
            "a Service is missing or misconfigured",
            with_clusters(Self::check_services),
        ));

        let network = result(
            "NetworkPolicies and meshes allow the wrapper's port",
            "the wrapper's port is blocked between the servers",
            with_clusters(|it, clusters| it.check_network(clusters, Network::faults)),
        );
        let blocked_agents = with_clusters(|it, clusters| it.check_network(clusters, Network::agent_faults));
        results.push(network.with_warnings(blocked_agents.unwrap_or_default()));

        let mut warnings = self.opt_out_warnings();
        let statement = if warnings.is_empty() {
            "all dkron StatefulSets and servers are injected"
        } else {
            "the dkron StatefulSets that have not opted out are injected"
        };
        warnings.extend(describe_unlisted(self.name, &self.unlisted_kinds));
        let injection =
            result(statement, "a dkron StatefulSet or server is not injected", self.check_sets_are_injected());
        results.push(injection.with_warnings(warnings));
        results
    }

    /// Whether dkron may be running in the namespace. True if the namespace is opted in to injection, if its Namespace
    /// object could not be read, or if it contains injected workloads.
    pub fn may_run_dkron(&self) -> bool {
        self.may_be_opted_in()
            || self.injected_pods.as_ref().is_ok_and(|pods| !pods.is_empty())
            || self.dkron_sets().into_iter().any(DkronSet::is_injected)
    }

    pub fn may_be_opted_in(&self) -> bool {
        self.check_opt_in().unwrap_or_default().is_empty()
    }

    pub fn needs_backup_secret(&self) -> bool {
        self.injected_pods
            .iter()
            .flatten()
            .any(|pod| pod.metadata.server_of().is_some() && pod.metadata.has_job_backup())
    }

    fn check_opt_in(&self) -> Findings {
        let name = self.name;
        let fault = |problem: &str, fix: &str| vec![Fault::new(diagnostics::NOT_OPTED_IN, problem, fix)];
        let Some(namespace) = optional_object(&self.namespace_object)? else {
            return Ok(fault("the namespace does not exist", &format!("kubectl create namespace {name}")));
        };
        if name == self.install_namespace || EXCLUDED_NAMESPACES.contains(&name) {
            return Ok(fault("this namespace is always excluded from injection", "run dkron in another namespace"));
        }
        let opt_in_label = format!("{}={}", label::INJECTION, label::INJECTION_ENABLED);
        let problem = match namespace.metadata.label(label::INJECTION) {
            Some(label::INJECTION_ENABLED) => return Ok(Vec::new()),
            Some(value) => format!("the label {} is {value:?}, not {:?}", label::INJECTION, label::INJECTION_ENABLED),
            None => format!("the namespace lacks the label {opt_in_label}"),
        };
        let command = format!("kubectl label --overwrite namespace {name} {opt_in_label}");
        Ok(fault(&problem, &format!("{command}  # for a running dkron, instead: dkron-ha opt-in -n {name}")))
    }

    fn objects(&self) -> ApiResult<NamespaceObjects<'_>> {
        let (sets, pods) = (self.stateful_sets.as_ref()?, self.injected_pods.as_ref()?);
        Ok(NamespaceObjects { is_opted_in: self.may_be_opted_in(), sets, pods })
    }

    /// A list that cannot be read counts as empty here. Other checks report that.
    pub fn dkron_sets(&self) -> Vec<DkronSet<'_>> {
        find_dkron_sets(NamespaceObjects {
            is_opted_in: self.may_be_opted_in(),
            sets: self.stateful_sets.as_deref().unwrap_or_default(),
            pods: self.injected_pods.as_deref().unwrap_or_default(),
        })
    }

    fn check_service_accounts(&self) -> Findings {
        let (accounts, bindings) = (self.service_accounts.as_ref()?, self.role_bindings.as_ref()?);
        let namespace = self.name;
        let account = object::SERVER_ACCOUNT;
        if find_by_name(accounts, account).is_none() {
            let problem = format!("ServiceAccount {account} does not exist");
            let fix = format!("dkron-ha manifests --for-namespace {namespace} | kubectl apply -f -");
            return Ok(vec![Fault::new(diagnostics::MISSING_SERVICE_ACCOUNT, problem, fix)]);
        }
        let is_missing = |role: &&str| {
            let bindings = bindings.iter().filter(|binding| binding.role_ref.name == *role);
            bindings.flat_map(|binding| binding.subjects.iter().flatten()).all(|subject| subject.name != account)
        };
        let fault = |role| {
            let fix = format!(
                "kubectl -n {namespace} create rolebinding {role}:{account} --clusterrole={role} \
                 --serviceaccount={namespace}:{account}"
            );
            Fault::new(
                diagnostics::MISSING_SERVICE_ACCOUNT,
                format!("ServiceAccount {account} lacks the role {role}"),
                fix,
            )
        };
        let backup_role = self.needs_backup_secret().then_some(object::JOB_BACKUP_SECRET);
        Ok([object::SERVER_ACCOUNT].into_iter().chain(backup_role).filter(is_missing).map(fault).collect())
    }

    /// Checks that each dkron cluster has its three Services, and that a user's own ones can do their work.
    fn check_services(&self, clusters: &[Cluster<'_>]) -> Findings {
        let mut faults: Vec<_> = clusters.iter().filter_map(find_orphan_fault).collect();
        let clusters: Vec<_> = clusters.iter().filter(|cluster| cluster.is_managed()).cloned().collect();
        for cluster in &clusters {
            for name in &cluster.service_names() {
                let existing = self.services.as_ref()?;
                match find_by_name(existing, name) {
                    // The Service belongs to another cluster, which the check of this cluster's health reports.
                    Some(_) if services::find_other_owner(name, cluster, &clusters, existing).is_some() => {}
                    None => {
                        let fix = "make sure that the dkron-ha controller is running, or create the Service yourself";
                        faults.push(Fault::new(
                            diagnostics::SERVICE_MISCONFIGURED,
                            format!("Service {name} does not exist"),
                            fix,
                        ));
                    }
                    Some(service) => faults.extend(self.service_faults(name, service, cluster)),
                }
            }
        }
        Ok(faults)
    }

    /// Finds what keeps the cluster's headless Service, or its Service for joining, from doing its work.
    fn service_faults(&self, name: &str, service: &Service, cluster: &Cluster<'_>) -> Vec<Fault> {
        let fix = format!("kubectl -n {} edit service {name}", self.name);
        let fault =
            |problem| Fault::new(diagnostics::SERVICE_MISCONFIGURED, format!("Service {name}: {problem}"), &fix);
        if name == cluster.service_name() {
            services::find_problems(service, cluster).into_iter().map(fault).collect()
        } else if name == join_service(cluster.name) {
            services::find_join_problem(service, cluster).map(fault).into_iter().collect()
        } else {
            Vec::new()
        }
    }

    fn check_network<'a>(
        &'a self,
        clusters: &[Cluster<'_>],
        check: fn(&Network<'a>, &Cluster<'_>) -> Vec<Fault>,
    ) -> Findings {
        let labels = optional_object(&self.namespace_object)?.and_then(|namespace| namespace.metadata.labels.clone());
        let network = Network {
            namespace: self.name,
            namespace_labels: labels.unwrap_or_default(),
            policies: self.network_policies.as_ref()?,
            services: self.services.as_ref()?,
            pods: self.injected_pods.as_ref()?,
        };
        Ok(clusters
            .iter()
            .filter(|cluster| cluster.is_managed())
            .flat_map(|cluster| check(&network, cluster))
            .collect())
    }

    fn opt_out_warnings(&self) -> Vec<Fault> {
        let (mut faults, namespace) = (Vec::new(), self.name);
        for set in self.dkron_sets() {
            let name = set.object.metadata.name();
            if set.object.metadata.is_rollout_held() {
                let problem = format!("StatefulSet {name} has the strategy OnDelete until its opt-out has finished");
                faults.push(Fault::new(diagnostics::OPTED_OUT, problem, "if that command has ended, repeat it"));
            } else if set.role == Role::Server && set.has_opted_out() {
                let problem = format!("StatefulSet {name} has the label {}=false", label::INJECT);
                let fix = format!("if that is not intended: dkron-ha opt-in -n {namespace} {name}");
                faults.push(Fault::new(diagnostics::OPTED_OUT, problem, fix));
            }
        }
        faults
    }

    /// Finds the dkron StatefulSets that are not injected, and the other long-running workloads that the webhook warns
    /// about, such as a Deployment of servers.
    fn check_sets_are_injected(&self) -> Findings {
        let engine = Engine::new(Settings::default(), Box::new(NoClusters));
        let (objects, dkron_sets) = (self.objects()?, self.dkron_sets());
        let fault = |set: &StatefulSet| {
            let reason = match dkron_sets.iter().find(|it| it.object.metadata.name == set.metadata.name) {
                Some(it) if it.is_injected() && !it.has_plain_pods() => return None,
                Some(it) if it.next_pods.are_injected() => explain_plain_pods(self.name, set),
                _ => explain_uninjected(&engine, self.name, set)?,
            };
            let problem = format!("StatefulSet {}: {reason}", set.metadata.name());
            let fix = format!("follow the message, or label the StatefulSet {}=false to opt it out", label::INJECT);
            Some(Fault::new(diagnostics::STATEFUL_SET_NOT_INJECTED, problem, fix))
        };
        let sets = objects.sets.iter().filter_map(fault);
        let misplaced_servers = |workload: &Value| {
            let verdict = engine.decide_creation(Kind::OtherWorkload, self.name, &workload.to_string())?;
            // These settings do not prevent injection. The wrappers report them if they do harm.
            let settings =
                [diagnostics::NODE_NAME_SHARED, diagnostics::PROXY_IN_THE_WAY, diagnostics::GRACE_PERIOD_KEPT];
            let Warning { code, text } = verdict.warnings.iter().find(|warning| !settings.contains(&warning.code))?;
            let fix = format!("use a StatefulSet, or label the pod template {}=false to opt it out", label::INJECT);
            Some(Fault::new(*code, format!("{}: {text}", workload["metadata"]["name"].as_str()?), fix))
        };
        let long_running = self.other_workloads.iter().filter(|it| it["apiVersion"] == "apps/v1");
        Ok(sets.chain(long_running.filter_map(misplaced_servers)).collect())
    }
}

fn describe_unlisted(namespace: &str, unlisted: &[UnlistedKind]) -> Option<Fault> {
    let error = &unlisted.first()?.error;
    let kinds = unlisted.iter().map(|it| format!("{}s", it.kind)).collect::<Vec<_>>().join(", ");
    let problem = format!("{kinds} could not be listed, so any dkron in them was not checked: {error}");
    let fix = match error.status {
        403 => format!("ask for the permission to list them in the namespace {namespace}"),
        _ => format!("dkron-ha check -n {namespace}  # try again"),
    };
    Some(Fault::new(diagnostics::MISSING_PERMISSIONS, problem, fix))
}

/// Returns a fault if the servers have lost their StatefulSet, as in a restore that stopped halfway.
fn find_orphan_fault(cluster: &Cluster<'_>) -> Option<Fault> {
    let is_abandoned = |pod: &Pod| pod.metadata.owner_references.is_none() && !pod.metadata.is_terminating();
    let problem = format!("the servers of {} have no StatefulSet, so nothing maintains their Services", cluster.name);
    (matches!(cluster.owner, Owner::Orphaned) && cluster.injected_servers().any(is_abandoned))
        .then(|| Fault::new(diagnostics::SERVICE_MISCONFIGURED, problem, "restore or apply the StatefulSet"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::cluster::api_client::parse_items;
    use crate::cli::commands::check::Grade;

    fn forbidden() -> ApiError {
        ApiError { status: 403, message: "forbidden".into() }
    }

    fn empty_namespace() -> NamespaceSnapshot<'static> {
        NamespaceSnapshot {
            name: "billing",
            install_namespace: "dkron-ha",
            stateful_sets: Ok(Vec::new()),
            other_workloads: Vec::new(),
            unlisted_kinds: Vec::new(),
            injected_pods: Ok(Vec::new()),
            service_accounts: Ok(Vec::new()),
            role_bindings: Ok(Vec::new()),
            services: Ok(Vec::new()),
            network_policies: Ok(Vec::new()),
            namespace_object: Err(forbidden()),
        }
    }

    #[test]
    fn a_stateful_set_with_plain_pods_is_not_injected_whether_they_are_ready_or_not() {
        let container = json!({"name": "dkron", "image": "dkron/dkron:4.2.1", "args": ["agent", "--server"]});
        for (pods, ready, updated, expected) in [(3, 3, 3, 1), (3, 0, 3, 1), (3, 3, 0, 1), (0, 0, 0, 0)] {
            let sets = parse_items(&[json!({
                "metadata": {"name": "dkron"},
                "spec": {"selector": {}, "template": {"spec": {"containers": [container]}}},
                "status": {"replicas": pods, "readyReplicas": ready, "updatedReplicas": updated},
            })]);
            let snapshot = NamespaceSnapshot { stateful_sets: Ok(sets), ..empty_namespace() };
            assert_eq!(snapshot.check_sets_are_injected().unwrap().len(), expected, "{pods} {ready} {updated}");
        }
    }

    #[test]
    fn names_the_kinds_that_could_not_be_listed_and_keeps_the_outcome() {
        let unlisted_kinds = ["CronJob", "Job"].map(|kind| UnlistedKind { kind, error: forbidden() }).into();
        let snapshot = NamespaceSnapshot { unlisted_kinds, ..empty_namespace() };
        let result = snapshot.run_checks().into_iter().find(|result| !result.warnings.is_empty()).unwrap();
        assert!(result.to_string().contains("DKHA-503: CronJobs, Jobs could not be listed"), "{result}");
        assert_eq!(result.outcome, Grade::Ok);
    }
}
