//! Counts the work that injection does on a document, in debug builds only.
//!
//! Tests compare the count with the size of the document. That detects quadratic behaviour without measuring time.

thread_local! {
    static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Records that `count` elements of a document were visited. Does nothing in a release build.
pub fn add_steps(count: usize) {
    if cfg!(debug_assertions) {
        STEPS.set(STEPS.get() + count as u64);
    }
}

/// Returns the number of steps that this thread has recorded, or `None` in a release build.
pub fn step_count() -> Option<u64> {
    cfg!(debug_assertions).then(|| STEPS.get())
}
