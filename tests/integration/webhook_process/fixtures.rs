//! Builds an admission request for every object in `tests/fixtures/manifests`. The expected responses come from an
//! injection engine in this process.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use dkron_ha::cli::offline::{OfflineCluster, SharedClusters, apply_documents};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::common::k8s::manifest;
use dkron_ha::injection::{Engine, NoClusters};
use dkron_ha::webhook::admission::{ReviewError, Reviewer};
use hyper::body::Bytes;

#[derive(Clone, Debug)]
pub struct Fixture {
    pub request: Bytes,
    pub expected_response: Bytes,
}

pub fn load_all() -> Result<Vec<Fixture>> {
    let engine = Engine::new(Settings::default(), Box::new(NoClusters));
    let mut fixtures = Vec::new();
    let mut review_and_record = |request: &str| -> Result<Vec<u8>, EngineError> {
        let response = engine.review(request.as_bytes()).map_err(EngineError)?.body;
        fixtures.push(Fixture {
            request: Bytes::copy_from_slice(request.as_bytes()),
            expected_response: response.clone().into(),
        });
        Ok(response)
    };
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/manifests");
    for entry in directory.read_dir().context("listing tests/fixtures/manifests")? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == "yaml" || extension == "json") {
            let documents = manifest::read(&std::fs::read(&file)?)?;
            let cluster = OfflineCluster {
                default_namespace: "default".into(),
                preview_pods: true,
                dkron_clusters: SharedClusters::default(),
            };
            apply_documents(&documents, &cluster, &mut review_and_record)
                .with_context(|| file.display().to_string())?;
        }
    }
    ensure!(fixtures.len() > 100, "the manifests produced only {} admission requests", fixtures.len());
    Ok(fixtures)
}

/// Wraps a [`ReviewError`] as a `std::error::Error`.
#[derive(Debug, thiserror::Error)]
#[error("{0:?}")]
struct EngineError(ReviewError);
