//! How much of documents was looked at. Tests hold it against a document's length: what looks at everything for each part costs
//! the square, and no clock is needed to see it.

#[cfg(debug_assertions)]
thread_local! {
    static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts members passed or bytes read. Costs nothing in a release.
pub fn step(count: usize) {
    #[cfg(debug_assertions)]
    STEPS.set(STEPS.get() + count as u64);
    #[cfg(not(debug_assertions))]
    let _ = count;
}

/// Steps of this thread so far; `None` in a release, which counts none.
pub fn steps() -> Option<u64> {
    #[cfg(debug_assertions)]
    return Some(STEPS.get());
    #[cfg(not(debug_assertions))]
    None
}
