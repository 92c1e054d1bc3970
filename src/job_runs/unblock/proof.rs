//! Decides whether the run behind an unfinished execution has ended.
//!
//! dkron's records cannot tell: a healthy run whose dispatching server has restarted looks exactly like one that died.
//! Only two things count as proof. Either the wrapper of the container that ran it sees nothing that could be the run,
//! or Kubernetes has reported that this container terminated.
//!
//! [`assess`] is the entry point. A *member* is the run's node as dkron's Serf cluster lists it, and the wrapper's
//! [`RunActivity`] lists the job's processes and dkron's sockets in that container. An *orphan* is a process whose
//! parent is not a dkron plugin, for example because dkron has died.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::common::k8s::pod::PodExt as _;
use crate::common::protocol::runs::{JobProcess, RunActivity, Signature};
use crate::dkron::types::{Execution, Member};
use crate::job_runs::overview::response::BlockCause;

/// dkron opens a run's socket and starts its process within this time after the execution's `started_at`.
const START_WINDOW_MILLIS: i64 = 10_000;

/// The times of processes and files come from coarse clocks, and can appear this much too early.
const CLOCK_TOLERANCE_MILLIS: i64 = 500;

/// A process that names the job, but is this much older than the execution, was left behind by an earlier run. The
/// margin allows for adjustments of the wall clock.
const EARLIER_RUN_MILLIS: i64 = 60_000;

/// The longest time between the end of a run and the start of its retry or child. dkron tries to reach a node for 47 s.
const MAX_FOLLOW_UP_PAUSE: SignedDuration = SignedDuration::from_secs(60);

/// While a server is waiting for a run on a live member, its wrapper is asked about it only once the run is this old.
const LONG_RUN: SignedDuration = SignedDuration::from_secs(60);

/// Kubernetes truncates its timestamps to seconds.
const KUBERNETES_RESOLUTION: SignedDuration = SignedDuration::from_secs(1);

/// The number of pods whose terminated containers are remembered.
const MAX_TERMINATIONS: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// A server is waiting for the result, so dkron will record it.
    Dispatched,
    /// Something that may be the run is still active in its container.
    Running,
    Ended(ProofOfEnd),
    Unproven(BlockCause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofOfEnd {
    NothingRunning,
    /// Nothing is running, and the dkron process that began the run has been replaced.
    DkronRestarted,
    ContainerTerminated,
}

impl ProofOfEnd {
    pub fn text(self) -> &'static str {
        match self {
            Self::NothingRunning | Self::DkronRestarted => "the run is no longer active in its container",
            Self::ContainerTerminated => "the container that ran it has terminated",
        }
    }
}

/// What `/v1/busy` says about the work that follows a run. The dispatching server lists the run until it has sent the
/// notifications, and until the retries and child jobs have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowUp {
    /// The run's result has not arrived.
    NotBegun,
    /// The result is recent, or a retry or a child job is in progress.
    InProgress,
    Stalled,
}

impl FollowUp {
    /// Tells how far the work after `execution` is. `family` are the dispatched executions of the job and of its
    /// descendants.
    pub fn of<'a>(execution: &Execution, family: impl Iterator<Item = &'a Execution>, now: Timestamp) -> Self {
        let mut follow_up = Self::NotBegun;
        for other in family {
            match other.ended_at() {
                None if other.is_same(execution) => {}
                Some(end) if now.duration_since(end) >= MAX_FOLLOW_UP_PAUSE => {
                    follow_up = if other.is_same(execution) { Self::Stalled } else { follow_up };
                }
                _ => return Self::InProgress,
            }
        }
        follow_up
    }
}

/// What is known about an execution and its node.
pub struct EndEvidence<'a> {
    /// Whether the job uses the shell executor, whose runs are processes that name their job.
    pub is_shell_job: bool,
    /// Whether dkron's `/v1/busy` lists the execution.
    pub is_dispatched: bool,
    pub follow_up: FollowUp,
    pub member: Option<&'a Member>,
    /// The answer of the wrapper at the member's address.
    pub activity: Option<&'a RunActivity>,
    /// Whether the member has left Serf and has no wrapper that answers, but its dkron still accepts connections.
    pub is_listening: bool,
    pub namespace: &'a str,
    pub terminations: &'a Terminations,
}

/// Whether the wrapper of the execution's `member` has to be asked about the run.
pub fn needs_wrapper(execution: &Execution, is_dispatched: bool, member: &Member, now: Timestamp) -> bool {
    !is_dispatched || now.duration_since(execution.started_at) >= LONG_RUN || member.has_left()
}

/// Tells whether the run is in progress, has provably ended, or neither. A run that a server still lists in `/v1/busy`
/// never counts as ended. For any other, the container that ran it is asked first, and Kubernetes only if that gives no
/// answer.
pub fn assess(execution: &Execution, evidence: &EndEvidence<'_>) -> RunState {
    let is_alive = evidence.member.is_some_and(Member::is_alive);
    let activity = answer_of_its_node(execution, evidence);
    let started_at = execution.started_at.as_millisecond();
    // The answer is only about this run if the container is older than the run.
    let same_container = activity.filter(|activity| activity.since.is_some_and(|since| since <= started_at));
    if evidence.is_dispatched {
        // dkron also sends a notification at the start of a run, and reads no result until that has been answered.
        let has_ended = || {
            same_container.is_some_and(|activity| {
                matches!(assess_live_container(started_at, activity, evidence), RunState::Ended(_))
            })
        };
        if evidence.follow_up == FollowUp::Stalled || (evidence.follow_up == FollowUp::NotBegun && has_ended()) {
            return RunState::Unproven(BlockCause::NotificationStuck);
        }
        // Serf no longer probes a member that has left, and so would not notice if its machine vanished.
        let seems_healthy = is_alive || evidence.is_listening;
        let may_deliver_result = if activity.is_some() { same_container.is_some() } else { seems_healthy };
        return if may_deliver_result { RunState::Dispatched } else { RunState::Unproven(BlockCause::StillDispatched) };
    }
    if let Some(activity) = same_container {
        return assess_live_container(started_at, activity, evidence);
    }
    let pod = activity.map_or(&*execution.node_name, |activity| &activity.pod);
    // The terminations are those of the servers' namespace, where another pod can have the same name.
    let is_local = activity.is_none_or(|activity| *activity.namespace == *evidence.namespace);
    if is_local && evidence.terminations.covers(pod, execution.started_at) {
        return RunState::Ended(ProofOfEnd::ContainerTerminated);
    }
    RunState::Unproven(if activity.is_some() { BlockCause::PodReplaced } else { BlockCause::NodeUnreachable })
}

/// Whether the node shows this very run. [`RunState::Running`] only says that something may be it, which includes a
/// later run of the same job. `next_start` is when the job was next dispatched.
pub fn is_seen(execution: &Execution, evidence: &EndEvidence<'_>, next_start: Option<Timestamp>) -> bool {
    let Some(activity) = answer_of_its_node(execution, evidence) else { return false };
    let is_of_this_run = |time: i64| {
        let can_be_next = next_start.is_some_and(|next| time >= *start_window(next.as_millisecond()).start());
        start_window(execution.started_at.as_millisecond()).contains(&time) && !can_be_next
    };
    if evidence.is_shell_job {
        activity.processes.iter().any(|it| it.identified && !it.orphaned && is_of_this_run(it.started_at))
    } else {
        activity.sockets.iter().filter_map(|socket| socket.created_at).any(is_of_this_run)
    }
}

/// The wrapper's answer, unless another pod has given it. That can have taken over the address of the run's node.
fn answer_of_its_node<'a>(execution: &Execution, evidence: &EndEvidence<'a>) -> Option<&'a RunActivity> {
    let is_alive = evidence.member.is_some_and(Member::is_alive);
    let is_server = evidence.member.is_none_or(Member::is_server);
    evidence.activity.filter(|activity| {
        let signature = Signature { namespace: &activity.namespace, node: activity.node.as_deref() };
        // Without a name, only Serf can vouch for the address.
        (is_alive || signature.node.is_some()) && signature.is_of(&execution.node_name, is_server, evidence.namespace)
    })
}

/// The times at which the socket and the process of a run that started at `started_at` can appear to have been created.
pub fn start_window(started_at: i64) -> RangeInclusive<i64> {
    started_at - CLOCK_TOLERANCE_MILLIS..=started_at + START_WINDOW_MILLIS
}

/// Assesses a run that started at `started_at` in the container that reports `activity`.
fn assess_live_container(started_at: i64, activity: &RunActivity, evidence: &EndEvidence<'_>) -> RunState {
    let start_window = start_window(started_at);
    let is_the_run =
        |process: &JobProcess| !process.orphaned && (process.identified || start_window.contains(&process.started_at));
    if activity.now <= *start_window.end() || activity.processes.iter().any(is_the_run) {
        return RunState::Running;
    }
    // An orphan may be the run itself, or work that it has started. It may also be a daemon that never ends, even if it
    // names the job. So the job is reported while the sidecar waits for it.
    let mut is_ambiguous = activity.processes.iter().any(|process| {
        let earliest = if process.identified { started_at - EARLIER_RUN_MILLIS } else { *start_window.start() };
        process.orphaned && process.started_at >= earliest
    });
    if !evidence.is_shell_job {
        // The socket per run is a detail of how dkron calls its plugins, so its absence only proves something if this
        // dkron is known to open it.
        let is_known = evidence.member.is_some_and(|member| member.tags.release().is_known_to_open_run_sockets());
        if !is_known && !activity.opens_run_sockets {
            return RunState::Unproven(BlockCause::UnsupportedVersion);
        }
        if activity.sockets.iter().filter_map(|socket| socket.created_at).any(|time| start_window.contains(&time)) {
            return RunState::Running;
        }
        is_ambiguous |=
            activity.orphaned_plugins > 0 || activity.sockets.iter().any(|socket| socket.created_at.is_none());
    }
    if is_ambiguous {
        return RunState::Unproven(BlockCause::Ambiguous);
    }
    let was_restarted = activity.latest_start > Some(started_at);
    RunState::Ended(if was_restarted { ProofOfEnd::DkronRestarted } else { ProofOfEnd::NothingRunning })
}

/// The dkron containers that a kubelet has reported as terminated, by pod UID.
#[derive(Debug, Default)]
pub struct Terminations(BTreeMap<String, Termination>);

/// Every run that started in the pod between `pod_started_at` and `finished_at` has ended.
#[derive(Debug)]
struct Termination {
    pod: String,
    pod_started_at: Timestamp,
    finished_at: Timestamp,
}

impl Terminations {
    /// Remembers the last termination of the pod's dkron container, if its status shows one.
    pub fn record(&mut self, pod: &Pod) {
        if let Some((uid, termination)) = pod.metadata.uid.clone().zip(last_termination(pod)) {
            self.0.insert(uid, termination);
        }
        if self.0.len() > MAX_TERMINATIONS
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, termination)| termination.finished_at)
        {
            self.0.remove(&oldest.clone());
        }
    }

    /// Whether a run that started at `time` in a pod with this name has ended. A later pod with the same name, such as
    /// the replacement of a force-deleted one, proves nothing about it.
    fn covers(&self, pod: &str, time: Timestamp) -> bool {
        self.0.values().any(|termination| {
            termination.pod == pod
                && time.duration_since(termination.pod_started_at) >= KUBERNETES_RESOLUTION
                && time.duration_since(termination.finished_at) < KUBERNETES_RESOLUTION
        })
    }
}

fn last_termination(pod: &Pod) -> Option<Termination> {
    let pod_started_at = pod.status.as_ref()?.start_time.as_ref()?.0;
    // With this reason, the kubelet has lost track of the container and only assumes that it has terminated.
    let observed =
        pod.dkron_exits().filter(|terminated| terminated.reason.as_deref() != Some("ContainerStatusUnknown"));
    let finished_at = observed.filter_map(|terminated| Some(terminated.finished_at.as_ref()?.0)).max()?;
    Some(Termination { pod: pod.metadata.name.clone()?, pod_started_at, finished_at })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::common::names::env;
    use crate::common::protocol::runs::PluginSocket;
    use crate::dkron::types::Tags;

    /// When the run under test started, in Unix milliseconds.
    const START: i64 = 1_000_000_300;

    const ENDED: RunState = RunState::Ended(ProofOfEnd::NothingRunning);
    const AMBIGUOUS: RunState = RunState::Unproven(BlockCause::Ambiguous);

    /// A shell job on the live node `dkron-0`, whose container has been idle for a minute.
    struct Case {
        is_shell_job: bool,
        is_dispatched: bool,
        follow_up: FollowUp,
        member: Member,
        activity: Option<RunActivity>,
        is_listening: bool,
        terminations: Terminations,
    }

    fn assess_with(change: impl FnOnce(&mut Case)) -> RunState {
        let activity = RunActivity {
            namespace: "jobs".into(),
            pod: "dkron-0".into(),
            node: Some("dkron-0".into()),
            since: Some(START - 3_600_000),
            now: START + 60_000,
            ..RunActivity::default()
        };
        let member = Member { status: 1, tags: Tags([("version".into(), "4.1.2".into())].into()), ..Member::default() };
        let terminations = Terminations::default();
        let mut case = Case {
            is_shell_job: true,
            is_dispatched: false,
            follow_up: FollowUp::InProgress,
            member,
            activity: Some(activity),
            is_listening: false,
            terminations,
        };
        change(&mut case);
        let started_at = Timestamp::from_millisecond(START).unwrap();
        let evidence = EndEvidence {
            is_shell_job: case.is_shell_job,
            is_dispatched: case.is_dispatched,
            follow_up: case.follow_up,
            member: Some(&case.member),
            activity: case.activity.as_ref(),
            is_listening: case.is_listening,
            namespace: "jobs",
            terminations: &case.terminations,
        };
        assess(&Execution { node_name: "dkron-0".into(), started_at, ..Execution::default() }, &evidence)
    }

    impl Case {
        fn activity(&mut self) -> &mut RunActivity {
            self.activity.as_mut().unwrap()
        }

        /// Records a pod that started and terminated this many seconds after the run started.
        fn record_pod(&mut self, started: i64, finished: i64, reason: &str) {
            let time = |offset: i64| Value::from(Timestamp::from_second(START / 1000 + offset).unwrap().to_string());
            let terminated = json!({"exitCode": 137, "reason": reason, "finishedAt": time(finished)});
            let status = json!({
                "name": "cron", "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "lastState": {"terminated": terminated},
            });
            let pod = json!({
                "metadata": {"name": "dkron-0", "uid": format!("uid{started}")},
                "spec": {"containers": [{"name": "app"}, {"name": "cron", "env": [{"name": env::ROLE, "value": "agent"}]}]},
                "status": {"startTime": time(started), "containerStatuses": [status]},
            });
            self.terminations.record(&serde_json::from_value(pod).unwrap());
        }
    }

    #[test]
    fn an_idle_container_proves_the_end_once_the_run_had_time_to_start() {
        assert_eq!(assess_with(|_| {}), ENDED);
        let restarted = assess_with(|case| case.activity().latest_start = Some(START + 5000));
        assert_eq!(restarted, RunState::Ended(ProofOfEnd::DkronRestarted));
        assert_eq!(assess_with(|case| case.activity().now = START + 9000), RunState::Running);
    }

    #[test]
    fn waits_for_every_process_that_may_belong_to_the_run() {
        let verdict = |offset: i64, identified, orphaned| {
            let process = JobProcess { started_at: START + offset, identified, orphaned };
            assess_with(|case| case.activity().processes.push(process))
        };
        for orphaned in [false, true] {
            assert_eq!(verdict(-5000, false, orphaned), ENDED);
        }
        assert_eq!([verdict(10, true, false), verdict(10, false, false)], [RunState::Running; 2]);
        assert_eq!(verdict(10, true, true), AMBIGUOUS, "the run may have left a daemon behind");
        assert_eq!(verdict(50_000, false, true), AMBIGUOUS, "the run may have left a child behind");
        assert_eq!(verdict(50_000, false, false), ENDED, "a later run of a job that hides its name");
        assert_eq!(verdict(-600_000, true, true), ENDED, "a daemon from an earlier run");
    }

    #[test]
    fn other_executors_are_judged_by_their_socket_if_dkron_is_known_to_open_one() {
        let verdict = |version: &str, created_at| {
            assess_with(|case| {
                case.is_shell_job = false;
                case.member.tags.0.insert("version".into(), version.into());
                case.activity().sockets.push(PluginSocket { created_at });
            })
        };
        assert_eq!(verdict("4.0.9", Some(START - 4)), RunState::Running);
        assert_eq!(verdict("4.1.2", None), AMBIGUOUS);
        assert_eq!(verdict("4.1.2", Some(START - 5000)), ENDED);
        assert_eq!(verdict("4.1.2", Some(START + 30_000)), ENDED);
        assert_eq!(verdict("4.2.1", Some(0)), ENDED);
        for version in ["4.0.8", "4.9.0", "devel"] {
            assert_eq!(verdict(version, Some(0)), RunState::Unproven(BlockCause::UnsupportedVersion));
            let after_a_trial = assess_with(|case| {
                case.is_shell_job = false;
                case.member.tags.0.insert("version".into(), version.into());
                case.activity().opens_run_sockets = true;
            });
            assert_eq!(after_a_trial, ENDED);
        }
    }

    #[test]
    fn a_plugin_that_outlives_dkron_may_still_be_running_an_http_job() {
        let verdict = assess_with(|case| {
            case.is_shell_job = false;
            case.activity().orphaned_plugins = 1;
        });
        assert_eq!(verdict, AMBIGUOUS);
    }

    #[test]
    fn an_execution_that_a_server_waits_for_is_never_closed() {
        let verdict = |serf_status, container_started: Option<i64>| {
            assess_with(|case| {
                case.is_dispatched = true;
                case.member.status = serf_status;
                case.activity().since = container_started.map(|offset| START + offset);
                case.activity.take_if(|activity| activity.since.is_none());
            })
        };
        let [alive, left, failed] = [1, 3, 4];
        let stuck = RunState::Unproven(BlockCause::StillDispatched);
        assert_eq!(verdict(alive, None), RunState::Dispatched);
        assert_eq!(verdict(left, Some(-5000)), RunState::Dispatched, "a stopping agent finishes its runs");
        assert_eq!(verdict(left, None), stuck, "its machine has vanished meanwhile");
        let uninjected = assess_with(|case| {
            (case.is_dispatched, case.member.status, case.activity, case.is_listening) = (true, left, None, true);
        });
        assert_eq!(uninjected, RunState::Dispatched);
        assert_eq!(verdict(failed, Some(-5000)), RunState::Dispatched);
        assert_eq!(verdict(failed, None), stuck);
        assert_eq!(verdict(alive, Some(30_000)), stuck, "the replacement of a pod whose node lost power");
    }

    #[test]
    fn silence_or_the_answer_of_another_pod_is_no_proof() {
        let unreachable = RunState::Unproven(BlockCause::NodeUnreachable);
        assert_eq!(assess_with(|case| case.activity = None), unreachable);
        assert_eq!(assess_with(|case| case.activity().node = Some("dkron-1".into())), unreachable);
        let server_of_another_cluster = assess_with(|case| {
            case.member.tags.0.insert("server".into(), "true".into());
            case.activity().namespace = "other".into();
        });
        assert_eq!(server_of_another_cluster, unreachable);
        let nameless_at_failed_address = assess_with(|case| {
            case.activity().node = None;
            case.member.status = 4;
        });
        assert_eq!(nameless_at_failed_address, unreachable);
    }

    #[test]
    fn an_agent_in_another_namespace_answers_for_its_own_container_only() {
        let far = |change: fn(&mut Case)| {
            assess_with(|case| {
                case.activity().namespace = "shop".into();
                change(case);
            })
        };
        assert_eq!(far(|_| {}), ENDED);
        let running = far(|case| {
            case.activity().processes.push(JobProcess { started_at: START, identified: true, orphaned: false });
        });
        assert_eq!(running, RunState::Running);
        assert_eq!(far(|case| case.activity().node = None), RunState::Unproven(BlockCause::NodeUnreachable));
        let with_a_namesake = far(|case| {
            case.activity().since = Some(START + 30_000);
            case.record_pod(-100, 20, "OOMKilled");
        });
        assert_eq!(with_a_namesake, RunState::Unproven(BlockCause::PodReplaced));
    }

    #[test]
    fn only_the_termination_of_the_container_that_ran_it_is_proof() {
        let verdict = |started, finished, reason| {
            assess_with(|case| {
                case.activity().since = Some(START + 30_000);
                case.record_pod(started, finished, reason);
            })
        };
        let unproven = RunState::Unproven(BlockCause::PodReplaced);
        assert_eq!(verdict(-100, 20, "OOMKilled"), RunState::Ended(ProofOfEnd::ContainerTerminated));
        assert_eq!(verdict(-100, 0, "Error"), RunState::Ended(ProofOfEnd::ContainerTerminated));
        assert_eq!(verdict(-100, -1, "Error"), unproven, "an earlier container");
        assert_eq!(verdict(0, 20, "Error"), unproven, "the replacement of a force-deleted pod");
        assert_eq!(verdict(-100, 20, "ContainerStatusUnknown"), unproven);
    }

    #[test]
    fn a_dispatched_run_that_has_ended_is_stuck_in_a_notification() {
        const STUCK: RunState = RunState::Unproven(BlockCause::NotificationStuck);
        let dispatched = |follow_up, is_active: bool| {
            assess_with(|case| {
                (case.is_dispatched, case.follow_up) = (true, follow_up);
                let process = JobProcess { started_at: START, identified: true, orphaned: false };
                case.activity().processes.extend(is_active.then_some(process));
            })
        };
        assert_eq!(dispatched(FollowUp::Stalled, false), STUCK);
        assert_eq!(dispatched(FollowUp::NotBegun, false), STUCK);
        assert_eq!(dispatched(FollowUp::NotBegun, true), RunState::Dispatched);
        assert_eq!(dispatched(FollowUp::InProgress, false), RunState::Dispatched);
    }

    #[test]
    fn a_follow_up_has_not_stalled_while_a_child_runs_or_may_still_start() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let run = |start, end: Option<i64>| Execution {
            started_at: at(start),
            finished_at: end.map(at),
            ..Execution::default()
        };
        let parent = run(10, Some(20));
        let follow_up = |children: &[Execution], now| FollowUp::of(&parent, children.iter().chain([&parent]), at(now));
        assert_eq!([follow_up(&[], 79), follow_up(&[], 80)], [FollowUp::InProgress, FollowUp::Stalled]);
        assert_eq!(follow_up(&[run(21, None)], 9000), FollowUp::InProgress);
        assert_eq!(follow_up(&[run(21, Some(30))], 9000), FollowUp::Stalled);
        assert_eq!(FollowUp::of(&run(10, None), [run(10, None)].iter(), at(9000)), FollowUp::NotBegun);
    }
}
