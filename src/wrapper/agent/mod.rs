//! The state machine that supervises a dkron agent.
//!
//! dkron joins its cluster once. If it reaches only other agents then, or if all servers change their IPs later, it
//! never finds a server again. The wrapper therefore checks the agent's membership. If the agent is missing, the
//! wrapper *introduces* it to a server, by passing Serf's member lists between the two. If that does not help and no
//! job is running, it restarts dkron. It does the same if a plugin has exited.
//!
//! A dkron that never gets through its first join, as when its query may not list pods, cannot be introduced, because
//! it accepts no runs. It is restarted with the address of a server that its join setting selects.
//!
//! Like the state machine of a [`server`](super::server), this module does no I/O: [`Input`]s and the current time go
//! into [`Agent::step`], and [`Action`]s come out. It keeps two states: the `Stage` of dkron's process, and the agent's
//! `Standing` in its cluster.

mod discovery;
mod input;
mod message;
mod servers;

use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use self::servers::Servers;
use super::model::{Fault, Health, ProcessChange, REPLACEMENT_TIMEOUT, RequestResult, Restartable, SIGTERM_EXIT_CODE};
use crate::common::moment::{ConditionTimer, Moment};
use crate::common::protocol::announcement::Announcement;
use crate::common::protocol::state::{MemberStatus, Name};

pub use discovery::DiscoveryQuery;
pub use input::{Input, LocalAgent, MemberReport, Membership};
pub use message::{AgentMessage, Obstacle};

/// How often the wrapper checks the membership of an agent that is a member. The interval is long because the check can
/// be expensive: a server that runs without the wrapper can only answer by listing every agent.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(20);

/// How often the wrapper checks the membership of an agent that is missing from the cluster.
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How often it checks that during the first [`UNSEEN_TIMEOUT`] after dkron has started or a leader has been found. The
/// agent is then expected to become a member at any moment.
const JOINING_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a server and this agent must not have known each other before they are introduced. A server's wrapper needs
/// up to a second to notice an agent that has joined by itself.
const INTRODUCTION_DELAY: Duration = Duration::from_millis(1500);

/// How long this agent may be missing from the servers' alive members before the wrapper restarts dkron, or reports that
/// it cannot help.
const UNSEEN_TIMEOUT: Duration = Duration::from_secs(15);

/// Replaces [`UNSEEN_TIMEOUT`] for the restart if the wrapper finds no server. The servers are then probably down, and
/// their next leader will announce itself.
const NO_SERVER_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest time that this agent may be missing from the cluster before dkron is restarted, not counting jitter.
/// That time doubles after every restart that did not get the agent back into the cluster.
const MAX_UNSEEN_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The upper limit of a per-agent delay that is added before dkron is restarted. It keeps agents that dropped out of
/// the cluster at the same time from all restarting at once.
const MAX_JITTER_MILLIS: u32 = 15_000;

/// The minimum time that dkron gets to exit after the SIGTERM for a restart. It applies if the pod's termination grace
/// period is shorter.
const MIN_EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// dkron accepts runs before it handles SIGTERM, which would end it in the middle of them. In between it gossips its tags,
/// which takes up to 0.8 s.
const SIGNAL_HANDLER_DELAY: Duration = Duration::from_millis(1200);

/// How often the wrapper looks for a moment without jobs, in which it can restart a dkron that has lost a plugin.
const IDLE_SEARCH_INTERVAL: Duration = Duration::from_millis(300);

/// The time until the state machine needs its next `Input::Tick`, while it is not waiting for any timeout.
const IDLE_TICK_INTERVAL: Duration = Duration::from_secs(3600);

/// One thing for the caller to do. Actions must be carried out in the order in which they are returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start dkron. Its exit is reported as `Input::Dkron`.
    Start,
    /// Check the agent's membership at once.
    PollNow,
    /// Introduce the agent to the server whose Serf port is at this address. Answered by `Input::Introduced`.
    Introduce(SocketAddr),
    /// Let the probe that waits for this agent to join succeed.
    EndJoinWait,
    /// Do that, and replace the copy of the configuration file with a link to the original.
    ReportJoined,
    /// Keep dkron from exiting before it has left Serf. Always answered by `Input::ExitDelayed`.
    DelayExit,
    /// Send SIGTERM to dkron.
    Terminate,
    /// Send SIGKILL to dkron.
    Kill,
    /// Count the jobs that are running on this agent. Answered by `Input::JobsCounted`, unless dkron has exited.
    CountJobs,
    /// Find out whether something would start dkron again. Answered by `Input::RestartChecked`.
    CheckRestart,
    /// Log this message.
    Log(AgentMessage),
    /// Exit the wrapper with this code, which is dkron's.
    Exit(u8),
}

/// Where dkron's process is in its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    NotStarted,
    /// dkron starts once no live member has its node name. Serf would make it give up for good otherwise.
    AwaitingName,
    Running,
    /// dkron has been sent SIGTERM for a restart. The timeout for its exit counts from `since`.
    Restarting {
        since: Moment,
    },
    /// dkron has exited, but the container's command has not.
    Gone {
        since: Moment,
        is_restart: bool,
    },
    /// The wrapper has received SIGTERM, and dkron gets it at this moment.
    StoppingAt(Moment),
    /// The wrapper has received SIGTERM, and exits when dkron does.
    Stopping,
}

/// Whether the agent is a member of a cluster, according to the latest check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Standing {
    /// Neither the servers nor dkron have said.
    #[default]
    Unknown,
    /// A server that knows a leader lists the agent as alive.
    Seen,
    /// None of the agent's servers has answered, but dkron knows a live server.
    KnowsServer,
    /// One of the agent's servers knows a leader, and does not list the agent as alive.
    Unseen,
    /// One of the agent's servers lists another agent, at this address, under this agent's name.
    NameTaken(IpAddr),
    /// None of the agent's servers has answered, and dkron knows no live server.
    Alone,
}

/// The state machine of one dkron agent.
///
/// Call [`step`](Self::step) for each input, and carry out the returned actions in order. If no other input arrives,
/// send [`Input::Tick`] by the time that `next_tick` returns.
#[derive(Debug, Default)]
pub struct Agent {
    local: LocalAgent,
    servers: Servers,
    /// Every plugin that dkron has had. The built-in ones outlast a restart, because they can exit again before they are
    /// listed. Any other may have been removed on purpose.
    plugins: Vec<Name>,
    /// The plugins that are no longer running. dkron starts each plugin once, so every run that needs one of these
    /// fails. An agent has no `/health` to say so.
    exited_plugins: Vec<Name>,
    /// Whether something would start dkron again if it were stopped, or `None` if that has not been checked. It is
    /// checked only once for each fault, because a script that is busy could look idle in one of many checks.
    can_restart: Option<bool>,
    fault: Option<Fault>,
    stage: Stage,
    /// When dkron was last started.
    started_at: Moment,
    /// From when that dkron waits for its jobs on SIGTERM. `None` until it has been seen to accept runs.
    handles_signals_at: Option<Moment>,
    /// One for the original start of dkron, plus the number of restarts since the agent was last a member. The wait
    /// before the next restart doubles with each of those restarts.
    start_attempts: u32,
    standing: Standing,
    /// When `standing` got its value.
    standing_since: Moment,
    /// Since when the agent has not been a member.
    missing: ConditionTimer,
    /// Since when a server has been known to which the agent should be introduced.
    needs_introduction: ConditionTimer,
    /// The Serf address of a server that the agent may join, according to the latest check.
    server: Option<SocketAddr>,
    /// Whether dkron's own join setting has proved unable to reach the servers.
    needs_address: bool,
    /// Whether the agent has been a member since the wrapper started.
    has_been_member: bool,
    /// Whether the current dkron has been a member. Each start makes a new copy of the configuration file, which
    /// `Action::ReportJoined` has to replace.
    has_reported_join: bool,
    /// The messages that have been logged since the agent was last a member. Each is logged only once.
    logged: Vec<AgentMessage>,
    /// The actions that the current step will return.
    actions: Vec<Action>,
}

impl Agent {
    /// Creates the state machine. It starts dkron on the first tick.
    pub fn new(local: LocalAgent) -> Self {
        Self { servers: Servers::new(&local), local, ..Self::default() }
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
            // A dkron that is stopping takes no runs, not even for its other plugins. So it is only stopped while it is idle.
            (Input::Tick, Stage::Running) if self.awaits_idle_moment() => self.actions.push(Action::CountJobs),
            (Input::PluginsListed(running), Stage::Running) => self.on_plugins_listed(running),
            (Input::RestartChecked(restartable), Stage::Running) => {
                self.can_restart = Some(restartable == Restartable::Yes);
                self.try_restart();
            }
            (Input::Polled(membership), Stage::Running | Stage::AwaitingName) => self.on_polled(now, membership),
            (Input::Tick, Stage::NotStarted) if self.local.may_share_name => {
                (self.stage, self.started_at) = (Stage::AwaitingName, now);
            }
            (Input::Stop, Stage::AwaitingName) => self.actions.push(Action::Exit(SIGTERM_EXIT_CODE)),
            (Input::Announced(announcement), _) => {
                let is_new_leader = self.servers.record_announcement(announcement);
                self.actions.extend(is_new_leader.then_some(Action::PollNow));
            }
            (Input::Introduced(server, outcome), Stage::Running) => self.on_introduced(now, server, outcome),
            (Input::JobsCounted(jobs), _) => self.on_jobs_counted(now, jobs),
            (Input::Stop, Stage::Running) => {
                self.actions.extend([Action::Log(AgentMessage::Stopping), Action::DelayExit]);
                self.stage = Stage::Stopping;
            }
            (Input::ExitDelayed(outcome), Stage::Stopping) => self.on_exit_delayed(now, outcome),
            // Do not signal dkron again. It has already been sent SIGTERM for the restart, and a second signal would
            // change its exit code.
            (Input::Stop, Stage::Restarting { .. } | Stage::Gone { .. }) => self.stage = Stage::Stopping,
            (Input::Tick, Stage::NotStarted)
            | (Input::Dkron(ProcessChange::Held), Stage::Gone { .. })
            | (
                Input::Dkron(ProcessChange::Exited(_)),
                Stage::Restarting { .. } | Stage::Gone { is_restart: true, .. },
            ) => {
                self.record_start(now);
                self.actions.push(Action::Start);
            }
            (Input::Dkron(ProcessChange::Gone), Stage::Running | Stage::Restarting { .. }) => {
                self.stage = Stage::Gone { since: now, is_restart: self.stage != Stage::Running };
                self.set_standing(now, Standing::Unknown);
            }
            (Input::Dkron(ProcessChange::Replaced), Stage::Gone { .. }) => self.record_start(now),
            (Input::Dkron(ProcessChange::Exited(code)), _) => self.actions.push(Action::Exit(code)),
            _ => {}
        }
        if matches!(self.stage, Stage::StoppingAt(at) if now >= at) {
            self.stage = Stage::Stopping;
            self.actions.push(Action::Terminate);
        }
        self.update_fault(now);
        mem::take(&mut self.actions)
    }

    /// The fault that this wrapper cannot fix, or not yet.
    pub fn fault(&self) -> Option<&Fault> {
        self.fault.as_ref()
    }

    /// Works out the current fault, and logs it if it is new.
    fn update_fault(&mut self, now: Moment) {
        if self.is_member() && self.exited_plugins.is_empty() {
            self.can_restart = None;
        }
        let fault = match (self.stage, self.can_restart) {
            (Stage::Gone { since, .. }, _) => (now.since(since) >= REPLACEMENT_TIMEOUT).then_some(Fault::NotRunning),
            (Stage::Running, Some(can_restart)) if !self.exited_plugins.is_empty() => {
                Some(Fault::PluginsExited { plugins: self.exited_plugins.clone(), can_restart })
            }
            (Stage::Running, Some(false)) => Some(Fault::NeedsRestart("the servers do not see this agent")),
            _ => match self.standing {
                Standing::NameTaken(ip) => Some(Fault::NameTaken(format!("the member at {ip}").into())),
                _ => None,
            },
        };
        if fault != self.fault {
            self.actions.extend(fault.clone().map(|fault| Action::Log(AgentMessage::Fault(fault))));
            self.fault = fault;
        }
    }

    /// Takes the next step towards a restart, which needs something that starts dkron again, and a moment without jobs.
    fn try_restart(&mut self) {
        match self.can_restart {
            None => self.actions.push(Action::CheckRestart),
            Some(true) => self.actions.push(Action::CountJobs),
            Some(false) => {}
        }
    }

    fn awaits_idle_moment(&self) -> bool {
        matches!(self.fault, Some(Fault::PluginsExited { can_restart: true, .. }))
    }

    /// The latest moment at which the next [`Input::Tick`] must be sent.
    pub fn next_tick(&self, now: Moment) -> Moment {
        match self.stage {
            Stage::Restarting { since } => since + self.exit_timeout(),
            Stage::StoppingAt(at) => at,
            Stage::Running if self.awaits_idle_moment() => now + IDLE_SEARCH_INTERVAL,
            _ => now + IDLE_TICK_INTERVAL,
        }
    }

    /// How often the agent's membership should be checked in the current state.
    pub fn poll_interval(&self, now: Moment) -> Duration {
        let leader_found_at = self.needs_introduction.started_at();
        let is_joining = now.since(leader_found_at.unwrap_or(self.started_at).max(self.started_at)) < UNSEEN_TIMEOUT;
        match self.standing {
            // The servers can see dkron before it has started. Its plugins must be counted before one can exit.
            Standing::Seen if is_joining && !self.has_been_member => JOINING_POLL_INTERVAL,
            Standing::Seen if leader_found_at.is_none() => SLOW_POLL_INTERVAL,
            Standing::Seen => FAST_POLL_INTERVAL,
            _ if is_joining || now.since(self.standing_since) < UNSEEN_TIMEOUT => JOINING_POLL_INTERVAL,
            Standing::KnowsServer => SLOW_POLL_INTERVAL,
            _ => FAST_POLL_INTERVAL,
        }
    }

    /// The server that dkron joins at its next start, in place of its own join setting.
    pub fn server_to_join(&self) -> Option<SocketAddr> {
        self.server.filter(|_| self.needs_address)
    }

    /// The leader to ask first about the agent's membership.
    pub fn announced_leader(&self) -> Option<&Announcement> {
        self.servers.announced.as_ref()
    }

    /// The results of the wrapper's probes. An agent is always live, and is ready while it is a member.
    pub fn health(&self) -> Health {
        let ready = match self.standing {
            Standing::Seen => Ok("the servers see this agent".into()),
            Standing::KnowsServer => Ok("this agent knows a live server".into()),
            Standing::Unseen | Standing::NameTaken(_) => Err("no server with a leader sees this agent as alive".into()),
            Standing::Alone | Standing::Unknown => Err("this agent knows no live server".into()),
        };
        Health { live: Ok("alive".into()), ready }
    }

    fn is_member(&self) -> bool {
        matches!(self.standing, Standing::Seen | Standing::KnowsServer)
    }

    /// How long the wrapper waits for dkron to exit after the SIGTERM for a restart, before it considers SIGKILL. dkron
    /// may need this time even if no job process is left, because it may be waiting for an execution that the wrapper
    /// cannot see, such as an HTTP job whose dispatching server has restarted.
    fn exit_timeout(&self) -> Duration {
        self.local.grace_period.max(MIN_EXIT_TIMEOUT)
    }

    fn record_start(&mut self, now: Moment) {
        self.stage = Stage::Running;
        (self.started_at, self.handles_signals_at) = (now, None);
        // Forget the external plugins, whose names start with `dkron-`.
        self.plugins.retain(|plugin| !plugin.starts_with("dkron-"));
        self.exited_plugins.clear();
        self.has_reported_join = false;
        self.can_restart = None;
        self.start_attempts += 1;
    }

    /// Finds the known plugins that are not `running` any more, and begins a restart if there are any.
    fn on_plugins_listed(&mut self, running: Vec<Name>) {
        self.plugins.retain(|plugin| !running.contains(plugin));
        self.exited_plugins.clone_from(&self.plugins);
        self.plugins.extend(running);
        if !self.exited_plugins.is_empty() {
            self.try_restart();
        }
    }

    /// Schedules SIGTERM for the moment from which dkron handles it. dkron itself then stops taking new jobs, and waits
    /// for the running ones.
    fn on_exit_delayed(&mut self, now: Moment, outcome: RequestResult<()>) {
        self.record_accepting_runs(now, outcome.is_ok());
        let error = outcome.err().filter(|_| self.is_member());
        self.actions.extend(error.map(|error| Action::Log(AgentMessage::ExitNotDelayed(error))));
        self.stage = Stage::StoppingAt(self.handles_signals_at.unwrap_or(now));
    }

    /// The first time that dkron is seen to accept runs, works out from when it handles SIGTERM.
    fn record_accepting_runs(&mut self, now: Moment, accepts_runs: bool) {
        self.handles_signals_at = self.handles_signals_at.or(accepts_runs.then_some(now + SIGNAL_HANDLER_DELAY));
    }

    /// Updates the agent's standing from a check of its membership. If the agent is missing, introduces it to a server,
    /// and later restarts dkron.
    fn on_polled(&mut self, now: Moment, membership: Membership) {
        let Membership { has_started, has_discovery_failed, knows_server, own_ip, report } = membership;
        self.record_accepting_runs(now, has_started);
        let knows_no_server = knows_server == Some(false);
        // A server without a leader may be partitioned itself, so its list says nothing about the agent.
        let report = report.and_then(|report| {
            let report = self.servers.record_report(report, knows_no_server).ok_or("another cluster has answered")?;
            if report.has_leader { Ok(report) } else { Err("the servers have none".into()) }
        });
        if let Some(ip) = report.as_ref().ok().and_then(|report| self.find_namesake(report, own_ip)) {
            // A rollout stops the pod that has the name only once this one is ready.
            if self.fault.is_none() {
                self.actions.push(Action::EndJoinWait);
            }
            return self.set_standing(now, Standing::NameTaken(ip));
        }
        if self.stage == Stage::AwaitingName {
            self.standing = Standing::Unknown;
            self.record_start(now);
            return self.actions.push(Action::Start);
        }
        let standing = match (&report, knows_server) {
            (Ok(report), _) if report.lists_agent_as_alive() => Standing::Seen,
            (Ok(_), _) if self.servers.are_ours => Standing::Unseen,
            (_, Some(true)) => Standing::KnowsServer,
            (_, Some(false)) => Standing::Alone,
            (_, None) => Standing::Unknown,
        };
        self.set_standing(now, standing);
        if self.is_member() && has_started && !self.has_reported_join {
            self.has_reported_join = true;
            self.has_been_member = true;
            self.actions.push(Action::ReportJoined);
        }

        self.server = report.as_ref().ok().and_then(|report| report.gossip).filter(|_| self.servers.may_be_joined());
        // A dkron that has not finished starting is still trying to join, and could not execute a run. An agent can be
        // seen and yet know no server, because it rejects servers with the names of failed ones for half a minute.
        let is_stranger = has_started && (standing == Standing::Unseen || knows_no_server);
        let server = self.server.filter(|_| is_stranger);
        let stranger_for = self.needs_introduction.track(server.is_some(), now);
        if stranger_for >= Some(INTRODUCTION_DELAY) {
            self.actions.extend(server.map(Action::Introduce));
        }

        if !self.is_member() && self.missing.elapsed(now) >= Some(UNSEEN_TIMEOUT) && standing != Standing::Unseen {
            self.log_once(AgentMessage::Disconnected(
                report.map_or_else(Obstacle::NoServerAnswers, |_| Obstacle::UnknownToServers),
            ));
        }
        let is_stuck_joining = !has_started && standing == Standing::Unseen && self.server.is_some();
        // A query that has failed will not find the servers, so the first restart does not wait for the timeout.
        let skips_timeout = is_stuck_joining && has_discovery_failed && self.start_attempts == 1;
        if self.is_restart_due(now, has_started) || skips_timeout {
            self.needs_address |= is_stuck_joining;
            self.try_restart();
        }
    }

    /// Returns the address of another live agent that the servers list under this agent's name.
    fn find_namesake(&self, report: &MemberReport, own_ip: Option<IpAddr>) -> Option<IpAddr> {
        let entry = report.member.as_ref()?;
        let is_live = matches!(entry.status, MemberStatus::Alive | MemberStatus::Leaving);
        let is_elsewhere = own_ip.is_some_and(|ip| ip != entry.ip);
        (is_live && is_elsewhere && self.local.may_share_name && self.servers.may_be_joined()).then_some(entry.ip)
    }

    fn set_standing(&mut self, now: Moment, standing: Standing) {
        let missing_for = self.missing.elapsed(now).filter(|_| self.has_been_member);
        if self.standing != standing {
            self.standing = standing;
            self.standing_since = now;
            if standing == Standing::Seen {
                self.actions.push(Action::Log(AgentMessage::SeenByServers(missing_for)));
            }
        }
        let is_missing = self.missing.track(!self.is_member(), now).is_some();
        if !is_missing {
            self.start_attempts = 1;
            self.logged.clear();
        }
    }

    /// Whether the agent has been missing for so long that dkron should be restarted, unless a job is running.
    fn is_restart_due(&self, now: Moment, has_started: bool) -> bool {
        let LocalAgent { joins, servers_confirmed, .. } = &self.local;
        let joins_by_default = joins.is_empty() && *servers_confirmed;
        let has_query = joins.iter().any(|join| join.contains("provider="));
        let timeout = match self.standing {
            Standing::Unseen => UNSEEN_TIMEOUT,
            // The wrapper cannot repeat a discovery query or the default join, but dkron does when it starts. The wrapper
            // does ask the hosts that the user has named, so a restart would not find them either, and dkron would forget
            // the servers that it knew.
            Standing::Alone if has_started && (joins_by_default || has_query) => NO_SERVER_TIMEOUT,
            _ => return false,
        };
        let failed_restarts = self.start_attempts.saturating_sub(1);
        let timeout = timeout.saturating_mul(1 << failed_restarts.min(8)).min(MAX_UNSEEN_TIMEOUT);
        // Each new dkron process gets the whole time to join the cluster.
        now.since(self.standing_since.max(self.started_at)) >= timeout + jitter(&self.local.node)
    }

    fn on_introduced(&mut self, now: Moment, server: SocketAddr, outcome: RequestResult<()>) {
        match outcome {
            _ if self.is_member() => {}
            Ok(()) => self.log_once(AgentMessage::Introduced(server)),
            Err(error) if self.needs_introduction.elapsed(now) >= Some(UNSEEN_TIMEOUT) => {
                self.log_once(AgentMessage::Disconnected(Obstacle::IntroductionFailed(error)));
            }
            Err(_) => {}
        }
    }

    /// Continues a restart once the running jobs have been counted. If there are none, sends dkron SIGTERM, or SIGKILL
    /// if it has already failed to exit after SIGTERM. While a job is running, sends no signal.
    fn on_jobs_counted(&mut self, now: Moment, jobs: usize) {
        match self.stage {
            // dkron does not handle SIGTERM yet.
            Stage::Running if self.handles_signals_at.is_some_and(|at| now < at) => {}
            Stage::Running if jobs == 0 => {
                self.stage = Stage::Restarting { since: now };
                let message = match self.server_to_join() {
                    _ if self.is_member() => AgentMessage::RestartingForPlugin,
                    Some(server) => AgentMessage::RestartingToJoin(server),
                    None => AgentMessage::Restarting,
                };
                self.actions.extend([Action::Log(message), Action::Terminate]);
            }
            Stage::Running if self.is_member() => {}
            Stage::Running => self.log_once(AgentMessage::Disconnected(Obstacle::JobsRunning(jobs))),
            Stage::Restarting { .. } if jobs == 0 => {
                self.actions.extend([Action::Log(AgentMessage::Killing), Action::Kill]);
            }
            _ => {}
        }
    }

    /// Logs `message`, unless one of the same kind has been logged since the agent was last a member.
    fn log_once(&mut self, message: AgentMessage) {
        if !self.logged.iter().any(|logged| logged.is_same_kind(&message)) {
            self.logged.push(message.clone());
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
