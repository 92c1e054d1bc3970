//! The `DKHA-nnn` codes that appear in rejections, warnings, logs and Events.
//!
//! `docs/codes.md` has a section for every code, and a test checks that its codes and titles match this file.

use std::fmt;

/// The base URL of the documentation. Release builds set it, and other builds refer to the `docs` directory.
pub const DOCS_URL: &str = match option_env!("DKRON_HA_RELEASE_DOCS") {
    Some(url) => url,
    None => "docs",
};

/// A diagnostic code. Its number is stable across releases.
///
/// | range | meaning |
/// | --- | --- |
/// | 0xx | an object was rejected, and its author can fix it |
/// | 1xx | an object was admitted with a warning, or was not injected |
/// | 2xx | a bug in dkron-ha; the webhook responds with HTTP 500, so the `failurePolicy` applies |
/// | 3xx | reported by the wrapper at run time |
/// | 4xx | a problem with job backup |
/// | 5xx | found by `dkron-ha check`, `uninject` or the controller |
/// | 6xx | a problem that keeps jobs from running |
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Code {
    number: u16,
    title: &'static str,
}

impl Code {
    /// Finds the code that is written as `text`, such as `DKHA-301`.
    pub fn parse(text: &str) -> Option<Self> {
        let number: u16 = text.strip_prefix("DKHA-")?.parse().ok()?;
        ALL.iter().copied().find(|code| code.number == number)
    }

    /// The number after `DKHA-`.
    pub const fn number(self) -> u16 {
        self.number
    }

    /// A one-line summary for users.
    pub const fn title(self) -> &'static str {
        self.title
    }

    /// The link to this code's section in the documentation.
    pub fn docs_link(self) -> String {
        format!("{DOCS_URL}/codes.md#dkha-{:03}", self.number)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DKHA-{:03}", self.number)
    }
}

/// Defines a [`Code`] constant for each `NAME = number, "title";` line, and the list `ALL`.
macro_rules! codes {
    ($($name:ident = $number:literal, $title:literal;)*) => {
        $(#[doc = $title] pub const $name: Code = Code { number: $number, title: $title };)*
        /// All codes that are in use, in ascending order.
        pub const ALL: &[Code] = &[$($name),*];
    };
}

codes! {
    UNKNOWN_ANNOTATION = 1, "unknown dkron-ha.io annotation";
    MALFORMED_ANNOTATION = 2, "invalid value for a dkron-ha.io annotation";
    MULTIPLE_DKRON_CONTAINERS = 3, "more than one container looks like dkron";
    NO_SUCH_CONTAINER = 4, "the container named in the annotation does not exist";
    NO_DKRON_CONTAINER = 5, "no container looks like dkron";
    UNKNOWN_ENTRY_POINT = 6, "cannot determine the container's entry point";
    NAME_CONFLICT = 7, "the pod already uses a container or volume name that dkron-ha needs";
    MOUNT_PATH_CONFLICT = 8, "the dkron container already uses a mount path that dkron-ha needs";
    AMBIGUOUS_CLUSTER = 9, "cannot determine which cluster the agent should join";
    UNSTABLE_SERVER_NAME = 10, "the server pod has no stable, valid name";
    MALFORMED_SIZE = 11, "INITIAL_CLUSTER_SIZE or --bootstrap-expect is not a valid number of servers";
    MALFORMED_OBJECT = 12, "the object does not match the schema of its kind";
    SERVER_WITHOUT_WRAPPER = 13, "the server pod was not injected and would start without the wrapper";
    INVALID_LABEL = 14, "a dkron-ha.io label is invalid and would have no effect";
    ROLLOUT_LOSES_JOBS = 15, "this rollout would lose every job";
    LABEL_IN_USE = 16, "the namespace needs its label until its dkron has opted out";

    EXPECT_BELOW_REPLICAS = 101, "--bootstrap-expect is below the replica count, so the replica count is used";
    PROBE_KEPT = 102, "a probe was left unchanged and may fail while dkron waits for its peers";
    LEAVE_DISABLED = 103, "the leave command in a preStop hook was disabled";
    EVEN_SIZE = 106, "the cluster has an even number of servers";
    ORDERED_READY_KEPT = 107, "the StatefulSet keeps OrderedReady, so its pods start one at a time";
    STATEFUL_SET_NOT_INJECTED = 108, "the pods of the StatefulSet are not injected";
    NO_AGENT_COMMAND = 109, "the container has a dkron image but does not appear to run dkron agent";
    UNSUPPORTED_SERVER_OWNER = 110, "the server's owner does not give its pods stable names";
    WINDOWS_POD = 111, "Windows pods are not injected";
    HOST_NETWORK = 112, "with hostNetwork, dkron-ha listens on ports of the node";
    ROLE_AT_RUN_TIME = 113, "the role is determined at run time from dkron's configuration";
    ANNOTATION_IGNORED = 115, "an invalid annotation on a StatefulSet's pod was ignored";
    SIZE_OVERRIDDEN = 116, "the initial-cluster-size annotation overrides INITIAL_CLUSTER_SIZE";
    VALUE_TOO_LONG = 118, "an argument or setting is too long to be parsed";
    JOINS_OTHER_SERVERS = 119, "the StatefulSet joins servers other than its own";
    ENTRY_POINT_SKIPPED = 120, "the image's own entry point is skipped";
    UNSUPPORTED_ARCHITECTURE = 121, "the wrapper is not available for the selected CPU architecture";
    MALFORMED_COMMAND_LINE = 122, "dkron would not accept the command line as written";
    API_ON_LOOPBACK = 126, "dkron's API only listens on a loopback address";
    DATA_NOT_ON_VOLUME = 127, "dkron's data directory is not on the pod's persistent volume";
    SERVICE_SHARED = 128, "another cluster already uses the StatefulSet's Service";
    STILL_INJECTED = 129, "the StatefulSet stays injected although its namespace is not opted in";
    CLIENT_CERTIFICATE_REQUIRED = 130, "dkron requires client certificates, which dkron-ha does not support";
    NODE_NAME_SHARED = 131, "several pods have the same node name";
    PROXY_IN_THE_WAY = 132, "dkron calls other members through an HTTP proxy";
    GRACE_PERIOD_KEPT = 133, "the pod keeps its grace period, because it has other containers";

    PATCH_DOES_NOT_APPLY = 201, "the generated patch does not apply to the object";

    DISK_FROM_OTHER_CLUSTER = 301, "the data directory contains Raft state from another cluster";
    NO_LEADER = 302, "the cluster has Raft state but no leader";
    EMPTY_DISK_VOTES = 303, "a server with an empty disk must vote because too few servers have Raft state";
    SHUTDOWN_DELAYED = 304, "shutdown is delayed because the cluster would lose quorum";
    RAFT_STATE_CORRUPT = 305, "dkron cannot read its Raft state";
    SNAPSHOT_MERGED = 306, "this server may still have jobs that were deleted while it was away";
    VOLUME_UNUSABLE = 307, "the data volume is full or read-only";
    START_NOT_CONTROLLED = 308, "the start script passes dkron settings that the wrapper cannot change";
    SERVER_ADMITTED_AS_AGENT = 309, "dkron runs as a server, but its pod was injected as an agent";
    CREDENTIALS_REJECTED = 310, "dkron's API rejects the sidecar's credentials";
    LOG_REPLAY_TIMED_OUT = 311, "this server's jobs still differ from the leader's after three minutes";
    AGENT_DISCONNECTED = 312, "this agent is not a member of a cluster, and receives no runs";
    AGENT_EXIT_NOT_DELAYED = 313, "this agent may exit before the servers know that it is leaving";
    NOT_FOLLOWING = 314, "the cluster has a leader, but this server does not follow it";
    VOLUME_ALMOST_FULL = 315, "the data volume is almost full";
    RAFT_FILES_UNWRITABLE = 316, "dkron has no permission to write its Raft files";
    RAFT_EDIT_FAILED = 317, "the stored Raft configuration cannot be edited";
    PLUGIN_EXITED = 318, "a plugin of dkron has exited";
    RESTART_NEEDED = 319, "dkron needs a restart that the wrapper cannot perform";
    ALL_CUT_OFF = 320, "every server seems to be cut off, although there is a leader";
    SETTING_UNSUPPORTED = 321, "dkron has a setting with which it cannot be highly available";

    BACKUP_FROM_OTHER_CLUSTER = 401, "the job backup belongs to another cluster";
    BACKUP_UNREADABLE = 402, "the job backup cannot be read";
    BACKUP_TOO_LARGE = 403, "the jobs are too large to back up";
    CLUSTER_HAS_JOBS = 405, "the backup was not restored because the cluster already has jobs";
    JOBS_REJECTED = 406, "dkron rejected some jobs";
    JOBS_INACCESSIBLE = 407, "cannot access dkron's jobs or the job backup Secret";
    JOBS_VANISHED = 408, "jobs disappeared during a change of leader";
    ONE_OFF_JOBS_DISABLED = 409, "one-off jobs that may have run were restored as disabled";
    BACKUP_WITHOUT_CLUSTER = 410, "this cluster has no jobs, but the backup of a deleted one has";
    RESTORE_HELD = 411, "restored jobs stay disabled until you enable or discard them";
    RESTORE_AWAITS_RUN = 412, "restored jobs stay disabled until their earlier runs have ended";
    RESTORE_AWAITS_NODE = 413, "restored jobs stay disabled because a node cannot be asked for its runs";
    JOBS_LOST_WITHOUT_BACKUP = 414, "the cluster has lost jobs that were not backed up";
    JOB_FILE_INVALID = 415, "a job file has a mistake, so no job was changed";
    COMMAND_UNFINISHED = 416, "an unfinished command has left jobs disabled";

    KUBERNETES_TOO_OLD = 501, "the Kubernetes version is too old";
    INSTALLATION_INCOMPLETE = 502, "part of the dkron-ha installation is missing";
    MISSING_PERMISSIONS = 503, "RBAC permissions are missing";
    CERTIFICATE_MISSING_OR_EXPIRING = 504, "a certificate is missing or about to expire";
    WEBHOOK_UNAVAILABLE = 505, "the webhook is not responding";
    NOT_OPTED_IN = 506, "injection is not enabled for the namespace";
    MISSING_SERVICE_ACCOUNT = 507, "a ServiceAccount or its role binding is missing";
    SERVICE_MISCONFIGURED = 508, "a Service is missing or misconfigured";
    REJECTED_BY_QUOTA = 509, "a ResourceQuota or LimitRange rejects the pod";
    REJECTED_BY_POLICY = 511, "an admission policy rejects the pod";
    WRAPPER_PORT_BLOCKED = 512, "the servers cannot reach each other on the wrapper's port";
    MONITORING_NOT_SELECTED = 513, "no Prometheus loads the monitors or the alert rules";
    NAMESPACE_TOO_LARGE = 514, "the namespace's dkron objects are too large for the controller";
    POLICY_NEEDS_INJECTION = 515, "a network policy selects a label that pods lose without injection";
    SEVERAL_BUDGETS = 516, "several disruption budgets select one server";
    AGENTS_NEED_INJECTION = 517, "agents cannot join their cluster without injection";
    TOKEN_NOT_RENEWED = 518, "the sidecar's token is missing, or has not been renewed";
    CANNOT_OPT = 519, "the cluster cannot be opted in or out safely";
    NOT_FOR_PRODUCTION = 520, "a setting is not fit for production";
    OPTED_OUT = 521, "a dkron cluster has opted out, so its runs are not checked";

    JOB_BLOCKED = 601, "a job is blocked by an execution whose result was lost";
    RUNS_MISSED = 602, "runs were due but did not start";
    RUN_IN_PROGRESS = 603, "a run of the job may still be in progress";
    LONG_EVERY_PERIOD = 604, "a long @every period restarts at every change of leader";
    RUNS_NOT_CHECKED = 605, "blocked jobs or missed runs cannot be detected";
    JOB_NOT_AVAILABLE = 606, "the job does not exist or cannot be started";
    RUNS_ABANDONED = 607, "a server had to stop before it had started child jobs or retries";
    CATCH_UP_FAILED = 608, "a missed run could not be caught up";
    CATCH_UP_INVALID = 609, "a job has an invalid value for dkron-ha.io/catch-up";
    NO_SCHEDULER = 610, "no scheduler is running, so no job starts";
    SEVERAL_LEADERS = 611, "more than one server is the leader";
    SCALED_TO_ZERO = 612, "the servers are scaled to 0";
    DKRON_CRASHED = 613, "dkron has exited unexpectedly";
    SERVER_DOWN = 614, "a server is missing or not ready";
    SETTINGS_DIFFER = 615, "the servers disagree on --encrypt or --region";
    JOBS_WITHOUT_NODE = 616, "no live node has a job's tags";
    JOBS_FAILING = 617, "the last run of a job has failed";
    NO_ACTIVE_JOB = 618, "none of the jobs is scheduled";
    JOB_NEVER_RUNS = 619, "dkron never starts an enabled job";
    CHILD_DECLARED_TWICE = 620, "a child job is declared twice, and so runs twice";
    API_CHANGED = 621, "dkron's API answers in an unknown format";
    LEADER_SERVICE_WRONG = 622, "the leader Service does not point to the leader";
    RUN_TOO_LONG = 623, "a run takes too long";
    EXPECTED_DURATION_INVALID = 624, "a job has an invalid value for dkron-ha.io/expected-duration";
    PAUSE_OVERDUE = 625, "jobs are still paused after the planned end of their pause";
    RELEASES_MIXED = 626, "the mix of dkron releases can repeat child jobs and retries";
    RUNS_OVERLAPPED = 627, "dkron has started a forbid job beside an earlier run";
}

/// Warnings that need no action. They appear in `inject --explain` and in the audit log, but not in `kubectl apply`.
pub const INFORMATIONAL: &[Code] = &[EXPECT_BELOW_REPLICAS, LEAVE_DISABLED, ORDERED_READY_KEPT, ROLE_AT_RUN_TIME];

/// The numbers of the codes that only 0.8.0 and older releases report. They must never be reused.
pub const RETIRED: [u16; 9] = [104, 105, 114, 117, 123, 124, 125, 404, 510];
