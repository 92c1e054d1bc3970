//! Which of the wrapper's messages become Events. `docs/wrapper.md` explains each.

use std::time::Duration;

use super::state_machine::{Cure, Reason, Why};
use crate::common::protocol::notices::{AsEvent, Sort};

/// What takes a few seconds in any start is not worth a person's time.
const LASTS: Duration = Duration::from_secs(30);

/// A name that a dead process left behind is free after about 35 to 60 s by itself.
const LASTS_LONG: Duration = Duration::from_secs(90);

/// How a reason is told to people who do not read the log; `None` where the log is enough.
pub fn sort(reason: &Reason) -> Option<Sort> {
    let sort = |reason, warning, after| Some(Sort { reason, warning, after });
    let normal = |reason| sort(reason, false, Duration::ZERO);
    let warning = |reason| sort(reason, true, Duration::ZERO);
    match reason {
        Reason::Servers(_) | Reason::Members(_) | Reason::Turn(_) => sort("WaitingForServers", true, LASTS),
        Reason::NameTaken(_) => sort("WaitingForName", true, LASTS_LONG),
        Reason::DiskOfAnother(_) => warning("DiskOfAnotherCluster"),
        Reason::NoLeader(_) => warning("NoLeader"),
        Reason::Starting(Why::Bootstrap) => normal("FoundingCluster"),
        Reason::Starting(Why::Vote) => warning("EmptyDiskVotes"),
        Reason::Starting(Why::Recover(_)) => normal("AddressesReplaced"),
        Reason::Died(..) => warning("DkronDied"),
        Reason::DiesAlways(_) => warning("DkronGivenUp"),
        Reason::Cured(Cure::Empty) => warning("StallCured"),
        Reason::Cured(Cure::Unseen) => warning("ZombieRestarted"),
        Reason::Cured(Cure::Unhealthy) => warning("UnhealthyRestarted"),
        Reason::Surplus(_) => normal("SurplusRemoved"),
        Reason::Holding(..) => warning("StopHeld"),
        Reason::GraceOver => warning("StopForced"),
        Reason::TransferFailed => warning("LeadershipTransferFailed"),
        Reason::Hung => warning("DkronHung"),
        Reason::Killing => warning("DkronKilled"),
        _ => None,
    }
}

impl AsEvent for Reason {
    fn as_event(&self) -> Option<Sort> {
        sort(self)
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

    fn none() -> Notices {
        Notices::new("n".into(), "a-0".into(), at(0))
    }

    fn told(notices: &Notices) -> Vec<(&str, u32)> {
        notices.all().iter().map(|notice| (&*notice.reason, notice.count)).collect()
    }

    #[test]
    fn a_wait_is_worth_a_notice_once_it_lasts() {
        let waiting = Reason::Turn("dkron-0".into());
        let mut notices = none();
        for seconds in [0, 10, 20, 29] {
            assert!(!notices.hear(&waiting, at(seconds)), "{seconds}");
        }
        assert!(notices.hear(&waiting, at(30)));
        assert!(notices.hear(&Reason::Servers(Vec::new()), at(40)), "another wait for servers");
        assert_eq!(told(&notices), [("WaitingForServers", 2)]);
        assert!(notices.all()[0].text.starts_with("waiting for a leader"), "the last one: {notices:?}");
        assert_eq!(notices.all()[0].at, at(40).0);
    }

    #[test]
    fn a_wait_after_a_pause_or_for_something_else_begins_anew() {
        let waiting = Reason::Turn("dkron-0".into());
        let mut notices = none();
        for seconds in [0, 10, 20] {
            notices.hear(&waiting, at(seconds));
        }
        assert!(!notices.hear(&waiting, at(36)), "16 s after the last");
        assert!(!notices.hear(&waiting, at(50)));
        assert!(!notices.hear(&Reason::NameTaken([10, 0, 0, 1].into()), at(55)));
        assert!(!notices.hear(&waiting, at(66)));
        assert!(notices.all().is_empty());
    }

    #[test]
    fn what_needs_a_person_is_told_at_once_and_counted() {
        let mut notices = none();
        assert!(notices.hear(&Reason::DiskOfAnother("billing/old".into()), at(1)));
        assert!(notices.hear(&Reason::Died(1, Duration::ZERO), at(2)));
        assert!(notices.hear(&Reason::Died(2, Duration::ZERO), at(3)));
        assert!(!notices.hear(&Reason::Serves(Duration::ZERO), at(4)));
        assert_eq!(told(&notices), [("DiskOfAnotherCluster", 1), ("DkronDied", 2)]);
        assert!(notices.all()[0].text.starts_with("DKHA-301: "), "the code comes first");
        assert_eq!(notices.all()[1].text, "dkron died with code 2: starting it again");
    }

    #[test]
    fn they_are_of_one_pod_of_one_namespace() {
        assert!(none().is_of("n", "a-0"));
        assert!(!none().is_of("n", "a-1") && !none().is_of("m", "a-0"));
    }

    #[test]
    fn reasons_are_as_kubernetes_wants_them() {
        let all = [
            Reason::Cured(Cure::Unseen),
            Reason::Cured(Cure::Unhealthy),
            Reason::Holding(1, 2),
            Reason::GraceOver,
            Reason::Surplus("dkron-4".into()),
            Reason::Starting(Why::Bootstrap),
        ];
        for Sort { reason, .. } in all.iter().filter_map(sort) {
            assert!(reason.len() <= 128 && reason.chars().all(char::is_alphanumeric), "{reason}");
            assert!(reason.starts_with(char::is_uppercase), "{reason}");
        }
    }
}
