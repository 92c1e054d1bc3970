//! The state of a miss, and the transitions between the states.
//!
//! A proven miss that qualifies for catch-up begins as `Waiting`. A sidecar then *claims* it, which means that it
//! stores its intent to start the job before it does so. Any other miss begins as `Lost`, or as `InDoubt` if the run
//! may have started. A *command* is a person's `dkron-ha jobs run` or `jobs dismiss`, and `request` is its ID.
//!
//! The stored form spreads the state over several fields. [`Miss::state`] decodes them, and [`Miss::apply`]
//! changes them.
//!
//! ```text
//! Waiting <-> Starting <-> Lost -> LeftToDkron
//!    |           |          |          |
//!    +-----------+----------+----------+--> InDoubt -> RanSince -> Closed
//! ```
//!
//! A miss can skip states of the lower row, but never leaves that row. No job is started for a miss in it.

use k8s_openapi::jiff::Timestamp;

use super::{Doubt, Miss, Outcome, Repair};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissState {
    /// Catch-up may start the job.
    Waiting,
    /// A sidecar has claimed the job, for catch-up or for a command.
    Starting,
    /// Only a person can have the job started.
    Lost,
    /// The same, but a command has found that dkron is about to run the job. That run closes the miss.
    LeftToDkron,
    /// The run, or a later one, may have started.
    InDoubt,
    /// The job has run since, but no person has dealt with the loss.
    RanSince,
    Closed,
}

/// An event that can change a miss. [`Miss::apply`] says in which states each one applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transition {
    /// Catch-up is about to start the job.
    Claim,
    /// A command is about to start the job, for the miss that was last due at `due`.
    ClaimFor { request: u32, due: Timestamp, deadline: Timestamp },
    /// The claim has certainly started nothing.
    Release,
    /// The claim has led to this outcome.
    Confirm(Outcome),
    /// Catch-up waits with another deadline, or ends without a start.
    Decide(Outcome),
    /// dkron keeps failing to deliver the catch-up.
    Undelivered,
    /// A run that was due in a pause will never take place, so it fires the alert after all.
    Strand,
    /// An unfinished catch-up may already have been started.
    Distrust(Doubt),
    /// A run of the job has started at this time.
    RanAt(Timestamp),
    /// The job's history was erased while no one could see whether it ran.
    Erased,
    /// The job now has this many results.
    Recount(u32),
    /// A command has started the job at this time.
    StartedByHand { request: u32, at: Timestamp },
    /// A command has not started the job, because dkron is about to.
    LeaveToDkron { request: u32 },
    /// A command has told a person that `outcome` makes a start needless.
    SetAside { request: u32, outcome: Outcome },
    /// A command has told a person that the job is deleted or disabled, so that no doubt is left to decide.
    Abandon { request: u32 },
    /// A person wants no start for the runs that were due until this time.
    Dismiss { request: u32, until: Timestamp },
}

impl MissState {
    /// Whether the job has not run since, as far as is known, and dkron-ha does nothing about that by itself.
    pub fn needs_a_person(self) -> bool {
        matches!(self, Self::Lost | Self::LeftToDkron | Self::InDoubt)
    }
}

impl Miss {
    /// Decodes the state. `lost_at` is set if the miss has fired the alert and no person has closed it, and `repair` if
    /// a command has acted on it.
    pub fn state(&self) -> MissState {
        match self.outcome {
            Outcome::Waiting { .. } => MissState::Waiting,
            Outcome::Claimed { .. } => MissState::Starting,
            Outcome::CaughtUp { .. } | Outcome::Superseded { .. } if self.lost_at.is_some() => MissState::RanSince,
            Outcome::CaughtUp { .. } | Outcome::Superseded { .. } | Outcome::Dismissed => MissState::Closed,
            _ if self.repair.is_some() && self.lost_at.is_none() => MissState::Closed,
            _ if self.ran_since => MissState::RanSince,
            Outcome::Unknown { .. } | Outcome::Unconfirmed { .. } => MissState::InDoubt,
            _ if self.repair.is_some() => MissState::LeftToDkron,
            Outcome::Lost | Outcome::Expired | Outcome::Cancelled => MissState::Lost,
        }
    }

    /// Returns whether the miss has changed. A transition that does not apply to its state changes nothing.
    pub fn apply(&mut self, transition: &Transition, now: Timestamp) -> bool {
        use MissState::{InDoubt, LeftToDkron, Lost, RanSince, Starting, Waiting};
        let deadline = self.outcome.deadline().unwrap_or(now);
        let repair = |request| Repair { request, at: now };
        match (self.state(), transition.clone()) {
            // These transitions are about starting the job, and about the alert if that does not happen.
            (Waiting, Transition::Claim) => self.set_outcome(Outcome::Claimed { at: now, deadline }, now),
            (Lost | LeftToDkron, Transition::ClaimFor { request, due, deadline }) if self.last_due == due => {
                self.set_outcome(Outcome::Claimed { at: now, deadline }, now);
                self.repair = Some(repair(request));
            }
            // A command's claim does not wait, because only a command can make it again.
            (Starting, Transition::Release) => match self.repair.take() {
                Some(_) => self.set_outcome(Outcome::Lost, now),
                None => self.set_outcome(Outcome::Waiting { deadline }, now),
            },
            (Starting, Transition::Confirm(outcome)) | (Waiting, Transition::Decide(outcome)) => {
                self.set_outcome(outcome, now);
            }
            (Waiting, Transition::Undelivered) | (Lost, Transition::Strand) => self.lost_at = Some(now),
            (Waiting | Starting, Transition::Distrust(doubt)) => self.set_outcome(doubt.into(), now),

            // These record what the audit has seen of the job since.
            (Lost | LeftToDkron, Transition::RanAt(at)) if self.last_due <= at => match self.repair {
                Some(Repair { request, .. }) => self.close(Outcome::Superseded { at }, repair(request)),
                None => self.set_outcome(Outcome::Superseded { at }, now),
            },
            (InDoubt, Transition::RanAt(at)) if self.last_due <= at => self.ran_since = true,
            // This is no new loss, so it does not renew the alert.
            (Lost | LeftToDkron, Transition::Erased) => {
                (self.outcome, self.stamp, self.repair) = (Doubt::ErasedSince.into(), None, None);
            }
            (Lost | LeftToDkron, Transition::Recount(results)) => {
                let Some(stamp) = &mut self.stamp else { return false };
                let has_changed = stamp.results != results;
                stamp.results = results;
                return has_changed;
            }

            // These record what a command has done.
            (Lost | LeftToDkron | InDoubt | RanSince, Transition::StartedByHand { request, at })
                if self.last_due <= at =>
            {
                self.close(Outcome::CaughtUp { at }, repair(request));
            }
            (Lost, Transition::LeaveToDkron { request }) => {
                (self.lost_at, self.repair) = (self.lost_at.or(Some(now)), Some(repair(request)));
            }
            (Lost | LeftToDkron, Transition::SetAside { request, outcome }) => self.close(outcome, repair(request)),
            (Lost | LeftToDkron, Transition::Abandon { request }) => self.close(Outcome::Cancelled, repair(request)),
            (RanSince, Transition::SetAside { request, .. })
            | (InDoubt | RanSince, Transition::Abandon { request }) => {
                // `CaughtUp` with a repair would mean that the command has started the job.
                let outcome = if let Outcome::CaughtUp { at } = self.outcome {
                    Outcome::Superseded { at }
                } else {
                    self.outcome.clone()
                };
                self.close(outcome, repair(request));
            }
            (Waiting | Lost | LeftToDkron | InDoubt | RanSince, Transition::Dismiss { request, until })
                if self.first_due <= until =>
            {
                self.close(Outcome::Dismissed, repair(request));
            }
            _ => return false,
        }
        true
    }

    /// Records that a person has dealt with the miss, which ends its alert.
    fn close(&mut self, outcome: Outcome, repair: Repair) {
        self.set_outcome(outcome, repair.at);
        (self.lost_at, self.repair) = (None, Some(repair));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::report::{Cause, JobStamp};
    use crate::job_runs::test_data::at;

    /// One miss in each state, in the order of their declaration, and three more that are closed.
    fn misses() -> [Miss; 10] {
        let miss = |outcome, is_alerting: bool, has_repair: bool| Miss {
            outcome,
            lost_at: is_alerting.then(|| at(20)),
            repair: has_repair.then(|| Repair { request: 1, at: at(30) }),
            stamp: Some(JobStamp { fingerprint: 7, results: 3 }),
            ..Miss::new("job", at(10), Cause::NoNode)
        };
        [
            miss(Outcome::Waiting { deadline: at(900) }, false, false),
            miss(Outcome::Claimed { at: at(30), deadline: at(900) }, false, false),
            miss(Outcome::Lost, true, false),
            miss(Outcome::Expired, true, true),
            miss(Outcome::Unconfirmed { at: at(15) }, true, false),
            miss(Outcome::Superseded { at: at(25) }, true, false),
            miss(Outcome::CaughtUp { at: at(25) }, false, false),
            miss(Outcome::Cancelled, false, true),
            miss(Outcome::Unconfirmed { at: at(15) }, false, true),
            miss(Outcome::Dismissed, false, true),
        ]
    }

    fn letter(miss: &Miss) -> char {
        ['W', 'S', 'L', 'K', 'D', 'R', 'C'][miss.state() as usize]
    }

    /// `K` is `LeftToDkron`, `D` is `InDoubt`, and a dot means no change.
    #[test]
    fn every_transition_from_every_state() {
        assert_eq!(misses().iter().map(letter).collect::<String>(), "WSLKDRCCCC");
        let (request, deadline) = (2, at(900));
        let table = [
            ("S.........", Transition::Claim),
            ("..SS......", Transition::ClaimFor { request, due: at(10), deadline }),
            ("..........", Transition::ClaimFor { request, due: at(11), deadline }),
            (".W........", Transition::Release),
            (".C........", Transition::Confirm(Outcome::CaughtUp { at: at(40) })),
            (".D........", Transition::Confirm(Outcome::Unconfirmed { at: at(40) })),
            ("L.........", Transition::Decide(Outcome::Expired)),
            ("C.........", Transition::Decide(Outcome::Superseded { at: at(40) })),
            ("W.........", Transition::Undelivered),
            ("..L.......", Transition::Strand),
            ("DD........", Transition::Distrust(Doubt::Restored)),
            ("..RCR.....", Transition::RanAt(at(40))),
            ("..........", Transition::RanAt(at(9))),
            ("..DD......", Transition::Erased),
            ("..LK......", Transition::Recount(0)),
            ("..........", Transition::Recount(3)),
            ("..CCCC....", Transition::StartedByHand { request, at: at(40) }),
            ("..........", Transition::StartedByHand { request, at: at(9) }),
            ("..K.......", Transition::LeaveToDkron { request }),
            ("..CC.C....", Transition::SetAside { request, outcome: Outcome::Cancelled }),
            ("..CCCC....", Transition::Abandon { request }),
            ("C.CCCC....", Transition::Dismiss { request, until: at(40) }),
            ("..........", Transition::Dismiss { request, until: at(9) }),
        ];
        for (expected, transition) in table {
            let apply = |before: &Miss| {
                let mut miss = before.clone();
                assert_eq!(miss.apply(&transition, at(50)), miss != *before, "{transition:?} on {before:?}");
                if miss == *before { '.' } else { letter(&miss) }
            };
            assert_eq!(misses().iter().map(apply).collect::<String>(), expected, "{transition:?}");
        }
    }

    #[test]
    fn a_claim_that_a_command_releases_does_not_wait_for_catch_up() {
        let mut miss = Miss::new("job", at(10), Cause::NoNode);
        miss.apply(&Transition::ClaimFor { request: 1, due: at(10), deadline: at(900) }, at(20));
        assert!(miss.apply(&Transition::Release, at(30)));
        assert_eq!(miss.state(), MissState::Lost);
    }
}
