//! Reads the system clocks. The state machines never read a clock themselves: their callers read the time here, and
//! pass it in as an input.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use crate::common::moment::{Moment, Now, millis};

/// Reads the monotonic clock and the wall clock.
pub fn now() -> Now {
    let monotonic = read_clock(ClockId::CLOCK_MONOTONIC);
    let wall = read_clock(ClockId::CLOCK_REALTIME);
    Now { at: Moment(millis(monotonic)), subsec_millis: u16::try_from(wall.subsec_millis()).unwrap_or_default() }
}

/// The time since the machine booted, which is the clock of the process start times in `/proc`.
#[cfg(target_os = "linux")]
pub fn since_boot() -> Duration {
    read_clock(ClockId::CLOCK_BOOTTIME)
}

fn read_clock(clock: ClockId) -> Duration {
    // Every Linux kernel has the clocks that this module reads, so the fallback to zero is never used.
    clock_gettime(clock).map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn reads_monotonic_milliseconds_and_the_wall_clock_fraction() {
        let started = std::time::Instant::now();
        let before = now();
        std::thread::sleep(Duration::from_millis(30));
        let after = now();
        let elapsed = after.at.since(before.at);
        assert!(elapsed >= Duration::from_millis(29), "{elapsed:?}");
        assert!(elapsed <= started.elapsed() + Duration::from_millis(1), "{elapsed:?}");
        assert!(after.subsec_millis < 1000, "{after:?}");

        let uptime = std::fs::read_to_string("/proc/uptime").expect("read /proc/uptime");
        let uptime: f64 = uptime.split(' ').next().and_then(|seconds| seconds.parse().ok()).expect("parse the uptime");
        let monotonic = Duration::from_millis(now().at.0).as_secs_f64();
        assert!(monotonic <= uptime + 1.0, "CLOCK_MONOTONIC is {monotonic} s, but the uptime is only {uptime} s");

        // Compare with the wall clock up to 100 times, because a single comparison can fail if the thread is preempted
        // or the second rolls over.
        let matches_wall_clock = (0..100).any(|_| {
            let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("the clock is past 1970");
            u32::from(now().subsec_millis).abs_diff(wall.subsec_millis()) < 20
        });
        assert!(matches_wall_clock, "the fraction of the second should come from the wall clock");
    }
}
