//! Runs a program in a container, as `kubectl exec` does.

use anyhow::{Context as _, bail};
use k8s_openapi::api::core::v1::Pod;
use kube::api::AttachParams;
use kube::{Api, Client};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

use crate::common::k8s::metadata::MetadataExt as _;

const MAX_OUTPUT_BYTES: u64 = 1 << 20;

pub struct ExecOutput {
    pub has_succeeded: bool,
    pub stdout: String,
    pub stderr: String,
}

/// Sends `input` to the program, and waits for its exit. Its standard input stays open.
///
/// # Errors
/// Fails if the API server refuses, or the connection breaks.
pub async fn exec(
    client: &Client,
    pod: &Pod,
    container: &str,
    argv: &[&str],
    input: &str,
) -> anyhow::Result<ExecOutput> {
    let (namespace, name) = (pod.metadata.namespace(), pod.metadata.name());
    let params = AttachParams::default().container(container).stdin(true);
    let mut process = match Api::<Pod>::namespaced(client.clone(), namespace).exec(name, argv.to_vec(), &params).await {
        Err(kube::Error::UpgradeConnection(kube::client::UpgradeConnectionError::ProtocolSwitch(status)))
            if status == hyper::StatusCode::FORBIDDEN =>
        {
            bail!(
                "Kubernetes refused to exec into {name}; you need the verbs get and create on pods/exec in {namespace}"
            )
        }
        result => result.with_context(|| format!("cannot exec into {name}"))?,
    };
    let mut stdin = process.stdin().context("the program has no standard input")?;
    let status = process.take_status().context("the program has no status")?;
    // A program that exits early says why.
    let (_, stdout, stderr, status) =
        tokio::join!(stdin.write_all(input.as_bytes()), read(process.stdout()), read(process.stderr()), status);
    let status = status.with_context(|| format!("the connection to {name} has broken"))?;
    let stderr = if stderr.is_empty() { status.message.unwrap_or_default() } else { stderr };
    Ok(ExecOutput { has_succeeded: status.status.as_deref() == Some("Success"), stdout, stderr })
}

async fn read(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        _ = stream.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into()
}
