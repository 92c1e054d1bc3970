//! The codes that lack a finding or an alert of their own, and the code of each warning Event.

use dkron_ha::common::diagnostics::{self as codes, Code};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// A finding, and an alert on the metrics of the leader's sidecar.
    Complete,
    /// A finding, and this alert on the metrics of the wrappers, of all sidecars or of the controller, which needs no leader.
    OutsideAlert(&'static str),
    /// If the fault lasts or does harm, it leads to this finding and its alert.
    ReportedAs(Code),
    NoAlert(&'static str),
    NoFinding(&'static str),
}

/// No range goes beyond the codes that exist, so a new code is `Complete` until it is listed here.
pub fn of_code(code: Code) -> Coverage {
    use Coverage::{Complete, NoAlert, NoFinding, OutsideAlert, ReportedAs};
    match code.number() {
        1..=16 | 201 => NoFinding("the object is rejected, so it does not run; a missing server pod is DKHA-614"),
        101..=118 | 120..=125 | 129 | 130 | 133 => {
            NoFinding("kubectl prints it about a manifest, and a fault that follows has its own code")
        }
        126 | 127 => NoAlert("kubectl warns about the setting, which can be intended, and the jobs run"),
        128 => NoAlert("the sidecar may not read Services; jobs that lose their agents are DKHA-616"),
        301 | 305 | 310 | 314 | 507 | 509..=512 => ReportedAs(codes::SERVER_DOWN),
        302 => ReportedAs(codes::NO_SCHEDULER),
        303 => ReportedAs(codes::JOBS_VANISHED),
        304 => NoFinding("every rollout may wait like this, and the server that it waits for is DKHA-614"),
        306 => NoFinding("the server resets itself unless another is down, which is DKHA-614, or it is one of two"),
        309 => NoFinding("the pod belongs to no cluster that dkron-ha knows, and has no sidecar"),
        311 | 313 | 607 | 608 => ReportedAs(codes::RUNS_MISSED),
        316 | 317 => ReportedAs(codes::DKRON_CRASHED),
        501..=503 | 506 | 513 | 515 | 517 | 519..=521 => {
            NoFinding("it is about the installation or a namespace, and the CLI reports it")
        }
        504 | 505 => NoFinding("it is about the webhook, which `check` and two alerts of its own cover"),
        508 => NoFinding("the sidecar may not read Services; `check` reports it, and the servers use pod addresses"),
        514 => NoFinding("running servers are not affected, and `check` reports an object that is missing"),
        516 => NoAlert("the sidecar may not read budgets; the jobs run, and the drain that fails names the cause"),
        518 => OutsideAlert("DkronTokenNotRenewed"),
        415 | 603 | 606 => NoFinding("it is the answer to a command"),
        604 => NoAlert("it is advice; a run that the restarted period costs is DKHA-602"),
        610 => OutsideAlert("DkronNoLeader"),
        611 => OutsideAlert("DkronTwoLeaders"),
        612 => OutsideAlert("DkronScaledToZero"),
        614 => OutsideAlert("DkronServerNotReady"),
        618 => NoAlert("the owner has disabled the jobs or let them expire, so no run is due"),
        _ => Complete,
    }
}

pub enum Event {
    Reports(Code),
    Uncovered(&'static str),
    /// The reason of a normal Event, the action of an Event, or a word of the Kubernetes API.
    NoWarning,
}

const OTHER_WORDS: &str = "AddressesReplaced Created FoundingCluster JobWaiting JobsApplied JobsRestored OneOffJobsGone RaftStateReset \
    Replacing RolloutDone RunCaughtUp SurplusRemoved \
    CatchingUp CopyingJobs MonitoringJobs Reconciling Watching \
    AlwaysAllow Apply ClusterRole Failed Group None OnDelete OrderedReady Parallel Pending Pod \
    PodDisruptionBudget RoleBinding Running Secret Service ServiceAccount StatefulSet Succeeded User";

pub fn of_event(reason: &str) -> Option<Event> {
    use Event::{NoWarning, Reports, Uncovered};
    Some(match reason {
        "NotInjected" => Reports(codes::STATEFUL_SET_NOT_INJECTED),
        "ServiceShared" => Reports(codes::SERVICE_SHARED),
        "DiskOfAnotherCluster" => Reports(codes::DISK_FROM_OTHER_CLUSTER),
        "NoLeader" | "StopForced" => Reports(codes::NO_LEADER),
        "EmptyDiskVotes" => Reports(codes::EMPTY_DISK_VOTES),
        "StopHeld" => Reports(codes::SHUTDOWN_DELAYED),
        "RaftStateCorrupt" => Reports(codes::RAFT_STATE_CORRUPT),
        "SnapshotMerged" => Reports(codes::SNAPSHOT_MERGED),
        "VolumeUnusable" => Reports(codes::VOLUME_UNUSABLE),
        "ServerNotManaged" => Reports(codes::START_NOT_CONTROLLED),
        "CredentialsRejected" => Reports(codes::CREDENTIALS_REJECTED),
        "LogReplayTimedOut" => Reports(codes::LOG_REPLAY_TIMED_OUT),
        "AgentNotJoined" => Reports(codes::AGENT_DISCONNECTED),
        "NotFollowingLeader" => Reports(codes::NOT_FOLLOWING),
        "RestartNeeded" => Reports(codes::RESTART_NEEDED),
        "AllServersCutOff" => Reports(codes::ALL_CUT_OFF),
        "NodeNameShared" => Reports(codes::NODE_NAME_SHARED),
        "ProxyBlocksCalls" => Reports(codes::PROXY_IN_THE_WAY),
        "JobsCopyRefused" => Reports(codes::BACKUP_UNREADABLE),
        "JobsHeld" => Reports(codes::RESTORE_HELD),
        "JobsPartlyApplied" => Reports(codes::COMMAND_UNFINISHED),
        "JobsNotCopied" => Reports(codes::BACKUP_TOO_LARGE),
        "JobsNotRestored" => Reports(codes::JOBS_REJECTED),
        "JobsCopyFailed" => Reports(codes::JOBS_INACCESSIBLE),
        "JobsVanished" => Reports(codes::JOBS_VANISHED),
        "ServiceCannotWork" => Reports(codes::SERVICE_MISCONFIGURED),
        "NamespaceTooLarge" => Reports(codes::NAMESPACE_TOO_LARGE),
        "ReleasesMixed" => Reports(codes::RELEASES_MIXED),
        "RunsOverlapped" => Reports(codes::RUNS_OVERLAPPED),
        "RunTooLong" => Reports(codes::RUN_TOO_LONG),
        "ExpectedDurationInvalid" => Reports(codes::EXPECTED_DURATION_INVALID),
        "JobBlocked" => Reports(codes::JOB_BLOCKED),
        "RunsMissed" | "JobUnblocked" => Reports(codes::RUNS_MISSED),
        "RunsAbandoned" => Reports(codes::RUNS_ABANDONED),
        "CatchUpFailed" => Reports(codes::CATCH_UP_FAILED),
        "CatchUpInvalid" => Reports(codes::CATCH_UP_INVALID),
        "AgentCrashed" | "DkronDied" | "DkronGivenUp" => Reports(codes::DKRON_CRASHED),
        "RolloutPaused" | "WaitingForName" | "WaitingForServers" => Reports(codes::SERVER_DOWN),
        "NoServerRunning" => Reports(codes::NO_SCHEDULER),
        "SettingsDiffer" => Reports(codes::SETTINGS_DIFFER),
        "JobsWithoutNode" => Reports(codes::JOBS_WITHOUT_NODE),
        "LeaderServiceWrong" => Reports(codes::LEADER_SERVICE_WRONG),
        "DkronHung" | "StallCured" | "UnhealthyRestarted" | "ZombieRestarted" => Uncovered(
            "the wrapper has restarted dkron; a run that this costs is DKHA-602, and a failed repair DKHA-614",
        ),
        "DkronKilled" | "LeadershipTransferFailed" => {
            Uncovered("the pod is gone a moment later; a run that this costs is DKHA-602 or DKHA-617")
        }
        _ if OTHER_WORDS.split(' ').any(|word| word == reason) => NoWarning,
        _ => return None,
    })
}
