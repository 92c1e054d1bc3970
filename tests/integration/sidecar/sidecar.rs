//! Runs the sidecar of pod `dkron-0` in namespace `jobs` as a Tokio task.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use dkron_ha::dkron::direct::DkronApi;
use dkron_ha::sidecar::{SidecarConfig, SidecarError, Timing, run};
use test_support::wait::asynchronous::{DEFAULT_TIMEOUT, wait_until};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::net::free_port;

/// Short enough for a test to wait for it, and much longer than a mock takes to respond.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns sidecar intervals that are much shorter than the defaults, to keep the tests fast. The timeouts are so long
/// that no request reaches them, even on a busy machine.
pub fn fast_timing() -> Timing {
    Timing {
        leader_poll_interval: Duration::from_millis(50),
        local_request_timeout: DEFAULT_TIMEOUT,
        api_timeout: DEFAULT_TIMEOUT,
        retry_delay: Duration::from_millis(100),
        resync_interval: Duration::from_secs(2),
        stale_label_delay: Duration::from_millis(200),
        notice_poll_interval: Duration::from_millis(20),
        log_replay_delay: Duration::from_millis(100),
        backup_retry_delay: Duration::from_millis(100),
        job_poll_interval: Duration::from_millis(50),
        backup_poll_interval: Duration::from_millis(50),
        backup_failure_delay: Duration::from_millis(300),
        last_backup_timeout: DEFAULT_TIMEOUT,
        stop_notice_delay: DEFAULT_TIMEOUT,
        scheduler_poll_interval: Duration::from_millis(50),
        heartbeat_interval: Duration::from_millis(200),
        findings_interval: Duration::from_millis(200),
        audit_interval: Duration::from_millis(50),
        unfinished_poll_interval: Duration::from_millis(50),
        blocked_delay: Duration::from_millis(200),
        // Do not let the sidecar wait for the wrapper to exit during shutdown, because a fake wrapper never exits.
        wrapper_exit_timeout: Duration::ZERO,
        label_reset_timeout: Timing::default().label_reset_timeout,
    }
}

/// Gives the sidecar the chance to do what a test forbids. `at_least` covers the sidecar's own delays. On a busy machine it
/// may not have run in that time, so `count_polls` must also have grown.
pub async fn wait_for_more_polls(at_least: Duration, count_polls: impl Fn() -> usize) {
    let end = Instant::now() + at_least;
    let enough = count_polls() + 6;
    wait_until("several more polls", || count_polls() >= enough && Instant::now() >= end).await;
}

/// Like [`fast_timing`], for tests in which a neighbour hangs.
pub fn impatient_timing() -> Timing {
    Timing { local_request_timeout: SHORT_TIMEOUT, api_timeout: SHORT_TIMEOUT, ..fast_timing() }
}

/// Returns a configuration with [`fast_timing`] and a free port, for a dkron that needs neither TLS nor credentials.
/// The sidecar creates `desired.json` and its socket in `directory`.
pub async fn test_config(
    dkron_port: u16,
    wrapper_port: u16,
    api_server: SocketAddr,
    directory: &Path,
) -> SidecarConfig {
    SidecarConfig {
        pod: "dkron-0".into(),
        namespace: "jobs".into(),
        dkron: DkronApi::plain_http(dkron_port),
        wrapper_port,
        port: free_port(),
        desired_file: directory.join("desired.json"),
        proxy_socket: directory.join("dkron.sock"),
        kube_config: kube::Config::new(format!("http://{api_server}").parse().expect("a valid URL")),
        timing: fast_timing(),
    }
}

/// Like [`test_config`], for tests that do not use the sidecar's files. The directory for those files does not exist.
pub async fn config_without_files(dkron: SocketAddr, wrapper: SocketAddr, api_server: SocketAddr) -> SidecarConfig {
    let missing_directory = std::env::temp_dir().join("dkron-ha-sidecar-tests/missing");
    test_config(dkron.port(), wrapper.port(), api_server, &missing_directory).await
}

/// A running sidecar. Dropping it makes it shut down.
pub struct TestSidecar {
    /// The port for the readiness probe and metrics.
    pub port: u16,
    stop_sender: oneshot::Sender<()>,
    task: JoinHandle<Result<(), SidecarError>>,
}

impl TestSidecar {
    /// Starts a sidecar with [`config_without_files`] and the given timing.
    #[allow(clippy::large_types_passed_by_value, reason = "the value is stored")]
    pub async fn start(dkron: SocketAddr, wrapper: SocketAddr, api_server: SocketAddr, timing: Timing) -> Self {
        let mut config = config_without_files(dkron, wrapper, api_server).await;
        config.timing = timing;
        Self::with_config(config)
    }

    pub fn with_config(config: SidecarConfig) -> Self {
        let port = config.port;
        let (stop_sender, stop_receiver) = oneshot::channel();
        let task = tokio::spawn(run(config, async {
            // Stop the sidecar even if receiving the stop signal fails, which means that the test ended early and
            // dropped the sender.
            let _ = stop_receiver.await;
        }));
        Self { port, stop_sender, task }
    }

    /// Stops the sidecar as SIGTERM would, and returns how long its shutdown took.
    pub async fn stop(self) -> Duration {
        let requested_at = Instant::now();
        self.stop_sender.send(()).expect("the sidecar is still running");
        let joined = timeout(DEFAULT_TIMEOUT, self.task).await.expect("the sidecar stops before the timeout");
        joined.expect("the sidecar does not panic").expect("the sidecar returns no error");
        requested_at.elapsed()
    }
}
