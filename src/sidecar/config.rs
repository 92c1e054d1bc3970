//! The sidecar's settings, which come from environment variables, and its intervals and timeouts.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kube::config::KubeconfigError;

use super::api_server;
use crate::common::names::{env, path, port};
use crate::dkron::direct::{DEFAULT_SERVER_NAME, DkronApi};

#[derive(Clone)]
pub struct SidecarConfig {
    /// The name of the pod that the sidecar runs in.
    pub pod: String,
    pub namespace: String,
    pub dkron: DkronApi,
    /// The wrapper's HTTP port. The sidecar reaches it on the loopback interface, which a pod's containers share.
    pub wrapper_port: u16,
    /// The sidecar's own port, for the readiness probe and metrics.
    pub port: u16,
    /// The path of `desired.json`, the file in which the sidecar passes the state of the StatefulSet and its pods to
    /// the wrapper.
    pub desired_file: PathBuf,
    /// The path of the Unix socket on which the sidecar proxies the wrapper's requests to dkron. The socket only exists
    /// if dkron needs TLS or credentials.
    pub proxy_socket: PathBuf,
    pub kube_config: kube::Config,
    pub timing: Timing,
}

/// Each dkron job lengthens the interval between two reads of the job list by this much. Long lists are therefore read
/// less often: one with 10,000 jobs, once a minute.
const POLL_DELAY_PER_JOB: Duration = Duration::from_micros(4500);

/// The same for the reads of the job backup. With 1,000 jobs, a change is noticed within 8 s.
const BACKUP_DELAY_PER_JOB: Duration = Duration::from_millis(3);

/// The same for the checks of the scheduler, because dkron's answer lists all jobs.
const SCHEDULER_POLL_DELAY_PER_JOB: Duration = Duration::from_millis(1);

/// The sidecar's intervals and timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How often dkron is asked whether it is the leader.
    pub leader_poll_interval: Duration,
    /// The timeout of one request to dkron or the wrapper.
    pub local_request_timeout: Duration,
    /// The timeout for calls to the Kubernetes API server. It applies to patching one pod, publishing one Event, or one
    /// complete read of the StatefulSet and its pods.
    pub api_timeout: Duration,
    /// The delay before a retry, after a failure to patch a pod, to read the StatefulSet and its pods, or to bind a
    /// listening socket.
    pub retry_delay: Duration,
    /// How often the StatefulSet and its pods are read while nothing changes. After each read the sidecar rewrites
    /// `desired.json`, which the wrapper stops trusting once it is 30 s old.
    pub resync_interval: Duration,
    /// How long this pod's dkron must have been the leader before the sidecar sets the leader label to `"false"` on
    /// other pods that still have `"true"`.
    pub stale_label_delay: Duration,
    /// How often the wrapper is polled for notices, the messages that the sidecar publishes as Kubernetes Events.
    pub notice_poll_interval: Duration,
    /// How long a new leader is given to replay its Raft log, if its dkron does not say when the scheduler has started.
    pub log_replay_delay: Duration,
    /// The delay before a retry, after a transient failure of a backup or restore.
    pub backup_retry_delay: Duration,
    /// The base interval at which the job list is read for the job monitor. See [`Self::job_list_interval`].
    pub job_poll_interval: Duration,
    /// The base interval at which the job list is compared with the backup. See [`Self::backup_interval`].
    pub backup_poll_interval: Duration,
    /// How long a transient backup failure may last before it is reported in a warning Event.
    pub backup_failure_delay: Duration,
    /// How long the last backup before a stop may take.
    pub last_backup_timeout: Duration,
    /// How long Kubernetes may take to show that the servers have stopped.
    pub stop_notice_delay: Duration,
    /// The base interval at which the leader's dkron is asked whether its scheduler is running.
    pub scheduler_poll_interval: Duration,
    /// The minimum time between two records in the Lease that the scheduler is running.
    pub heartbeat_interval: Duration,
    /// How long after the start of the scheduler the audit of runs begins, and the longest time between two of its steps.
    pub audit_interval: Duration,
    /// How often the sidecar checks whether the run behind an unfinished execution has ended.
    pub unfinished_poll_interval: Duration,
    /// How long an unfinished execution must have been neither running nor closed before its job counts as blocked.
    pub blocked_delay: Duration,
    /// How often the leader's sidecar derives the cluster's findings.
    pub findings_interval: Duration,
    /// At shutdown, how long the sidecar keeps trying to set this pod's leader label to `"false"` before it exits.
    pub label_reset_timeout: Duration,
    /// How long the sidecar waits after SIGTERM for the wrapper to exit. The kubelet normally sends SIGKILL sooner.
    pub wrapper_exit_timeout: Duration,
}

impl Timing {
    /// The interval at which a list of this many jobs is read from dkron.
    pub fn job_list_interval(&self, jobs: usize) -> Duration {
        self.job_poll_interval + POLL_DELAY_PER_JOB * u32::try_from(jobs).unwrap_or(u32::MAX)
    }

    /// The interval at which a list of this many jobs is compared with the backup.
    pub fn backup_interval(&self, jobs: usize) -> Duration {
        self.backup_poll_interval + BACKUP_DELAY_PER_JOB * u32::try_from(jobs).unwrap_or(u32::MAX)
    }

    /// The interval at which a dkron with this many jobs is asked whether its scheduler is running.
    pub fn scheduler_interval(&self, jobs: usize) -> Duration {
        self.scheduler_poll_interval + SCHEDULER_POLL_DELAY_PER_JOB * u32::try_from(jobs).unwrap_or(u32::MAX)
    }

    /// The longest time between two heartbeats of a scheduler. Each follows a check of the scheduler.
    pub fn longest_heartbeat_interval(&self, jobs: usize) -> Duration {
        self.heartbeat_interval + self.scheduler_interval(jobs) + 3 * self.leader_poll_interval
    }

    /// How long after a check of the backup the servers may be seen to stop, without a restore becoming suspicious.
    pub fn backup_heartbeat_lifetime(&self, jobs: usize) -> Duration {
        self.backup_interval(jobs) + self.longest_heartbeat_interval(jobs) + self.stop_notice_delay
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            leader_poll_interval: Duration::from_millis(500),
            local_request_timeout: Duration::from_secs(1),
            api_timeout: Duration::from_secs(3),
            retry_delay: Duration::from_secs(1),
            resync_interval: Duration::from_secs(13),
            stale_label_delay: Duration::from_secs(1),
            notice_poll_interval: Duration::from_secs(2),
            log_replay_delay: Duration::from_secs(5),
            backup_retry_delay: Duration::from_secs(5),
            job_poll_interval: Duration::from_secs(15),
            backup_poll_interval: Duration::from_secs(5),
            backup_failure_delay: Duration::from_secs(60),
            last_backup_timeout: Duration::from_secs(8),
            stop_notice_delay: Duration::from_secs(10),
            scheduler_poll_interval: Duration::from_millis(4500),
            heartbeat_interval: Duration::from_secs(14),
            audit_interval: Duration::from_secs(5),
            unfinished_poll_interval: Duration::from_secs(5),
            blocked_delay: Duration::from_secs(30),
            findings_interval: Duration::from_secs(30),
            label_reset_timeout: Duration::from_secs(3),
            wrapper_exit_timeout: Duration::from_secs(3600),
        }
    }
}

/// Why the sidecar cannot start.
#[derive(Debug, thiserror::Error)]
pub enum SidecarError {
    /// A variable that the webhook or the kubelet should have set is missing or empty.
    #[error("environment variable {0} is not set")]
    MissingVariable(&'static str),
    #[error("environment variable {name} is not a port: {value:?}")]
    InvalidPort { name: &'static str, value: String },
    /// The API server's CA certificate is missing or unreadable.
    #[error("failed to load the in-cluster Kubernetes configuration; check that the volume dkron-ha-token is mounted")]
    InCluster(#[from] KubeconfigError),
    #[error("failed to create the Kubernetes client")]
    Client(#[source] kube::Error),
}

impl SidecarConfig {
    /// Loads the settings from the container's environment and its mounted ServiceAccount files.
    ///
    /// # Errors
    /// Fails if a variable or file is missing or invalid.
    pub async fn in_cluster(get_env: impl Fn(&str) -> Option<String>) -> Result<Self, SidecarError> {
        let kube_config = api_server::in_cluster_config(&get_env).await?;
        Self::from_env(get_env, kube_config)
    }

    /// Loads the settings from the environment variables that the webhook injects.
    ///
    /// # Errors
    /// Fails if a variable is missing or invalid.
    pub fn from_env(get_env: impl Fn(&str) -> Option<String>, kube_config: kube::Config) -> Result<Self, SidecarError> {
        let optional = |name| get_env(name).filter(|value| !value.is_empty());
        let required = |name| optional(name).ok_or(SidecarError::MissingVariable(name));
        let optional_path = |name| optional(name).map(PathBuf::from);
        // Kubernetes sets `<SERVICE>_PORT=tcp://…` for each Service in the namespace, and that name can collide with
        // one of the sidecar's port variables. Ignore a value of that form, and use the default port.
        let port_or = |name, default| match get_env(name).filter(|value| !value.contains("://")) {
            None => Ok(default),
            Some(value) => match value.parse() {
                Ok(0) | Err(_) => Err(SidecarError::InvalidPort { name, value }),
                Ok(port) => Ok(port),
            },
        };
        Ok(Self {
            pod: required(env::POD_NAME)?,
            namespace: required(env::STATEFULSET_NAMESPACE)?,
            dkron: DkronApi {
                pod_ip: get_env(env::POD_IP).and_then(|ip| ip.parse().ok()),
                ca_file: optional_path(env::DKRON_CA_FILE),
                credentials_file: optional_path(env::DKRON_CREDENTIALS),
                server_name: optional(env::DKRON_SERVER_NAME).unwrap_or_else(|| DEFAULT_SERVER_NAME.into()),
                // The webhook sets `env::API_PROXY_SOCKET` only for Dkron Pro, so the sidecar takes the presence of
                // that variable to mean that the pod runs Dkron Pro.
                pro_uses_tls: optional(env::API_PROXY_SOCKET).map(|_| Arc::default()),
                basic_auth: optional(env::DKRON_USERNAME)
                    .map(|username| (username, optional(env::DKRON_PASSWORD).unwrap_or_default())),
                token: optional(env::DKRON_TOKEN),
                ..DkronApi::plain_http(port_or(env::DKRON_HTTP_PORT, port::DKRON_HTTP)?)
            },
            wrapper_port: port_or(env::WRAPPER_PORT, port::WRAPPER)?,
            port: port_or(env::SIDECAR_PORT, port::SIDECAR)?,
            desired_file: optional_path(env::DESIRED_FILE).unwrap_or_else(|| path::DESIRED_FILE.into()),
            proxy_socket: optional_path(env::API_PROXY_SOCKET).unwrap_or_else(|| path::API_PROXY_SOCKET.into()),
            kube_config,
            timing: Timing::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(variables: &[(&str, &str)]) -> Result<SidecarConfig, SidecarError> {
        let get_env = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).into());
        SidecarConfig::from_env(get_env, kube::Config::new("http://localhost".parse().expect("a valid URL")))
    }

    #[test]
    fn rejects_a_missing_or_empty_required_variable() {
        assert!(matches!(load(&[]), Err(SidecarError::MissingVariable(env::POD_NAME))));
        let empty_namespace = [(env::POD_NAME, "dkron-0"), (env::STATEFULSET_NAMESPACE, "")];
        assert!(matches!(load(&empty_namespace), Err(SidecarError::MissingVariable(env::STATEFULSET_NAMESPACE))));
    }

    #[test]
    fn rejects_an_invalid_port() {
        for port in ["", "0", "http", "65536"] {
            let result = load(&[(env::POD_NAME, "a"), (env::STATEFULSET_NAMESPACE, "b"), (env::DKRON_HTTP_PORT, port)]);
            assert!(matches!(result, Err(SidecarError::InvalidPort { name: env::DKRON_HTTP_PORT, .. })), "{port}");
        }
    }

    #[test]
    fn uses_the_default_ports_unless_overridden() {
        let required = [(env::POD_NAME, "dkron-0"), (env::STATEFULSET_NAMESPACE, "jobs")];
        let defaults = load(&required).expect("a valid configuration");
        assert_eq!((defaults.pod.as_str(), defaults.namespace.as_str()), ("dkron-0", "jobs"));
        assert_eq!((defaults.dkron.port, defaults.wrapper_port, defaults.port), (8080, 8947, 8948));

        let mut variables = required.to_vec();
        variables.extend([(env::DKRON_HTTP_PORT, "1"), (env::WRAPPER_PORT, "2"), (env::SIDECAR_PORT, "3")]);
        let overridden = load(&variables).expect("a valid configuration");
        assert_eq!((overridden.dkron.port, overridden.wrapper_port, overridden.port), (1, 2, 3));
    }
}
