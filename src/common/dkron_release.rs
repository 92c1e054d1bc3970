//! The release of a dkron node, and what is known about the old ones.
//!
//! A newer or unnumbered release is never denied a feature because of its number. Where a proof depends on its behaviour,
//! a [trial run](super::protocol::runs::TrialRun) observes that behaviour.

use std::fmt;

/// The major, minor and patch version from the Serf tag `version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    Numbered([u32; 3]),
    /// A build without a version number. It counts as newer than any release.
    Unnumbered,
}

impl Release {
    /// The newest release with which the conformance tests have run.
    pub const NEWEST_TESTED: Self = Self::Numbered([4, 2, 1]);

    pub fn of(version_tag: Option<&str>) -> Self {
        let parts = version_tag.unwrap_or_default().trim_start_matches('v').split(['.', '-', '+']);
        let mut numbers = parts.map(str::parse);
        match [numbers.next(), numbers.next(), numbers.next()] {
            [Some(Ok(major)), Some(Ok(minor)), Some(Ok(patch))] => Self::Numbered([major, minor, patch]),
            _ => Self::Unnumbered,
        }
    }

    /// Whether the wrapper is known to recognize its log lines about runs.
    pub fn is_tested(self) -> bool {
        self <= Self::NEWEST_TESTED
    }

    /// Whether it is known to keep a Unix socket open for as long as a run lasts.
    pub fn is_known_to_open_run_sockets(self) -> bool {
        self >= Self::Numbered([4, 0, 9]) && self.is_tested()
    }

    /// Whether a stored unfinished execution blocks a job with `concurrency: forbid`.
    pub fn blocks_on_lost_results(self) -> bool {
        self >= Self::Numbered([4, 0, 9])
    }

    /// Whether an attempt whose connection to the node broke gets a retry.
    pub fn retries_broken_streams(self) -> bool {
        self >= Self::Numbered([4, 1, 0])
    }

    /// Whether a result has no effect if the execution already has one that ends later.
    pub fn ignores_earlier_results(self) -> bool {
        self >= Self::Numbered([4, 2, 0])
    }

    /// Whether a follower that has forwarded a result answers with success. Such a release also takes the older answer,
    /// "not leader", for a failure, and sends the result again.
    pub fn confirms_forwarded_results(self) -> bool {
        self >= Self::Numbered([4, 2, 0])
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Numbered([major, minor, patch]) => write!(f, "{major}.{minor}.{patch}"),
            Self::Unnumbered => f.write_str("without a version number"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_4_0_9_ignore_lost_results() {
        let blocks = |version| Release::of(Some(version)).blocks_on_lost_results();
        assert_eq!(["3.2.7", "v4.0.8", "4.0.9", "4.1.0-beta1", "devel"].map(blocks), [false, false, true, true, true]);
    }

    #[test]
    fn a_newer_or_unnumbered_release_is_untested_and_counts_as_new() {
        for version in [Some("4.9.0"), Some("v4.10.0"), Some("5.0.0-rc1"), Some("devel"), Some("4.2"), None] {
            let release = Release::of(version);
            assert!(!release.is_tested() && release.confirms_forwarded_results(), "{version:?}");
        }
    }
}
