//! Decides whether tests may fail because something was slow, or used too much memory.
//!
//! By default they may not, because a busy machine can delay anything. The limits apply in the nightly run, and
//! in `.ci/figures`. That needs an idle machine.
//!
//! A test may always check that something did not happen too early, because a busy machine cannot cause that.

use std::cell::Cell;
use std::time::Duration;

use crate::scenario::Run;
use crate::wait::DEFAULT_TIMEOUT;

thread_local! {
    static STATED_LIMITS: Cell<usize> = const { Cell::new(0) };
}

pub fn are_checked() -> bool {
    Run::from_environment().is_ok_and(Run::checks_limits)
}

/// Whether a test may pass: its measurement is within the limit, or limits are not checked.
pub fn allow(is_within_limit: bool) -> bool {
    STATED_LIMITS.set(STATED_LIMITS.get() + 1);
    is_within_limit || !are_checked()
}

/// How often this thread has called [`allow`].
pub(crate) fn stated_on_this_thread() -> usize {
    STATED_LIMITS.get()
}

/// Panics if limits are checked, and `what` took `limit` or longer.
#[track_caller]
pub fn assert_below(time: Duration, limit: Duration, what: &str) {
    assert!(allow(time < limit), "{what} took {time:?}, and the limit is {limit:?}");
}

/// How long to wait for something that happens within `limit` on an idle machine.
pub fn timeout(limit: Duration) -> Duration {
    if are_checked() { limit } else { limit + DEFAULT_TIMEOUT }
}
