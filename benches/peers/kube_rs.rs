//! A webhook in the style of the kube-rs examples. It uses axum and a typed Pod, and computes its patch as the diff of
//! two JSON documents.

use std::sync::Arc;

use anyhow::Result;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use hyper_util::service::TowerToHyperService;
use k8s_openapi::api::core::v1::{
    Container, EnvVar, HTTPGetAction, Pod, TopologySpreadConstraint, Volume, VolumeMount,
};
use kube::core::admission::{AdmissionRequest, AdmissionResponse, AdmissionReview};
use serde::Deserialize;

/// The values that dkron-ha adds to the benchmark's pod, and that this kube-rs webhook must therefore add too. They are
/// read from a JSON file once, at startup.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Additions {
    volumes: Vec<Volume>,
    init_containers: Vec<Container>,
    volume_mounts: Vec<VolumeMount>,
    command: Vec<String>,
    env: Vec<EnvVar>,
    http_get: HTTPGetAction,
    topology_spread_constraints: Vec<TopologySpreadConstraint>,
    status: String,
}

/// Runs the kube-rs webhook. `args` are the port, the certificate directory, and a JSON file with the values to add to
/// each pod (`Additions`).
pub async fn serve(args: &[String]) -> Result<()> {
    let additions: Additions = serde_json::from_slice(&std::fs::read(&args[2])?)?;
    let router = Router::new().route("/mutate", post(handle)).layer(DefaultBodyLimit::max(4 << 20));
    let router = router.with_state(Arc::new(additions));
    crate::baseline::listen(args, || TowerToHyperService::new(router.clone())).await
}

async fn handle(State(additions): State<Arc<Additions>>, body: Bytes) -> Response {
    let review: AdmissionReview<Pod> = match serde_json::from_slice(&body) {
        Ok(review) => review,
        Err(error) => return (StatusCode::UNPROCESSABLE_ENTITY, error.to_string()).into_response(),
    };
    let response = match TryInto::<AdmissionRequest<Pod>>::try_into(review) {
        Ok(request) => mutate(&request, &additions).unwrap_or_else(AdmissionResponse::invalid),
        Err(error) => AdmissionResponse::invalid(error),
    };
    serde_json::to_vec(&response.into_review()).unwrap_or_default().into_response()
}

fn mutate(request: &AdmissionRequest<Pod>, additions: &Additions) -> Result<AdmissionResponse> {
    let response = AdmissionResponse::from(request);
    let Some(pod) = &request.object else { return Ok(response) };
    let original = serde_json::to_value(pod)?;
    let mut pod = pod.clone();
    apply_additions(&mut pod, additions);
    let patch = json_patch::diff(&original, &serde_json::to_value(&pod)?);
    Ok(response.with_patch(patch)?)
}

fn apply_additions(pod: &mut Pod, additions: &Additions) {
    let Some(spec) = &mut pod.spec else { return };
    for container in spec.containers.iter_mut().filter(|container| container.name == "dkron") {
        container.command = Some(additions.command.clone());
        container.env.get_or_insert_default().extend_from_slice(&additions.env);
        container.volume_mounts.get_or_insert_default().extend_from_slice(&additions.volume_mounts);
        if let Some(probe) = &mut container.readiness_probe {
            probe.http_get = Some(additions.http_get.clone());
        }
    }
    spec.volumes.get_or_insert_default().extend_from_slice(&additions.volumes);
    spec.init_containers.get_or_insert_default().extend_from_slice(&additions.init_containers);
    let spread = spec.topology_spread_constraints.get_or_insert_default();
    spread.extend_from_slice(&additions.topology_spread_constraints);
    pod.metadata.annotations.get_or_insert_default().insert("dkron-ha.io/status".into(), additions.status.clone());
}
