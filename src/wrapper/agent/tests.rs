//! Unit tests for the state machine of an agent, with scripted servers and a fake clock.

use super::*;
use crate::common::protocol::announcement::ClusterRef;
use crate::common::protocol::state::{MemberStatus, SerfMember};

const SERVER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)), 8946);

/// A query that selects the servers of [`announcement`], and agents too.
const QUERY: &str = "provider=k8s namespace=n label_selector=app=cron";

/// The state machine of an agent that has started dkron, with a fake clock, a fake job count and the actions that it
/// has returned.
struct Harness {
    agent: Agent,
    /// The current time of the fake clock, in seconds.
    second: u64,
    /// The number of running jobs.
    jobs: usize,
    restartable: Restartable,
    actions: Vec<Action>,
}

fn local_agent() -> LocalAgent {
    LocalAgent {
        node: "w-1".into(),
        joins: vec!["a.n.svc".into()],
        may_share_name: false,
        servers_confirmed: true,
        cluster: Some(cluster_ref("a")),
        grace_period: Duration::from_secs(300),
    }
}

/// An agent that was injected before any cluster existed, and that joins with `query`.
fn discovering_agent(query: &str) -> LocalAgent {
    LocalAgent { joins: vec![query.into()], servers_confirmed: false, cluster: None, ..local_agent() }
}

fn cluster_ref(name: &str) -> ClusterRef {
    ClusterRef { namespace: "n".into(), cluster: name.into() }
}

fn announcement(cluster: &str) -> Input {
    let labels = [("app".into(), "cron".into())].into();
    Input::Announced(Announcement { cluster: cluster_ref(cluster), ip: SERVER.ip(), labels })
}

/// Builds the response of a server that belongs to cluster `a`, knows a leader, and lists the agent with `status`. With
/// `None`, the server has never heard of the agent.
fn report(status: Option<MemberStatus>) -> MemberReport {
    let member = status.map(|status| SerfMember::new("w-1".into(), [10, 0, 0, 9].into(), status));
    MemberReport { cluster: Some(cluster_ref("a")), has_leader: true, member, gossip: Some(SERVER) }
}

/// dkron and the servers know each other.
fn seen() -> Membership {
    Membership {
        has_started: true,
        has_discovery_failed: false,
        own_ip: None,
        knows_server: Some(true),
        report: Ok(report(Some(MemberStatus::Alive))),
    }
}

/// dkron knows no server, and the servers have never heard of it.
fn unseen() -> Membership {
    Membership { knows_server: Some(false), report: Ok(report(None)), ..seen() }
}

/// dkron knows no server, and the wrapper finds none.
fn alone() -> Membership {
    Membership { report: Err("no address".into()), ..unseen() }
}

impl Harness {
    fn new(local: LocalAgent) -> Self {
        let mut harness = Self {
            agent: Agent::new(local),
            second: 1000,
            jobs: 0,
            restartable: Restartable::Yes,
            actions: Vec::new(),
        };
        assert_eq!(harness.actions_on(Input::Tick), [Action::Start]);
        harness
    }

    /// An agent that its servers have seen as alive.
    fn joined() -> Self {
        let mut harness = Self::new(local_agent());
        harness.send(Input::Polled(seen()));
        assert_eq!(harness.take_actions(), [Action::Log(AgentMessage::SeenByServers(None)), Action::ReportJoined]);
        harness.second += 2;
        harness
    }

    fn now(&self) -> Moment {
        Moment(self.second * 1000)
    }

    /// Sends one input, and answers any request to count the jobs at once.
    fn send(&mut self, input: Input) {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            for action in self.agent.step(self.now(), input) {
                match action {
                    Action::CountJobs => inputs.push(Input::JobsCounted(self.jobs)),
                    Action::CheckRestart => inputs.push(Input::RestartChecked(self.restartable)),
                    action => self.actions.push(action),
                }
            }
        }
    }

    /// Lets at least `seconds` pass, and answers every poll with `membership`.
    fn advance(&mut self, seconds: u64, membership: &Membership) {
        let end = self.second + seconds;
        while self.second < end {
            self.second += self.agent.poll_interval(self.now()).as_secs();
            if self.agent.next_tick(self.now()) <= self.now() {
                self.send(Input::Tick);
            }
            self.send(Input::Polled(membership.clone()));
        }
    }

    /// Removes and returns the actions that the state machine has returned so far.
    fn take_actions(&mut self) -> Vec<Action> {
        mem::take(&mut self.actions)
    }

    /// Clears the actions that the state machine has returned so far, and returns whether one of them was to send
    /// SIGTERM to dkron.
    fn take_restart(&mut self) -> bool {
        self.take_actions().contains(&Action::Terminate)
    }

    /// Like [`Self::take_actions`], but without the introductions, which are repeated for as long as they do not help.
    fn take_other_actions(&mut self) -> Vec<Action> {
        self.take_actions().into_iter().filter(|action| *action != Action::Introduce(SERVER)).collect()
    }

    fn actions_on(&mut self, input: Input) -> Vec<Action> {
        self.send(input);
        self.take_actions()
    }

    fn actions_after(&mut self, seconds: u64, membership: &Membership) -> Vec<Action> {
        self.advance(seconds, membership);
        self.take_actions()
    }

    fn restarts_within(&mut self, seconds: u64, membership: &Membership) -> bool {
        self.actions_after(seconds, membership).contains(&Action::Terminate)
    }

    fn is_ready(&self) -> bool {
        self.agent.health().ready.is_ok()
    }
}

/// Lists the first `count` of dkron's two plugins.
fn plugins(count: usize) -> Input {
    Input::PluginsListed(["shell", "http"].into_iter().take(count).map(Name::from).collect())
}

fn disconnected(obstacle: Obstacle) -> Action {
    Action::Log(AgentMessage::Disconnected(obstacle))
}

#[test]
fn a_healthy_agent_is_polled_slowly_and_never_restarted() {
    let mut harness = Harness::joined();
    assert_eq!(harness.actions_after(3600, &seen()), []);
    assert_eq!(harness.agent.poll_interval(harness.now()), SLOW_POLL_INTERVAL);
    assert!(harness.is_ready());
}

#[test]
fn has_joined_only_once_dkron_accepts_runs() {
    let mut harness = Harness::new(local_agent());
    assert!(!harness.actions_after(3, &Membership { has_started: false, ..seen() }).contains(&Action::ReportJoined));
    assert_eq!(harness.actions_after(1, &seen()), [Action::ReportJoined]);
}

#[test]
fn an_agent_that_knows_no_server_is_never_ready_and_says_why() {
    for local in [local_agent(), discovering_agent(QUERY), LocalAgent::default()] {
        let mut harness = Harness::new(local);
        assert!(!harness.is_ready());
        harness.advance(50, &alone());
        assert!(!harness.is_ready());
        assert_eq!(harness.take_actions(), [disconnected(Obstacle::NoServerAnswers("no address".into()))]);
        harness.advance(1, &Membership { knows_server: Some(true), ..alone() });
        assert!(harness.is_ready());
    }
}

#[test]
fn introduces_a_busy_agent_to_its_new_servers_without_a_restart() {
    let mut harness = Harness::joined();
    harness.jobs = 2;
    assert_eq!(harness.actions_on(announcement("a")), [Action::PollNow]);
    assert_eq!(harness.actions_on(Input::Polled(unseen())), [], "the agent may have joined by itself a moment ago");
    assert_eq!(harness.actions_after(2, &unseen()), [Action::Introduce(SERVER)]);
    harness.send(Input::Introduced(SERVER, Ok(())));
    harness.advance(1, &seen());
    let seen_again = AgentMessage::SeenByServers(Some(Duration::from_secs(3)));
    assert_eq!(harness.take_actions(), [AgentMessage::Introduced(SERVER), seen_again].map(Action::Log));
}

#[test]
fn an_agent_that_joined_only_other_agents_is_introduced_to_the_leader_that_its_query_selects() {
    let mut harness = Harness::new(discovering_agent(QUERY));
    harness.advance(10, &alone());
    harness.send(announcement("a"));
    assert!(harness.agent.announced_leader().is_some());
    assert_eq!(harness.actions_after(3, &unseen()), [Action::PollNow, Action::Introduce(SERVER)]);
}

/// dkron is still in its first join, and has logged that its query has failed.
fn refused() -> Membership {
    Membership { has_started: false, has_discovery_failed: true, ..unseen() }
}

#[test]
fn a_dkron_whose_query_fails_is_restarted_at_once_with_the_address_of_a_selected_leader() {
    let mut harness = Harness::new(discovering_agent(QUERY));
    harness.send(announcement("a"));
    harness.advance(1, &refused());
    let message = AgentMessage::RestartingToJoin(SERVER);
    assert_eq!(harness.take_actions(), [Action::PollNow, Action::Log(message), Action::Terminate]);
    harness.send(Input::Dkron(ProcessChange::Exited(SIGTERM_EXIT_CODE)));
    assert_eq!((harness.take_actions(), harness.agent.server_to_join()), (vec![Action::Start], Some(SERVER)));
    assert!(!harness.restarts_within(25, &refused()), "a restart that has not helped is not repeated at once");
}

#[test]
fn a_dkron_that_is_only_slow_to_join_gets_the_usual_time() {
    let mut harness = Harness::new(discovering_agent(QUERY));
    harness.send(announcement("a"));
    let waiting = Membership { has_discovery_failed: false, ..refused() };
    harness.advance(14, &waiting);
    assert_eq!((harness.take_restart(), harness.agent.server_to_join()), (false, None));
    harness.advance(25, &waiting);
    assert_eq!((harness.take_restart(), harness.agent.server_to_join()), (true, Some(SERVER)));
}

#[test]
fn a_failed_query_is_never_replaced_by_a_server_that_it_would_not_select() {
    let mut harness = Harness::new(discovering_agent("provider=k8s namespace=n label_selector=app=other"));
    harness.send(announcement("a"));
    harness.advance(3600, &refused());
    assert_eq!((harness.take_restart(), harness.agent.server_to_join()), (false, None));
}

#[test]
fn an_agent_without_a_join_setting_follows_only_the_leader_of_its_cluster() {
    let mut harness = Harness::new(LocalAgent { joins: Vec::new(), ..local_agent() });
    harness.send(announcement("b"));
    assert_eq!(harness.agent.announced_leader(), None);
    harness.send(announcement("a"));
    assert!(harness.agent.announced_leader().is_some());
}

#[test]
fn an_announcement_never_redirects_an_agent() {
    let other_selector = discovering_agent("provider=k8s namespace=n label_selector=app=other");
    let other_host = LocalAgent { joins: vec!["cron.example.com".into()], ..discovering_agent("") };
    let other_cluster = LocalAgent { cluster: Some(cluster_ref("b")), ..local_agent() };
    for local in [other_selector, other_host, other_cluster] {
        let mut harness = Harness::new(local.clone());
        harness.send(announcement("a"));
        assert_eq!(harness.agent.announced_leader(), None, "{local:?}");
        assert!(!harness.actions_after(50, &unseen()).contains(&Action::Introduce(SERVER)), "{local:?}");
    }
}

#[test]
fn a_query_that_selects_two_clusters_leaves_the_agent_in_the_one_that_it_joined() {
    let mut harness = Harness::new(discovering_agent(QUERY));
    harness.send(announcement("a"));
    harness.advance(3600, &Membership { knows_server: Some(true), ..unseen() });
    assert_eq!(harness.take_actions(), [Action::PollNow, Action::ReportJoined]);
}

#[test]
fn restarts_a_lost_agent_if_introductions_fail() {
    let mut harness = Harness::joined();
    let start = harness.second;
    let mut actions = Vec::new();
    while !actions.contains(&Action::Terminate) {
        harness.advance(1, &unseen());
        assert!(!harness.is_ready());
        actions.extend(harness.take_other_actions());
        harness.send(Input::Introduced(SERVER, Err("timed out".into())));
    }
    // dkron is restarted after the agent has been missing for 15 s, plus up to 15 s of jitter. Polling adds up to 20 s
    // until a poll first finds the agent missing, and up to 5 s until the poll that triggers the restart.
    assert!((15..=55).contains(&(harness.second - start)), "{}", harness.second - start);
    assert_eq!(actions[0], disconnected(Obstacle::IntroductionFailed("timed out".into())));
    assert_eq!(harness.actions_on(Input::Dkron(ProcessChange::Exited(0))), [Action::Start]);
    harness.advance(3, &seen());
    assert!(matches!(
        harness.take_actions()[..],
        [Action::Log(AgentMessage::SeenByServers(Some(_))), Action::ReportJoined]
    ));
}

#[test]
fn postpones_the_restart_while_jobs_run_and_logs_that_once() {
    let mut harness = Harness::joined();
    harness.jobs = 2;
    harness.advance(3600, &unseen());
    assert_eq!(harness.take_other_actions(), [disconnected(Obstacle::JobsRunning(2))]);
    harness.jobs = 0;
    assert!(harness.restarts_within(10, &unseen()));
}

#[test]
fn does_not_restart_if_the_servers_are_unreachable_leaderless_or_of_another_cluster() {
    let leaderless = MemberReport { has_leader: false, ..report(None) };
    let other_cluster = MemberReport { cluster: Some(cluster_ref("b")), ..report(None) };
    for report in [Err("no address".into()), Ok(leaderless), Ok(other_cluster)] {
        let membership = Membership { report, ..unseen() };
        let mut harness = Harness::joined();
        let actions = harness.actions_after(3600, &membership);
        assert!(matches!(actions[..], [Action::Log(AgentMessage::Disconnected(_))]), "{actions:?}");
        // Such a poll also resets the time for which the servers have not seen the agent.
        harness.advance(10, &unseen());
        harness.advance(600, &membership);
        assert!(!harness.restarts_within(10, &unseen()));
    }
}

#[test]
fn restarts_a_lone_agent_so_that_dkron_repeats_its_discovery() {
    for local in [discovering_agent(QUERY), LocalAgent { joins: Vec::new(), ..local_agent() }] {
        let mut harness = Harness::new(local);
        assert!(!harness.restarts_within(55, &alone()));
        assert!(harness.restarts_within(30, &alone()));
    }
}

#[test]
fn leaves_the_agent_alone_until_unconfirmed_servers_have_heard_of_it() {
    let mut harness = Harness::new(LocalAgent { servers_confirmed: false, ..local_agent() });
    assert_eq!(
        harness.actions_after(3600, &unseen()),
        [disconnected(Obstacle::UnknownToServers)],
        "these could be the servers of another cluster"
    );
    harness.advance(60, &Membership { report: Ok(report(Some(MemberStatus::Failed))), ..unseen() });
    assert!(harness.take_restart(), "a failed entry proves that these are the agent's servers");
}

#[test]
fn backs_off_when_restarts_do_not_help() {
    let mut harness = Harness::joined();
    let mut restarts = Vec::new();
    while harness.second < 1000 + 2 * 3600 {
        if harness.restarts_within(5, &unseen()) {
            restarts.push(harness.second);
            harness.send(Input::Dkron(ProcessChange::Exited(0)));
        }
    }
    let pauses: Vec<_> = restarts.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses.is_sorted_by(|earlier, later| earlier <= &(later + 10)), "{pauses:?}");
    assert!(pauses[0] >= 30 && pauses.iter().all(|pause| *pause <= 15 * 60 + 30), "{pauses:?}");
    assert!(restarts.len() < 16, "{pauses:?}");
}

#[test]
fn jitter_is_stable_and_evenly_spread() {
    let jitters: Vec<_> = (0..1000).map(|number| jitter(&format!("worker-7c9f8d-{number}"))).collect();
    let limit = Duration::from_millis(MAX_JITTER_MILLIS.into());
    assert!(jitters.iter().all(|jitter| *jitter < limit));
    for tenth in 0..10 {
        let bucket = limit * tenth / 10..limit * (tenth + 1) / 10;
        let count = jitters.iter().filter(|jitter| bucket.contains(*jitter)).count();
        assert!((50..200).contains(&count), "{count} of 1000 in {bucket:?}");
    }
    assert_eq!(jitter("worker"), jitter("worker"));
}

#[test]
fn forwards_sigterm_once_and_only_after_delaying_the_exit() {
    let mut harness = Harness::joined();
    harness.send(Input::Stop);
    assert_eq!(harness.actions_on(Input::Stop), [Action::Log(AgentMessage::Stopping), Action::DelayExit]);
    assert_eq!(harness.actions_on(Input::ExitDelayed(Ok(()))), [Action::Terminate]);
    harness.advance(3600, &Membership { report: Ok(report(Some(MemberStatus::Left))), ..seen() });
    assert_eq!(harness.take_actions(), [], "dkron waits for its jobs, and the kubelet for dkron");
    assert_eq!(harness.actions_on(Input::Dkron(ProcessChange::Exited(0))), [Action::Exit(0)]);
}

#[test]
fn a_dkron_that_has_only_just_begun_to_accept_runs_gets_sigterm_later() {
    let mut harness = Harness::new(local_agent());
    harness.send(Input::Stop);
    harness.send(Input::ExitDelayed(Ok(())));
    assert!(!harness.take_restart());
    assert_eq!(harness.agent.next_tick(harness.now()), harness.now() + SIGNAL_HANDLER_DELAY);
    harness.second += 2;
    assert_eq!(harness.actions_on(Input::Tick), [Action::Terminate]);
}

#[test]
fn stops_even_if_the_exit_cannot_be_delayed_and_warns_if_that_can_lose_runs() {
    let warning = Action::Log(AgentMessage::ExitNotDelayed("refused".into()));
    let table =
        [(Harness::joined(), vec![warning, Action::Terminate]), (Harness::new(local_agent()), vec![Action::Terminate])];
    for (mut harness, expected) in table {
        harness.send(Input::Stop);
        harness.take_actions();
        assert_eq!(harness.actions_on(Input::ExitDelayed(Err("refused".into()))), expected);
    }
}

#[test]
fn sigterm_cancels_a_restart() {
    let mut harness = Harness::joined();
    assert!(harness.restarts_within(60, &unseen()));
    harness.send(Input::Stop);
    assert_eq!(harness.actions_on(Input::Dkron(ProcessChange::Exited(0))), [Action::Exit(0)]);
}

#[test]
fn kills_a_dkron_that_does_not_exit_once_no_job_is_running() {
    let mut harness = Harness::joined();
    assert!(harness.restarts_within(60, &unseen()));
    harness.second += 200;
    assert_eq!(harness.actions_on(Input::Tick), [], "dkron may be waiting for a run that the wrapper cannot see");
    harness.jobs = 1;
    harness.second += 101;
    assert_eq!(harness.actions_on(Input::Tick), [], "a job arrived just before SIGTERM");
    harness.jobs = 0;
    harness.second += 301;
    assert_eq!(harness.actions_on(Input::Tick), [Action::Log(AgentMessage::Killing), Action::Kill]);
    assert_eq!(harness.actions_on(Input::Dkron(ProcessChange::Exited(137))), [Action::Start]);
}

#[test]
fn exits_when_dkron_exits_by_itself() {
    let mut harness = Harness::joined();
    assert_eq!(harness.actions_on(Input::Dkron(ProcessChange::Exited(1))), [Action::Exit(1)]);
}

#[test]
fn restarts_dkron_for_a_lost_plugin_once_no_job_is_running() {
    for can_restart in [false, true] {
        let mut harness = Harness::new(local_agent());
        harness.send(Input::Polled(seen()));
        harness.restartable = if can_restart { Restartable::Yes } else { Restartable::No };
        harness.send(plugins(2));
        harness.jobs = 1;
        for input in [plugins(1), Input::Tick, plugins(1), Input::Tick] {
            harness.send(input);
        }
        let actions = harness.take_actions();
        let warning =
            Action::Log(AgentMessage::Fault(Fault::PluginsExited { plugins: vec!["http".into()], can_restart }));
        assert!(
            actions.iter().filter(|action| **action == warning).count() == 1 && !actions.contains(&Action::Terminate)
        );

        harness.jobs = 0;
        harness.send(Input::Tick);
        assert!(!harness.take_restart(), "dkron may not handle SIGTERM yet");
        harness.second += 2;
        assert_eq!(harness.actions_on(Input::Tick).contains(&Action::Terminate), can_restart);
        if can_restart {
            harness.send(Input::Dkron(ProcessChange::Exited(0)));
            assert_eq!(harness.actions_on(Input::Tick), [Action::Start]);
            harness.send(plugins(1));
            assert!(harness.take_actions().contains(&warning), "the plugin has exited again before it was counted");
        }
    }
}

#[test]
fn a_dkron_that_the_command_has_restarted_is_stopped_like_the_first() {
    let mut harness = Harness::joined();
    for running in [2, 1] {
        harness.send(plugins(running));
    }
    assert!(harness.actions_on(Input::Tick).contains(&Action::Terminate));
    harness.send(Input::Dkron(ProcessChange::Gone));
    harness.send(Input::Dkron(ProcessChange::Replaced));
    assert!(harness.actions_on(Input::Stop).contains(&Action::DelayExit));
}

#[test]
fn an_agent_that_is_seen_before_it_has_started_is_checked_again_soon() {
    let mut harness = Harness::new(local_agent());
    harness.send(Input::Polled(Membership { has_started: false, ..seen() }));
    assert_eq!(harness.agent.poll_interval(harness.now()), JOINING_POLL_INTERVAL);
}

#[test]
fn reports_once_what_it_cannot_fix_beside_an_application() {
    let report = |fault| [Action::Log(AgentMessage::Fault(fault))];
    let mut harness = Harness::joined();
    harness.restartable = Restartable::No;
    harness.advance(3600, &unseen());
    assert_eq!(harness.take_other_actions(), report(Fault::NeedsRestart("the servers do not see this agent")));
    harness.send(Input::Dkron(ProcessChange::Gone));
    assert_eq!(harness.actions_after(3600, &unseen()), report(Fault::NotRunning));
    assert_eq!(harness.actions_on(Input::Dkron(ProcessChange::Held)), [Action::Start]);
    assert_eq!(harness.agent.fault(), None);
}

#[test]
fn waits_until_the_previous_pod_has_given_up_a_fixed_name() {
    let mut harness =
        Harness { agent: Agent::new(LocalAgent { may_share_name: true, ..local_agent() }), ..Harness::joined() };
    harness.send(Input::Tick);
    let taken = Membership { has_started: false, own_ip: Some([10, 0, 0, 8].into()), ..seen() };
    harness.advance(600, &taken);
    let fault = Fault::NameTaken("the member at 10.0.0.9".into());
    assert_eq!(harness.take_actions(), [Action::EndJoinWait, Action::Log(AgentMessage::Fault(fault))]);
    harness.advance(1, &Membership { report: Ok(report(Some(MemberStatus::Left))), ..taken });
    assert_eq!(harness.take_actions(), [Action::Start]);
}

#[test]
fn a_new_dkron_may_lack_an_external_plugin_and_gets_the_original_configuration_file_back() {
    let mut harness = Harness::joined();
    harness.send(Input::PluginsListed(vec!["shell".into(), "dkron-executor-nats".into()]));
    for change in [ProcessChange::Gone, ProcessChange::Replaced] {
        harness.send(Input::Dkron(change));
    }
    harness.send(plugins(1));
    harness.send(Input::Polled(seen()));
    assert!(matches!(harness.take_actions()[..], [Action::Log(AgentMessage::SeenByServers(_)), Action::ReportJoined]));
}
