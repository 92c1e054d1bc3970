//! Executes a `Plan`, the changes that one reconcile of a namespace has decided on, by writing to the API server.

use std::sync::Mutex;
use std::time::Instant;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Api, Client, Resource};
use serde_json::{Value, json};

use super::failure::Failure;
use super::plan::{Plan, PlannedEvent, RolloutStatusUpdate};
use super::queue::Reconciled;
use super::rollout::Replacement;
use crate::common::k8s::event_limiter::EventLimiter;
use crate::common::k8s::request::api_resource;
use crate::common::mutex::lock;
use crate::common::names::{annotation, object};

/// The `action` field of every Event.
const EVENT_ACTION: &str = "Reconciling";

/// Makes all of a reconcile's writes to the API server.
pub struct Executor {
    client: Client,
    reporter: Reporter,
    limiter: Mutex<EventLimiter>,
}

impl Executor {
    /// Creates an executor. `identity` identifies this replica, and becomes the `reportingInstance` of its Events.
    pub fn new(client: Client, identity: &str) -> Self {
        let reporter = Reporter { controller: object::CONTROLLER_REPORTER.into(), instance: Some(identity.into()) };
        Self { reporter, client, limiter: Mutex::default() }
    }

    /// Attempts every write of the plan, even after one has failed. Only the deletion of superseded objects and the
    /// Events depend on earlier writes.
    ///
    /// The outcome names one failure. In `a.and(b)`, the write `b` is made in any case, and a failure in `a` is kept.
    pub async fn execute(&self, namespace: &str, plan: &Plan) -> Reconciled {
        let is_lease_current = match &plan.lease_patch {
            Some(patch) => self.patch_lease(namespace, patch).await,
            None => Ok(true),
        };
        // The plan is outdated if the Lease or a pod has changed since it was read.
        let mut is_plan_outdated = is_lease_current == Ok(false);
        let mut result = is_lease_current.map(drop);
        for patch in &plan.release {
            result = result.and(self.release(namespace, patch).await);
        }
        let mut applied = Ok(());
        for desired in &plan.apply {
            applied = applied.and(self.apply(namespace, desired).await);
        }
        if applied.is_ok() {
            for object in &plan.superseded {
                result = result.and(self.delete(namespace, object).await);
            }
        }
        result = applied.and(result);
        let secret_result = match &plan.backup_secret {
            Some(secret) => self.create_if_missing(namespace, secret).await,
            None => Ok(()),
        };
        for object in &plan.delete {
            result = result.and(self.delete(namespace, object).await);
        }
        for update in &plan.status_updates {
            result = result.and(self.update_rollout_status(namespace, update).await);
        }
        for replacement in &plan.replacements {
            let deleted = self.replace_pod(namespace, replacement).await;
            is_plan_outdated |= deleted == Ok(false);
            // This failure takes precedence, so that the backoff of an older one does not delay the rollout.
            result = deleted.and(result);
        }
        // Only publish Events if the writes succeeded. Otherwise an Event could report a change that did not happen. No
        // Event depends on the job backup Secret.
        if result.is_ok() && !is_plan_outdated {
            for event in &plan.events {
                result = result.and(self.publish(event).await);
            }
        }
        Reconciled { requeue_soon: plan.requeue_soon || is_plan_outdated, failure: result.and(secret_result).err() }
    }

    /// Returns false, and changes nothing, if the Lease has changed since it was read.
    async fn patch_lease(&self, namespace: &str, patch: &Value) -> Result<bool, Failure> {
        let leases = Api::<Lease>::namespaced(self.client.clone(), namespace);
        match leases.patch_metadata(object::SCHEDULER_LEASE, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(false),
            Err(error) => Err(Failure::new(format!("annotate the Lease {}", object::SCHEDULER_LEASE), &error)),
        }
    }

    async fn apply(&self, namespace: &str, desired: &Value) -> Result<(), Failure> {
        let params = PatchParams::apply(object::CONTROLLER).force();
        let result =
            self.api_for(namespace, desired).patch(object_name(desired), &params, &Patch::Apply(desired)).await;
        result.map(drop).map_err(|error| failed_to("apply", desired, &error))
    }

    /// Hands an object over to the user who has applied it. If the object has changed since it was read, the watch
    /// reports that, and the next reconcile releases it.
    async fn release(&self, namespace: &str, patch: &Value) -> Result<(), Failure> {
        let (name, kind) = (object_name(patch), &patch["kind"]);
        match self.api_for(namespace, patch).patch(name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => tracing::info!(namespace, %kind, name, "released an object that a user has applied"),
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            Err(error) => return Err(failed_to("release", patch, &error)),
        }
        Ok(())
    }

    /// Creates an object unless it exists, without needing permission to read it.
    ///
    /// The create request is first sent as a dry run, and only sent for real if that shows that the object is missing.
    /// This avoids using up a ResourceQuota, which counts every real create request, even one that then fails.
    async fn create_if_missing(&self, namespace: &str, desired: &Value) -> Result<(), Failure> {
        let failure = |error| failed_to("create", desired, &error);
        let object = serde_json::from_value(desired.clone()).map_err(kube::Error::SerdeError).map_err(failure)?;
        for dry_run in [true, false] {
            let params = PostParams { dry_run, field_manager: Some(object::CONTROLLER.into()) };
            match self.api_for(namespace, desired).create(&params, &object).await {
                Ok(_) => {}
                Err(kube::Error::Api(status)) if status.code == 409 => break,
                Err(error) => return Err(failure(error)),
            }
        }
        Ok(())
    }

    async fn delete(&self, namespace: &str, object: &Value) -> Result<(), Failure> {
        let name = object_name(object);
        let kind = &object["kind"];
        // A user may have taken the object over since it was read. The watch then reports that change.
        let resource_version = object["metadata"]["resourceVersion"].as_str().map(str::to_owned);
        let params = DeleteParams::default().preconditions(Preconditions { resource_version, uid: None });
        match self.api_for(namespace, object).delete(name, &params).await {
            Ok(_) => tracing::info!(namespace, %kind, name, "deleted an object that is no longer needed"),
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            Err(error) => return Err(failed_to("delete", object, &error)),
        }
        Ok(())
    }

    /// Writes a StatefulSet's `dkron-ha.io/rollout-status` annotation through the status subresource, so that the
    /// controller needs no permission to change a StatefulSet's spec. The patch includes the StatefulSet's UID, so that
    /// it fails if the StatefulSet has been recreated.
    async fn update_rollout_status(&self, namespace: &str, update: &RolloutStatusUpdate) -> Result<(), Failure> {
        let RolloutStatusUpdate { set_name, set_uid, status } = update;
        let sets = Api::<StatefulSet>::namespaced(self.client.clone(), namespace);
        let annotations = json!({ (annotation::ROLLOUT_STATUS): status });
        let patch = Patch::Merge(json!({ "metadata": { "uid": set_uid, "annotations": annotations } }));
        let result = sets.patch_status(set_name, &PatchParams::default(), &patch).await;
        let attempt = || format!("update the rollout status of StatefulSet {set_name}");
        result.map(drop).map_err(|error| Failure::new(attempt(), &error))
    }

    /// Deletes a pod, so that its StatefulSet recreates it. Returns false, and deletes nothing, if the pod has changed
    /// in any way since it was read.
    async fn replace_pod(&self, namespace: &str, replacement: &Replacement) -> Result<bool, Failure> {
        let Replacement { pod, uid, resource_version, is_leader } = replacement;
        let pods = Api::<Pod>::namespaced(self.client.clone(), namespace);
        let unchanged = Preconditions { uid: Some(uid.clone()), resource_version: Some(resource_version.clone()) };
        let params = DeleteParams { preconditions: Some(unchanged), ..DeleteParams::default() };
        match pods.delete(pod, &params).await {
            Ok(_) => {
                tracing::info!(namespace, pod, leads = is_leader, "deleted an outdated pod for a leader-last rollout");
                Ok(true)
            }
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {
                tracing::info!(namespace, pod, "did not delete an outdated pod, because it changed after it was read");
                Ok(false)
            }
            Err(error) => {
                let failure = Failure::new(format!("delete the outdated Pod {pod}"), &error);
                if matches!(error, kube::Error::Api(status) if status.code == 403) {
                    let note = format!("the controller may not delete {pod}; delete it to continue the rollout");
                    self.warn_about::<Pod>(namespace, pod, "RolloutPaused", note).await?;
                }
                Err(failure)
            }
        }
    }

    /// Publishes a warning Event in `namespace` about a problem that no plan could foresee.
    pub async fn warn_about<K: Resource<DynamicType = ()> + Default>(
        &self,
        namespace: &str,
        name: &str,
        reason: &'static str,
        note: String,
    ) -> Result<(), Failure> {
        let regarding = ObjectReference {
            name: Some(name.into()),
            namespace: Some(namespace.into()),
            ..K::default().object_ref(&())
        };
        self.publish(&PlannedEvent::warning(regarding, reason, note)).await
    }

    fn api_for(&self, namespace: &str, object: &Value) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), namespace, &api_resource(object))
    }

    /// Publishes an Event, unless an identical one was published recently.
    pub async fn publish(&self, planned: &PlannedEvent) -> Result<(), Failure> {
        let key = event_key(planned);
        if !lock(&self.limiter).is_due(&key, Instant::now()) {
            return Ok(());
        }
        let PlannedEvent { regarding, related, is_warning, reason, note } = planned;
        let event = Event {
            type_: if *is_warning { EventType::Warning } else { EventType::Normal },
            reason: (*reason).into(),
            note: Some(note.clone()),
            action: EVENT_ACTION.into(),
            secondary: related.clone(),
        };
        // A recorder keeps each Event for six minutes in order to count repetitions, which the limiter already
        // prevents.
        let result = Recorder::new(self.client.clone(), self.reporter.clone()).publish(&event, regarding).await;
        result.map_err(|error| Failure::new(format!("publish the Event {reason}"), &error))?;
        lock(&self.limiter).record_published(key, Instant::now());
        tracing::info!(
            namespace = regarding.namespace,
            name = regarding.name.as_deref(),
            remark.reason = reason,
            remark.note = note,
            "published an Event"
        );
        Ok(())
    }
}

/// Identifies an Event by its objects, reason and text.
fn event_key(event: &PlannedEvent) -> String {
    let PlannedEvent { regarding, related, reason, note, .. } = event;
    let related_uid = related.as_ref().map(|related| &related.uid);
    format!("{:?} {:?} {related_uid:?} {reason} {note}", regarding.namespace, regarding.uid)
}

fn failed_to(verb: &str, object: &Value, error: &kube::Error) -> Failure {
    Failure::new(format!("{verb} {} {}", object["kind"].as_str().unwrap_or_default(), object_name(object)), error)
}

fn object_name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}
