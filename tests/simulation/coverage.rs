//! Counts how often the simulation got into each notable situation, such as a Serf name conflict, to show what a
//! passing run has actually tested.

/// Defines [`Counter`] and the label of each counter in the report.
macro_rules! counters {
    ($($name:ident = $label:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Counter { $(#[doc = $label] $name,)* }

        const LABELS: &[&str] = &[$($label,)*];
    };
}

counters! {
    Bootstrap = "bootstraps",
    ElectionWon = "elections won",
    LeadershipLost = "leadership losses",
    CrashOnLeadershipLoss = "dkron crashes after a leadership loss",
    Transfer = "leadership transfers",
    TransferFailed = "failed leadership transfers",
    Leave = "leave requests",
    RemovePeer = "remove-peer requests",
    VoterAdded = "voters added by the leader",
    VoterRemoved = "voters removed by the leader",
    NameConflict = "Serf updates rejected because the name was in use",
    Zombie = "zombies (servers that lost a Serf name conflict)",
    ZombieExited = "zombies that exited",
    DkronKilled = "dkron processes killed",
    DkronReplaced = "dkron processes that a loop started again",
    WrapperKilled = "wrappers killed",
    PodForceDeleted = "pods force-deleted",
    PodDeleted = "pods deleted",
    ContainerStopped = "containers stopped",
    Scale = "scale operations",
    ScaleToZero = "scale operations to zero replicas",
    RollingRestart = "rolling restarts",
    SetRecreated = "StatefulSets deleted and recreated",
    SetOrphaned = "StatefulSets deleted without their pods",
    DiskLost = "disks lost",
    Partition = "network partitions",
    WrapperPortBlocked = "blocks of the wrapper port",
    SidecarOutage = "sidecar outages",
    DnsOutage = "DNS outages",
    NodeOutage = "node outages",
    AddressLost = "followers whose address the leader lost",
    LeaveReplayed = "followers that received an old leave of the leader",
    LongJob = "long-running jobs",
    UninjectedStart = "container starts without a wrapper",
    OtherProtocolStart = "container starts with another protocol version",
    LivenessRestart = "restarts after failed liveness probes",
    ConfigurationReplaced = "Raft configurations replaced on disk",
    ScaledUpForQuorum = "scale-ups that a wrapper has asked for",
    GracePeriodExpired = "grace periods that expired",
    AddressReused = "IP addresses reused",
    PolledOtherSet = "polls that reached a pod of the other StatefulSet",
    UnavoidableCrossJoin = "joins of the other StatefulSet that no wrapper could prevent",
    QuorumLostByStop = "stops that temporarily broke the quorum",
    DesiredServerRemoved = "removals of a desired server requested by another server",
    Recovered = "schedules that recovered",
    NeedsManualRecovery = "schedules that need manual recovery",
}

/// How long the cluster in one simulation run took to recover after all injected failures had ended. Ordered by
/// duration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Recovery {
    pub duration: u64,
    pub seed: u64,
}

/// How often each situation in `Counter` occurred, in one simulation run or in total over many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage {
    counts: [u64; LABELS.len()],
    pub slowest_recovery: Recovery,
}

impl Default for Coverage {
    fn default() -> Self {
        Self { counts: [0; LABELS.len()], slowest_recovery: Recovery::default() }
    }
}

impl Coverage {
    pub fn count(&mut self, counter: Counter) {
        self.counts[counter as usize] += 1;
    }

    pub fn merge(&mut self, other: &Self) {
        for (total, count) in self.counts.iter_mut().zip(other.counts) {
            *total += count;
        }
        self.slowest_recovery = self.slowest_recovery.max(other.slowest_recovery);
    }

    /// Returns one report line for each counter.
    pub fn lines(&self) -> impl Iterator<Item = String> + '_ {
        LABELS.iter().zip(self.counts).map(|(label, count)| format!("{count:>12}  {label}"))
    }
}
