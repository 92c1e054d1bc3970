//! The labels, annotations, environment variables, ports, paths and object names that are part of dkron-ha's interface.
//!
//! Every name that appears in user manifests, or that two components must agree on, is defined here once.
//! `docs/reference.md` and `docs/internals/interfaces.md` list the names, and a test checks that none is missing.

/// The prefix of dkron-ha's labels and annotations.
pub const DOMAIN: &str = "dkron-ha.io";

/// The key in a dkron job's `metadata` that marks the job as disabled by a restore.
pub const RESTORE_MARK_KEY: &str = "dkron-ha.io/restore";

/// The key in a dkron job's `metadata` that marks the job as disabled by `dkron-ha jobs pause`.
pub const PAUSE_KEY: &str = "dkron-ha.io/pause";

/// The maximum length of a user-supplied value, argument or script that dkron-ha parses.
///
/// Linux refuses to start a program with a longer argument or environment variable.
pub const MAX_ARG_BYTES: usize = 128 * 1024;

/// The ports of the headless Service. The leader Service has the first two.
pub const SERVICE_PORT_NAMES: [&str; 5] = ["http", "rpc", "tcp-serf", "udp-serf", "tcp-wrapper"];

/// Label keys and values.
pub mod label {
    /// Enables injection for a namespace if its value is [`INJECTION_ENABLED`].
    pub const INJECTION: &str = "dkron-ha.io/injection";
    pub const INJECTION_ENABLED: &str = "enabled";
    /// `"false"` opts a pod, pod template or StatefulSet out of injection. `"true"` opts in a pod that would not
    /// otherwise be recognised as dkron.
    pub const INJECT: &str = "dkron-ha.io/inject";
    /// `"true"` on every StatefulSet, pod template and pod that has been injected.
    pub const INJECTED: &str = "dkron-ha.io/injected";
    /// The dkron cluster that a server belongs to: the name of its StatefulSet, or for bare pods the common prefix of
    /// their names.
    pub const CLUSTER: &str = "dkron-ha.io/cluster";
    /// The label by which Services select a cluster's servers. It has the same value as [`CLUSTER`].
    pub const SERVER_OF: &str = "dkron-ha.io/server-of";
    /// The name that a StatefulSet has given its pod. Unlike the owner reference, this label survives a restore.
    pub const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
    /// The revision of the StatefulSet's template from which Kubernetes has created a pod.
    pub const REVISION: &str = "controller-revision-hash";
    /// `"true"` on the pod of the current Raft leader. The sidecar maintains this label.
    pub const LEADER: &str = "dkron-ha.io/leader";
    /// The standard Kubernetes label. Its value is [`object::CONTROLLER`](super::object::CONTROLLER) on every object
    /// that the controller creates.
    pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
}

/// Annotations that dkron-ha writes, or reads directly.
///
/// The annotations that users may set are parsed through the table in `common::config::options`.
pub mod annotation {
    /// Says whether dkron's data directory outlives the pod, if the manifest does not show that.
    pub const STORAGE: &str = "dkron-ha.io/storage";
    /// The dkron cluster that an agent joins. For a StatefulSet of agents, the webhook records it on the pod template,
    /// so that later updates keep the same cluster.
    pub const CLUSTER: &str = "dkron-ha.io/cluster";
    /// Whether dkron runs as a server or as an agent.
    pub const ROLE: &str = "dkron-ha.io/role";
    /// Which controller replaces the pods when the pod template changes.
    pub const ROLLOUT: &str = "dkron-ha.io/rollout";
    /// The progress of a leader-last rollout, as JSON. The controller writes it on the StatefulSet.
    pub const ROLLOUT_STATUS: &str = "dkron-ha.io/rollout-status";
    /// On a StatefulSet whose pods `opt-out` is replacing: the `updateStrategy`, as JSON, that it gets back afterwards.
    pub const HELD_STRATEGY: &str = "stamp.dkron-ha.io/update-strategy";
    /// The headless Service that provides the servers' DNS names.
    pub const SERVICE: &str = "dkron-ha.io/service";
    /// The number of servers at the first bootstrap. Set by the user, or on the pod template by 0.8.0 and earlier.
    pub const INITIAL_CLUSTER_SIZE: &str = "dkron-ha.io/initial-cluster-size";
    /// The StatefulSet's `spec.ordinals.start` at the time it was injected.
    pub const ORDINALS_START: &str = "dkron-ha.io/ordinals-start";
    /// The minimum termination grace period in seconds. Set by the user, or on the pod template by 0.8.0 and earlier.
    pub const GRACE: &str = "dkron-ha.io/grace";
    /// Whether the jobs are backed up. The webhook writes it on server pods that have job backup enabled, and the
    /// sidecar and the controller read it from those pods.
    pub const JOB_BACKUP: &str = "dkron-ha.io/jobs-copy";
    /// `manual` on a server pod whose sidecar must not close lost executions by itself.
    pub const UNBLOCK_JOBS: &str = "dkron-ha.io/unblock-jobs";
    /// How late a missed run may still be started. It is the default on a server pod, and a key of a job's metadata.
    pub const CATCH_UP: &str = "dkron-ha.io/catch-up";
    /// The key of a job's metadata that says how long a run may take before it is reported.
    pub const EXPECTED_DURATION: &str = "dkron-ha.io/expected-duration";
    /// The request of `dkron-ha jobs unblock` to the leader's sidecar, as JSON on the leader's pod. The key is not under
    /// [`DOMAIN`](super::DOMAIN), where the webhook rejects every annotation that is not an option.
    pub const UNBLOCK_REQUEST: &str = "request.dkron-ha.io/unblock";
    /// The prefix of the requests of `dkron-ha jobs run`, which are on the leader's pod too. A number follows it.
    pub const RUN_REQUEST_PREFIX: &str = "request.dkron-ha.io/run-";
    /// When `dkron-ha jobs resume` last enabled a job. A later `jobs run` waits until the audit has reached that time.
    pub const RESUMED_AT: &str = "request.dkron-ha.io/resumed-at";
    /// The prefix of the annotations on the scheduler Lease. It is followed by the name of a dkron cluster.
    pub const HEARTBEAT_PREFIX: &str = "scheduler.dkron-ha.io/";
    /// Like [`HEARTBEAT_PREFIX`], for a heartbeat of the job backup.
    pub const BACKUP_HEARTBEAT_PREFIX: &str = "backup.dkron-ha.io/";
    /// Like [`HEARTBEAT_PREFIX`], for the controller's record of when the last server stopped.
    pub const SERVERS_STOPPED_PREFIX: &str = "stopped.dkron-ha.io/";
    /// Like [`HEARTBEAT_PREFIX`], for the ID of a cluster that could not update its job backup. It is otherwise empty.
    pub const OUTDATED_BACKUP_PREFIX: &str = "outdated-backup.dkron-ha.io/";
    /// All prefixes of a cluster's annotations on the scheduler's Lease.
    pub const LEASE_PREFIXES: [&str; 4] =
        [HEARTBEAT_PREFIX, BACKUP_HEARTBEAT_PREFIX, SERVERS_STOPPED_PREFIX, OUTDATED_BACKUP_PREFIX];
    /// The value that the controller writes in place of such an ID, once plain dkron may lead the cluster.
    pub const OUTDATED_BY_PLAIN_DKRON: &str = "plain-dkron";
    /// The version of the default options that a server pod template was first injected with. dkron-ha's first release
    /// did not write this annotation. An injected workload that lacks it therefore keeps that release's default, which
    /// is to have no job backup.
    ///
    /// This key is not under [`DOMAIN`](super::DOMAIN), because the first release rejects unknown annotations with that
    /// prefix, and users must be able to downgrade to that release.
    pub const DEFAULTS_VERSION: &str = "stamp.dkron-ha.io/defaults";
    /// `"true"` on a pod that needs no role for its ServiceAccount. The pods of 0.8.0 and earlier releases lack it.
    pub const OWN_RIGHTS: &str = "stamp.dkron-ha.io/own-rights";
    /// The code that says why the webhook has not injected a StatefulSet's pod. The guard admits a pod that has it.
    pub const SKIPPED: &str = "stamp.dkron-ha.io/skipped";
    /// A JSON record of the dkron-ha version and of everything that the injection added, replaced and removed.
    pub const STATUS: &str = "dkron-ha.io/status";
    /// `"true"` on a server pod whose dkron has seen a Raft leader at least once. The sidecar writes this annotation.
    pub const FORMED: &str = "dkron-ha.io/formed";
    /// Lists the local volumes that should not stop the cluster autoscaler from removing a node.
    pub const SAFE_TO_EVICT_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
    /// The port at which dkron's Kubernetes discovery joins a pod, if that is not the default Serf port.
    pub const JOIN_PORT: &str = "consul.hashicorp.com/auto-join-port";
    /// kubectl's record of the manifest that was last applied.
    pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
    /// Set by the kubelet on the mirror pod of a static pod. Mirror pods are never injected.
    pub const MIRROR_POD: &str = "kubernetes.io/config.mirror";
}

/// Environment variables of the dkron container and of the sidecar.
///
/// `INITIAL_CLUSTER_SIZE`, `POD_NAME`, `POD_IP`, `STATEFULSET_NAME` and `STATEFULSET_NAMESPACE` have no `DKRON_HA_`
/// prefix, because they keep the names that a Helm chart for dkron used before dkron-ha existed.
pub mod env {
    /// The log level.
    pub const LOG: &str = "DKRON_HA_LOG";
    /// The log format: `text` or `json`.
    pub const LOG_FORMAT: &str = "DKRON_HA_LOG_FORMAT";
    /// The number of servers at the first bootstrap.
    pub const INITIAL_CLUSTER_SIZE: &str = "INITIAL_CLUSTER_SIZE";
    /// Overrides [`INITIAL_CLUSTER_SIZE`]. The webhook sets it if the container already defines `INITIAL_CLUSTER_SIZE`
    /// with a different value, or a value that the webhook cannot read.
    pub const SIZE_OVERRIDE: &str = "DKRON_HA_SIZE";
    pub const POD_NAME: &str = "POD_NAME";
    pub const POD_IP: &str = "POD_IP";
    /// The name of the pod's StatefulSet. For bare pods, it is the common prefix of their names.
    pub const STATEFULSET_NAME: &str = "STATEFULSET_NAME";
    /// The namespace of the pod.
    pub const STATEFULSET_NAMESPACE: &str = "STATEFULSET_NAMESPACE";
    /// The DNS names of all servers that take part in the cluster's first bootstrap, including this pod: a
    /// comma-separated list of `<pod>.<service>.<namespace>.svc`.
    pub const PEERS: &str = "DKRON_HA_PEERS";
    /// The dkron cluster that this container is a server or agent of.
    pub const CLUSTER: &str = "DKRON_HA_CLUSTER";
    /// dkron's role in this container: `server` or `agent`, or `auto` if the role depends on dkron's configuration
    /// file.
    pub const ROLE: &str = "DKRON_HA_ROLE";
    /// The DNS name of the servers' Service, `<service>.<namespace>.svc`. An agent's wrapper uses it to ask the servers
    /// whether the agent is still in their Serf member list.
    pub const SERVERS_HOST: &str = "DKRON_HA_SERVERS";
    /// The labels of those servers' pods, from which the wrapper can tell whether dkron's own query selects them.
    pub const SERVER_LABELS: &str = "DKRON_HA_SERVER_LABELS";
    /// The address of the Service through which an agent joins its cluster, `<cluster>-join.<namespace>.svc:8946`. The
    /// wrapper only applies it if dkron has no join setting of its own, which may be in a file that the webhook cannot
    /// read.
    pub const DEFAULT_JOIN: &str = "DKRON_HA_JOIN";
    /// Whether dkron's data directory outlives the pod (`persistent`) or is deleted with it (`ephemeral`).
    pub const STORAGE: &str = "DKRON_HA_STORAGE";
    /// The termination grace period: the seconds between SIGTERM and SIGKILL.
    pub const GRACE: &str = "DKRON_HA_GRACE";
    /// On the init container: what injection has replaced in the dkron container, as JSON. Only `uninject` reads it.
    pub const ORIGINALS: &str = "DKRON_HA_ORIGINALS";
    /// Overrides `path::RUN_DIR`, the directory that only the dkron container writes to.
    pub const RUN_DIR: &str = "DKRON_HA_RUN";
    /// Overrides `path::DESIRED_FILE`, the location of `desired.json`.
    pub const DESIRED_FILE: &str = "DKRON_HA_DESIRED";
    /// A PEM file with the CA that signed the certificate of dkron's HTTP API. If it is set, the sidecar uses TLS.
    pub const DKRON_CA_FILE: &str = "DKRON_HA_DKRON_AUTHORITY";
    /// The server name in the certificate of dkron's HTTP API. The default is `localhost`.
    pub const DKRON_SERVER_NAME: &str = "DKRON_HA_DKRON_SERVER_NAME";
    /// A file with the value of the `Authorization` header for requests to dkron.
    pub const DKRON_CREDENTIALS: &str = "DKRON_HA_DKRON_CREDENTIALS";
    /// The username for a dkron HTTP API that requires authentication.
    pub const DKRON_USERNAME: &str = "DKRON_HA_DKRON_USERNAME";
    /// The password for a dkron HTTP API that requires authentication.
    pub const DKRON_PASSWORD: &str = "DKRON_HA_DKRON_PASSWORD";
    /// An ACL token for the HTTP API of Dkron Pro. It takes precedence over the username and password.
    pub const DKRON_TOKEN: &str = "DKRON_HA_DKRON_TOKEN";
    /// The path of the Unix socket on which the sidecar proxies dkron's HTTP API. If this variable is set, the sidecar
    /// listens on the socket, and the wrapper sends its dkron API requests there. The proxy is needed when dkron's API
    /// requires TLS or authentication.
    pub const API_PROXY_SOCKET: &str = "DKRON_HA_DOOR";
    /// Overrides `path::SERVICE_ACCOUNT_DIR`, the directory with the sidecar's token and the API server's CA.
    pub const SERVICE_ACCOUNT_DIR: &str = "DKRON_HA_ACCOUNT";
    /// The API server's host. Kubernetes sets it in every container.
    pub const KUBERNETES_HOST: &str = "KUBERNETES_SERVICE_HOST";
    /// The API server's port. Kubernetes sets it in every container.
    pub const KUBERNETES_PORT: &str = "KUBERNETES_SERVICE_PORT";
    /// The DNS domain of the Kubernetes cluster. If it is unset, the wrapper reads the domain from `resolv.conf`.
    pub const CLUSTER_DOMAIN: &str = "DKRON_HA_CLUSTER_DOMAIN";
    /// Overrides [`port::WRAPPER`](super::port::WRAPPER).
    pub const WRAPPER_PORT: &str = "DKRON_HA_WRAPPER_PORT";
    /// `false` keeps an agent's wrapper from listening on its port. The webhook sets it if the port may be taken.
    pub const REPORT_RUNS: &str = "DKRON_HA_REPORT_RUNS";
    /// Set to `true` if the webhook has seen a server's discovery query, and the StatefulSet is injected all the same.
    pub const QUERY_ACCEPTED: &str = "DKRON_HA_QUERY_ACCEPTED";
    /// Set to `true` if a server's pod has other containers that get SIGTERM at the same time as dkron's.
    pub const OTHER_CONTAINERS: &str = "DKRON_HA_OTHER_CONTAINERS";
    /// Overrides `port::SIDECAR`.
    pub const SIDECAR_PORT: &str = "DKRON_HA_LABEL_PORT";
    /// Overrides [`port::DKRON_HTTP`](super::port::DKRON_HTTP).
    pub const DKRON_HTTP_PORT: &str = "DKRON_HA_DKRON_PORT";
    /// Tells the controller that a server does not use [`port::DKRON_RPC`](super::port::DKRON_RPC).
    pub const DKRON_RPC_PORT: &str = "DKRON_HA_RPC_PORT";
    /// dkron's own variable for `--retry-join`.
    pub const DKRON_RETRY_JOIN: &str = "DKRON_RETRY_JOIN";
}

/// The headers that the wrapper may send to the sidecar's API proxy.
pub mod header {
    /// The `username:password` that dkron was started with, percent-encoded.
    pub const LOGIN: &str = "dkron-ha-login";
    /// The IP address of another server of the cluster. The request is then for the dkron of that server.
    pub const PEER: &str = "dkron-ha-peer";
}

/// The command with which a probe waits for a new agent to join its cluster.
pub mod join_probe {
    /// The wrapper's arguments. A pod can be pinned to an earlier wrapper, which ignores the second and succeeds at once.
    pub const ARGS: [&str; 2] = ["--version", "--after-join"];
    /// The command succeeds after this many seconds, even if the agent has not joined.
    pub const MAX_WAIT_SECONDS: u64 = 20;
}

/// The name under which an agent's dkron logs the run that delays its exit. It is not a valid job name, so no job can be
/// mistaken for it.
pub const EXIT_DELAY_JOB: &str = "dkron-ha.io/leave";

/// The name under which dkron logs the wrapper's [trial run](super::protocol::runs::TrialRun). It is not valid either.
pub const TRIAL_RUN_JOB: &str = "dkron-ha.io/trial";

/// Default ports. All of them can be configured.
pub mod port {
    /// The webhook's HTTPS port.
    pub const WEBHOOK: u16 = 8443;
    /// Metrics and probes of `dkron-ha serve`.
    pub const ADMIN: u16 = 9090;
    /// The wrapper's state, probes and metrics.
    pub const WRAPPER: u16 = 8947;
    /// The sidecar's readiness probe and metrics.
    pub const SIDECAR: u16 = 8948;
    /// dkron's HTTP API.
    pub const DKRON_HTTP: u16 = 8080;
    /// dkron's gRPC and Raft traffic.
    pub const DKRON_RPC: u16 = 6868;
    /// dkron's Serf gossip.
    pub const DKRON_SERF: u16 = 8946;
}

/// File paths inside containers, and HTTP routes.
pub mod path {
    /// The mount path of the volume that the dkron container shares with the injected containers.
    pub const SHARED_DIR: &str = "/dkron-ha";
    /// The wrapper binary, which runs as PID 1 of the dkron container.
    pub const WRAPPER: &str = "/dkron-ha/bin/dkron-ha-init";
    /// The file in which the sidecar passes the StatefulSet's desired state to the wrapper.
    pub const DESIRED_FILE: &str = "/dkron-ha/desired.json";
    /// The Unix socket beside `desired.json`, on which a stopping leader's wrapper asks for a last backup of the jobs. The
    /// sidecar answers by closing the connection.
    pub const LAST_BACKUP_SOCKET_NAME: &str = "backup.sock";
    /// The Unix socket on which the sidecar proxies dkron's HTTP API for the wrapper, which has no TLS support.
    pub const API_PROXY_SOCKET: &str = "/dkron-ha/dkron.sock";
    /// The mount path of the volume that only the dkron container writes to.
    pub const RUN_DIR: &str = "/dkron-ha-run";
    /// The main binary in the dkron-ha image.
    pub const IMAGE_DKRON_HA: &str = "/usr/local/bin/dkron-ha";
    /// The wrapper binary in the dkron-ha image.
    pub const IMAGE_DKRON_HA_INIT: &str = "/usr/local/bin/dkron-ha-init";
    /// The standard mount path of a pod's ServiceAccount token.
    pub const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

    /// The webhook's route for admission requests.
    pub const MUTATE: &str = "/mutate";
    /// The route on which a wrapper reports its state to the other wrappers.
    pub const STATE: &str = "/v1/state";
    /// The route on which a wrapper lists the log messages (`Notices`) that the sidecar should publish as Kubernetes
    /// Events.
    pub const NOTICES: &str = "/v1/notices";
    /// The route on which a wrapper reports dkron's settings and its last crash.
    pub const DIAGNOSIS: &str = "/v1/diagnosis";
    /// The route on which a wrapper reports the status of one Serf member, as its own dkron server sees it. The
    /// member's name follows this prefix.
    pub const MEMBER: &str = "/v1/member/";
    /// The route on which the leader's sidecar tells an agent's wrapper where the leader is.
    pub const ANNOUNCE: &str = "/v1/announce";
    /// The route on which a wrapper lists what could be a run of one job in its container. The job's name follows this
    /// prefix.
    pub const RUNS: &str = "/v1/runs/";
    /// The route on which a wrapper lists what its dkron has logged about job runs.
    pub const RUN_LOG: &str = "/v1/run-log";
    /// The route on which a wrapper reports what a trial run has shown of its dkron.
    pub const TRIAL_RUN: &str = "/v1/trial-run";
    /// The route on which a wrapper serves a time zone file of its container. The zone's name follows this prefix, and is
    /// empty for the local zone.
    pub const ZONES: &str = "/v1/zones/";
    /// The route on which the leader's sidecar reports whether jobs are running.
    pub const JOBS_STATUS: &str = "/v1/jobs-status";
    /// The route on which a command tells the leader's sidecar that it has changed jobs.
    pub const JOBS_CHANGED: &str = "/v1/jobs-changed";
    /// The query parameter with which a client of the sidecar shows that it may read the pod. Its value is the pod's UID.
    pub const POD_UID_PARAMETER: &str = "pod_uid";
    /// The wrapper's route for the liveness probe of the dkron container.
    pub const PROBE_LIVE: &str = "/probe/live";
    /// The wrapper's route for the readiness probe of the dkron container.
    pub const PROBE_READY: &str = "/probe/ready";
    /// The wrapper's route for the startup probe of the dkron container.
    pub const PROBE_START: &str = "/probe/start";
    /// The wrapper's route that a preStop hook calls instead of dkron's `/v1/leave`. It does nothing.
    pub const SKIPPED_LEAVE: &str = "/v1/skipped-leave";

    /// Whether a probe's path is dkron's route that succeeds only on the leader.
    pub fn asks_for_leadership(path: &str) -> bool {
        path.contains("/v1/isleader")
    }
    /// The readiness route of the sidecar and of `dkron-ha serve`.
    pub const READYZ: &str = "/readyz";
    /// The liveness route of `dkron-ha serve`.
    pub const HEALTHZ: &str = "/healthz";
    /// The route for Prometheus metrics.
    pub const METRICS: &str = "/metrics";
}

/// The names of the containers and volumes that the webhook adds to a pod.
pub mod injected {
    /// The init container that copies the wrapper into the shared volume.
    pub const INSTALL_CONTAINER: &str = "dkron-ha-install";
    pub const SIDECAR_CONTAINER: &str = "dkron-ha-label-updater";
    /// The volume with the wrapper binary and `desired.json`.
    pub const SHARED_VOLUME: &str = "dkron-ha";
    /// The volume that only the dkron container writes to.
    pub const RUN_VOLUME: &str = "dkron-ha-run";
    /// The projected volume with the token of `dkron-ha-server`, which only the sidecar mounts.
    pub const TOKEN_VOLUME: &str = "dkron-ha-token";
}

/// The names of the Kubernetes objects that the installation and the controller create, and of their field managers.
pub mod object {
    /// The name of the webhook's own namespace, Deployment, Service and ServiceAccount.
    pub const INSTALLATION: &str = "dkron-ha";
    /// The Secret in the webhook's namespace that stores the built-in CA.
    pub const CA_SECRET: &str = "dkron-ha-ca";
    /// The field manager for the `caBundle` fields, the only part of its webhook configuration that the webhook writes.
    pub const CA_BUNDLE_FIELD_MANAGER: &str = "dkron-ha-ca-bundle";
    /// The admission policy that rejects server pods without the wrapper. The names of its two bindings have this
    /// prefix.
    pub const GUARD_POLICY: &str = "dkron-ha-guard";
    /// The controller's field manager, and its value for [`label::MANAGED_BY`](super::label::MANAGED_BY).
    pub const CONTROLLER: &str = "dkron-ha-controller";
    /// The `reportingController` of the controller's Events.
    pub const CONTROLLER_REPORTER: &str = "dkron-ha.io/controller";
    /// The name of the sidecars' ServiceAccount in a workload namespace, and of its role and role binding.
    pub const SERVER_ACCOUNT: &str = "dkron-ha-server";
    /// The name of a ServiceAccount that may list the pods of a workload namespace, and of its role and role binding.
    /// Users can give it to agents with a `provider=k8s` query.
    pub const AGENT_ACCOUNT: &str = "dkron-ha-agent";
    /// The `ServiceAccount`s that dkron-ha creates in a workload namespace.
    pub const ACCOUNTS: [&str; 2] = [SERVER_ACCOUNT, AGENT_ACCOUNT];
    /// The name of the job backup Secret in a workload namespace, and of the role and role binding that grant access to
    /// it.
    pub const JOB_BACKUP_SECRET: &str = "dkron-ha-jobs";
    /// The Secret in a workload namespace that holds the token of [`SERVER_ACCOUNT`].
    pub const TOKEN_SECRET: &str = "dkron-ha-token";
    pub const TOKEN_SECRET_TYPE: &str = "dkron-ha.io/token";
    /// The key of the token in [`TOKEN_SECRET`], and the name of its file in the sidecar.
    pub const TOKEN_KEY: &str = "token";
    /// The `ClusterRole`s that the controller binds in workload namespaces. Each binding has the name of its role.
    pub const BOUND_ROLES: [&str; 3] = [SERVER_ACCOUNT, AGENT_ACCOUNT, JOB_BACKUP_SECRET];
    /// The field manager of `opt-out`. The webhook is not asked when it removes a namespace's label.
    pub const OPT_OUT_MANAGER: &str = "dkron-ha-opt-out";
    /// The Lease in a workload namespace that records when each dkron cluster's scheduler was last seen running.
    pub const SCHEDULER_LEASE: &str = "dkron-ha-scheduler";
    /// The ConfigMap in a workload namespace that lists each dkron cluster's missed runs.
    pub const MISSED_RUNS_CONFIG_MAP: &str = "dkron-ha-missed-runs";
    /// The ConfigMap in a workload namespace that lists the jobs that `dkron-ha jobs apply` manages in each dkron cluster.
    pub const APPLIED_JOBS_CONFIG_MAP: &str = "dkron-ha-applied-jobs";
    /// With a cluster's name appended, the Lease that a command holds while it changes the jobs.
    pub const JOBS_LOCK_PREFIX: &str = "dkron-ha-jobs-lock-";
    /// With a cluster's name appended, the Secret in which `dkron-ha opt-in` keeps the jobs while it replaces a pod.
    pub const SAVED_JOBS_PREFIX: &str = "dkron-ha-saved-jobs-";
    /// The `type` of the job backup Secret.
    pub const JOB_BACKUP_SECRET_TYPE: &str = "dkron-ha.io/jobs";
}

/// The name of the Service through which agents join `cluster`.
pub fn join_service(cluster: &str) -> String {
    [cluster, "join"].join("-")
}

/// Namespaces in which nothing is ever injected. The webhook's own namespace is excluded as well.
pub const EXCLUDED_NAMESPACES: [&str; 3] = ["kube-system", "kube-public", "kube-node-lease"];
