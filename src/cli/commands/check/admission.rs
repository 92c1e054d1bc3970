//! Chooses the pods that `check` creates as a dry run, and evaluates the API server's responses. Does no I/O.

use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use serde_json::{Value, json};

use super::namespace::NamespaceSnapshot;
use super::{Fault, Findings};
use crate::cli::cluster::api_client::{ApiError, ApiResult};
use crate::cli::offline::{is_finished_or_derived, pods_for_workload};
use crate::common::config::options::Options;
use crate::common::config::settings::Settings;
use crate::common::diagnostics;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::names::{annotation, label};
use crate::injection::{Engine, NoClusters};

/// A pod to create as a dry run.
pub struct TestPod {
    /// What the output calls the pod.
    pub title: String,
    pub manifest: Value,
    /// Whether its workload needs no further pod now, so that a full quota does no harm.
    pub exists: bool,
}

/// Returns the next pod of each injected StatefulSet, or else a sample pod, and one of each other workload of agents.
pub fn test_pods(snapshot: &NamespaceSnapshot<'_>, sets: &[Value]) -> Vec<TestPod> {
    let existing_pods = snapshot.injected_pods.as_deref().unwrap_or_default();
    let next_pod = |workload: &Value| TestPod::next_of(workload, existing_pods);
    let dkron_sets = snapshot.dkron_sets();
    let gets_injected_pods = |set: &&Value| {
        let found = dkron_sets.iter().find(|it| set["metadata"]["name"] == it.object.metadata.name());
        found.is_some_and(|set| set.is_injected() && set.next_pods.are_injected())
    };
    let mut pods: Vec<_> = sets.iter().filter(gets_injected_pods).filter_map(next_pod).collect();
    if pods.is_empty() && snapshot.may_run_dkron() {
        pods.push(TestPod { title: "a sample pod".into(), manifest: sample_pod(), exists: false });
    }

    if snapshot.may_be_opted_in() {
        let engine = Engine::new(Settings::default(), Box::new(NoClusters));
        let is_dormant = |workload: &Value| workload["spec"]["replicas"] == 0 || workload["spec"]["suspend"] == true;
        let others = snapshot.other_workloads.iter().filter(|it| !is_finished_or_derived(it) && !is_dormant(it));
        let is_agent = |pod: &TestPod| engine.examine_agent(&pod.manifest.to_string()).is_some();
        pods.extend(others.filter_map(next_pod).filter(is_agent));
    }
    pods
}

impl TestPod {
    /// Returns a pod that the workload lacks, or else its first one. Returns `None` if that pod opts out of injection.
    fn next_of(workload: &Value, existing_pods: &[Pod]) -> Option<Self> {
        let pods = pods_for_workload(workload).into_iter().map(|pod| Self::new(pod, workload, existing_pods));
        pods.min_by_key(|pod| pod.exists).filter(|pod| pod.manifest["metadata"]["labels"][label::INJECT] != "false")
    }

    fn new(mut manifest: Value, workload: &Value, existing_pods: &[Pod]) -> Self {
        manifest["metadata"]["ownerReferences"][0]["uid"] = workload["metadata"]["uid"].clone();
        if let Some(name) = manifest["metadata"]["name"].as_str() {
            return Self { title: name.into(), exists: find_by_name(existing_pods, name).is_some(), manifest };
        }
        let [kind, name] = [&workload["kind"], &workload["metadata"]["name"]].map(|it| it.as_str().unwrap_or_default());
        let status = WorkloadStatus::deserialize(&workload["status"]).unwrap_or_default();
        let exists = match kind {
            "DaemonSet" => status.current_number_scheduled >= status.desired_number_scheduled,
            "Job" => status.active > 0,
            "CronJob" => true,
            _ => status.conditions.iter().all(|condition| condition.r#type != "ReplicaFailure"),
        };
        Self { title: format!("a pod of {kind} {name}"), manifest, exists }
    }
}

/// The fields by which the kinds of workload show that they lack a pod.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WorkloadStatus {
    current_number_scheduled: u32,
    desired_number_scheduled: u32,
    active: u32,
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: String,
}

/// Returns a fault if the dry run shows why the Secret of the job backup cannot be created.
pub fn secret_fault<T>(response: ApiResult<T>) -> Option<Fault> {
    let problem = check_dry_run(response).ok()?.pop()?.problem;
    Some(Fault::new(diagnostics::JOBS_INACCESSIBLE, problem, "change that quota or policy to allow this Secret"))
}

/// Builds a dkron agent pod for dry runs. It passes common admission policies and needs no special ServiceAccount. Its
/// `dkron-ha.io/injected` label makes the API server send it to the webhook even from a namespace that is not opted in.
pub fn sample_pod() -> Value {
    let Options { cpu_request, cpu_limit, memory_request, memory_limit, .. } = Options::builtin();
    let container = json!({
        "name": "dkron",
        "image": "dkron/dkron:4.2.1",
        "args": ["agent", "--retry-join=dkron"],
        "resources": {
            "requests": {"cpu": cpu_request, "memory": memory_request},
            "limits": {"cpu": cpu_limit, "memory": memory_limit},
        },
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "runAsNonRoot": true,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    });
    let metadata = json!({"generateName": "dkron-ha-check-", "labels": {label::INJECTED: "true"}});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}})
}

/// Evaluates the API server's response to creating a dkron pod as a dry run. It is a fault if the pod was rejected, or
/// was admitted without being injected.
///
/// If the pod already exists, an exceeded quota is not a fault, because the quota already counts that pod.
pub fn check_pod_dry_run(response: ApiResult<Pod>, pod_exists: bool) -> Findings {
    match response {
        Ok(pod) if pod.metadata.annotation(annotation::STATUS).is_none() => Ok(vec![Fault::new(
            diagnostics::WEBHOOK_UNAVAILABLE,
            "the pod was admitted without being injected",
            "apply the MutatingWebhookConfiguration again",
        )]),
        Err(error) if pod_exists && error.message.contains("exceeded quota") => Ok(Vec::new()),
        response => check_dry_run(response),
    }
}

/// Returns a fault if the webhook has warned that the pod skips its image's own entry point. Only the webhook can tell,
/// because it knows which images are mirrors of dkron's. Such a workload runs, but cannot be changed.
pub fn find_skipped_entry_point(title: &str, warnings: &[String]) -> Vec<Fault> {
    let code = diagnostics::ENTRY_POINT_SKIPPED;
    let problem = format!("{title} runs without its image's own entry point, and a change to its workload is refused");
    let fix = "add `command: [ENTRYPOINT]` to the container, or install dkron-ha with --dkron-mirrors";
    let found = warnings.iter().find(|warning| warning.starts_with(&code.to_string()));
    found.map(|_| Fault::new(code, problem, fix)).into_iter().collect()
}

/// Checks whether the API server can call the webhook, given its response to creating a dkron pod as a dry run. If the
/// pod was rejected for another reason, returns an error, which makes the check's outcome unknown.
pub fn check_webhook_responds(response: ApiResult<Pod>) -> Findings {
    let mut faults = check_pod_dry_run(response, false)?;
    match faults.pop_if(|fault| fault.code != diagnostics::WEBHOOK_UNAVAILABLE.to_string()) {
        Some(unrelated) => Err(ApiError { status: 403, message: unrelated.problem }),
        None => Ok(faults),
    }
}

/// Evaluates the dry run of a create request. If the object was rejected, the cause is inferred from the text of the
/// API server's error message, because nothing else shows which admission step rejected it.
pub fn check_dry_run<T>(response: ApiResult<T>) -> Findings {
    // HTTP 409 counts as success. It means that the name is taken, which the API server only checks after admission has
    // passed.
    let Some(error) = response.err().filter(|error| error.status != 409) else { return Ok(Vec::new()) };
    let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| error.message.contains(phrase));
    // If the user lacks permission to create the object, or the API server is unavailable, the check's outcome is
    // unknown: neither error shows whether the object would be admitted.
    if [0, 401, 429, 503, 504].contains(&error.status) || mentions(&["cannot create resource", "etcdserver"]) {
        return Err(error);
    }
    let (code, fix) = if mentions(&["dkron-ha.io\": failed", "dkron-ha.io\": could not", "DKHA-013"]) {
        let fix = "fix any failed installation checks, then make sure that the API server can reach the webhook's port";
        (diagnostics::WEBHOOK_UNAVAILABLE, fix)
    } else if mentions(&["quota", " usage per ", " ratio per "]) {
        let fix = "adjust the ResourceQuota or LimitRange, or annotate the pod template with \
                   dkron-ha.io/cpu-request, cpu-limit, memory-request or memory-limit";
        (diagnostics::REJECTED_BY_QUOTA, fix)
    } else if mentions(&["error looking up service account"]) {
        (diagnostics::MISSING_SERVICE_ACCOUNT, "create the missing ServiceAccount")
    } else {
        (
            diagnostics::REJECTED_BY_POLICY,
            "change the pod template to satisfy the policy, or add an exception to the policy",
        )
    };
    Ok(vec![Fault::new(code, error.message, fix)])
}
