//! How many random cases a test runs, and from which seed. The simulation includes this file too, so it uses only `std`.

use std::env;
use std::ops::Range;

/// The factor in `DKRON_HA_CASES`, which applies to every test's own number of cases or repetitions.
pub fn multiplier() -> u64 {
    number("DKRON_HA_CASES").unwrap_or(1)
}

pub fn count(default: u64) -> u64 {
    default * multiplier()
}

/// The seed in `DKRON_HA_SEED`.
pub fn seed() -> Option<u64> {
    number("DKRON_HA_SEED")
}

/// The only seed to run, if one is set without a multiplier.
pub fn replayed_seed() -> Option<u64> {
    seed().filter(|_| number("DKRON_HA_CASES").is_none())
}

/// The seeds of a test that runs `default` cases unless a variable says otherwise.
pub fn seeds(default: u64) -> Range<u64> {
    let first = seed().unwrap_or(0);
    first..first + if replayed_seed().is_some() { 1 } else { count(default) }
}

fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    let number = text.parse().ok();
    assert!(number.is_some(), "{variable} must be a whole number, but is {text:?}");
    number
}
