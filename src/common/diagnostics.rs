//! Every stable code: what a user reads, in one table. `docs/codes.md` has a section for each; a test compares both ways.

use std::fmt;

/// Where the pages of `docs/` are read: a setting of the build.
pub const MANUAL: &str = match option_env!("DKRON_HA_RELEASE_DOCS") {
    Some(address) => address,
    None => "docs",
};

/// A stable `DKHA-nnn` code.
///
/// 0xx refuse an object that its author can mend; 1xx are warnings and skips; 2xx are our own faults, answered
/// with HTTP 500 so that the registered `failurePolicy` decides; 3xx are said by the wrapper at run time, 4xx of the copy of jobs, 5xx by `check`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Code {
    number: u16,
    title: &'static str,
}

impl Code {
    /// The number behind `DKHA-`.
    pub const fn number(self) -> u16 {
        self.number
    }

    /// What went wrong or was left out, in a few words.
    pub const fn title(self) -> &'static str {
        self.title
    }

    /// Where the documentation tells more.
    pub fn anchor(self) -> String {
        format!("{MANUAL}/codes.md#dkha-{:03}", self.number)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DKHA-{:03}", self.number)
    }
}

macro_rules! codes {
    ($($name:ident = $number:literal, $title:literal;)*) => {
        $(#[doc = $title] pub const $name: Code = Code { number: $number, title: $title };)*
        /// All codes, in order.
        pub const ALL: &[Code] = &[$($name),*];
    };
}

codes! {
    UNKNOWN_ANNOTATION = 1, "unknown dkron-ha.io annotation";
    MALFORMED_ANNOTATION = 2, "malformed value of a dkron-ha.io annotation";
    SEVERAL_DKRON_CONTAINERS = 3, "several containers look like dkron";
    NO_SUCH_CONTAINER = 4, "the annotation names a container that is not there";
    NO_DKRON_CONTAINER = 5, "no container looks like dkron";
    UNKNOWN_ENTRY_POINT = 6, "the original command cannot be known";
    NAME_TAKEN = 7, "a name that dkron-ha needs is taken in the pod";
    MOUNT_PATH_TAKEN = 8, "a mount path that dkron-ha needs is taken";
    WHICH_CLUSTER = 9, "it cannot be told which cluster the agent joins";
    SERVER_WITHOUT_NAME = 10, "a server without a stable name";
    MALFORMED_SIZE = 11, "INITIAL_CLUSTER_SIZE or --bootstrap-expect is no number of servers";
    MALFORMED_OBJECT = 12, "the object has not the shape of its kind";
    SERVER_WITHOUT_WRAPPER = 13, "a server would start without its wrapper";
    IDLE_LABEL = 14, "a dkron-ha.io label that says nothing";

    EXPECT_BELOW_REPLICAS = 101, "--bootstrap-expect below the replicas is replaced by the replicas";
    PROBE_KEPT = 102, "a probe stays and may fail while dkron waits";
    LEAVING_HOOK_REMOVED = 103, "a preStop hook that leaves was taken out";
    TOKEN_TAKEN_AWAY = 104, "a token is no longer mounted, or is another one";
    ACCOUNT_KEPT = 105, "the service account stays and needs the role";
    EVEN_SIZE = 106, "an even number of servers";
    ORDERED_READY_KEPT = 107, "the set stays as it was: pods one after another";
    SET_NOT_STAMPED = 108, "the set is older than the opt-in";
    NO_AGENT_COMMAND = 109, "a dkron image whose command runs no visible agent";
    OWNER_WITHOUT_NAMES = 110, "a dkron server whose owner gives no stable names";
    WINDOWS = 111, "Windows pods are left alone";
    HOST_NETWORK = 112, "hostNetwork: the ports of dkron-ha are taken on the node";
    ROLE_AT_RUN_TIME = 113, "dkron's configuration file decides the role";
    AGENT_WITHOUT_TOKEN = 114, "the agent's discovery needs a token that is not mounted";
    ANNOTATION_UNREAD = 115, "an annotation of a set's pod cannot be read and is left out";
    SIZE_OVERRULED = 116, "the annotation's size counts, not INITIAL_CLUSTER_SIZE";
    TEXT_TOO_LONG = 118, "a word or a setting is too long to be read";
    JOINS_OTHERS = 119, "the set joins others than its own servers";
    ENTRY_POINT_SKIPPED = 120, "the image's own entry point is skipped";
    ARCHITECTURE = 121, "there is no wrapper for these nodes";
    MISPLACED_WORDS = 122, "dkron would not take the words as they stand";
    ORDERED_READY_REPLACED = 123, "the manifest's OrderedReady becomes Parallel";

    PATCH_DOES_NOT_APPLY = 201, "the patch did not apply to the object it was made for";

    DISK_OF_ANOTHER = 301, "the disk holds the raft state of another cluster";
    NO_LEADER = 302, "there is raft state and no leader";
    EMPTY_DISK_VOTES = 303, "not all servers answer and this one has lost its disk";
    HOLDING = 304, "going now would leave the cluster without a majority";

    COPY_OF_ANOTHER = 401, "the copy of jobs is another cluster's";
    COPY_UNREADABLE = 402, "the copy of jobs cannot be read";
    COPY_TOO_LARGE = 403, "the jobs are too large to be copied";
    COPY_EXPOSED = 404, "no copy of jobs, since jobs have the account's token";
    CLUSTER_HAS_JOBS = 405, "nothing is restored into a cluster that has jobs";
    JOBS_REFUSED = 406, "dkron did not take these jobs back";
    JOBS_OUT_OF_REACH = 407, "the jobs or their Secret cannot be reached";

    OLD_KUBERNETES = 501, "Kubernetes is too old";
    NOT_INSTALLED = 502, "a part of the installation is missing";
    RIGHTS = 503, "rights are missing";
    CERTIFICATE = 504, "a certificate is missing or about to expire";
    WEBHOOK_AWAY = 505, "the webhook does not answer";
    NOT_OPTED_IN = 506, "the namespace is not opted in";
    NO_ACCOUNT = 507, "an account or its binding is missing";
    SERVICE = 508, "a Service is missing or cannot work";
    QUOTA = 509, "a ResourceQuota or LimitRange refuses the pod";
    IMAGE = 510, "an image cannot be pulled";
    POLICY = 511, "an admission policy is in the way";
}

/// What nobody has to act on: `inject --explain` and the audit log tell it, `kubectl apply` does not.
pub const QUIET: &[Code] = &[EXPECT_BELOW_REPLICAS, LEAVING_HOOK_REMOVED, ACCOUNT_KEPT, ROLE_AT_RUN_TIME];

/// Codes of earlier releases that nobody says any more. Their numbers are never used again.
pub const RETIRED: &[Code] = &[Code { number: 117, title: "more servers are awaited than the set has" }];
