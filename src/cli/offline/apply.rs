//! Simulates `kubectl apply`: sends each object of a manifest, and optionally its pods, through admission.

use std::error::Error;

use serde_json::Value;

use super::admission::{AdmissionOutcome, apply_response, build_request, find_schema_error, unknown_kind_warning};
use super::clusters::SharedClusters;
use super::pods::pods_for_workload;
use crate::common::k8s::manifest::Document;

/// The simulated Kubernetes cluster that documents are applied to.
#[derive(Clone, Debug)]
pub struct OfflineCluster {
    /// The namespace for objects that do not specify one, like `kubectl -n`.
    pub default_namespace: String,
    /// Whether to also create and admit the pods of each workload.
    pub preview_pods: bool,
    /// The dkron clusters that the applied documents define, which are added here as they are admitted. The injection
    /// engine must be given a clone of this value, so that it sees those clusters: clones share their contents.
    pub dkron_clusters: SharedClusters,
}

/// One object that went through admission, and the outcome.
#[derive(Debug)]
pub struct AdmissionRecord {
    /// `Kind namespace/name`.
    pub title: String,
    pub namespace: String,
    /// Whether the object is a pod that a controller would create, rather than an object from the file.
    pub is_pod_preview: bool,
    /// The object before admission.
    pub submitted: Document,
    pub outcome: AdmissionOutcome,
}

impl AdmissionRecord {
    pub fn is_admitted_pod_preview(&self) -> bool {
        self.is_pod_preview && self.outcome.rejection.is_none()
    }
}

/// The result of applying one document.
#[derive(Debug)]
pub struct AppliedDocument {
    /// The document as the API server would store it, or `None` if it was rejected.
    pub stored: Option<Document>,
    /// One admission record for each of the document's objects and each of their simulated pods, in order.
    pub admissions: Vec<AdmissionRecord>,
}

/// A webhook call that has failed or got an invalid response. It aborts the run.
#[derive(Debug, thiserror::Error)]
#[error("{object}: {source}")]
pub struct ApplyError {
    /// The title of the object that was being admitted.
    object: String,
    source: Box<dyn Error + Send + Sync>,
}

/// Applies all documents. `call_webhook` takes an `AdmissionReview` request as JSON, and returns the response body.
///
/// A first pass only records the dkron clusters that the documents define. Agents then find their cluster even if its
/// servers come later in the input, as they would once everything has been applied.
///
/// # Errors
/// Fails at the first admission request that gets no valid response.
pub fn apply_documents<E: Error + Send + Sync + 'static>(
    documents: &[Document],
    cluster: &OfflineCluster,
    call_webhook: &mut dyn FnMut(&str) -> Result<Vec<u8>, E>,
) -> Result<Vec<AppliedDocument>, ApplyError> {
    let first_pass = OfflineCluster { preview_pods: false, ..cluster.clone() };
    for document in documents {
        apply_document(document, &first_pass, call_webhook)?;
    }
    documents.iter().map(|document| apply_document(document, cluster, call_webhook)).collect()
}

fn apply_document<E: Error + Send + Sync + 'static>(
    document: &Document,
    cluster: &OfflineCluster,
    call_webhook: &mut dyn FnMut(&str) -> Result<Vec<u8>, E>,
) -> Result<AppliedDocument, ApplyError> {
    let mut applier = DocumentApplier { cluster, call_webhook, document, records: Vec::new() };
    let mut object: Value = serde_json::from_str(&document.json).unwrap_or_default();
    let is_list = object["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    let stored_json = match object.get_mut("items").and_then(Value::as_array_mut).filter(|_| is_list) {
        Some(items) => {
            // Items of a Kubernetes `List` that were rejected are dropped from it.
            let mut stored_items = Vec::with_capacity(items.len());
            for item in items.iter() {
                let stored = applier.apply_object(&item.to_string())?;
                stored_items.extend(stored.and_then(|json| serde_json::from_str(&json).ok()));
            }
            *items = stored_items;
            Some(object.to_string())
        }
        None => applier.apply_object(&document.json)?,
    };
    Ok(AppliedDocument {
        stored: stored_json.map(|json| Document { json, ..document.clone() }),
        admissions: applier.records,
    })
}

/// Applies the objects of one document, and records each admission.
struct DocumentApplier<'a, E> {
    cluster: &'a OfflineCluster,
    call_webhook: &'a mut dyn FnMut(&str) -> Result<Vec<u8>, E>,
    document: &'a Document,
    records: Vec<AdmissionRecord>,
}

impl<E: Error + Send + Sync + 'static> DocumentApplier<'_, E> {
    /// Admits an object and, if enabled, its pods. Returns the stored object, or `None` if it was rejected.
    fn apply_object(&mut self, json: &str) -> Result<Option<String>, ApplyError> {
        let Some(stored) = self.admit(json, false)? else { return Ok(None) };
        if self.cluster.preview_pods {
            let workload: Value = serde_json::from_str(&stored).unwrap_or_default();
            for pod in pods_for_workload(&workload) {
                self.admit(&pod.to_string(), true)?;
            }
        }
        Ok(Some(stored))
    }

    /// Runs one object through admission, and adds the outcome to `self.records`. Returns the object as it would be
    /// stored, or `None` if it was rejected. For a kind that the webhook does not receive, a record is only added if
    /// the object has a schema error or a warning.
    fn admit(&mut self, json: &str, is_preview: bool) -> Result<Option<String>, ApplyError> {
        let object: Value = serde_json::from_str(json).unwrap_or_default();
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or(&self.cluster.default_namespace).to_owned();
        let title = object_title(&object, &namespace);
        // The admission request's UID need not be a real UUID. It only serves to match the response to the request.
        let uid = format!("offline-{}-{}", self.document.line, self.records.len());
        let admission = if let Some(error) = find_schema_error(&object).filter(|_| !is_preview) {
            AdmissionOutcome { rejection: Some(error.to_string()), ..AdmissionOutcome::unchanged(json) }
        } else if let Some(request) = build_request(json, &namespace, &uid) {
            let failed = |source| ApplyError { object: title.clone(), source };
            let response = (self.call_webhook)(&request).map_err(|error| failed(error.into()))?;
            apply_response(json, &uid, &response).map_err(|error| failed(error.into()))?
        } else if let Some(warning) = unknown_kind_warning(&object) {
            AdmissionOutcome { warnings: vec![warning], ..AdmissionOutcome::unchanged(json) }
        } else {
            return Ok(Some(json.to_owned()));
        };
        if admission.rejection.is_none()
            && let Ok(set) = serde_json::from_str(&admission.json)
        {
            self.cluster.dkron_clusters.insert(&namespace, set);
        }
        let stored = admission.rejection.is_none().then(|| admission.json.clone());
        self.records.push(AdmissionRecord {
            title,
            namespace,
            is_pod_preview: is_preview,
            submitted: Document { json: json.to_owned(), ..*self.document },
            outcome: admission,
        });
        Ok(stored)
    }
}

/// Returns `Kind namespace/name`. A generated name is shown as its prefix followed by `…`.
fn object_title(object: &Value, namespace: &str) -> String {
    let metadata = &object["metadata"];
    let generated_name = || metadata["generateName"].as_str().map(|prefix| format!("{prefix}…"));
    let name = metadata["name"].as_str().map(str::to_owned).or_else(generated_name).unwrap_or_default();
    format!("{} {namespace}/{name}", object["kind"].as_str().unwrap_or("object"))
}
