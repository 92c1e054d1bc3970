//! Carries out a plan.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams, Preconditions,
};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::plan::{Plan, Progress, Remark};
use super::rollout::Replace;
use crate::common::names::{annotation, object};

/// What was said is not said again so soon: Kubernetes keeps Events for an hour.
const SAID: Duration = Duration::from_secs(50 * 60);

/// What the reporter does.
const ACTION: &str = "Reconciling";

/// Writes to the API server.
pub struct Actor {
    client: Client,
    recorder: Recorder,
    said: Mutex<HashMap<String, Instant>>,
}

impl Actor {
    /// Writes as this replica.
    pub fn new(client: Client, own: &str) -> Self {
        let reporter = Reporter { controller: object::CONTROLLER_REPORTER.into(), instance: Some(own.into()) };
        Self { recorder: Recorder::new(client.clone(), reporter), client, said: Mutex::default() }
    }

    /// Carries out everything, and goes on where one part fails; the first error is given back.
    pub async fn carry_out(&self, namespace: &str, plan: &Plan) -> Result<(), kube::Error> {
        let mut outcome = Ok(());
        for wanted in &plan.apply {
            outcome = outcome.and(self.apply(namespace, wanted).await);
        }
        // Nothing else waits for it, and label updaters tell people where it is missing.
        if let Some(secret) = &plan.secret
            && let Err(error) = self.create(namespace, secret).await
        {
            tracing::warn!(namespace, kind = "Secret", name = object::JOBS, %error, "not applied, trying again; dkron-ha check says what is missing");
        }
        for object in &plan.delete {
            outcome = outcome.and(self.delete(namespace, object).await);
        }
        for progress in &plan.progress {
            outcome = outcome.and(self.annotate(namespace, progress).await);
        }
        for replace in &plan.replace {
            outcome = outcome.and(self.replace(namespace, replace).await);
        }
        // What could not be made is not said to have been made.
        if outcome.is_ok() {
            for remark in &plan.say {
                self.say(remark).await;
            }
        }
        outcome
    }

    async fn apply(&self, namespace: &str, wanted: &Value) -> Result<(), kube::Error> {
        let (api, name) = self.api(namespace, wanted);
        let outcome = api.patch(name, &PatchParams::apply(object::CONTROLLER).force(), &Patch::Apply(wanted)).await;
        if let Err(error) = &outcome {
            tracing::warn!(namespace, kind = %wanted["kind"], name, %error, "not applied, trying again; dkron-ha check says what is missing");
        }
        outcome.map(drop)
    }

    /// Unless it is there. A dry run asks that: a quota would count each attempt in earnest, also one that fails.
    async fn create(&self, namespace: &str, wanted: &Value) -> Result<(), kube::Error> {
        let object = serde_json::from_value(wanted.clone()).map_err(kube::Error::SerdeError)?;
        for dry_run in [true, false] {
            let params = PostParams { dry_run, field_manager: Some(object::CONTROLLER.into()) };
            match self.api(namespace, wanted).0.create(&params, &object).await {
                Err(kube::Error::Api(status)) if status.code == 409 => break,
                outcome => drop(outcome?),
            }
        }
        Ok(())
    }

    async fn delete(&self, namespace: &str, object: &Value) -> Result<(), kube::Error> {
        let ((api, name), kind) = (self.api(namespace, object), &object["kind"]);
        match api.delete(name, &DeleteParams::default()).await {
            Ok(_) => tracing::info!(namespace, %kind, name, "deleted: no longer needed"),
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => {
                tracing::warn!(namespace, %kind, name, %error, "not deleted though nobody needs it; trying again");
                return Err(error);
            }
        }
        Ok(())
    }

    /// Through the set's status: the controller has no right to change its spec.
    async fn annotate(&self, namespace: &str, Progress { set, uid, status }: &Progress) -> Result<(), kube::Error> {
        let sets = Api::<StatefulSet>::namespaced(self.client.clone(), namespace);
        let annotations = json!({ (annotation::ROLLOUT_STATUS): status });
        let patch = Patch::Merge(json!({ "metadata": { "uid": uid, "annotations": annotations } }));
        let outcome = sets.patch_status(set, &PatchParams::default(), &patch).await;
        if let Err(error) = &outcome {
            tracing::warn!(namespace, set, %error, "not annotated with the progress of its rollout; trying again");
        }
        outcome.map(drop)
    }

    /// Deletes a pod, which its set makes anew. If it has changed in any way since it was seen, it is left, and looked at again.
    async fn replace(
        &self,
        namespace: &str,
        Replace { pod, uid, version, leads }: &Replace,
    ) -> Result<(), kube::Error> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), namespace);
        let seen = Preconditions { uid: Some(uid.clone()), resource_version: Some(version.clone()) };
        let params = DeleteParams { preconditions: Some(seen), ..DeleteParams::default() };
        let outcome = pods.delete(pod, &params).await;
        match &outcome {
            Ok(_) => tracing::info!(namespace, pod, leads, "deleted: its set makes it anew"),
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {
                tracing::info!(namespace, pod, "not replaced: it has changed since it was seen");
            }
            Err(error) => tracing::warn!(namespace, pod, %error, "not replaced, so the rollout waits; trying again"),
        }
        outcome.map(drop)
    }

    /// Where objects of this kind are, and the name of this one.
    fn api<'o>(&self, namespace: &str, object: &'o Value) -> (Api<DynamicObject>, &'o str) {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        (Api::namespaced_with(self.client.clone(), namespace, &resource(object)), name)
    }

    /// Writes an Event. One that cannot be written is lost: it is no more than a word about what was done.
    async fn say(&self, remark: &Remark) {
        let about = &remark.about;
        let uids = (&about.uid, remark.related.as_ref().map(|related| &related.uid));
        let key = format!("{:?} {uids:?} {} {}", about.namespace, remark.reason, remark.note);
        let now = Instant::now();
        {
            let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
            said.retain(|_, at| now.saturating_duration_since(*at) < SAID);
            if said.insert(key, now).is_some() {
                return;
            }
        }
        let event = Event {
            type_: if remark.warning { EventType::Warning } else { EventType::Normal },
            reason: remark.reason.into(),
            note: Some(remark.note.clone()),
            action: ACTION.into(),
            secondary: remark.related.clone(),
        };
        let name = about.name.as_deref();
        match self.recorder.publish(&event, about).await {
            Ok(()) => tracing::info!(namespace = about.namespace, name, remark.reason, remark.note, "Event written"),
            Err(error) => tracing::warn!(%error, remark.reason, "Event not written"),
        }
    }
}

/// Where an API server has objects of this one's kind.
pub fn resource(object: &Value) -> ApiResource {
    let [api, kind] = ["apiVersion", "kind"].map(|name| object[name].as_str().unwrap_or_default());
    let (group, version) = api.split_once('/').unwrap_or(("", api));
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}
