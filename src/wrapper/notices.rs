//! Selects the log messages that become notices. A notice is a message that the wrapper queues for the sidecar to
//! publish as a Kubernetes Event. `docs/monitoring.md` explains each Event.

use std::time::Duration;

use super::model::Fault;
use super::server::{Reason, RestartCause, StartMode};
use crate::common::protocol::notices::{AsEvent, NoticeKind, RUNS_ABANDONED_REASON};

/// How long a server must have waited for the other servers before that is published as a Kubernetes Event. Shorter
/// waits are not published, because every start waits a few seconds.
const SERVER_WAIT_EVENT_DELAY: Duration = Duration::from_secs(30);

/// A wait for Serf to release this server's node name becomes an Event only after this long, because Serf releases the
/// name of a dead process by itself after 35 to 60 s.
const NAME_WAIT_EVENT_DELAY: Duration = Duration::from_secs(90);

impl AsEvent for Reason {
    /// Returns the kind of Event to publish, or `None` if the log line is enough.
    fn as_event(&self) -> Option<NoticeKind> {
        let normal = |reason| Some(NoticeKind { reason, is_warning: false, min_duration: Duration::ZERO });
        let warning = |reason| Some(NoticeKind { reason, is_warning: true, min_duration: Duration::ZERO });
        let delayed_warning = |reason, delay| Some(NoticeKind { reason, is_warning: true, min_duration: delay });
        match self {
            Reason::WaitingForServers(_) | Reason::WaitingForMembers(_) | Reason::WaitingForFirstServer(_) => {
                delayed_warning("WaitingForServers", SERVER_WAIT_EVENT_DELAY)
            }
            Reason::NameConflict(_) => delayed_warning("WaitingForName", NAME_WAIT_EVENT_DELAY),
            Reason::ForeignRaftState(_) => warning("DiskOfAnotherCluster"),
            Reason::NoLeader(_) | Reason::ScaledBelowQuorum(_) => warning("NoLeader"),
            Reason::StillNotFollowing(_) => warning("NotFollowingLeader"),
            Reason::Starting(StartMode::Bootstrap) => normal("FoundingCluster"),
            Reason::Starting(StartMode::Vote) => warning("EmptyDiskVotes"),
            Reason::AddressesReplaced => normal("AddressesReplaced"),
            Reason::Crashed { .. } | Reason::CrashedUnderCommand => warning("DkronDied"),
            Reason::Fault(Fault::AllCutOff) => warning("AllServersCutOff"),
            Reason::Fault(Fault::NameTaken(_)) => warning("NodeNameShared"),
            Reason::Fault(Fault::ProxyBlocks { .. }) => warning("ProxyBlocksCalls"),
            Reason::Fault(_) => warning("RestartNeeded"),
            Reason::CrashLooping(_)
            | Reason::StartFailed(_)
            | Reason::FilesUnwritable(_)
            | Reason::AddressTaken { .. } => warning("DkronGivenUp"),
            Reason::Restarting(RestartCause::EmptyRaft) => warning("StallCured"),
            Reason::Restarting(cause) if cause.is_cut_off() => warning("ZombieRestarted"),
            Reason::Restarting(RestartCause::Unhealthy) => warning("UnhealthyRestarted"),
            Reason::StateCorrupt(_) => warning("RaftStateCorrupt"),
            Reason::SnapshotMerged => warning("SnapshotMerged"),
            Reason::StateReset(_) => normal("RaftStateReset"),
            Reason::VolumeUnusable(_) => warning("VolumeUnusable"),
            Reason::RemovingSurplus(_) => normal("SurplusRemoved"),
            Reason::WaitingForQuorum { .. } => warning("StopHeld"),
            Reason::StopForced => warning("StopForced"),
            Reason::TransferFailed => warning("LeadershipTransferFailed"),
            Reason::RunsAbandoned(_) => warning(RUNS_ABANDONED_REASON),
            Reason::LogReplayTimedOut => warning("LogReplayTimedOut"),
            Reason::Hung => warning("DkronHung"),
            Reason::Killing => warning("DkronKilled"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::moment::Moment;
    use crate::common::protocol::notices::Notices;

    fn at(seconds: u64) -> Moment {
        Moment(1_000_000 + seconds * 1000)
    }

    fn empty_notices() -> Notices {
        Notices::new("n".into(), "a-0".into(), at(0))
    }

    fn counts_by_reason(notices: &Notices) -> Vec<(&str, u32)> {
        notices.all().iter().map(|notice| (&*notice.reason, notice.count)).collect()
    }

    #[test]
    fn reports_a_wait_only_after_the_delay() {
        let waiting = Reason::WaitingForFirstServer("dkron-0".into());
        let mut notices = empty_notices();
        for seconds in [0, 10, 20, 29] {
            assert!(!notices.record(&waiting, at(seconds)), "{seconds}");
        }
        assert!(notices.record(&waiting, at(30)));
        let latest = Reason::WaitingForServers(Vec::new());
        assert!(notices.record(&latest, at(40)), "a message with the same Event reason continues the wait");
        assert_eq!(counts_by_reason(&notices), [("WaitingForServers", 2)]);
        assert_eq!(notices.all()[0].text, latest.to_string(), "the notice has the latest message");
        assert_eq!(notices.all()[0].at, at(40).0);
    }

    #[test]
    fn restarts_the_delay_after_a_gap_or_a_different_wait() {
        let waiting = Reason::WaitingForFirstServer("dkron-0".into());
        let mut notices = empty_notices();
        for seconds in [0, 10, 20] {
            notices.record(&waiting, at(seconds));
        }
        assert!(!notices.record(&waiting, at(36)), "a gap of 16 s starts a new wait");
        assert!(!notices.record(&waiting, at(50)));
        assert!(!notices.record(&Reason::NameConflict([10, 0, 0, 1].into()), at(55)));
        assert!(!notices.record(&waiting, at(66)));
        assert!(notices.all().is_empty());
    }

    #[test]
    fn reports_failures_immediately_and_counts_them() {
        let mut notices = empty_notices();
        assert!(notices.record(&Reason::ForeignRaftState("billing/old".into()), at(1)));
        assert!(notices.record(&Reason::Crashed { code: 1, backoff: Duration::ZERO }, at(2)));
        assert!(notices.record(&Reason::Crashed { code: 2, backoff: Duration::ZERO }, at(3)));
        assert!(!notices.record(&Reason::ApiUp(Duration::ZERO), at(4)));
        assert_eq!(counts_by_reason(&notices), [("DiskOfAnotherCluster", 1), ("DkronDied", 2)]);
        assert!(notices.all()[0].text.starts_with("DKHA-301: "), "the code comes first");
        assert_eq!(notices.all()[1].text, Reason::Crashed { code: 2, backoff: Duration::ZERO }.to_string());
    }

    #[test]
    fn notices_belong_to_one_pod_in_one_namespace() {
        assert!(empty_notices().is_from("n", "a-0"));
        assert!(!empty_notices().is_from("n", "a-1") && !empty_notices().is_from("m", "a-0"));
    }

    #[test]
    fn event_reasons_follow_kubernetes_conventions() {
        let reasons = [
            Reason::Restarting(RestartCause::UnseenByPeers),
            Reason::Restarting(RestartCause::Unhealthy),
            Reason::WaitingForQuorum { remaining: 1, required: 2 },
            Reason::StopForced,
            Reason::RemovingSurplus("dkron-4".into()),
            Reason::Starting(StartMode::Bootstrap),
        ];
        for NoticeKind { reason, .. } in reasons.iter().filter_map(Reason::as_event) {
            assert!(reason.len() <= 128 && reason.chars().all(char::is_alphanumeric), "{reason}");
            assert!(reason.starts_with(char::is_uppercase), "{reason}");
        }
    }
}
