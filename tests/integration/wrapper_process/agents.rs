//! Tests the wrapper of a dkron agent. The wrapper asks the servers whether they see the agent as a Serf member. If
//! they do not, and no job is running on the agent, it restarts dkron.

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use dkron_ha::common::names::join_probe;
use dkron_ha::common::protocol::runs::RunActivity;
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;
use test_support::wait::{eventually, wait_until_with};

use crate::fakes::{FakeServer, free_port, write_fake_dkron};
use crate::wrapper::{RunningWrapper, WrapperCommand, wrapper_path};

const AGENT_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 30);
const SERVER_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 31);

/// The agent's node name. The wrapper delays a restart of dkron by a jitter that it derives from the node name, and
/// this name gives almost no jitter.
const NODE_NAME: &str = "w-34";

/// A `--retry-join` value that uses Kubernetes discovery, and so gives the wrapper no server address.
const DISCOVERY_JOIN: &str = "provider=k8s label_selector=a=b";

/// A fake dkron that logs each start and each SIGTERM in the file `events`.
///
/// If the FIFO `job` exists, a child process that stands in for a dkron plugin runs a job that blocks on the FIFO.
/// After SIGTERM, the fake dkron waits for that job before it exits.
const DKRON_SCRIPT: &str = r#"cd "${0%/*}" || exit 1
[ "$1" = agent ] || exit 0
sh -c 'if [ -e job ]; then cat job; fi; exec sleep 600' & plugin=$!
trap 'echo term >> events; while [ -e job ]; do sleep 0.1; done; kill $plugin; exit 0' TERM
echo start >> events
while :; do wait; done
"#;

// The contents of the fake dkron's log file `events` after its first start, after SIGTERM, and after its restart.
const STARTED: &str = "start\n";
const SIGNALLED: &str = "start\nterm\n";
const RESTARTED: &str = "start\nterm\nstart\n";

/// The files and ports of one agent.
struct TestAgent {
    directory: TempDir,
    wrapper_port: u16,
    serf_port: u16,
    rpc_port: u16,
}

impl TestAgent {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        write_fake_dkron(directory.path(), DKRON_SCRIPT);
        Self { directory, wrapper_port: free_port(), serf_port: free_port(), rpc_port: free_port() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Makes the fake dkron run a job that lasts until [`Self::finish_job`] is called.
    fn with_running_job(self) -> Self {
        assert!(Command::new("mkfifo").arg(self.path("job")).status().expect("run mkfifo").success());
        self
    }

    fn finish_job(&self) {
        // The fake job blocks on reading the FIFO. Opening and closing the FIFO gives it an end of file, so it exits.
        fs::OpenOptions::new().write(true).open(self.path("job")).expect("open the job's FIFO");
        fs::remove_file(self.path("job")).expect("remove the job's FIFO");
    }

    /// Starts a fake wrapper for the server that this agent joins.
    fn start_server(&self) -> FakeServer {
        FakeServer::wrapper(SERVER_IP, self.wrapper_port, &json!({}))
    }

    fn start(&self) -> RunningWrapper {
        self.start_with(self.wrapper_command(&SERVER_IP.to_string()))
    }

    /// Starts the wrapper, and waits for dkron to start.
    fn start_with(&self, command: WrapperCommand) -> RunningWrapper {
        let wrapper = command.spawn();
        eventually("dkron to start", || self.events() == STARTED);
        wrapper
    }

    fn wrapper_command(&self, retry_join: &str) -> WrapperCommand {
        WrapperCommand::run(&[
            self.path("dkron").to_str().expect("a UTF-8 path"),
            "agent",
            &format!("--node-name={NODE_NAME}"),
            &format!("--bind-addr={AGENT_IP}:{}", self.serf_port),
            &format!("--rpc-port={}", self.rpc_port),
            &format!("--retry-join={retry_join}"),
        ])
        .env("DKRON_HA_ROLE", "agent")
        .env("POD_IP", AGENT_IP.to_string())
        .env("DKRON_HA_WRAPPER_PORT", self.wrapper_port.to_string())
        .env("DKRON_HA_DKRON_PORT", free_port().to_string())
        // The fake server's wrapper needs the same port on this machine.
        .env("DKRON_HA_REPORT_RUNS", "false")
    }

    fn events(&self) -> String {
        fs::read_to_string(self.path("events")).unwrap_or_default()
    }
}

/// Sets the Serf status that `server`, a fake of a dkron server's wrapper, reports for the agent under test.
fn set_agent_status(server: &FakeServer, status: &str) {
    let member = json!({"name": NODE_NAME, "ip": AGENT_IP, "status": status});
    let report = json!({"namespace": "n", "cluster": "a", "led": true, "member": member});
    server.set_only_route("/v1/member/w-34", &report);
}

/// Waits until `condition` holds, with a timeout that is long enough for the wrapper to decide whether to restart
/// dkron.
fn wait_for_restart_decision(description: &str, mut condition: impl FnMut() -> bool) {
    wait_until_with(
        description,
        Duration::from_secs(150),
        Duration::from_millis(100),
        || Ok(condition().then_some(())),
    )
    .expect("the wait ends");
}

#[test]
#[ignore = "slow"]
fn slow_restarts_a_lost_agent_only_when_no_job_is_running() {
    let idle = TestAgent::new();
    let with_job_process = TestAgent::new().with_running_job();
    let with_job_connection = TestAgent::new();
    // Imitate a running job with an open connection to the agent's RPC port. A real server stays connected to that port
    // for as long as a job that it dispatched is running.
    let rpc_address = (AGENT_IP, with_job_connection.rpc_port);
    let rpc_listener = TcpListener::bind(rpc_address).expect("bind the RPC port");
    let _server_side = TcpStream::connect(rpc_address).expect("connect to the RPC port");
    let _agent_side = rpc_listener.accept().expect("accept the connection");
    // An agent counts as having joined only once its RPC port is open.
    let _idle_rpc_listener = TcpListener::bind((AGENT_IP, idle.rpc_port)).expect("bind the RPC port");

    let agents = [&idle, &with_job_process, &with_job_connection];
    let servers = agents.map(TestAgent::start_server);
    let set_all_statuses = |status| {
        for server in &servers {
            set_agent_status(server, status);
        }
    };
    set_all_statuses("alive");
    let wrappers = agents.map(TestAgent::start);
    for wrapper in &wrappers {
        wrapper.wait_for_text("stderr", "the servers see this agent\n");
    }
    let [idle_wrapper, busy_wrappers @ ..] = &wrappers;

    set_all_statuses("failed");
    let failed_at = Instant::now();
    wait_for_restart_decision("the idle agent to restart", || idle.events() == RESTARTED);
    assert!(failed_at.elapsed() > Duration::from_secs(15), "restarted after only {:?}", failed_at.elapsed());
    let log = idle_wrapper.read("stderr");
    assert!(log.contains("no job is running: restarting dkron to rejoin\n"), "{log}");
    for wrapper in busy_wrappers {
        wait_for_restart_decision("a busy agent to postpone its restart", || {
            wrapper.read("stderr").contains("when its jobs have finished (1 running)")
        });
    }
    assert_eq!(with_job_process.events(), STARTED);
    assert_eq!(with_job_connection.events(), STARTED);

    with_job_process.finish_job();
    wait_for_restart_decision("a restart after the job has finished", || with_job_process.events() == RESTARTED);
    assert_eq!(with_job_connection.events(), STARTED);

    set_agent_status(&servers[0], "alive");
    idle_wrapper.wait_for_text("stderr", "the servers see this agent again, after ");
}

#[test]
fn forwards_sigterm_once_and_lets_dkron_finish_its_job() {
    let agent = TestAgent::new().with_running_job();
    let wrapper = agent.start();
    wrapper.signal(Signal::TERM);
    eventually("dkron to receive SIGTERM", || agent.events() == SIGNALLED);
    wrapper.signal(Signal::TERM);
    thread::sleep(Duration::from_millis(300));
    agent.finish_job();
    let output = wrapper.wait();
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    assert_eq!(agent.events(), SIGNALLED, "a second SIGTERM would change dkron's exit code");
}

#[test]
fn polls_the_injected_server_address_when_the_join_flag_names_no_host() {
    let agent = TestAgent::new();
    let server = agent.start_server();
    set_agent_status(&server, "alive");
    let start_in_cluster = |cluster: &str| {
        let command = agent
            .wrapper_command(DISCOVERY_JOIN)
            .env("STATEFULSET_NAMESPACE", "n")
            .env("DKRON_HA_CLUSTER", cluster)
            .env("DKRON_HA_SERVERS", SERVER_IP.to_string());
        agent.start_with(command)
    };
    let wrapper = start_in_cluster("a");
    wrapper.wait_for_text("stderr", "the servers see this agent\n");
    drop(wrapper);

    fs::remove_file(agent.path("events")).expect("remove the events file");
    let connections_before = server.connection_count();
    let wrapper = start_in_cluster("b");
    eventually("the wrapper to poll the server", || server.connection_count() > connections_before + 2);
    let log = wrapper.read("stderr");
    assert!(!log.contains("the servers see"), "a server of another cluster must be ignored: {log}");
}

#[test]
fn reports_runs_unless_it_must_leave_its_port_free() {
    let agent = TestAgent::new();
    let wrapper = agent.start();
    assert!(TcpStream::connect((AGENT_IP, agent.wrapper_port)).is_err());
    drop(wrapper);

    let agent = TestAgent::new();
    let _wrapper = agent.start_with(agent.wrapper_command(DISCOVERY_JOIN).env("DKRON_HA_REPORT_RUNS", "true"));
    eventually("the wrapper to report the fake dkron's child process", || {
        let mut response = ureq::get(format!("http://{AGENT_IP}:{}/v1/runs/any", agent.wrapper_port))
            .config()
            .proxy(None)
            .build()
            .call()
            .expect("a response");
        let body = response.body_mut().read_to_string().expect("a body");
        let activity: RunActivity = serde_json::from_str(&body).expect("a valid report");
        activity.node.as_deref() == Some(NODE_NAME) && activity.since.is_some() && !activity.processes.is_empty()
    });
}

#[test]
#[ignore = "slow"]
fn slow_logs_that_it_knows_no_server_to_poll() {
    let agent = TestAgent::new();
    let wrapper = agent.start_with(agent.wrapper_command(DISCOVERY_JOIN));
    wait_for_restart_decision("the warning", || wrapper.read("stderr").contains("DKHA-312"));
    wrapper.signal(Signal::INT);
    let output = wrapper.wait();
    assert_eq!(output.code, Some(0), "{}", output.stderr);
}

/// A Deployment must finish, and an application beside dkron must become ready, even while the servers are down.
#[test]
#[ignore = "slow"]
fn slow_the_join_probe_succeeds_without_servers_and_waits_only_once() {
    let run_dir = tempfile::tempdir().expect("a temporary directory");
    let probe = || {
        let started = Instant::now();
        let output = Command::new(wrapper_path()).args(join_probe::ARGS).env("DKRON_HA_RUN", run_dir.path()).output();
        assert!(output.expect("run the probe").status.success());
        started.elapsed()
    };
    let max_wait = Duration::from_secs(join_probe::MAX_WAIT_SECONDS);
    assert!(probe() >= max_wait);
    assert!(probe() < max_wait);
}
