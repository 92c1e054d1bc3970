//! A model of how dkron leaves a cluster. Raft stops first, then Serf leaves, and then dkron responds to
//! `POST /v1/leave`. The process keeps running afterwards.

use crate::coverage::Counter;
use crate::names::{Slot, ordinal_of};
use crate::world::World;

use super::serf::SerfStatus;
use super::{DkronEvent, Process, Stage};

impl World {
    /// Handles `POST /v1/leave`, and returns whether dkron accepted the request.
    pub fn request_leave(&mut self, slot: Slot) -> bool {
        let can_leave = |process: &Process| process.stage >= Stage::Serving && !process.leaving;
        let accepted = self.dkron[slot].as_ref().is_some_and(can_leave);
        if accepted {
            self.coverage.count(Counter::Leave);
            self.begin_leave(slot);
            let response_time = self.random.between(1_450, 1_850);
            self.enqueue_dkron(response_time, slot, DkronEvent::RespondToLeave);
        }
        accepted
    }

    /// Starts a leave, which either the HTTP API or SIGTERM can trigger.
    pub fn begin_leave(&mut self, slot: Slot) {
        self.stop_raft(slot);
        if let Some(process) = self.dkron[slot].as_mut() {
            process.leaving = true;
        }
        let announce_delay = self.random.between(20, 120);
        let leave_time = self.random.between(350, 700);
        self.enqueue_dkron(announce_delay, slot, DkronEvent::AnnounceLeave);
        self.enqueue_dkron(announce_delay + leave_time, slot, DkronEvent::FinishLeave);
    }

    pub fn announce_leave(&mut self, slot: Slot) {
        self.set_own_status(slot, SerfStatus::Leaving);
    }

    /// Tells the other members that this server has left, and shuts Serf down.
    pub fn finish_leave(&mut self, slot: Slot) {
        self.set_own_status(slot, SerfStatus::Left);
        self.broadcast(slot);
        if let Some(process) = self.dkron[slot].as_mut() {
            process.serf.running = false;
        }
    }

    fn set_own_status(&mut self, slot: Slot, status: SerfStatus) {
        let now = self.now;
        let Some(process) = self.dkron[slot].as_mut().filter(|process| process.serf.running) else { return };
        let own_entry = &mut process.serf.members[ordinal_of(slot)];
        own_entry.status = status;
        own_entry.incarnation = now;
        process.serf.has_updates = true;
    }

    pub fn respond_to_leave(&mut self, slot: Slot) {
        self.report_leave_result(slot, true);
    }
}
