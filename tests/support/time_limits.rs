//! Decides whether tests may fail because something was slow.
//!
//! By default they may not, because a busy machine can delay anything. The limits apply if `DKRON_HA_TIMED` is set, as
//! `.ci/run --all` does, and in the measurements with real dkron. Both need an idle machine.
//!
//! A test may always check that something did not happen too early, because a busy machine cannot cause that.

use std::time::Duration;

use crate::wait::DEFAULT_TIMEOUT;

pub fn are_checked() -> bool {
    ["DKRON_HA_TIMED", "DKRON_BIN"].iter().any(|name| std::env::var_os(name).is_some())
}

/// Panics if limits are checked, and `what` took `limit` or longer.
#[track_caller]
pub fn assert_below(time: Duration, limit: Duration, what: &str) {
    assert!(time < limit || !are_checked(), "{what} took {time:?}, and the limit is {limit:?}");
}

/// How long to wait for something that happens within `limit` on an idle machine.
pub fn timeout(limit: Duration) -> Duration {
    if are_checked() { limit } else { limit + DEFAULT_TIMEOUT }
}
