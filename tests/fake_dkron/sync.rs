//! Locking for code that does not recover from a poisoned mutex.

use std::sync::{Mutex, MutexGuard};

/// The panic message for a poisoned mutex.
pub const POISONED: &str = "another thread of the fake dkron panicked while holding this lock";

/// Locks `mutex`, and panics if it is poisoned.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect(POISONED)
}
