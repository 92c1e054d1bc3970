//! Starts dkron processes for a conformance check, and queries them.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;
use test_support::http::Response;
use test_support::wait::wait_until_with;
use test_support::{http, time_limits};

use super::subject::Subject;

/// The loopback addresses and the temporary directory of one check.
pub struct TestEnv<'a> {
    pub subject: &'a Subject,
    directory: TempDir,
    /// dkron's `TMPDIR`. It is not below `directory`, because the path of a Unix socket is limited to 107 bytes.
    temp_dir: TempDir,
    network: u32,
}

impl<'a> TestEnv<'a> {
    pub fn new(subject: &'a Subject) -> Self {
        static NEXT_NETWORK: AtomicU32 = AtomicU32::new(1);
        let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory below target/tmp");
        let temp_dir = TempDir::new().expect("a temporary directory");
        Self { subject, directory, temp_dir, network: NEXT_NETWORK.fetch_add(1, Ordering::SeqCst) }
    }

    /// The loopback address that ends in `host`. Its subnet is derived from the process ID and a counter, so that
    /// checks can run in parallel.
    pub fn address(&self, host: u8) -> String {
        format!("127.{}.{}.{host}", 64 + std::process::id() % 128, self.network % 250 + 1)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The directory in which dkron and its plugins create their sockets.
    pub fn temp_dir(&self) -> &Path {
        self.temp_dir.path()
    }

    /// Writes a file in the check's directory, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).expect("a file in the check's directory");
        self.path(name).display().to_string()
    }

    /// Starts the node `dkron-<number>` with the data directory `data-<number>`, at the loopback address whose last
    /// octet is `host`.
    pub fn start(&self, number: u8, host: u8, args: &[&str]) -> Node {
        self.start_with(number, host, args, &[])
    }

    pub fn start_with(&self, number: u8, host: u8, args: &[&str], variables: &[(&str, &str)]) -> Node {
        let mut command = self.subject.command();
        command.envs(variables.iter().copied());
        self.start_command(command, number, host, args)
    }

    /// Starts a node like `start`, by appending dkron's arguments to `command`.
    pub fn start_command(&self, mut command: Command, number: u8, host: u8, args: &[&str]) -> Node {
        let address = self.address(host);
        let log = self.path(&format!("log-{number}-{host}"));
        let file = File::options().create(true).append(true).open(&log).expect("a log file");
        command.args(["agent", "--node-name", &format!("dkron-{number}"), "--disable-usage-stats"]);
        command.args(["--bind-addr", &format!("{address}:8946"), "--advertise-addr", &format!("{address}:8946")]);
        command.args(["--http-addr", &format!("{address}:8080")]);
        command.arg("--data-dir").arg(self.path(&format!("data-{number}")));
        command.env("TMPDIR", self.temp_dir());
        if command.get_envs().all(|(name, _)| name != "TZ") {
            command.env("TZ", "UTC");
        }
        command.args(args).current_dir(self.directory.path());
        command.stdin(Stdio::null()).stdout(file.try_clone().expect("a second handle")).stderr(file);
        let child = command.process_group(0).spawn().expect("the program starts");
        Node { child, name: format!("dkron-{number}"), address, log }
    }

    /// Starts a server with a `--retry-join` flag for each of `join_hosts`.
    pub fn start_server(&self, number: u8, host: u8, join_hosts: &[u8], args: &[&str]) -> Node {
        let join: Vec<String> =
            join_hosts.iter().map(|join_host| format!("--retry-join={}", self.address(*join_host))).collect();
        let mut all_args = vec!["--server", "--retry-interval", "1s"];
        all_args.extend(join.iter().map(String::as_str));
        all_args.extend(args);
        self.start(number, host, &all_args)
    }
}

/// A running dkron. Dropping it kills its process group, including plugins and jobs.
pub struct Node {
    child: Child,
    pub name: String,
    pub address: String,
    log: PathBuf,
}

impl Node {
    pub fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.child.id()).expect("a process id"))
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub fn signal(&self, signal: Signal) {
        let _ = kill(self.pid(), signal);
    }

    /// Returns the exit code, or 128 plus the signal number. Returns `None` if dkron is still running after `timeout`.
    pub fn wait_for_exit(&mut self, timeout: Duration) -> Option<i32> {
        let status = poll(timeout, || self.child.try_wait().ok().flatten())?;
        Some(status.code().unwrap_or(128 + status.signal().unwrap_or(0)))
    }

    /// Whether dkron is still running after `period`.
    pub fn keeps_running(&mut self, period: Duration) -> bool {
        watch(period, || self.child.try_wait().ok().flatten()).is_none()
    }

    /// Sends SIGKILL, so that dkron cannot leave the cluster gracefully.
    pub fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        let _ = self.child.wait();
    }

    pub fn get(&self, path: &str) -> Option<Response> {
        self.request("GET", path, "")
    }

    pub fn post(&self, path: &str, body: &str) -> Option<Response> {
        self.request("POST", path, body)
    }

    /// Returns `None` if there is no complete response.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Option<Response> {
        let address: SocketAddr = format!("{}:8080", self.address).parse().ok()?;
        http::request(address, method, path, Some(body), seconds(30)).ok()
    }

    pub fn rpc_address(&self) -> String {
        format!("{}:6868", self.address)
    }

    pub fn is_listening(&self, port: u16) -> bool {
        let address: SocketAddr = format!("{}:{port}", self.address).parse().expect("an address");
        TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok()
    }

    /// Whether `/v1/isleader` returns 200.
    pub fn is_leader(&self) -> bool {
        self.get("/v1/isleader").is_some_and(|response| response.status == 200)
    }

    /// Returns whether the HTTP API responds within `timeout`, with any status.
    pub fn wait_for_http(&self, timeout: Duration) -> bool {
        poll(timeout, || self.get("/health").map(drop)).is_some()
    }

    /// Returns whether the node sends its RPC tags to the other members within `timeout`. It serves HTTP before that.
    ///
    /// Wait for this before you start the next server of a new cluster. dkron bootstraps only on a join event, and Serf
    /// merges a join and a change of tags into one update event. If that happens for every server, none bootstraps.
    pub fn wait_for_tags(&self, timeout: Duration) -> bool {
        poll(timeout, || self.log().contains("agent: Listen for events").then_some(())).is_some()
    }

    /// The leader's name according to this node. A member without an RPC address does not count, because dkron 4 can
    /// report a starting member as the leader when there is none.
    pub fn leader(&self) -> Option<String> {
        let response = self.get("/v1/leader").filter(|response| response.status == 200)?.json_or_null();
        let has_rpc_address = response["Tags"]["rpc_addr"].as_str().is_some_and(|address| !address.is_empty());
        response["Name"].as_str().filter(|_| has_rpc_address).map(str::to_owned)
    }

    /// This node's `/v1/members` entry for `name`, or null.
    pub fn member(&self, name: &str) -> Value {
        let members = self.get("/v1/members").map(|response| response.json_or_null()).unwrap_or_default();
        members.as_array().into_iter().flatten().find(|member| member["Name"] == name).cloned().unwrap_or_default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = killpg(self.pid(), Signal::SIGKILL);
        let _ = self.child.wait();
    }
}

/// Waits for something that dkron does within `limit` on an idle machine.
pub fn poll<T>(limit: Duration, attempt: impl FnMut() -> Option<T>) -> Option<T> {
    watch(time_limits::timeout(limit), attempt)
}

/// Calls `attempt` for exactly `period`, or until it returns a value. This is for what may, or must, not happen.
pub fn watch<T>(period: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    wait_until_with("dkron", period, Duration::from_millis(50), || Ok(attempt())).ok()
}

pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
