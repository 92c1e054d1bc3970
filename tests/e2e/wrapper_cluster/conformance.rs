//! Conformance checks, which pin down how dkron behaves.
//!
//! The same checks run against the fake dkron and, if `DKRON_BIN` or `DKRON_BIN_V3` is set, against real dkron. If the
//! results differ, the fake is wrong. Every dkron runs on its own loopback address.

#![expect(clippy::unnecessary_wraps, reason = "all checks share one signature, even those that only assert")]

mod agents;
mod cluster;
mod command_line;
mod configuration;
mod cron;
mod due_times;
mod follow_ups;
mod history;
mod http_api;
mod job_check;
mod job_restore;
mod job_updates;
mod jobs;
mod log_lines;
mod member_names;
mod node;
mod raft_membership;
mod restart;
mod results;
mod rpc;
mod run_evidence;
mod runs;
mod scheduling;
mod set_execution;
mod shutdown;
mod startup;
mod storage;
mod subject;
mod time_zones;

use std::ops::RangeInclusive;

use libtest_mimic::{Failed, Trial};
use test_support::scenario::{Level, Need, Scenario};

use subject::Subject;

type CheckFn = fn(&Subject) -> Result<(), Failed>;

#[derive(Clone)]
struct Check {
    /// The behaviour that is checked, worded to complete a sentence that starts with "dkron".
    name: &'static str,
    /// The major versions of dkron that behave this way.
    versions: RangeInclusive<u8>,
    run: CheckFn,
}

impl Check {
    const fn new(name: &'static str, versions: RangeInclusive<u8>, run: CheckFn) -> Self {
        Self { name, versions, run }
    }
}

/// All checks have the same level. They prove little without real dkron, which the default run lacks. Their limits
/// describe dkron and not the wrapper, so they share the machine even when limits are checked.
pub const ALL: Scenario<fn() -> Vec<Trial>> =
    Scenario::<fn() -> _>::new(Level::Release, Need::Shared, "conformance", trials).timed();

/// Creates a test for each check and each available dkron that the check applies to.
fn trials() -> Vec<Trial> {
    let checks = || {
        [
            command_line::CHECKS,
            startup::CHECKS,
            configuration::CHECKS,
            http_api::CHECKS,
            cluster::CHECKS,
            raft_membership::CHECKS,
            agents::CHECKS,
            shutdown::CHECKS,
            member_names::CHECKS,
            restart::CHECKS,
            storage::CHECKS,
            jobs::CHECKS,
            job_updates::CHECKS,
            job_restore::CHECKS,
            history::CHECKS,
            runs::CHECKS,
            follow_ups::CHECKS,
            results::CHECKS,
            run_evidence::CHECKS,
            log_lines::CHECKS,
            scheduling::CHECKS,
            due_times::CHECKS,
            set_execution::CHECKS,
        ]
        .concat()
    };
    let subjects = Subject::all();
    let mut trials = real_dkron_4_trials(&subjects, cron::NAME, cron::compare_all);
    trials.extend(real_dkron_4_trials(&subjects, job_check::NAME, job_check::compare_all));
    trials.extend(storage::read_only_trials(&subjects));
    trials.extend(time_zones::trials(&subjects));
    for subject in subjects {
        for Check { name, versions, run } in checks() {
            if versions.contains(&subject.major_version) {
                let subject = subject.clone();
                trials.push(Trial::test(format!("dkron {name} [{}]", subject.label), move || run(&subject)));
            }
        }
    }
    trials
}

/// One test for each real dkron 4, or an ignored test if there is none.
fn real_dkron_4_trials(subjects: &[Subject], name: &str, test: fn(&Subject) -> Result<(), Failed>) -> Vec<Trial> {
    let real = subjects.iter().filter(|subject| !subject.is_fake && subject.major_version == 4).cloned();
    let mut trials: Vec<Trial> =
        real.map(|subject| Trial::test(format!("{name} [{}]", subject.label), move || test(&subject))).collect();
    if trials.is_empty() {
        let reason = "DKRON_BIN does not name a real dkron 4";
        trials.push(Trial::test(format!("{name} ({reason})"), move || Err(reason.into())).with_ignored_flag(true));
    }
    trials
}
