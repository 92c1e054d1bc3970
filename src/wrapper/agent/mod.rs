//! The state machine that supervises a dkron agent.
//!
//! An agent stays in the cluster through gossip. If all servers change their IPs at once, its Serf only retries the
//! old addresses and never finds them again. The wrapper therefore asks the servers whether they see the agent, and
//! restarts dkron if they do not and no job is running.
//!
//! Like the [`state_machine`](super::state_machine) of a server, this module does no I/O: [`Input`]s and the current
//! time go in, and [`Action`]s come out.

mod message;

use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::state_machine::{Health, Outcome};
use crate::common::moment::Moment;
use crate::common::protocol::state::{MemberStatus, Name, SerfMember};

pub use message::AgentMessage;

/// How often the wrapper asks the dkron servers whether this agent is an alive member, while their answer is yes. The
/// interval is long because the request can be expensive: a server that runs without the wrapper can only answer by
/// listing every agent.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(20);

/// How often the wrapper asks the dkron servers whether this agent is an alive member, while their answer is no.
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How often the wrapper asks the dkron servers whether this agent is an alive member, just after dkron has started.
/// The interval is short because the pod is not ready until they confirm it.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long this agent may be missing from the servers' alive members before the wrapper restarts dkron. An agent that
/// is missing for this long will not rejoin by itself: dkron starts within one second, and gossip takes only a few
/// more.
const UNSEEN_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest time that this agent may be missing from the cluster before dkron is restarted, not counting jitter.
/// That time starts at [`UNSEEN_TIMEOUT`], and doubles after every restart that did not get the agent back into the
/// cluster.
const MAX_UNSEEN_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The upper limit of a per-agent delay that is added before dkron is restarted. It keeps agents that dropped out of
/// the cluster at the same time from all restarting at once.
const MAX_JITTER_MILLIS: u32 = 15_000;

/// The minimum time that dkron gets to exit after the SIGTERM for a restart. It applies if the pod's termination grace
/// period is shorter.
const MIN_EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The time until the state machine needs its next `Input::Tick`, while it is not waiting for any timeout.
const IDLE_TICK_INTERVAL: Duration = Duration::from_secs(3600);

/// This agent's identity and settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalAgent {
    /// dkron's node name.
    pub node: Name,
    /// Whether the wrapper knows any server names or addresses that it can ask about this agent's membership.
    pub has_servers: bool,
    /// Whether the servers that the wrapper polls are known to be the ones that this agent joins. They are if their
    /// addresses come from dkron's join setting, or if that setting selects their cluster's pods by label.
    pub servers_confirmed: bool,
    /// The dkron cluster that this agent should belong to, if the webhook has named it. Responses from servers of
    /// another cluster are ignored.
    pub cluster: Option<ClusterRef>,
    /// The pod's termination grace period.
    pub grace_period: Duration,
}

/// Identifies a dkron cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRef {
    pub namespace: Name,
    pub cluster: Name,
}

/// The response of a server's wrapper to `/v1/member/NAME`: the Serf status of that one member, as the server sees it.
/// The response is kept small because every agent polls this endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The cluster that the responding server belongs to. `None` for a server without a wrapper, which cannot report
    /// it.
    #[serde(flatten)]
    pub cluster: Option<ClusterRef>,
    /// Whether the responding server's dkron knows a leader.
    #[serde(rename = "led")]
    pub has_leader: bool,
    /// The server's Serf entry for the requested member, or `None` if the server has never heard of that member.
    pub member: Option<SerfMember>,
}

/// An event for the state machine to process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed. The first tick starts dkron.
    Tick,
    /// The result of asking the dkron servers whether this agent is an alive member. `Err` if no server answered.
    ServersPolled(Outcome<MemberReport>),
    /// The number of jobs that are running on this agent, in response to [`Action::CountJobs`].
    JobsCounted(usize),
    /// dkron exited with this code (128 + n after signal n).
    DkronExited(u8),
    /// The wrapper received SIGTERM or SIGINT.
    Stop,
}

/// One thing for the caller to do. Actions must be carried out in the order in which they are returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start dkron. Its exit is reported as `Input::DkronExited`.
    Start,
    /// Send SIGTERM to dkron.
    Terminate,
    /// Send SIGKILL to dkron.
    Kill,
    /// Count the jobs that are running on this agent. Answered by `Input::JobsCounted`.
    CountJobs,
    /// Log this message.
    Log(AgentMessage),
    /// Exit the wrapper with this code, which is dkron's.
    Exit(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    NotStarted,
    Running,
    /// dkron has been sent SIGTERM for a restart. The timeout for its exit counts from `since`.
    Restarting {
        since: Moment,
    },
    /// The wrapper has received SIGTERM, and exits when dkron does.
    Stopping,
}

/// The state machine of one dkron agent.
///
/// Call [`step`](Self::step) for each input, and carry out the returned actions in order. If no other input arrives,
/// send [`Input::Tick`] by the time that `next_tick` returns.
#[derive(Debug)]
pub struct Agent {
    local: LocalAgent,
    stage: Stage,
    /// When dkron was last started.
    started_at: Moment,
    /// One for the original start of dkron, plus the number of restarts since the servers last listed this agent as
    /// alive. The wait before the next restart doubles with each of those restarts.
    start_attempts: u32,
    /// Whether the latest response from a server that knows a leader listed this agent as alive.
    is_seen: bool,
    /// Whether the polled servers are known to belong to the cluster that this agent joins. They are if the join
    /// settings show it (`LocalAgent::servers_confirmed`), or once one of them has heard of this agent.
    servers_are_ours: bool,
    /// When this agent went missing from the cluster: the start of the current unbroken run of polls in which a server
    /// that knows a leader did not list the agent as alive.
    missing_since: Option<Moment>,
    /// Whether the wrapper has already logged why it does not restart dkron although this agent is missing from the
    /// cluster. It is cleared when the servers list the agent as alive again.
    has_logged_skipped_restart: bool,
    /// The actions that the current step will return.
    actions: Vec<Action>,
}

impl Agent {
    /// Creates the state machine. It starts dkron on the first tick.
    pub fn new(local: LocalAgent) -> Self {
        Self {
            servers_are_ours: local.servers_confirmed,
            local,
            stage: Stage::NotStarted,
            started_at: Moment::default(),
            start_attempts: 0,
            is_seen: false,
            missing_since: None,
            has_logged_skipped_restart: false,
            actions: Vec::new(),
        }
    }

    /// Processes one input, and returns the actions to carry out.
    pub fn step(&mut self, now: Moment, input: Input) -> Vec<Action> {
        match (input, self.stage) {
            // dkron was sent SIGTERM for a restart, and has not exited within `exit_timeout`. Count its running jobs.
            // If there are none, dkron is killed. Otherwise it gets another `exit_timeout`.
            (Input::Tick, Stage::Restarting { since }) if now.since(since) >= self.exit_timeout() => {
                self.stage = Stage::Restarting { since: now };
                self.actions.push(Action::CountJobs);
            }
            (Input::ServersPolled(response), Stage::Running) => self.on_servers_polled(now, response),
            (Input::JobsCounted(jobs), _) => self.on_jobs_counted(now, jobs),
            // Send dkron SIGTERM without counting its jobs first. On SIGTERM, dkron itself stops taking new jobs and
            // waits for the running ones.
            (Input::Stop, Stage::Running) => {
                self.actions.extend([Action::Log(AgentMessage::Stopping), Action::Terminate]);
                self.stage = Stage::Stopping;
            }
            // Do not signal dkron again. It has already been sent SIGTERM for the restart, and a second signal would
            // change its exit code.
            (Input::Stop, Stage::Restarting { .. }) => self.stage = Stage::Stopping,
            (Input::Tick, Stage::NotStarted) | (Input::DkronExited(_), Stage::Restarting { .. }) => {
                self.start_dkron(now);
            }
            (Input::DkronExited(code), _) => self.actions.push(Action::Exit(code)),
            _ => {}
        }
        mem::take(&mut self.actions)
    }

    /// The latest moment at which the next [`Input::Tick`] must be sent.
    pub fn next_tick(&self, now: Moment) -> Moment {
        match self.stage {
            Stage::Restarting { since } => since + self.exit_timeout(),
            _ => now + IDLE_TICK_INTERVAL,
        }
    }

    /// How often the servers should be polled in the current state.
    pub fn poll_interval(&self, now: Moment) -> Duration {
        if self.is_seen {
            SLOW_POLL_INTERVAL
        } else if now.since(self.started_at) < UNSEEN_TIMEOUT {
            STARTUP_POLL_INTERVAL
        } else {
            FAST_POLL_INTERVAL
        }
    }

    /// The results of the container's probes. An agent is always live. It is ready if the servers see it, or if there
    /// are no servers to poll.
    pub fn health(&self) -> Health {
        let ready = if !self.local.has_servers {
            Ok("this agent's membership is not checked, because no servers are known".into())
        } else if self.is_seen {
            Ok("the servers see this agent".into())
        } else {
            Err("no server with a leader sees this agent as alive".into())
        };
        Health { live: Ok("alive".into()), ready }
    }

    /// How long the wrapper waits for dkron to exit after the SIGTERM for a restart, before it considers SIGKILL. dkron
    /// may need this time even if no job process is left, because it may be waiting for an execution that the wrapper
    /// cannot see, such as an HTTP job whose dispatching server has restarted.
    fn exit_timeout(&self) -> Duration {
        self.local.grace_period.max(MIN_EXIT_TIMEOUT)
    }

    /// How long this agent must have been missing from the servers' alive members before dkron is restarted.
    fn restart_delay(&self) -> Duration {
        let failed_restarts = self.start_attempts.saturating_sub(1);
        let timeout = UNSEEN_TIMEOUT.saturating_mul(1 << failed_restarts.min(8)).min(MAX_UNSEEN_TIMEOUT);
        timeout + jitter(&self.local.node)
    }

    fn start_dkron(&mut self, now: Moment) {
        self.stage = Stage::Running;
        self.started_at = now;
        self.start_attempts += 1;
        self.actions.push(Action::Start);
    }

    fn on_servers_polled(&mut self, now: Moment, response: Outcome<MemberReport>) {
        let is_from_another_cluster = |report: &MemberReport| {
            self.local.cluster.is_some() && report.cluster.is_some() && report.cluster != self.local.cluster
        };
        let report = response.ok().filter(|report| !is_from_another_cluster(report));
        self.servers_are_ours |= report.as_ref().is_some_and(|report| report.member.is_some());
        // Do not count the agent as missing unless a server with a leader responded. A server without a leader may be
        // partitioned itself, in which case restarting the agent would not help.
        let Some(report) = report.filter(|report| report.has_leader) else {
            self.missing_since = None;
            return;
        };

        if report.member.is_some_and(|member| member.status == MemberStatus::Alive) {
            let missing_for = self.missing_since.take().map(|since| now.since(since));
            if !self.is_seen {
                self.actions.push(Action::Log(AgentMessage::SeenByServers(missing_for)));
            }
            self.is_seen = true;
            self.start_attempts = 1;
            self.has_logged_skipped_restart = false;
            return;
        }

        self.is_seen = false;
        let missing_since = *self.missing_since.get_or_insert(now);
        // Do not restart dkron until the agent has been missing for `restart_delay`. If dkron was started after the
        // agent went missing, count from that start, so that each new dkron process has the whole delay to join the
        // cluster.
        if now.since(missing_since.max(self.started_at)) < self.restart_delay() {
            return;
        }
        if self.servers_are_ours {
            self.actions.push(Action::CountJobs);
        } else {
            self.log_skipped_restart(AgentMessage::UnknownToServers);
        }
    }

    /// Continues a restart once the running jobs have been counted. If there are none, sends dkron SIGTERM, or SIGKILL
    /// if it has already failed to exit after SIGTERM. While a job is running, sends no signal.
    fn on_jobs_counted(&mut self, now: Moment, jobs: usize) {
        match self.stage {
            Stage::Running if jobs == 0 => {
                self.stage = Stage::Restarting { since: now };
                self.actions.extend([Action::Log(AgentMessage::Restarting), Action::Terminate]);
            }
            Stage::Running => self.log_skipped_restart(AgentMessage::RestartPostponed(jobs)),
            Stage::Restarting { .. } if jobs == 0 => {
                self.actions.extend([Action::Log(AgentMessage::Killing), Action::Kill]);
            }
            _ => {}
        }
    }

    /// Logs why dkron is not restarted, at most once until the servers see this agent again.
    fn log_skipped_restart(&mut self, message: AgentMessage) {
        if !self.has_logged_skipped_restart {
            self.has_logged_skipped_restart = true;
            self.actions.push(Action::Log(message));
        }
    }
}

/// Returns an extra wait before dkron is restarted, so that agents do not all restart at once. It is below
/// [`MAX_JITTER_MILLIS`], always the same for one node name, and evenly spread across names.
fn jitter(node: &str) -> Duration {
    // Hash the node name with FNV-1a, which takes little code and gives very different results for names that differ in
    // one digit.
    let hash = node.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    Duration::from_millis((hash % MAX_JITTER_MILLIS).into())
}

#[cfg(test)]
mod tests;
