//! The files, ports and environment of a pod in StatefulSet `a` of namespace `n`, with a fake dkron that records how it
//! is started.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;

use dkron_ha::common::clock;
use dkron_ha::common::protocol::desired::{DesiredPod, DesiredState};
use dkron_ha::common::protocol::desired_file::{boot_id, to_json};
use dkron_ha::common::protocol::state::PROTOCOL_VERSION;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::wait::eventually;

use crate::fakes::{FakeServer, free_port, write_recording_dkron};
use crate::wrapper::{RunningWrapper, WrapperCommand, write_executable};

/// The `--bind-addr` flag that the wrapper gives the server `a-0`.
pub const BIND_FLAG: &str = "--bind-addr=127.0.0.10:8946";

pub fn pod_ip(ordinal: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 10 + ordinal)
}

/// Returns a host name for `pod` that fails to resolve without any DNS query being sent, because one of its labels is
/// longer than DNS allows.
fn unresolvable_name(pod: &str) -> String {
    format!("{pod}.{}.n.svc.cluster.local.", "a".repeat(64))
}

/// Returns the `/v1/state` response of a wrapper that has an empty disk and is waiting to start dkron. The fields in
/// `overrides` replace those of the response.
pub fn peer_state(ordinal: u8, overrides: Value) -> Value {
    let pod = format!("a-{ordinal}");
    let mut state = json!({
        "protocol": PROTOCOL_VERSION, "version": "0.0.0", "namespace": "n", "cluster": "a", "pod": pod, "node": pod,
        "ip": pod_ip(ordinal), "phase": "waiting", "disk": "empty", "formed": false, "up": false,
    });
    let (Value::Object(fields), Value::Object(overrides)) = (&mut state, overrides) else {
        panic!("the overrides must be a JSON object")
    };
    fields.extend(overrides);
    state
}

/// Returns the `/v1/state` of a server that is the leader and the only voter.
pub fn leader_state(ordinal: u8) -> Value {
    let node = format!("a-{ordinal}");
    let address = format!("{}:6868", pod_ip(ordinal));
    let overrides = json!({
        "phase": "serving", "disk": "state", "formed": true, "up": true, "leads": true,
        "leader": {"name": node, "rpcAddr": address}, "raft": [{"id": node, "address": address, "voter": true}],
        "members": [{"name": node, "ip": pod_ip(ordinal), "status": "alive"}],
    });
    peer_state(ordinal, overrides)
}

/// How the wrapper started dkron.
pub struct RecordedLaunch {
    /// dkron's arguments, followed by its `DKRON_` variables as `NAME=VALUE`. The variables that every test pod
    /// has, `DKRON_NODE_NAME` and `DKRON_HA_*`, are left out.
    pub args_and_env: Vec<String>,
    pub wrapper_log: String,
}

impl RecordedLaunch {
    pub fn has_arg(&self, expected: &str) -> bool {
        self.args_and_env.iter().any(|arg| arg == expected)
    }
}

/// A pod whose wrapper has not been started yet. All its files are in one temporary directory.
pub struct TestPod {
    directory: TempDir,
    /// The wrapper's port in this pod and in its peers.
    pub wrapper_port: u16,
    /// The port of dkron's HTTP API in this pod and in its peers.
    pub dkron_port: u16,
    /// The command that the wrapper is asked to run.
    pub dkron_command: Vec<String>,
    ordinal: u8,
    /// A listener that occupies the wrapper's port on one address. The wrapper then cannot bind that port on all
    /// addresses, which leaves it free for fake peers. See [`Self::with_peers`].
    port_blocker: Option<TcpListener>,
}

impl TestPod {
    /// Creates pod `a-0`, which runs `dkron agent FLAGS`. Its wrapper binds its port on all addresses, so the test
    /// cannot start fake wrappers for other pods. Use `with_peers` for that.
    pub fn standalone(flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(directory.path().join("run")).expect("create the run directory");
        let dkron = write_recording_dkron(directory.path());
        let dkron = dkron.to_str().expect("a UTF-8 path");
        let dkron_command = [&[dkron, "agent"], flags].concat().into_iter().map(str::to_owned).collect();
        let wrapper_port = free_port();
        let dkron_port = free_port();
        let pod = Self { directory, wrapper_port, dkron_port, dkron_command, ordinal: 0, port_blocker: None };
        pod.set_raft_voters(&[]);
        pod
    }

    /// Creates pod `a-<ordinal>`, which runs `dkron agent FLAGS`, in a way that lets the test start fake wrappers for
    /// its peers.
    ///
    /// All wrappers of a cluster use the same port. The wrapper under test would bind that port on every address, which
    /// leaves no address for the fake peers. This function therefore binds the port first, at an address that no pod
    /// uses. The wrapper's own bind then fails, and it runs without its HTTP server.
    pub fn with_peers(ordinal: u8, flags: &[&str]) -> Self {
        let mut pod = Self::standalone(flags);
        let port_blocker = TcpListener::bind((Ipv4Addr::new(127, 0, 0, 99), 0)).expect("bind a port");
        pod.wrapper_port = port_blocker.local_addr().expect("a local address").port();
        pod.ordinal = ordinal;
        pod.port_blocker = Some(port_blocker);
        pod
    }

    /// Appends `--data-dir` to dkron's command.
    pub fn with_data_dir(mut self) -> Self {
        let flag = self.data_dir_flag();
        self.dkron_command.push(flag);
        self
    }

    /// Replaces the pod's command with a script file that runs `script` in the pod's directory. The script finds the
    /// fake dkron on its `PATH`.
    pub fn with_script(mut self, script: &str) -> Self {
        let path = self.path("start.sh");
        write_executable(&path, &format!("#!/bin/sh\ncd \"${{0%/*}}\" || exit 1\n{script}\n"), 0o755);
        self.dkron_command = vec![path.display().to_string()];
        self
    }

    /// Returns the wrapper's `PATH`, which has the fake dkron.
    pub fn search_path(&self) -> String {
        format!("{}:{}", self.directory.path().display(), std::env::var("PATH").unwrap_or_default())
    }

    pub fn data_dir_flag(&self) -> String {
        format!("--data-dir={}", self.path("data").display())
    }

    /// Returns the flag that points dkron at the configuration file that the wrapper writes.
    pub fn config_flag(&self) -> String {
        format!("--config={}", self.path("run/dkron.yaml").display())
    }

    /// Returns a path in the pod's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Makes the data directory look as if dkron had run here before.
    pub fn create_raft_state(&self) {
        fs::create_dir_all(self.path("data/raft")).expect("create the Raft directory");
        fs::write(self.path("data/raft/raft.db"), "").expect("write raft.db");
    }

    /// Writes the marker file that the wrapper of `a-0` leaves next to the Raft state of a single server.
    pub fn create_marker_file(&self) {
        let marker = json!({
            "namespace": "n", "cluster": "a", "setUid": "s", "former": [],
            "members": [{"id": "a-0", "address": "127.0.0.10:6868", "voter": true}],
        });
        fs::write(self.path("data/dkron-ha.json"), marker.to_string()).expect("write the marker file");
    }

    /// Sets the ordinals of the servers that `dkron raft list-peers` prints.
    pub fn set_raft_voters(&self, voters: &[u8]) {
        let row = |ordinal: &u8| format!("a-{ordinal}  a-{ordinal}  {}:6868  follower  true\n", pod_ip(*ordinal));
        let table = format!("Node  ID  Address  State  Voter\n{}", voters.iter().map(row).collect::<String>());
        fs::write(self.path("raft"), table).expect("write the Raft configuration");
    }

    /// Writes `desired.json`, the file in which the sidecar tells the wrapper about the StatefulSet and its pods.
    /// `ordinals` are the pods that exist.
    pub fn set_desired_state(&self, replicas: u32, ordinals: &[u8]) {
        self.write_desired_file(replicas, ordinals, false);
    }

    /// Like [`Self::set_desired_state`], for a StatefulSet with the pod management policy `OrderedReady`.
    pub fn set_ordered_ready_state(&self, replicas: u32, ordinals: &[u8]) {
        self.write_desired_file(replicas, ordinals, true);
    }

    fn write_desired_file(&self, replicas: u32, ordinals: &[u8], ordered_ready: bool) {
        let desired_pod = |ordinal: &u8| DesiredPod {
            name: format!("a-{ordinal}").into(),
            uid: "u".into(),
            ip: Some(pod_ip(*ordinal).into()),
            deleting: false,
            formed: false,
        };
        let desired = DesiredState {
            replicas,
            ordinals_start: 0,
            set_uid: "s".into(),
            set_deleting: false,
            ordered_ready,
            backup_off: false,
            grace_seconds: None,
            pods: ordinals.iter().map(desired_pod).collect(),
        };
        let text = to_json(&desired, &boot_id().expect("the boot ID"), clock::now().at).expect("serializable state");
        let temp_path = self.path("desired.json.new");
        fs::write(&temp_path, text).expect("write desired.json.new");
        fs::rename(temp_path, self.path("desired.json")).expect("replace desired.json");
    }

    /// Starts a fake wrapper at the IP of the peer with this ordinal.
    pub fn start_peer(&self, ordinal: u8, state: &Value) -> FakeServer {
        assert!(self.port_blocker.is_some(), "use `TestPod::with_peers`, or the wrapper will need the peer's port");
        FakeServer::wrapper(pod_ip(ordinal), self.wrapper_port, state)
    }

    /// Returns the wrapper's command for a server in a cluster that starts with these ordinals.
    ///
    /// The peers' names do not resolve, so the wrapper only learns their IPs from [`Self::set_desired_state`].
    pub fn wrapper_command(&self, ordinals: &[u8]) -> WrapperCommand {
        let peers: Vec<_> = ordinals.iter().map(|ordinal| unresolvable_name(&format!("a-{ordinal}"))).collect();
        self.wrapper_command_without_peers("server")
            .env("DKRON_HA_PEERS", peers.join(","))
            .env("INITIAL_CLUSTER_SIZE", peers.len().to_string())
    }

    /// Returns the wrapper's command for a pod that the webhook has given this role, and no list of servers.
    pub fn wrapper_command_without_peers(&self, role: &str) -> WrapperCommand {
        let dkron_command: Vec<&str> = self.dkron_command.iter().map(String::as_str).collect();
        let pod_name = format!("a-{}", self.ordinal);
        WrapperCommand::run(&dkron_command)
            .env("PATH", self.search_path())
            .env("DKRON_HA_ROLE", role)
            .env("DKRON_HA_CLUSTER", "a")
            .env("HTTPS_PROXY", "http://127.0.0.1:9")
            .env("NO_PROXY", "*")
            .env("STATEFULSET_NAMESPACE", "n")
            .env("POD_NAME", &pod_name)
            // dkron's default node name is the hostname, which only in a real pod is the pod's name.
            .env("DKRON_NODE_NAME", &pod_name)
            .env("POD_IP", pod_ip(self.ordinal).to_string())
            .env("DKRON_HA_RUN", self.path("run"))
            .env("DKRON_HA_DESIRED", self.path("desired.json"))
            .env("DKRON_HA_DKRON_PORT", self.dkron_port.to_string())
            .env("DKRON_HA_WRAPPER_PORT", self.wrapper_port.to_string())
    }

    pub fn has_dkron_started(&self) -> bool {
        self.path("launch").exists()
    }

    pub fn wait_for_dkron_start(&self) {
        eventually("dkron to start", || self.has_dkron_started());
    }

    /// Deletes the record of dkron's last start, so that the next start can be detected.
    pub fn clear_launch_record(&self) {
        fs::remove_file(self.path("launch")).expect("remove the launch record");
    }

    /// Waits for dkron to start, stops the wrapper with SIGTERM, and returns how dkron was started.
    pub fn capture_launch(&self, wrapper: RunningWrapper) -> RecordedLaunch {
        self.wait_for_dkron_start();
        wrapper.signal(Signal::TERM);
        let output = wrapper.wait();
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        self.take_launch_record(output.stderr)
    }

    /// Like [`Self::capture_launch`], but kills the wrapper. A server would delay a graceful shutdown for its peers.
    pub fn capture_launch_and_kill(&self, wrapper: RunningWrapper) -> RecordedLaunch {
        self.wait_for_dkron_start();
        let wrapper_log = wrapper.read("stderr");
        drop(wrapper);
        self.take_launch_record(wrapper_log)
    }

    fn take_launch_record(&self, wrapper_log: String) -> RecordedLaunch {
        let record = fs::read_to_string(self.path("launch")).expect("read the launch record");
        let is_common = |line: &str| line.starts_with("DKRON_HA_") || line.starts_with("DKRON_NODE_NAME=");
        let args_and_env = record.lines().filter(|line| !is_common(line)).map(str::to_owned).collect();
        self.clear_launch_record();
        RecordedLaunch { args_and_env, wrapper_log }
    }

    /// Returns the arguments of every `dkron raft` call so far, one call per line.
    pub fn raft_calls(&self) -> String {
        fs::read_to_string(self.path("raft-calls")).unwrap_or_default()
    }
}
