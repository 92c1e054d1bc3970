//! Measures how long each stage of a test's setup takes.

use std::fmt;
use std::time::{Duration, Instant};

/// Times the stages of a test's setup. Displays as `3.2s (etcd 0.1s, kube-apiserver 2.1s, ...)`.
pub struct Stopwatch {
    started: Instant,
    laps: Vec<(&'static str, Duration)>,
}

impl Stopwatch {
    pub fn start() -> Self {
        Self { started: Instant::now(), laps: Vec::new() }
    }

    /// Records the time since the previous lap, or since the start, as the duration of `stage`.
    pub fn lap(&mut self, stage: &'static str) {
        let before = self.total();
        self.laps.push((stage, self.started.elapsed().saturating_sub(before)));
    }

    fn total(&self) -> Duration {
        self.laps.iter().map(|(_, took)| took).sum()
    }
}

impl fmt::Display for Stopwatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let laps: Vec<_> =
            self.laps.iter().map(|(stage, took)| format!("{stage} {:.1}s", took.as_secs_f64())).collect();
        write!(f, "{:.1}s ({})", self.total().as_secs_f64(), laps.join(", "))
    }
}
