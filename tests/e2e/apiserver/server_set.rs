//! The fixture for the sidecar scenarios: a StatefulSet of three dkron servers in a namespace of its own.
//!
//! No kubelet runs the pods. Instead, each pod's sidecar runs as a local process, with the token from the Secret
//! `dkron-ha-token`, next to a mock dkron and a mock wrapper.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dkron_ha::common::clock;
use dkron_ha::common::names::label::SERVER_OF;
use dkron_ha::common::names::object::SERVER_ACCOUNT;
use dkron_ha::common::names::path::{NOTICES, STATE};
use dkron_ha::common::protocol::notices::Notices;
use dkron_ha::wrapper::server::Reason;
use serde_json::json;
use tempfile::TempDir;
use test_support::mock_server::{MockServer, Request, respond};
use test_support::wait::wait_until;

use crate::audit::RequestCounts;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::fault_proxy::FaultProxy;
use crate::leader_labels::{LabelsByPod, LeaderLabels};
use crate::namespace::Namespace;
use crate::scenarios::SERVERS;
use crate::sidecar::{PodContext, Sidecar};

pub const SERVER_COUNT: usize = 3;

/// The StatefulSet, with the local processes and mocks that take the place of its containers.
pub struct ServerSet<'c> {
    cluster: &'c Cluster,
    pub namespace: Namespace,
    /// Every sidecar reaches the API server through this proxy.
    pub proxy: FaultProxy,
    pub labels: LeaderLabels,
    pub members: Vec<Server>,
    /// The ordinal of the server whose mock dkron reports that it is the leader.
    leader: Arc<Mutex<Option<usize>>>,
}

/// One server pod.
pub struct Server {
    pub name: String,
    /// The directory with the files that would be mounted into the sidecar's container.
    pub directory: TempDir,
    pub dkron: MockServer,
    pub wrapper: MockServer,
    /// The messages that the mock wrapper has queued for the sidecar to publish as Events.
    notices: Arc<Mutex<Notices>>,
    /// The pod's sidecar process, or `None` while it is not running.
    pub sidecar: Option<Sidecar>,
}

impl Server {
    /// Adds `reason` to the messages that the mock wrapper has queued for the sidecar to publish as Events, as the real
    /// wrapper does when it reports that reason.
    pub fn queue_notice(&self, reason: &Reason) {
        self.notices.lock().unwrap_or_else(PoisonError::into_inner).record(reason, clock::now().at);
    }

    /// The sidecar process. Fails if it is not running.
    pub fn sidecar(&self) -> Result<&Sidecar> {
        self.sidecar.as_ref().with_context(|| format!("the sidecar of {} is not running", self.name))
    }
}

impl<'c> ServerSet<'c> {
    /// Applies the StatefulSet in a new namespace, waits for its pods, and starts their sidecars. There is no leader
    /// yet, so this returns once every pod's leader label is `false`.
    pub fn start(cluster: &'c Cluster, namespace_prefix: &str) -> Result<Self> {
        let namespace = cluster.new_opted_in_namespace(namespace_prefix)?;
        namespace.apply(SERVERS)?;
        namespace.wait_for_pods("dkron", SERVER_COUNT)?;
        let config = namespace.kubectl.config()?;
        let url = config["clusters"][0]["cluster"]["server"].as_str().context("the kubeconfig has no server")?;
        let api_server: SocketAddr =
            url.trim_start_matches("https://").parse().context("parsing the API server's address")?;
        let labels = LeaderLabels::watch(&namespace.kubectl, &namespace.name, &format!("{SERVER_OF}=dkron"))?;
        let leader = Arc::default();
        let members =
            (0..SERVER_COUNT).map(|ordinal| start_mocks(&namespace.name, ordinal, &leader)).collect::<Result<_>>()?;
        let mut servers = Self { cluster, namespace, proxy: FaultProxy::start(api_server)?, labels, members, leader };
        for ordinal in 0..SERVER_COUNT {
            servers.start_sidecar(ordinal)?;
        }
        servers.labels.wait_until(CONTROLLER_TIMEOUT, |labels| *labels == expected_labels(None))?;
        Ok(servers)
    }

    /// Makes the mock dkron with this ordinal report that it is the leader. With `None`, all report being followers.
    pub fn set_leader(&self, leader: Option<usize>) {
        *self.leader.lock().unwrap_or_else(PoisonError::into_inner) = leader;
    }

    /// Waits until the leader label is `true` on the pod with the ordinal `leader`, if any, and `false` on all other
    /// pods. Returns the time of the watch event that showed those values.
    pub fn wait_for_leader_label(&self, leader: Option<usize>, timeout: Duration) -> Result<Instant> {
        let expected = expected_labels(leader);
        self.labels.wait_until(timeout, |labels| *labels == expected)
    }

    /// Starts a pod's sidecar as the kubelet would: with the cluster's CA, and the token from the Secret.
    pub fn start_sidecar(&mut self, ordinal: usize) -> Result<()> {
        let member = self.members.get(ordinal).context("there is no server with this ordinal")?;
        let directory = member.directory.path();
        let token = wait_until("the sidecars' token", CONTROLLER_TIMEOUT, || self.namespace.sidecar_token())?;
        replace_token_file(directory, &token)?;
        fs::copy(self.ca_file()?, directory.join("ca.crt")).context("copying the cluster's CA certificate")?;
        let context = PodContext {
            pod: &member.name,
            namespace: &self.namespace.name,
            api_server_port: self.proxy.port(),
            dkron_port: member.dkron.address.port(),
            wrapper_port: member.wrapper.address.port(),
            directory,
        };
        let sidecar = Sidecar::start(&context)?;
        self.members[ordinal].sidecar = Some(sidecar);
        Ok(())
    }

    /// Writes a new token for the sidecars' ServiceAccount into `directory`. `flags` go to `kubectl create token`.
    pub fn write_token(&self, directory: &Path, flags: &[&str]) -> Result<()> {
        let arguments = [&["create", "token", SERVER_ACCOUNT, "--duration=1h"], flags].concat();
        replace_token_file(directory, self.namespace.run(&arguments)?.stdout.trim())
    }

    /// Counts the requests that all sidecars together have sent to the API server so far.
    pub fn request_counts(&self) -> Result<RequestCounts> {
        self.cluster.control_plane().audit().count_requests(&self.namespace.name, SERVER_ACCOUNT)
    }

    fn ca_file(&self) -> Result<String> {
        let config = self.namespace.kubectl.config()?;
        let ca_file = config["clusters"][0]["cluster"]["certificate-authority"].as_str().map(str::to_owned);
        ca_file.context("the kubeconfig has no CA file")
    }
}

/// The leader label that each pod should have while the server with this ordinal is the leader.
pub fn expected_labels(leader: Option<usize>) -> LabelsByPod {
    (0..SERVER_COUNT).map(|ordinal| (pod_name(ordinal), Some(leader == Some(ordinal)))).collect()
}

/// Replaces the file atomically, as the kubelet does, so that the sidecar never reads a partial token.
fn replace_token_file(directory: &Path, token: &str) -> Result<()> {
    let temp_file = directory.join("token.new");
    fs::write(&temp_file, token)
        .and_then(|()| fs::rename(&temp_file, directory.join("token")))
        .context("writing the ServiceAccount token")
}

fn pod_name(ordinal: usize) -> String {
    format!("dkron-{ordinal}")
}

/// Starts the mock dkron and the mock wrapper of one pod, but not its sidecar.
fn start_mocks(namespace: &str, ordinal: usize, leader: &Arc<Mutex<Option<usize>>>) -> Result<Server> {
    let (leader, known_leader) = (Arc::clone(leader), Arc::clone(leader));
    let dkron = MockServer::start((Ipv4Addr::LOCALHOST, 0), move |request: &Request| {
        let is_leader = *leader.lock().unwrap_or_else(PoisonError::into_inner) == Some(ordinal);
        match request.path() {
            "/debug/vars" => respond(200, format!("{{\n\"scheduler_started\": {}\n}}\n", u8::from(is_leader))),
            "/v1/jobs" | "/v1/busy" => respond(200, "[]"),
            _ if is_leader => respond(200, "\"I am a leader\""),
            _ => respond(404, "\"I am a follower\""),
        }
    })?;
    let notices = Arc::new(Mutex::new(Notices::new(namespace.into(), pod_name(ordinal).into(), clock::now().at)));
    let namespace = namespace.to_owned();
    // A sidecar whose wrapper knows no leader makes further requests, to renew the backup's heartbeat.
    let state = move || {
        let leader = *known_leader.lock().unwrap_or_else(PoisonError::into_inner);
        let leader = leader.map(|ordinal| json!({"name": pod_name(ordinal), "rpcAddr": "127.0.0.1:6868"}));
        json!({"namespace": namespace, "cluster": "dkron", "pod": pod_name(ordinal), "formed": true, "leader": leader})
    };
    let served_notices = Arc::clone(&notices);
    let wrapper = MockServer::start((Ipv4Addr::LOCALHOST, 0), move |request: &Request| match request.path() {
        STATE => respond(200, state().to_string()),
        NOTICES => match serde_json::to_string(&*served_notices.lock().unwrap_or_else(PoisonError::into_inner)) {
            Ok(text) => respond(200, text),
            Err(error) => respond(500, error.to_string()),
        },
        path if path.starts_with("/probe/") => respond(200, "the server is ready"),
        _ => respond(404, ""),
    })?;
    Ok(Server { name: pod_name(ordinal), directory: tempfile::tempdir()?, dkron, wrapper, notices, sidecar: None })
}
