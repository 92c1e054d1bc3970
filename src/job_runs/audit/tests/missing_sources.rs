//! A property: knowing less never starts a job. It uses the rule's own verdict, without `wait` and `explain`.

use super::*;
use crate::common::protocol::run_log::{LineKind, RunLog};
use crate::dkron::types::Tags;
use crate::job_runs::test_data::log_line;

/// How far the run that was due at second 50 has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Outage,
    Queued,
    NoNode,
    Committed,
    Connecting,
    Started,
    Recorded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Log(&'static str),
    Members,
    /// Without it, the executions have not been read.
    Executions,
    /// Without it, the job was deleted and created again.
    Results,
}

const SOURCES: [Source; 6] =
    [Source::Log("a"), Source::Log("o"), Source::Log("s"), Source::Members, Source::Executions, Source::Results];

/// What has really happened. The server `s` leads now. If the sender is `o`, that was the leader before.
#[derive(Debug)]
struct Story {
    job: Job,
    stage: Stage,
    sender: &'static str,
    target: &'static str,
    has_sender_exited: bool,
    now: i64,
}

impl Story {
    fn random(seed: u64) -> Self {
        use Stage::*;
        let mut random = fastrand::Rng::with_seed(seed);
        let stage = random.choice([Outage, Queued, NoNode, Committed, Connecting, Started, Recorded]).unwrap();
        let sender = if stage == Outage || random.bool() { "o" } else { "s" };
        let target = random.choice(["a", "o", "s"]).unwrap();
        let tags =
            if target == "a" { r#"{"tags": {"pool": "workers:1"}}"# } else { r#"{"tags": {"server": "true:1"}}"# };
        let job = random.choice([at_50(), forbid("50 0 0 * * *"), job(&format!("@at {}", at(50)))]).unwrap();
        let job = Job { tags: Job::from_definition(tags).unwrap().tags, ..job };
        Self { job, stage, sender, target, has_sender_exited: sender == "o" && random.bool(), now: random.i64(66..200) }
    }

    fn log_of(&self, node: &str) -> Vec<Logged> {
        let mut lines = match self.stage {
            _ if node != self.sender => Vec::new(),
            Stage::Outage | Stage::Queued | Stage::Committed => Vec::new(),
            Stage::NoNode => vec![(50, NoNode)],
            Stage::Connecting => vec![(50, Sent), (60, Redialing), (97, Unreachable), (97, Failed)],
            // A leader that is cut off cannot record the start, and then cannot reach the node again.
            Stage::Started if node == "o" => vec![(50, Sent), (71, Redialing), (97, Unreachable), (97, Failed)],
            Stage::Started => vec![(50, Sent), (52, Failed)],
            Stage::Recorded => vec![(50, Sent)],
        };
        lines.extend((node == self.target && self.stage >= Stage::Started).then_some((50, Received)));
        if node == self.sender && self.has_sender_exited {
            lines.retain(|(second, _)| *second < 51);
            lines.push((51, Exited));
        }
        lines.retain(|(second, _)| *second < self.now);
        lines
    }

    fn logs(&self, sources: &[Source]) -> Logs {
        let mut logs = Logs::default();
        logs.leader = "s".into();
        for node in ["a", "o", "s"].into_iter().filter(|node| sources.contains(&Source::Log(node))) {
            let (now, lines) = (at(self.now).as_microsecond(), self.log_of(node).into_iter().map(log_line).collect());
            let recognized = vec![Sent, Received, LineKind::SchedulerStarting];
            logs.add(node, &RunLog { now, since: 1, until: now, recognized, lines, ..RunLog::default() }, at(self.now));
        }
        let tags = Tags::default();
        logs.finish(at(-500), |_| Some(&tags));
        logs
    }

    fn judge(&self, sources: &[Source]) -> Verdict {
        let has = |source| sources.contains(&source);
        let is_stored = self.stage == Stage::Recorded && has(Source::Results);
        let execution = is_stored.then(|| Execution { node_name: self.target.into(), ..finished(50, 0) });
        let has_moved = (self.stage > Stage::Queued || !has(Source::Results)) && !self.job.schedule.starts_with('@');
        let job = Job {
            next: Some(at(if has_moved { 86_450 } else { 50 })),
            success_count: is_stored.into(),
            last_success: execution.as_ref().and_then(Execution::ended_at),
            ..self.job.clone()
        };
        let gap = Gap { was_stop_seen: false, ..gap(if self.stage == Stage::Outage { 10 } else { 40 }, 65) };
        let history =
            has(Source::Executions).then(|| History { own: execution.into_iter().collect(), ..History::default() });
        let case = Case {
            until: 60,
            now: self.now,
            gaps: (self.sender == "o").then_some(gap).into_iter().collect(),
            nodes: if has(Source::Members) { nodes(&[(-500, "aos")]) } else { NodeHistory::default() },
            logs: self.logs(sources),
            ..Case::new(job, [])
        };
        case.with_audit(|audit| {
            let history = history.as_ref();
            let (mut due_times, lines) = (audit.due_times(history), audit.unmatched_lines(history));
            audit.match_starts(&mut due_times, history, &lines);
            rule::judge(&audit.gather(&due_times[0], audit.span_of(&due_times[0], &[]), &lines, history))
        })
    }
}

#[test]
#[ignore = "slow"]
fn slow_a_missing_source_never_turns_a_run_into_a_miss() {
    let subset = |bits: usize| -> Vec<_> {
        (0..SOURCES.len()).filter(|bit| bits >> bit & 1 == 1).map(|bit| SOURCES[bit]).collect()
    };
    let mut proofs = BTreeSet::new();
    for story in (0..400).map(Story::random) {
        let verdicts: Vec<_> = (0..1 << SOURCES.len()).map(|bits| story.judge(&subset(bits))).collect();
        for (bits, verdict) in verdicts.iter().enumerate() {
            let Verdict::Missed(proof) = *verdict else { continue };
            proofs.insert(proof);
            assert!(story.stage < Stage::Started, "{proof:?} from {:?} repeats {story:?}", subset(bits));
            for (bit, source) in SOURCES.iter().enumerate() {
                let informed = verdicts[bits | 1 << bit];
                assert!(
                    matches!(informed, Verdict::Missed(_)),
                    "{proof:?} from {:?}, but {informed:?} with {source:?}: {story:?}",
                    subset(bits)
                );
            }
        }
    }
    assert_eq!(proofs.len(), 6, "the stories only reach {proofs:?}");
}

#[test]
fn without_the_runs_in_progress_only_the_jobs_that_can_wait_for_others_are_undecided() {
    let result = |case: Case, now| Case { is_busy_failing: true, now, ..case }.result();
    assert_eq!(result(Case::new(at_50(), []).logged("as", &[(50, NoNode)]), 200), "1 50-50 NoNode");
    let skipped = || Case::new(forbid("50 0 0 * * *"), [finished(0, 1)]).logged("as", &[(50, OverlapUnchecked)]);
    assert_eq!([result(skipped(), 200), result(skipped(), 700)], ["50?", "1 50-50 ReadFailed"]);
    assert_eq!(skipped().result(), "1 50-50 OverlapUnchecked");
    let child = || Case::child(vec![], &[finished(10, 2)]).logged("as", &[(12, NoNode)]);
    assert_eq!([child().result(), result(child(), 200)], ["1 12-12 NoNode", "12?"]);
}

#[test]
fn a_run_that_reaches_only_some_of_its_nodes_is_reported_and_never_caught_up() {
    let case = |lines: &[Logged], now| Case { now, ..Case::new(at_50(), [finished(50, 1)]).logged("as", lines) };
    let partial = [(50, Sent), (50, Sent), (50, Received), (97, Unreachable), (97, Failed)];
    assert_eq!(case(&partial[..3], 101).result(), "50?");
    assert_eq!(case(&partial[..3], 200).result(), "", "a node without a log has received it");
    assert_eq!(case(&partial, 200).result(), "1 50-50 PartlyStarted");
    assert_eq!(Case { history: None, ..case(&partial, 200) }.result(), "1 50-50 PartlyStarted");
    assert_eq!(case(&partial, 200).check().misses[0].stamp, None);
    let by_hand = [(50, Sent), (50, Received), (52, Sent), (99, Unreachable), (99, Failed)];
    assert_eq!(case(&by_hand, 200).result(), "");
}

#[test]
fn a_job_that_asks_for_two_nodes_is_reported_when_one_has_just_failed() {
    let tags = [crate::dkron::types::JobTag { key: "pool".into(), value: "workers:2".into() }];
    let job = Job { tags: tags.into(), ..at_50() };
    let result = |reads| Case { nodes: nodes(reads), ..Case::new(job.clone(), [finished(50, 1)]) }.result();
    assert_eq!(result(&[(-500, "abs"), (10, "aBs"), (90, "aBs")]), "1 50-50 PartlyStarted");
    assert_eq!(result(&[(-500, "abs"), (10, "aBcs"), (90, "acs")]), "", "it has been replaced");
    assert_eq!(result(&[(-500, "abs"), (10, "as"), (90, "as")]), "", "it was scaled down");
    assert_eq!(result(&[(-500, "as"), (10, "Acs"), (90, "cs")]), "", "the job has always had one");
    assert_eq!(result(&[(-500, "as"), (90, "as")]), "");
}
