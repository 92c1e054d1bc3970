//! `-A` of `dkron-ha jobs list` and `dkron-ha jobs missed`: asks every injected cluster.

use std::io::{self, Write as _};

use futures_util::{StreamExt as _, stream};
use hyper::Request;
use kube::Client;
use kube::client::Body;
use serde::Serialize;

use crate::cli::cluster::all_namespaces::AllNamespaces;
use crate::cli::cluster::select::find_clusters;
use crate::cli::exit::{Exit, describe_error};
use crate::cli::terminal::output::stderr;

const MAX_CONCURRENT_QUERIES: usize = 8;

/// The commands' JSON output.
#[derive(Serialize)]
pub struct AllClusters<T> {
    pub clusters: Vec<ClusterAnswer<T>>,
}

#[derive(Serialize)]
pub struct ClusterAnswer<T> {
    pub namespace: String,
    pub name: String,
    #[serde(flatten)]
    pub answer: Option<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl<T> AllClusters<T> {
    /// Calls `read` with a client for each cluster's namespace, and the cluster's name.
    pub async fn read(client: &Client, read: impl AsyncFn(&Client, &str) -> anyhow::Result<T>) -> anyhow::Result<Self> {
        let all = AllNamespaces::read(client).await?;
        let ask = async |namespace: &str, name: &str| {
            let result = read(&in_namespace(client, namespace), name).await;
            let error = result.as_ref().err().map(describe_error);
            ClusterAnswer { namespace: namespace.into(), name: name.into(), answer: result.ok(), error }
        };
        let mut requests = Vec::new();
        for namespace in all.names() {
            let clusters = find_clusters(all.objects(namespace));
            requests.extend(clusters.iter().filter(|it| it.is_injected()).map(|cluster| ask(namespace, cluster.name)));
        }
        Ok(Self { clusters: stream::iter(requests).buffered(MAX_CONCURRENT_QUERIES).collect().await })
    }

    /// A cluster that cannot be read fails the command, but hides no other.
    pub fn report_errors(&self) -> io::Result<Exit> {
        let mut exit = Exit::Success;
        for ClusterAnswer { namespace, name, error, .. } in &self.clusters {
            if let Some(error) = error {
                writeln!(stderr(), "{namespace}/{name}: {error}")?;
                exit = Exit::Failure;
            }
        }
        Ok(exit)
    }
}

/// Returns a client that shares the connections of `client`.
fn in_namespace(client: &Client, namespace: &str) -> Client {
    let client = client.clone();
    let send = move |request: Request<Body>| {
        let client = client.clone();
        async move { client.send(request).await }
    };
    Client::new(tower::service_fn(send), namespace)
}
