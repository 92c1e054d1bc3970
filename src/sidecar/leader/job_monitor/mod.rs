//! Watches whether jobs are running while this server is the leader. It unblocks jobs whose result was lost, reports the
//! runs that were missed, and starts those whose job asks for catch-up. It also runs the [job backup](super::backup),
//! which needs a running scheduler too.
//!
//! A *term* lasts from the start of this server's scheduler to its stop. [`run_term`] runs all these loops side by
//! side, and cancels them when the term ends. Each check that finds the scheduler running is a *sighting*. The time
//! between one leader's last sighting and the start of the next scheduler is a *gap*, in which runs may have been
//! missed.
//!
//! | module | purpose | I/O |
//! | --- | --- | --- |
//! | `term` | what the loops of one scheduler's term pass to each other | no |
//! | `unblock` | finds and closes lost executions | yes |
//! | `audit` | runs the audit, publishes its Events, and writes the scheduler's heartbeat | yes |
//! | `trials` | has the wrappers observe an untested release of dkron | yes |
//! | `findings` | publishes what is wrong with the cluster | yes |
//! | `records` | the Lease and the ConfigMap | yes |

mod audit;
mod findings;
mod records;
mod term;
mod trials;
mod unblock;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{Instrument as _, error_span};

use super::backup::{self, Backup};
use super::context::Context;
use super::context::TOLERATED_LEADER_POLLS;
use super::job_list::JobReader;
use super::{backup_heartbeats, closed_api, last_backup};
use crate::dkron::DkronError;
use crate::job_backup::sync::Synchronizer;
use crate::job_runs::overview::response::SchedulerState;
use crate::job_runs::report::SchedulerStart;
use audit::AuditLoop;
use term::{Sighting, Term};
use unblock::Unblocker;

/// If the scheduler is seen this much later than planned, the pod may have been frozen in between.
const MAX_SIGHTING_DELAY: Duration = Duration::from_secs(10);

/// Monitors the jobs whenever this server is the leader.
pub async fn run(context: &Context, mut is_leader: watch::Receiver<bool>) {
    while is_leader.wait_for(|is_leader| *is_leader).await.is_ok() {
        let (namespace, pod) = (&context.config.namespace, &context.config.pod);
        // A server's name is that of its cluster and an ordinal.
        let cluster = pod.rsplit_once('-').map_or(&**pod, |(cluster, _)| cluster);
        let span = error_span!("term", namespace, cluster, began = %format_args!("{:.0}", Timestamp::now()));
        Box::pin(monitor(context, &mut is_leader)).instrument(span).await;
    }
}

/// Runs one term, and then records its end: for the audit when the scheduler stopped, and for the backup the last
/// changes of the jobs.
async fn monitor(context: &Context, is_leader: &mut watch::Receiver<bool>) {
    let (mut audit, mut synchronizer) = (AuditLoop::new(context), Synchronizer::default());
    // Stopping at any point is safe. The stored time up to which runs are audited only moves on once the runs before it
    // have been reported.
    let has_seen_stop = tokio::select! {
        has_seen_stop = run_term(context, &mut audit, &mut synchronizer, is_leader.clone()) => has_seen_stop,
        () = findings::run(context) => false,
        () = wait_for_lost_leadership(context, is_leader) => false,
    };
    context.reset();
    let follow_jobs = async {
        tokio::select! {
            () = last_backup::follow_leaving_leader(context, &mut synchronizer), if has_seen_stop => {}
            () = wait_for_lost_leadership(context, is_leader), if has_seen_stop => {}
            else => {}
        }
        if synchronizer.is_current() {
            backup_heartbeats::write_final(context).await;
        }
    };
    let record_stop = async {
        let has_stopped = has_seen_stop || has_scheduler_stopped(context).await;
        audit.record_stop(has_stopped).await;
    };
    tokio::join!(record_stop, follow_jobs);
    context.backup_heartbeats.clear();
    context.stop_loses_jobs.store(false, Ordering::Relaxed);
}

/// Whether dkron shows that its scheduler is not running. A term also ends if polls time out, or if the sidecar was frozen.
/// Neither says anything about the scheduler.
async fn has_scheduler_stopped(context: &Context) -> bool {
    match timeout(context.config.timing.local_request_timeout, context.dkron().is_scheduler_running()).await {
        Ok(Ok(Some(is_running))) => !is_running,
        Ok(Ok(None)) => !context.is_leader().await,
        Ok(Err(error)) => matches!(error, DkronError::Unreachable { .. }),
        Err(_) => false,
    }
}

/// Returns once dkron has not been the leader for several polls. A single poll can fail because dkron is busy.
async fn wait_for_lost_leadership(context: &Context, is_leader: &mut watch::Receiver<bool>) {
    let limit = context.config.timing.leader_poll_interval * TOLERATED_LEADER_POLLS;
    while is_leader.wait_for(|is_leader| !*is_leader).await.is_ok() {
        let leads_again =
            timeout(limit, is_leader.wait_for(|is_leader| *is_leader)).await.is_ok_and(|result| result.is_ok());
        if !leads_again {
            return;
        }
    }
}

/// Waits for dkron's scheduler to start, and backs up and monitors the jobs until it stops. Returns whether it
/// was seen to stop.
async fn run_term(
    context: &Context,
    audit: &mut AuditLoop<'_>,
    synchronizer: &mut Synchronizer,
    is_leader: watch::Receiver<bool>,
) -> bool {
    let term = Term::new(wait_for_scheduler(context).await);
    let unblocker = Unblocker::new(context, term.start.elected_by);
    let backup = Backup::new(context, &term.is_restore_over, synchronizer);
    // The loops run concurrently, because a restore can take minutes and must not delay the heartbeats.
    tokio::select! {
        () = unblocker.run(&term.jobs, &term.unfinished) => false,
        () = audit.run(&term) => false,
        () = closed_api::detect(context) => false,
        () = trials::run(context, &term.jobs) => false,
        () = JobReader::new(context, &term.jobs).run(backup, is_leader.clone()) => false,
        has_seen_stop = follow_scheduler(context, &term, is_leader) => has_seen_stop,
    }
}

/// Waits until the scheduler runs, and returns what is known about its start. Before that, a new leader's job list is
/// incomplete.
async fn wait_for_scheduler(context: &Context) -> SchedulerStart {
    let timing = context.config.timing;
    let mut idle_at = None;
    let elected_by = Timestamp::now();
    context.show(|status| status.waiting_since = Some(elected_by));
    let state = loop {
        let asked_at = Timestamp::now();
        match check_scheduler(context).await {
            Some(SchedulerState::Stopped) => idle_at = Some(asked_at),
            Some(state) => break state,
            None if asked_at > idle_at.unwrap_or(elected_by) + timing.backup_failure_delay => {
                backup::report_blocked(context);
            }
            None => {}
        }
        sleep(timing.leader_poll_interval).await;
    };
    let started_by = Timestamp::now();
    context.show(|status| {
        status.waiting_since = None;
        status.running_since = Some(started_by);
    });
    if state == SchedulerState::Unknown {
        sleep(timing.log_replay_delay).await;
    }
    SchedulerStart { elected_by, idle_at, started_by, is_history_lost: false }
}

/// Keeps the term's sighting up to date, and returns true when the scheduler has stopped, or false if it may have been
/// interrupted.
async fn follow_scheduler(context: &Context, term: &Term, mut is_leader: watch::Receiver<bool>) -> bool {
    let timing = context.config.timing;
    // This uses the monotonic clock, as dkron's timers do. A step of the wall clock delays its runs, but loses none.
    let mut expected_by: Option<Instant> = None;
    loop {
        let (at, asked_at) = (Timestamp::now(), Instant::now());
        let interval = timing.scheduler_interval(term.jobs.count());
        match check_scheduler(context).await {
            Some(SchedulerState::Stopped) => return true,
            Some(_) if expected_by.is_some_and(|time| asked_at > time) => return false,
            Some(_) => {
                expected_by = Some(asked_at + interval + MAX_SIGHTING_DELAY);
                term.sighting.send_replace(Sighting { at, next_within: interval });
            }
            None => {}
        }
        // Check more often while the scheduler is likely to stop, so that the gap starts precisely. A leader that is
        // elected again at once could otherwise stop and start its scheduler between two checks.
        tokio::select! {
            () = sleep(interval) => {}
            () = context.wait_until_terminating() => {}
            _ = is_leader.wait_for(|is_leader| !*is_leader) => {}
        }
        sleep(until_next_check(Timestamp::now(), timing.leader_poll_interval)).await;
    }
}

/// Runs are due at whole seconds, so the checks come just before those. A stop that is only seen after a due time leaves
/// that run unknown, because the pod takes its log with it.
fn until_next_check(now: Timestamp, interval: Duration) -> Duration {
    // The checks come a tenth of the interval before each of its multiples: at 0.45 s and 0.95 s, for 500 ms.
    let phase = (now.as_duration().unsigned_abs() + interval / 10).as_nanos() % interval.as_nanos().max(1);
    interval.saturating_sub(Duration::from_nanos(phase.try_into().unwrap_or(0)))
}

/// Reads and publishes the scheduler's state. Returns `None` if the request fails.
async fn check_scheduler(context: &Context) -> Option<SchedulerState> {
    let state = match context.dkron().is_scheduler_running().await {
        Ok(Some(true)) => SchedulerState::Running,
        Ok(Some(false)) => SchedulerState::Stopped,
        Ok(None) => SchedulerState::Unknown,
        // An idle dkron exits within milliseconds of stopping its scheduler.
        Err(DkronError::Unreachable { .. }) if context.is_terminating() => SchedulerState::Stopped,
        Err(error) => {
            tracing::debug!(%error, "failed to ask dkron whether its scheduler is running");
            return None;
        }
    };
    context.show(|status| status.scheduler = state);
    Some(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheduler_is_checked_just_before_each_whole_second() {
        let delay = |millis| until_next_check(Timestamp::from_millisecond(millis).unwrap(), Duration::from_millis(500));
        assert_eq!([7000, 7790, 7950].map(|millis| delay(millis).as_millis()), [450, 160, 500]);
    }
}
