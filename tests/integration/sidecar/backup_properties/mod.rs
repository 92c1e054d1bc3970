//! Runs the real backup and restore code on models of dkron and the Secret, with random events between any two of its
//! requests. [`oracle`] lists the properties that must hold, and their exceptions.
//!
//! | module | contents |
//! | --- | --- |
//! | [`case`] | decides what happens next in one case, and lets the cluster settle at its end |
//! | [`world`] | the cluster, its clients and its failures |
//! | [`server`] | runs the code under test, and answers its requests |
//! | [`secret`] | the backup Secret |
//! | [`jobs`] | the jobs that clients write |
//! | [`oracle`] | checks the properties |
//! | [`coverage`] | counts the situations that the cases reach |

mod case;
mod coverage;
mod jobs;
mod oracle;
mod secret;
mod server;
mod world;

use coverage::Coverage;
use oracle::Property;
pub use server::lock;
use test_support::cases;
use world::Defect;

const DEFAULT_CASES: u64 = 60;

/// The number of cases within which a deliberate defect must be detected.
const MAX_CASES_PER_DEFECT: u64 = 3000;

#[test]
#[ignore = "slow"]
fn slow_random_failures_lose_no_job_and_undo_no_deletion() {
    let seeds = cases::seeds(DEFAULT_CASES);
    let cases = seeds.end - seeds.start;
    let mut coverage = Coverage::default();
    for seed in seeds {
        let world = case::run(seed, None);
        if let Some(violation) = world.oracle.violation {
            panic!(
                "{}\n\nseed {seed} violates {:?}: {}\nreplay it with DKRON_HA_SEED={seed}",
                world.history.join("\n"),
                violation.property,
                violation.detail
            );
        }
        coverage.merge(&world.coverage);
    }
    println!("{cases} cases reached {coverage:#?}");
    if cases >= DEFAULT_CASES {
        assert_eq!(coverage.missing(), [], "no case reached these situations");
    }
}

/// Shows that the test above can fail. Each defect defeats one safeguard of the code under test.
#[test]
#[ignore = "slow"]
fn slow_every_property_detects_a_deliberate_defect() {
    let expectations = [
        (Defect::LeaderSurvivesRollback, Property::NoJobIsLost),
        (Defect::FormerLeaderIsConfirmed, Property::NoJobIsLost),
        (Defect::SecretReadsAreOutdated, Property::NoDeletionIsUndone),
        (Defect::LeaseReadsAreEmpty, Property::OutdatedJobsAreHeld),
        (Defect::HeartbeatsAreIgnored, Property::DeletedJobsAreHeld),
        (Defect::StopsAreNotRecorded, Property::KeptUpJobsNeedNoPerson),
        (Defect::ClientJobsAreHidden, Property::NoWriteIsOverwritten),
        (Defect::PausedJobsRun, Property::OneOffJobsRunOnce),
        (Defect::PausedJobsRun, Property::ParentsRunWithChildren),
        (Defect::MarksAreDropped, Property::JobsEndAsWritten),
        (Defect::SecretWritesAreDropped, Property::BackupCatchesUp),
    ];
    for (defect, property) in expectations {
        let violates = |seed: &u64| {
            case::run(*seed, Some(defect)).oracle.violation.is_some_and(|violation| violation.property == property)
        };
        let seed = (0..MAX_CASES_PER_DEFECT).find(violates);
        let seed = seed.unwrap_or_else(|| panic!("{property:?} does not detect {defect:?}"));
        println!("{property:?} detects {defect:?} with seed {seed}");
    }
}
