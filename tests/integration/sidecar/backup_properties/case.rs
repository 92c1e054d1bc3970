//! One case: a random sequence of events and requests, followed by time to recover.

use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Waker};
use std::time::Duration;

use super::oracle::Property;
use super::server::{Server, lock};
use super::world::{Defect, Sidecars, World};

const STEPS: usize = 300;

/// The most requests that the leader may need to finish its work once nothing fails.
const MAX_RECOVERY_REQUESTS: usize = 200;

/// Longer than the leader ever waits before it reads the Secret again.
const RESYNC_DELAY: Duration = Duration::from_secs(601);

/// The steps by which the clock advances, in seconds.
const CLOCK_STEPS: [u64; 8] = [5, 61, 61, 61, 61, 700, 25 * 3600, 4 * 24 * 3600];

#[derive(Clone, Copy)]
enum Event {
    LeaderRequest,
    FormerLeaderRequest,
    ManualRestoreRequest,
    RegisterJob,
    EditJob,
    DeleteJob,
    RunJob,
    AdvanceClock,
    /// Another cluster in the namespace writes to the Secret.
    TouchSecret,
    ChangeLeader,
    /// The sidecars fail, or work again.
    ChangeSidecars,
    LoseDisks,
    TakeSnapshot,
    RollBack,
}

/// The range of each event's weight. Every case draws its own weights, so that some are calm and others are not.
const WEIGHTS: [(Event, std::ops::Range<usize>); 14] = [
    (Event::LeaderRequest, 60..140),
    (Event::FormerLeaderRequest, 10..70),
    (Event::ManualRestoreRequest, 0..140),
    (Event::RegisterJob, 2..14),
    (Event::EditJob, 0..5),
    (Event::DeleteJob, 0..6),
    (Event::RunJob, 1..16),
    (Event::AdvanceClock, 2..10),
    (Event::TouchSecret, 0..4),
    (Event::ChangeLeader, 0..6),
    (Event::ChangeSidecars, 0..5),
    (Event::LoseDisks, 1..4),
    (Event::TakeSnapshot, 1..4),
    (Event::RollBack, 0..4),
];

/// A running program. Dropping it cancels it, and the requests that it is waiting for.
type Task<'a> = Option<Pin<Box<dyn Future<Output = ()> + 'a>>>;

struct Case<'a> {
    world: &'a Mutex<World>,
    leader: Task<'a>,
    former_leader: Task<'a>,
    /// The former leader's process is frozen until this step.
    frozen_until: usize,
    manual_restore: Task<'a>,
}

/// Runs the case that `seed` determines, and returns its final state. It ends at the first violation.
pub fn run(seed: u64, defect: Option<Defect>) -> World {
    // The code under test creates timeouts, which need a runtime. This one is never driven, so they never expire.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let _context = runtime.enter();
    let world = Mutex::new(World::new(seed, defect));
    Case { world: &world, leader: None, former_leader: None, frozen_until: 0, manual_restore: None }.run();
    world.into_inner().expect("an unpoisoned lock")
}

/// Runs `task` until one of its requests has been answered, or until it ends.
fn answer_one_request(world: &Mutex<World>, task: &mut Task<'_>) {
    lock(world).has_free_turn = true;
    while let Some(future) = task.as_mut().filter(|_| lock(world).has_free_turn) {
        if future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            *task = None;
        }
    }
}

impl<'a> Case<'a> {
    fn world(&self) -> MutexGuard<'a, World> {
        lock(self.world)
    }

    fn has_failed(&self) -> bool {
        self.world().oracle.violation.is_some()
    }

    fn run(mut self) {
        let mut events = Vec::new();
        for (event, weights) in WEIGHTS {
            events.extend(std::iter::repeat_n(event, self.world().random.usize(weights)));
        }
        let failure_percent = self.world().random.u8(..12);
        self.world().failure_percent = failure_percent;
        self.restart_servers();
        for _ in 0..STEPS {
            let event = *self.world().random.choice(&events).expect("an event");
            self.apply(event);
            if self.has_failed() {
                return;
            }
        }
        self.world().log("the failures stop");
        self.world().failure_percent = 0;
        self.world().sidecars = Sidecars::Working;
        self.former_leader = None;
        self.settle();
        // Whatever has happened, the backup must now be good for a complete restore.
        if !self.has_failed() {
            self.world().was_kept_up = true;
            self.apply(Event::LoseDisks);
            self.settle();
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::LeaderRequest | Event::FormerLeaderRequest if self.world().sidecars == Sidecars::Frozen => {}
            Event::LeaderRequest => answer_one_request(self.world, &mut self.leader),
            Event::FormerLeaderRequest if self.world().step() < self.frozen_until => {}
            Event::FormerLeaderRequest => answer_one_request(self.world, &mut self.former_leader),
            Event::ManualRestoreRequest => self.continue_manual_restore(),
            Event::RegisterJob => self.world().register_job(),
            Event::EditJob => self.world().edit_job(),
            Event::DeleteJob => self.world().delete_job(),
            Event::RunJob => self.world().run_scheduled_job(|_| true),
            Event::AdvanceClock => {
                let seconds = self.world().random.choice(CLOCK_STEPS).expect("a step");
                self.world().advance_clock(Duration::from_secs(seconds));
            }
            Event::TouchSecret => self.world().touch_secret(),
            Event::ChangeLeader => {
                // Either the sidecar notices the change and cancels its round, or it carries on.
                let carries_on = self.world().random.u8(..4) > 0;
                self.former_leader = self.leader.take().filter(|_| carries_on);
                let frozen_steps = self.world().random.usize(..60).saturating_sub(15);
                self.frozen_until = self.world().step() + frozen_steps;
                self.elect_leader();
            }
            Event::ChangeSidecars => {
                let world = &mut *self.world();
                let fault = if world.random.bool() { Sidecars::CutOff } else { Sidecars::Frozen };
                world.sidecars = if world.sidecars == Sidecars::Working { fault } else { Sidecars::Working };
                world.log(format!("the sidecars are {:?}", world.sidecars));
            }
            Event::LoseDisks => {
                self.world().lose_disks();
                self.restart_servers();
            }
            Event::TakeSnapshot => self.world().take_snapshot(),
            Event::RollBack => {
                let is_rolled_back = self.world().roll_back();
                if is_rolled_back && !self.world().has(Defect::LeaderSurvivesRollback) {
                    self.restart_servers();
                }
            }
        }
    }

    fn elect_leader(&mut self) {
        self.world().end_term();
        self.leader = Some(Box::pin(Server::connect_to_leader(self.world).run_sidecar()));
    }

    fn restart_servers(&mut self) {
        self.former_leader = None;
        self.manual_restore = None;
        self.elect_leader();
    }

    fn continue_manual_restore(&mut self) {
        let is_unfinished = self.world().manual_restore.is_some();
        if self.manual_restore.is_none() && (is_unfinished || self.world().random.u8(..3) == 0) {
            let Some(file) = self.world().request_manual_restore() else { return };
            self.manual_restore = Some(Box::pin(Server::connect_to_leader(self.world).restore_manually(file)));
        }
        answer_one_request(self.world, &mut self.manual_restore);
    }

    /// Lets all restores and backups finish, and checks the result.
    fn settle(&mut self) {
        self.run_leader_until_idle();
        self.enable_held_jobs();
        for _ in 0..MAX_RECOVERY_REQUESTS {
            if self.world().manual_restore.is_some() {
                self.continue_manual_restore();
            }
        }
        self.enable_held_jobs();
        self.world().advance_clock(RESYNC_DELAY);
        self.run_leader_until_idle();
        let world = &mut *self.world();
        world.oracle.check_settled(&world.secret, &world.disks.api.jobs);
    }

    fn enable_held_jobs(&mut self) {
        let mut command: Task<'a> = Some(Box::pin(Server::connect_to_leader(self.world).enable_held()));
        while command.is_some() {
            answer_one_request(self.world, &mut command);
        }
    }

    fn run_leader_until_idle(&mut self) {
        let idle_rounds = self.world().idle_rounds;
        for _ in 0..MAX_RECOVERY_REQUESTS {
            // The first of these rounds may have listed the jobs before they last changed.
            if self.has_failed() || self.world().idle_rounds >= idle_rounds + 2 {
                return;
            }
            self.apply(Event::LeaderRequest);
        }
        self.world().oracle.require(false, Property::BackupCatchesUp, || "the leader never becomes idle".into());
    }
}
