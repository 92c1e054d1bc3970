//! `dkron-ha jobs missed`: prints the runs that a cluster has missed, and what became of them.
//!
//! The leader's sidecar finds such runs, and stores them as a [`Report`] in a ConfigMap. Each entry is a [`Miss`]. It
//! also writes a [`Heartbeat`] to a Lease while the scheduler is running. The command reads both from Kubernetes, and
//! asks no pod.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};

use anyhow::Context as _;
use k8s_openapi::ByteString;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde::Serialize;

use super::all_clusters::{AllClusters, ClusterAnswer};
use crate::cli::cluster::api_client::{self, ApiResult};
use crate::cli::cluster::select::{find_clusters, select_name};
use crate::cli::terminal::text_wrap::{printable, wrap};
use crate::clusters::NamespaceObjects;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::object;
use crate::common::text::{count_of, list_names};
use crate::job_runs::report::{GapLog, Heartbeat, Miss, MissState, Outcome, Report, Stored, Trigger};
use crate::job_runs::requests::since_flag;

/// A heartbeat may be this late before the scheduler counts as not seen. That covers a transfer of leadership.
const HEARTBEAT_TOLERANCE: SignedDuration = SignedDuration::from_secs(10);

/// The command's JSON output.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Missed {
    /// Oldest first.
    misses: Vec<Miss>,
    /// The number of misses that did not fit into the stored report.
    omitted: usize,
    checked_until: Option<Timestamp>,
    /// When a leader last reported a running scheduler, if none has done so recently.
    no_scheduler_since: Option<Timestamp>,
    /// Why the Lease could not be read. It is then unknown whether a scheduler is running.
    #[serde(skip_serializing_if = "Option::is_none")]
    scheduler_error: Option<String>,
    #[serde(flatten)]
    gaps: GapLog,
    /// The arguments that select the cluster in a hint.
    #[serde(skip)]
    place: String,
    /// The flag that `--missed` needs for the open misses.
    #[serde(skip)]
    since_flag: String,
    /// The jobs that `--missed` leaves out, because the executions since their lost run are gone.
    #[serde(skip)]
    unverifiable: BTreeSet<String>,
}

/// Reads the report of `set`, or of the only cluster in the namespace. This works while no server is running.
pub async fn read(client: &Client, set: Option<&str>, since: Option<SignedDuration>) -> anyhow::Result<Missed> {
    let namespace = client.default_namespace();
    let name = object::MISSED_RUNS_CONFIG_MAP;
    let keys = read_keys(client).await?;
    // A cluster that has only just started has no key in the ConfigMap, and one that is gone has nothing else.
    let pods = api_client::list_servers(client).await?;
    let running = find_clusters(NamespaceObjects { is_opted_in: true, sets: &[], pods: &pods });
    let running = running.iter().filter(|cluster| cluster.is_injected()).map(|cluster| cluster.name);
    let clusters = keys.keys().filter_map(|key| Stored::cluster_of(key)).chain(running).collect();
    let cluster = select_name(set, &clusters, &format!("dkron cluster in namespace {namespace}"))?;
    let report = Stored::from_keys(keys, &cluster).decode();
    let report =
        report.with_context(|| format!("ConfigMap {name} is damaged; the leader will replace its contents"))?;

    // The report is still of use to a user who may not read Leases.
    let lease_path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{}", object::SCHEDULER_LEASE);
    let (lease, scheduler_error) = match api_client::get::<Lease>(client, &lease_path).await {
        Err(error) if error.status != 404 => (Lease::default(), Some(error.message)),
        lease => (lease.unwrap_or_default(), None),
    };
    let heartbeat = lease.metadata.annotation(&Heartbeat::key(&cluster)).and_then(Heartbeat::parse);
    let now = Timestamp::now();
    let place = super::place(client, set);
    let mut missed = Missed { scheduler_error, place, ..Missed::new(report, heartbeat.as_ref(), now) };
    if let Some(since) = since.and_then(|since| now.checked_sub(since).ok()) {
        missed.misses.retain(|miss| miss.last_due >= since);
        missed.gaps.gaps.retain(|gap| gap.end >= since);
    }
    Ok(missed)
}

/// Reads the reports of all clusters in the namespace.
pub async fn read_keys(client: &Client) -> ApiResult<BTreeMap<String, ByteString>> {
    let (namespace, name) = (client.default_namespace(), object::MISSED_RUNS_CONFIG_MAP);
    let stored = match api_client::get(client, &format!("/api/v1/namespaces/{namespace}/configmaps/{name}")).await {
        Err(error) if error.status == 404 => ConfigMap::default(),
        response => response?,
    };
    Ok(stored.binary_data.unwrap_or_default())
}

pub fn format_all(all: &AllClusters<Missed>) -> Result<String, fmt::Error> {
    let mut sections = Vec::new();
    for ClusterAnswer { namespace, name, answer, .. } in &all.clusters {
        if let Some(missed) = answer {
            sections.push(format!("{namespace}/{name}:\n{}", missed.format()?));
        }
    }
    Ok(sections.join("\n"))
}

impl Missed {
    fn new(mut report: Report, heartbeat: Option<&Heartbeat>, now: Timestamp) -> Self {
        let gaps = report.gap_log();
        report.misses.sort_by_key(|miss| (miss.last_due, miss.trigger == Trigger::Parent));
        let oldest_open = report.oldest_open_run();
        let is_unverifiable =
            |miss: &&Miss| miss.state() == MissState::Lost && report.may_lack_runs_after(miss.last_due);
        let unverifiable = report.misses.iter().filter(is_unverifiable).map(|miss| miss.job.clone()).collect();
        let stored_mark = Some(report.checked_until).filter(|mark| *mark > Timestamp::UNIX_EPOCH);
        let is_overdue = |heartbeat: &&Heartbeat| now.duration_since(heartbeat.stopped_by) > HEARTBEAT_TOLERANCE;
        Self {
            misses: report.misses,
            omitted: report.gaps.iter().fold(report.omitted, |sum, gap| sum.saturating_add(gap.omitted)),
            checked_until: stored_mark.max(heartbeat.and_then(|heartbeat| heartbeat.progress.checked_until)),
            no_scheduler_since: heartbeat.filter(is_overdue).map(|heartbeat| heartbeat.running_at),
            scheduler_error: None,
            gaps,
            place: String::new(),
            since_flag: since_flag(oldest_open, now),
            unverifiable,
        }
    }

    /// Whether the job has a run that is lost or unknown, or is still a reason for the alert.
    pub fn has_open_run_of(&self, job: &str) -> bool {
        self.misses
            .iter()
            .any(|miss| miss.job == job && (miss.state().needs_a_person() || miss.state() == MissState::RanSince))
    }

    pub fn format(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        if !self.misses.is_empty() {
            self.format_table(&mut text)?;
        }
        if !self.unverifiable.is_empty() {
            let jobs = list_names(self.unverifiable.iter().map(String::as_str));
            let reason = "executions seem to have been lost or restored since, so the runs may have been made up";
            text +=
                &wrap(&format!("In doubt for {jobs}: {reason}. Check each, and start it by name or dismiss it."), "");
        }
        if self.omitted > 0 {
            writeln!(text, "{} did not fit into the stored list.", count_of(self.omitted, "more job"))?;
        }
        let coverage = self.describe_coverage(text.is_empty());
        text.extend(coverage.lines().map(|line| wrap(line, "")));
        self.format_hints(&mut text)?;
        Ok(text)
    }

    /// Says up to when the runs have been checked, and why later misses may not be listed.
    fn describe_coverage(&self, is_list_empty: bool) -> String {
        let status = format!("`dkron-ha status {}`", self.place);
        let checked = match self.checked_until {
            Some(time) => format!("Runs have been checked up to {time:.0}."),
            None => "No runs have been checked yet.".into(),
        };
        if let Some(error) = &self.scheduler_error {
            format!(
                "It is unknown whether runs are being missed now: {error}. {checked} Later ones may have been checked \
                 too; see {status}."
            )
        } else if let Some(since) = self.no_scheduler_since {
            // A scheduler may be running all the same, as in a restored copy whose audit waits for the job backup.
            format!(
                "No leader has reported since {since:.0}. Runs that were due after that are not listed yet; see \
                 {status}. {checked}"
            )
        } else if is_list_empty {
            format!("No missed runs have been recorded.\n{checked}")
        } else {
            checked
        }
    }

    /// Appends the commands that deal with the runs that are lost or in doubt.
    fn format_hints(&self, text: &mut String) -> fmt::Result {
        if self.misses.iter().any(|miss| miss.state() == MissState::Lost) {
            let (place, since_flag) = (super::flag_place(&self.place), &self.since_flag);
            writeln!(text, "To start the jobs that have lost a run: dkron-ha jobs run --missed {place}{since_flag}")?;
        }
        // Starting a parent also starts its children, so a child that was started first would run twice.
        let in_doubt = self.misses.iter().filter(|miss| miss.state() == MissState::InDoubt);
        if let Some(miss) = in_doubt.max_by_key(|miss| miss.trigger != Trigger::Parent) {
            writeln!(
                text,
                "To start a job that has not run after all: dkron-ha jobs run {} {}",
                printable(&miss.job),
                self.place
            )?;
            writeln!(text, "If it has run: {}", super::dismiss_command(&printable(&miss.job), &self.place))?;
        }
        Ok(())
    }

    fn format_table(&self, text: &mut String) -> fmt::Result {
        // The name comes last, so that a long one does not push the other columns out of line.
        let mut row = |[runs, first, last, cause, outcome, job]: [&str; 6]| {
            writeln!(text, "{runs:6}  {first:20}  {last:20}  {cause:18}  {outcome:11}  {job}")
        };
        row(["MISSED", "FIRST DUE", "LAST DUE", "CAUSE", "OUTCOME", "JOB"])?;
        let mut reasons = BTreeMap::<_, Vec<_>>::new();
        for miss in &self.misses {
            let mut runs = format!("{}{}", miss.runs, if miss.at_least { "+" } else { "" });
            if let Outcome::Unknown { reason, .. } = &miss.outcome() {
                reasons.entry(reason).or_default().push(&*miss.job);
                runs = "?".into();
            }
            let trigger = match miss.trigger {
                Trigger::Schedule => "",
                Trigger::Parent => " (after its parent)",
                Trigger::Retry => " (retry)",
            };
            let later = if miss.has_run_since() && miss.outcome().is_in_doubt() { " (ran since)" } else { "" };
            let node = miss.node.as_deref().filter(|_| miss.is_unknown());
            let node = node.map(|node| format!(" (on {})", list_names([node]))).unwrap_or_default();
            let [first, last] = [miss.first_due, miss.last_due].map(|time| format!("{time:.0}"));
            row([
                &runs,
                &first,
                &last,
                miss.cause.text(),
                miss.outcome_text(),
                &(printable(&miss.job) + trigger + &node + later),
            ])?;
        }
        writeln!(text)?;
        for (reason, jobs) in reasons {
            text.push_str(&wrap(&format!("Unknown for {}: {reason}.", list_names(jobs)), ""));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::report::Cause;

    fn at(time: &str) -> Timestamp {
        format!("2026-06-01T{time}Z").parse().unwrap()
    }

    #[test]
    fn prints_each_miss_with_its_cause_and_outcome_and_no_control_characters() {
        let miss = |job, time, cause| Miss::new(job, at(time), cause);
        let mut misses = vec![
            miss("bill\u{1b}[2J", "09:00:00", Cause::NoScheduler),
            miss("odd", "10:00:00", Cause::Unknown).with_outcome(Outcome::unknown("why".into())),
            miss("export", "08:00:00.5", Cause::NodeGone)
                .with_trigger(Trigger::Retry)
                .with_outcome(Outcome::CaughtUp { at: at("08:01:00") }),
        ];
        (misses[0].runs, misses[0].at_least, misses[1].node) = (100, true, Some("a".into()));
        let expected = "\
MISSED  FIRST DUE             LAST DUE              CAUSE               OUTCOME      JOB
1       2026-06-01T08:00:00Z  2026-06-01T08:00:00Z  node was gone       caught up    export (retry)
100+    2026-06-01T09:00:00Z  2026-06-01T09:00:00Z  no scheduler        lost         bill[2J
?       2026-06-01T10:00:00Z  2026-06-01T10:00:00Z  not known           unknown      odd (on a)

Unknown for odd: why.
Runs have been checked up to 2026-06-01T11:59:00Z.
To start the jobs that have lost a run: dkron-ha jobs run --missed -n billing
To start a job that has not run after all: dkron-ha jobs run odd -n billing
If it has run: dkron-ha jobs dismiss odd -n billing
";
        let report = Report { misses, checked_until: at("11:59:00"), ..Report::default() };
        let missed = Missed { place: "-n billing".into(), ..Missed::new(report, None, at("12:00:00")) };
        assert_eq!(missed.format().unwrap(), expected);
    }

    #[test]
    fn says_why_a_loss_from_before_a_restore_is_left_to_a_person() {
        let misses =
            vec![Miss::new("bill", at("08:00:00"), Cause::NoNode), Miss::new("late", at("10:00:00"), Cause::NoNode)];
        let report = Report { misses, restored_at: Some(at("09:00:00")), ..Report::default() };
        let text = Missed::new(report, None, at("12:00:00")).format().unwrap();
        assert!(text.contains("In doubt for bill: executions seem to have been lost or restored"), "{text}");
    }

    #[test]
    fn does_not_say_that_nothing_was_missed_during_an_outage() {
        let heartbeat = Heartbeat { running_at: at("09:00:00"), stopped_by: at("09:00:20"), ..Heartbeat::default() };
        let missed = |heartbeat, now| Missed::new(Report::default(), heartbeat, at(now));
        let format = |now| missed(Some(&heartbeat), now).format().unwrap();
        assert_eq!(format("09:00:25"), "No missed runs have been recorded.\nNo runs have been checked yet.\n");
        let refused = Missed { scheduler_error: Some("forbidden".into()), ..missed(None, "09:00:25") };
        assert!(refused.format().unwrap().starts_with("It is unknown whether runs are being missed now: forbidden."));
        assert!(format("09:00:31").starts_with("No leader has reported since 2026-06-01T09:00:00Z."));
    }
}
