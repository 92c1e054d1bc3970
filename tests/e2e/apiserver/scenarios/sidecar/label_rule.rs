//! A platform adds a rule that labels pods whenever they are updated, as Gatekeeper and Kyverno can.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::{fs, thread};

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use test_support::wait::wait_until;

use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::server_set::ServerSet;

const LABEL: &str = "added-by-the-platform";

/// The rule comes after the pods, so it adds its label to their next update. The sidecar may not add that label.
pub fn labels_the_leader_despite_a_webhook_that_labels_pods(cluster: &Cluster) -> Result<()> {
    let port = start_webhook(cluster)?;
    let servers = ServerSet::start(cluster, "label-rule")?;
    let namespace = &servers.namespace;
    let ca = STANDARD.encode(fs::read(cluster.installation().cert_dir.join("ca.crt"))?);
    let webhook = json!({
        "name": "labels.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"url": format!("https://127.0.0.1:{port}/"), "caBundle": ca},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace.name}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["UPDATE"]}],
    });
    let kind = "MutatingWebhookConfiguration";
    let metadata = json!({"name": namespace.name});
    let rule = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": metadata, "webhooks": [webhook]});
    namespace.apply(&rule.to_string())?;
    wait_until("the rule to apply", CONTROLLER_TIMEOUT, || {
        let pod = namespace.run(&["annotate", "pod/dkron-0", "a=b", "--dry-run=server", "-o=json"])?.json()?;
        Ok(pod["metadata"]["labels"].get(LABEL).map(drop))
    })?;
    let result = [0, 1].into_iter().try_for_each(|leader| {
        servers.set_leader(Some(leader));
        servers.wait_for_leader_label(Some(leader), CONTROLLER_TIMEOUT).map(drop)
    });
    namespace.run(&["delete", kind, &namespace.name])?;
    result
}

/// Returns the port of a webhook that adds [`LABEL`] to every object.
fn start_webhook(cluster: &Cluster) -> Result<u16> {
    let directory = &cluster.installation().cert_dir;
    let chain = CertificateDer::pem_file_iter(directory.join("tls.crt"))?.collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_file(directory.join("tls.key"))?;
    let builder = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let config =
        Arc::new(builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_single_cert(chain, key)?);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let config = Arc::clone(&config);
            thread::spawn(move || answer(stream, config));
        }
    });
    Ok(port)
}

fn answer(stream: TcpStream, config: Arc<ServerConfig>) -> Result<()> {
    let mut stream = BufReader::new(StreamOwned::new(ServerConnection::new(config)?, stream));
    let head: Vec<_> = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")).context("no length")?.parse()?;
    let review: Value = serde_json::from_reader(stream.by_ref().take(length))?;
    let patch = json!([{"op": "add", "path": format!("/metadata/labels/{LABEL}"), "value": "true"}]).to_string();
    let response = json!({"uid": review["request"]["uid"], "allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch)});
    let body =
        json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}).to_string();
    let headers = format!("Content-Type: application/json\r\nConnection: close\r\nContent-Length: {}", body.len());
    write!(stream.get_mut(), "HTTP/1.1 200 OK\r\n{headers}\r\n\r\n{body}")?;
    Ok(stream.get_mut().flush()?)
}
