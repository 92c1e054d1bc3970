//! Runs work on background threads. Every instantiation of the generic `Builder::spawn` adds a few kilobytes to the
//! binary, so callers pass a boxed closure to non-generic functions.

use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::Builder;

use crate::common::mutex::lock;

/// The stack size of each background thread. It leaves room for the C library's DNS resolver, which keeps responses on
/// the stack. The extra room costs nothing, because untouched stack pages use no memory.
const STACK_SIZE: usize = 256 * 1024;

/// The most workers that wait for a task. That is enough for the routine polls of a cluster of three servers.
const MAX_IDLE_WORKERS: usize = 4;

type Work = Box<dyn FnOnce() + Send>;

static POOL: Pool = Pool::new();

/// Runs long-lived `work` on a thread of its own.
pub fn spawn_detached(name: &str, work: Work) -> io::Result<()> {
    Builder::new().name(name.to_owned()).stack_size(STACK_SIZE).spawn(work).map(drop)
}

/// Runs a short task, such as a poll, on a worker thread. Workers are reused, because creating a thread costs about as
/// much as a poll. A task never waits for another one: if no worker is idle, a new one is spawned.
pub fn run_task(task: Work) -> io::Result<()> {
    POOL.run(task)
}

struct Pool {
    state: Mutex<PoolState>,
    task_added: Condvar,
}

struct PoolState {
    /// The number of waiting workers for which no task has been added yet.
    idle_workers: usize,
    tasks: VecDeque<Work>,
}

impl Pool {
    const fn new() -> Self {
        Self { state: Mutex::new(PoolState { idle_workers: 0, tasks: VecDeque::new() }), task_added: Condvar::new() }
    }

    fn run(&'static self, task: Work) -> io::Result<()> {
        let mut state = lock(&self.state);
        if state.idle_workers == 0 {
            drop(state);
            return spawn_detached("worker", Box::new(move || self.work(task)));
        }
        state.idle_workers -= 1;
        state.tasks.push_back(task);
        drop(state);
        self.task_added.notify_one();
        Ok(())
    }

    fn work(&self, first_task: Work) {
        first_task();
        while let Some(task) = self.wait_for_task() {
            task();
        }
    }

    /// Returns `None` if enough other workers are waiting.
    fn wait_for_task(&self) -> Option<Work> {
        let mut state = lock(&self.state);
        if state.idle_workers >= MAX_IDLE_WORKERS {
            return None;
        }
        state.idle_workers += 1;
        let state = self.task_added.wait_while(state, |state| state.tasks.is_empty());
        state.unwrap_or_else(PoisonError::into_inner).tasks.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::mpsc::channel;
    use std::sync::{Arc, Barrier};
    use std::thread::{self, ThreadId};
    use std::time::{Duration, Instant};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// Runs tasks that can only end once all of them have started, and returns their threads.
    fn run_together(pool: &'static Pool, count: usize) -> HashSet<ThreadId> {
        let barrier = Arc::new(Barrier::new(count));
        let (sender, finished) = channel();
        for _ in 0..count {
            let (barrier, sender) = (Arc::clone(&barrier), sender.clone());
            let task = move || {
                barrier.wait();
                sender.send(thread::current().id()).expect("the test is waiting");
            };
            pool.run(Box::new(task)).expect("a thread");
        }
        (0..count).map(|_| finished.recv_timeout(TIMEOUT).expect("no task waits for a worker")).collect()
    }

    #[test]
    fn reuses_workers_but_never_makes_a_task_wait() {
        static POOL: Pool = Pool::new();
        let first = run_together(&POOL, MAX_IDLE_WORKERS);
        let deadline = Instant::now() + TIMEOUT;
        while lock(&POOL.state).idle_workers < MAX_IDLE_WORKERS {
            assert!(Instant::now() < deadline, "the workers did not become idle");
            thread::yield_now();
        }
        let second = run_together(&POOL, 3 * MAX_IDLE_WORKERS);
        assert!(first.is_subset(&second));
    }
}
