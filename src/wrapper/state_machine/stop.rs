//! How a server stops: it stays until its going harms nobody, hands over what it does, leaves and ends.

use std::net::SocketAddr;
use std::time::Duration;

use super::action::{Action, Launch, Prepare, TERMINATED};
use super::full_stop::FullStop;
use super::input::{Outcome, Runs, Storage};
use super::known::Known;
use super::quorum::Going;
use super::reason::{Reason, Why};
use super::watch::Child;
use super::{Procedure, Stage, times};
use crate::common::moment::{Moment, Since};
use crate::common::protocol::state::Phase;

/// How far a stop is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Step {
    /// Its going would harm the others, or runs that it dispatched have not ended.
    #[default]
    Hold,
    /// The leader takes this server out.
    Remove,
    /// It has, and will take it up again when it looks next: right after that there is most time to leave.
    Out,
    /// dkron leaves.
    Leave,
    /// It has left: whether the leader has taken it up again is looked at once.
    Check,
    /// The leader has: dkron is to end, and to be started once more.
    Again,
    /// dkron is to end.
    End,
}

/// A stop.
#[derive(Debug, Default)]
pub struct Stop {
    /// When TERM came.
    pub since: Moment,
    /// How far it is.
    step: Step,
    /// When that began.
    at: Moment,
    /// The leader does not list this server any more, or yet.
    removed: bool,
    /// It has looked since then, and taken it up again.
    looked: bool,
    /// It has taken it up while it left: dkron was started once more.
    again: bool,
    /// Where that leader is.
    leader: Option<SocketAddr>,
    /// dkron gets SIGTERM at this moment even if its leave has not finished.
    leave_deadline: Moment,
    /// Since when there has been no leader.
    leaderless: Since,
    /// Since when dkron's API has not answered.
    unreachable: Since,
    /// Set once it is clear that no server will remain.
    pub full: Option<FullStop>,
}

impl Stop {
    /// Whether the server still takes part in the cluster as usual.
    pub fn is_holding(&self) -> bool {
        self.step == Step::Hold && self.full.as_ref().is_none_or(|full| full.leave_requested.is_none())
    }
}

impl Procedure {
    /// TERM came.
    pub(super) fn term(&mut self) {
        let now = self.known.now.at;
        match self.stage {
            Stage::Stopping(_) | Stage::Over => return,
            Stage::Waiting(_) => {
                self.because(Reason::Stopping);
                return self.exit(TERMINATED);
            }
            Stage::Running => {}
        }
        self.because(Reason::Stopping);
        let step = if self.ending.is_some() { Step::End } else { Step::Hold };
        self.stage = Stage::Stopping(Stop { since: now, at: now, step, ..Stop::default() });
        self.out.push(Action::Look);
    }

    /// Goes on with a stop.
    pub(super) fn stop(&mut self) {
        let Stage::Stopping(stop) = &mut self.stage else { return };
        let known = &self.known;
        let lasts = known.now.at.since(stop.at);
        // Who comes back alone needs the names of the others, and the word of a leader that was elected a moment ago.
        let unread = !known.is_read || known.hears_leader() && !known.is_voter();
        match stop.step {
            Step::Hold if unread && known.own.is_some() && known.now.at.since(stop.since) < times::NEWS => {
                self.read_raft(times::STOP);
            }
            Step::Hold => self.hold(),
            Step::Remove if lasts >= times::ANSWER => self.turn_to(Step::Hold),
            Step::Out if self.known.is_voter() => {
                stop.looked = true;
                self.turn_to(Step::Remove);
            }
            Step::Out if lasts >= times::LOOKS => self.turn_to(Step::Leave),
            Step::Out => self.read_raft(times::STOP),
            Step::Leave if known.now.at >= stop.leave_deadline => self.end_for_good(),
            Step::Leave if self.child.dispatches.leading => drop(self.poll_runs()),
            Step::Check if lasts >= times::REMOVAL => self.end_for_good(),
            _ => {}
        }
    }

    fn turn_to(&mut self, step: Step) {
        let Stage::Stopping(stop) = &mut self.stage else { return };
        (stop.step, stop.at) = (step, self.known.now.at);
        let left = stop.leader;
        match step {
            Step::Leave => {
                stop.leave_deadline = stop.at + times::ANSWER;
                self.because(Reason::Leaving);
                self.out.push(Action::Leave);
            }
            Step::Remove => match self.known.leader_address() {
                Some(at) => self.out.push(Action::RemovePeer { at, id: self.known.me.node.clone() }),
                None => self.turn_to(Step::Hold),
            },
            Step::Check => match left {
                Some(at) => self.out.push(Action::ListRaft(at)),
                None => self.end_for_good(),
            },
            Step::Hold | Step::Out | Step::Again | Step::End => {}
        }
    }

    /// Ends dkron without a leave.
    pub(super) fn go(&mut self, reason: Reason) {
        self.because(reason);
        self.end_for_good();
    }

    fn end_for_good(&mut self) {
        self.turn_to(Step::End);
        self.end();
    }

    /// Stays until its going harms nobody, and no longer than the grace period allows.
    fn hold(&mut self) {
        let Stage::Stopping(stop) = &mut self.stage else { return };
        let now = self.known.now.at;
        let known = &self.known;
        let unled = stop.leaderless.track(known.leader().is_none(), now);
        let (lasts, grace) = (now.since(stop.since), known.grace());
        let heard = known.has_heard_all(stop.since);
        let told = known.has_news_since(stop.since) || lasts >= times::WORD;
        if heard && known.stays_in_vain(told, unled) {
            stop.full.get_or_insert_with(|| FullStop::new(now));
        }
        let out_of_time = lasts + times::LAST >= grace;
        if stop.full.is_some() {
            return self.stop_with_cluster(out_of_time);
        }
        if out_of_time {
            return self.go(Reason::GraceOver);
        }
        if let Some(unreachable) = stop.unreachable.track(known.own.is_none(), now) {
            // A dkron that exits without a leave blocks its node name, so it gets time to start or to recover.
            if unreachable >= times::START {
                self.go(Reason::Silent);
            }
            return;
        }
        self.retry_lost_election();
        // Of those who cannot say it themselves Kubernetes says who goes.
        if heard && (told || self.known.others().all(|peer| peer.state().is_some())) {
            self.go_if_harmless(lasts);
        }
    }

    /// Goes if that harms nobody: leadership is handed over, jobs end, and the leader's last word decides how.
    fn go_if_harmless(&mut self, elapsed: Duration) {
        let Stage::Stopping(stop) = &mut self.stage else { return };
        let (known, now) = (&self.known, self.known.now.at);
        let going = known.going(stop.again);
        match going {
            Going::Unknown => return self.read_raft(times::READ),
            Going::Harms(..) if elapsed >= known.wait_limit() => return self.go(Reason::GraceOver),
            Going::Harms(stay, need) => {
                // Who came back a moment ago follows in the next one.
                if elapsed >= times::NEWS {
                    self.because(Reason::Holding(stay, need));
                }
                self.remove_surplus();
                return self.read_raft(times::READ);
            }
            Going::Removed | Going::Fine => {}
        }
        if !self.drain(elapsed) {
            return;
        }
        let Stage::Stopping(stop) = &mut self.stage else { return };
        let known = &self.known;
        if known.raft.as_ref().is_none_or(|raft| now.since(raft.at) > times::STOP) {
            return self.read_raft(times::STOP);
        }
        (stop.removed, stop.looked, stop.again) = (!known.is_voter(), false, false);
        stop.leader = known.leader_address();
        // A leader that removes itself can leave the cluster unable to elect another one.
        let remove_first = going == Going::Removed && !known.is_deaf() && !known.leads();
        if known.leads() {
            self.note(Reason::TransferFailed);
        }
        self.turn_to(if remove_first { Step::Remove } else { Step::Leave });
    }

    /// Handles the answer of `/v1/busy`.
    pub(super) fn busy(&mut self, runs: Outcome<Runs>) {
        // A server that leaves as the leader keeps Raft running until its runs end. SIGTERM would cut that short, and
        // dkron would still wait for its local runs, but drop their results.
        if let Stage::Stopping(stop) = &mut self.stage
            && !runs.as_ref().is_ok_and(|runs| runs.local == 0)
        {
            let latest = stop.since + self.known.grace().saturating_sub(times::LAST);
            stop.leave_deadline = stop.leave_deadline.max(latest.min(self.known.now.at + times::IDLE_LEAVE_TIMEOUT));
        }
        self.child.dispatches.answered(runs);
    }

    /// The leader has taken this server out, or has not.
    pub(super) fn removed_while_stopping(&mut self, done: bool) {
        let Stage::Stopping(stop) = &mut self.stage else { return };
        if stop.step == Step::Remove {
            stop.removed |= done;
            let then = if stop.looked { Step::Leave } else { Step::Out };
            self.turn_to(if done { then } else { Step::Hold });
        }
    }

    /// The leave request has returned.
    pub(super) fn left(&mut self, succeeded: bool) {
        let Stage::Stopping(stop) = &mut self.stage else { return };
        let requested = stop.full.as_ref().and_then(|full| full.leave_requested).unwrap_or(stop.at);
        // The request times out while a leader waits for long runs, but the leave goes on.
        if !succeeded && self.known.now.at.since(requested) >= times::ANSWER {
            return;
        }
        if let Some(full) = &mut stop.full {
            full.leave_over = true;
        } else if stop.step == Step::Leave {
            if stop.removed { self.turn_to(Step::Check) } else { self.end_for_good() }
        }
    }

    /// The leader's configuration after a removal: says whether it was asked for that.
    pub(super) fn checked(&mut self, again: bool) -> bool {
        let Stage::Stopping(stop) = &mut self.stage else { return false };
        if stop.step != Step::Check {
            return false;
        }
        stop.again = again;
        if again {
            self.because(Reason::TakenUpAgain);
            self.turn_to(Step::Again);
            self.end();
        } else {
            self.end_for_good();
        }
        true
    }

    /// dkron has ended, for good or to be started once more.
    pub(super) fn ended_while_stopping(&mut self, code: u8) {
        if !matches!(&self.stage, Stage::Stopping(stop) if stop.step == Step::Again) {
            return self.exit(code);
        }
        self.child = Child::new(self.known.now.at, Why::Elect);
        self.out.push(Action::Start(Launch { join: self.known.targets(), expect: None, disk: Prepare::Keep }));
        self.turn_to(Step::Hold);
    }
}

impl Known {
    /// All others were looked at since TERM came here: twice, where they answer, for the TERM that comes to all at once.
    fn has_heard_all(&self, since: Moment) -> bool {
        let now = self.now.at;
        let twice = |asked: Moment| now.since(since) >= times::NEWS || asked >= since + times::HURRY;
        self.others().all(|peer| peer.asked.is_some_and(|asked| now.since(asked) < times::NEWS && twice(asked)))
    }

    /// Staying would help nobody: nobody is wanted; or this server comes back, and all others go too, or nobody leads.
    fn stays_in_vain(&self, told: bool, unled: Option<Duration>) -> bool {
        // Who is about to be restarted comes back.
        let all_go = self.others().all(|peer| self.goes(peer) && peer.phase() != Some(Phase::Going));
        let is_alone = self.serving().next().is_none();
        let in_vain = unled.is_some_and(|unled| is_alone || unled >= times::ELECTION);
        let comes_back = told && self.am_wanted();
        self.none_is_wanted() || comes_back && (all_go || in_vain && self.me.storage == Storage::Persistent)
    }
}
