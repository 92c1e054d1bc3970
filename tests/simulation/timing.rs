//! The checks about time: how long a cluster that could schedule does not, and whether a long wait is explained.

use dkron_ha::wrapper::server::Reason;
use libtest_mimic::Trial;

use crate::bugs::Bug;
use crate::cases;
use crate::invariants::ViolationKind;
use crate::names::{MAIN_SET, Slot, bit};
use crate::report;
use crate::runner::run;
use crate::schedule::{Operation, Profile, Schedule, TimedOperation};
use crate::world::{Params, World};

/// The longest gap in a StatefulSet with volumes. A server that was removed from Raft delays its start by 60 s, and a
/// start, a restart for new addresses and an election can follow.
const MAX_GAP: u64 = 100_000;

/// A wrapper must say what it is waiting for within this time.
const MAX_SILENCE: u64 = 10_000;

/// The longest gap that `schedule` may have. A stopping server without a volume can wait for its whole grace period,
/// because it keeps what may be the last copy of the jobs.
pub fn max_gap(schedule: &Schedule) -> u64 {
    MAX_GAP + if schedule.params.ephemeral { schedule.params.grace_seconds * 1_000 } else { 0 }
}

/// The periods without a leader in which the failures have ended, and most of the desired servers are running.
///
/// Only a period that ends by itself counts. One that needs a person is a wait for missing data, which
/// `ViolationKind::SilentFailure` and the limit on manual recoveries cover.
#[derive(Debug, Default)]
pub struct Gaps {
    since: Option<u64>,
    pub longest: u64,
}

impl World {
    pub fn track_gap(&mut self) {
        let running =
            Self::slots(MAIN_SET).filter(|slot| self.is_desired(*slot) && self.wrappers[*slot].is_some()).count();
        let set = &self.sets[MAIN_SET];
        if self.healed_at.is_none() || set.deleting || self.intended_replicas.is_some() {
            self.gaps.since = None;
        } else if self.has_leader_with_quorum(MAIN_SET) {
            let gap = self.gaps.since.take().map_or(0, |since| self.now - since);
            self.gaps.longest = self.gaps.longest.max(gap);
        } else if running > set.replicas / 2 {
            self.gaps.since.get_or_insert(self.now);
        }
    }

    /// Checks that the message before `reason` has not stood for long, if it named nothing to wait for.
    pub fn check_wait_is_explained(&mut self, slot: Slot, reason: &Reason) {
        let now = self.now;
        let Some(wrapper) = self.wrappers[slot].as_mut() else { return };
        let is_vague = matches!(reason, Reason::Stopping | Reason::DiscoveringPeers);
        let since = std::mem::replace(&mut wrapper.silent_since, is_vague.then_some(now));
        if let Some(silence) =
            since.map(|since| now - since).filter(|silence| *silence > MAX_SILENCE && self.params.bug == Bug::None)
        {
            self.record_violation(ViolationKind::SilentWait, || format!("wrapper {slot} was silent for {silence} ms"));
        }
    }
}

/// One ordinary event in a settled cluster, which server 0 leads.
struct Case {
    name: &'static str,
    size: usize,
    ephemeral: bool,
    /// What happens 20 s before the event.
    before: Vec<Operation>,
    event: Vec<Operation>,
    /// The longest time without a leader. It includes the start of a new pod.
    limit: u64,
}

/// Tests of single events, with tighter limits than random schedules can have.
pub fn trials() -> Vec<Trial> {
    let kill = || vec![Operation::NodeOutage { slot: 1, duration: 3_000 }];
    let shrink = |replicas| vec![Operation::Scale(replicas), Operation::RollingRestart];
    let case = |name, size, event, limit| Case { name, size, ephemeral: false, before: Vec::new(), event, limit };
    let cases = [
        case("gap_after_a_kill_of_one_of_two", 2, kill(), 15_000),
        Case { before: vec![Operation::Drain(2)], ..case("gap_after_a_kill_during_a_drain", 3, kill(), 15_000) },
        case("gap_after_shrinking_with_a_new_template", 3, shrink(1), 25_000),
        Case { ephemeral: true, ..case("gap_after_shrinking_without_volumes", 3, shrink(1), 25_000) },
        Case { ephemeral: true, ..case("gap_after_shrinking_five_without_volumes", 5, shrink(2), 25_000) },
        Case {
            before: vec![Operation::Partition(bit(4))],
            ..case("gap_after_a_stop_beside_a_dead_node", 5, vec![Operation::DeletePods(bit(0))], 5_000)
        },
    ];
    cases.into_iter().map(|case| Trial::test(case.name, move || case.check().map_err(Into::into))).collect()
}

impl Case {
    fn schedule(&self, seed: u64) -> Schedule {
        let base = Schedule::new(seed, Profile::Ordinary, Bug::None);
        let params = Params {
            dkron_3: false,
            reconcile_interval: 1_000,
            runs_jobs: false,
            is_idle: true,
            ephemeral: self.ephemeral,
            reuse_ips: false,
            dns_delay: 300,
            max_start_delay: 1_000,
            grace_seconds: 120,
            ..base.params.clone()
        };
        let event_at = 50_000 + seed * 137 % 1_000;
        let timed = |at| move |operation: &Operation| TimedOperation { at, operation: operation.clone() };
        let operations = self.before.iter().map(timed(30_000)).chain(self.event.iter().map(timed(event_at))).collect();
        Schedule {
            params,
            size: self.size,
            ordered_ready: false,
            has_neighbour: false,
            operations,
            heal_at: event_at + 60_000,
            ..base
        }
    }

    fn check(&self) -> Result<(), String> {
        let count = cases::count(10).min(200);
        for schedule in (0..count).map(|seed| self.schedule(seed)) {
            let result = run(&schedule, false);
            if result.leaderless_time > self.limit || result.needs_manual_recovery || result.violation.is_some() {
                let timeline = run(&schedule, true).timeline.join("\n");
                let summary =
                    format!("{} ms without a leader; violation: {:?}", result.leaderless_time, result.violation);
                return Err(format!("{}\n{timeline}\n{summary}", report::describe_schedule(&schedule)));
            }
        }
        Ok(())
    }
}
