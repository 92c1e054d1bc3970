//! The rule, as a table.

use crate::common::protocol::run_log::LineKind;
use crate::job_runs::audit::evidence::{Evidence, Obstacle, StartSign};
use crate::job_runs::audit::rule::Verdict::{Missed, NotDue, Started, Unknown};
use crate::job_runs::audit::rule::{Verdict, judge};
use crate::job_runs::logs::Dispatch;
use crate::job_runs::report::Doubt;
use crate::job_runs::report::Proof;
use crate::job_runs::test_data::at;

type Fact = fn(&mut Evidence);

const NEW_LEADER: Fact = |run| run.scheduler.was_replaced = true;
const OUTAGE: Fact = |run| run.scheduler.was_absent = true;
const NEXT_UNMOVED: Fact = |run| run.job.is_next_unmoved = true;
const NO_NODE: Fact = |run| run.trace.unsent = Some(LineKind::NoNode);
const SKIPPED: Fact = |run| run.trace.unsent = Some(LineKind::Skipped);
const SENT: Fact = |run| run.trace.sent_at = Some(at(0));
const FAILED: Fact = |run| run.trace.dispatch = Some(Dispatch::Failed);
const NO_CONNECTION: Fact = |run| run.scheduler.could_not_connect = true;
const SERVER_LOGS: Fact = |run| run.coverage.senders = true;
const NODE_LOGS: Fact = |run| run.coverage.receivers = true;
const SILENT_SENDER: Fact = |run| run.coverage.has_silent_sender = true;
const ERASED: Fact = |run| run.executions.may_be_erased = true;
const DISKS_LOST: Fact = |run| run.executions.were_lost = true;
const FORBID: Fact = |run| run.job.forbids_overlap = true;
const CHAIN_AT_WORK: Fact = |run| run.obstacle = Some(Obstacle::RunInProgress);
const BLOCKED: Fact = |run| run.obstacle = Some(Obstacle::LostResult);
const RECORDED: Fact = |run| run.start = StartSign::Certain;

struct Row {
    facts: &'static [Fact],
    verdict: Verdict,
}

const TABLE: &[Row] = &[
    Row { facts: &[], verdict: Unknown },
    Row { facts: &[NEW_LEADER], verdict: Unknown },
    Row { facts: &[NEW_LEADER, OUTAGE], verdict: Missed(Proof::NoScheduler) },
    Row { facts: &[NEW_LEADER, OUTAGE, SENT], verdict: Unknown },
    Row { facts: &[NEW_LEADER, OUTAGE, RECORDED], verdict: Started },
    Row { facts: &[NEW_LEADER, NEXT_UNMOVED], verdict: Missed(Proof::NextUnmoved) },
    Row { facts: &[NEW_LEADER, NEXT_UNMOVED, DISKS_LOST], verdict: Unknown },
    Row { facts: &[NEW_LEADER, SERVER_LOGS], verdict: Missed(Proof::NotSent) },
    Row { facts: &[NEW_LEADER, SERVER_LOGS, SENT], verdict: Unknown },
    Row { facts: &[NEW_LEADER, NODE_LOGS, SENT, DISKS_LOST], verdict: Missed(Proof::NotReceived) },
    Row { facts: &[NEW_LEADER, NODE_LOGS, DISKS_LOST, FORBID], verdict: Unknown },
    Row { facts: &[NEW_LEADER, NODE_LOGS, SILENT_SENDER], verdict: Unknown },
    Row { facts: &[NEXT_UNMOVED, SERVER_LOGS, NODE_LOGS], verdict: Unknown },
    Row { facts: &[NO_NODE, ERASED], verdict: Missed(Proof::LoggedAsUnsent) },
    Row { facts: &[SENT, FAILED], verdict: Unknown },
    Row { facts: &[SENT, FAILED, NODE_LOGS], verdict: Missed(Proof::NotReceived) },
    Row { facts: &[SENT, FAILED, NO_CONNECTION], verdict: Missed(Proof::NotConnected) },
    Row { facts: &[SENT, FAILED, NO_CONNECTION, ERASED], verdict: Unknown },
    Row { facts: &[SKIPPED], verdict: NotDue },
    Row { facts: &[SKIPPED, BLOCKED], verdict: Missed(Proof::LoggedAsUnsent) },
    Row { facts: &[CHAIN_AT_WORK, NEW_LEADER, OUTAGE], verdict: NotDue },
    Row { facts: &[CHAIN_AT_WORK, NO_NODE], verdict: Missed(Proof::LoggedAsUnsent) },
];

/// Each of these makes a run unknown, whatever proof there is.
const OBJECTIONS: &[Fact] = &[
    |run| run.start = StartSign::Possible,
    |run| run.executions.are_known = false,
    |run| run.obstacle = Some(Obstacle::Unexamined),
    |run| run.job.may_follow_old_result = true,
    |run| run.job.is_restored = true,
    |run| run.job.first_seen_after = Some(at(1).duration_since(at(0))),
    |run| run.job.disagreement = Some(Doubt::DkronDisagrees),
    |run| run.job.may_follow_stale_attempt = true,
    |run| run.scheduler.may_still_send = true,
    |run| run.scheduler.is_busy_with_parent = true,
    |run| run.trace.dispatch = Some(Dispatch::Delivered),
];

/// Judges a run whose job's executions have been read.
fn judge_with(facts: &[Fact]) -> Verdict {
    let mut evidence = Evidence::default();
    (evidence.executions.are_read, evidence.executions.are_known) = (true, true);
    for add in facts {
        add(&mut evidence);
    }
    judge(&evidence)
}

#[test]
fn each_row_has_its_verdict() {
    for (index, row) in TABLE.iter().enumerate() {
        assert_eq!(judge_with(row.facts), row.verdict, "row {index}");
    }
}

#[test]
fn no_proof_outweighs_an_objection() {
    for (index, row) in TABLE.iter().enumerate().filter(|(_, row)| matches!(row.verdict, Missed(_))) {
        for (number, objection) in OBJECTIONS.iter().enumerate() {
            assert_eq!(judge_with(&[row.facts, &[*objection]].concat()), Unknown, "row {index}, objection {number}");
        }
    }
}
