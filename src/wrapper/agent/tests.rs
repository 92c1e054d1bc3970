//! Unit tests for the state machine of an agent, with scripted servers and a fake clock.

use super::*;

/// The state machine of an agent that has started dkron, with a fake clock, a fake job count and the actions that it
/// has returned.
struct Harness {
    agent: Agent,
    /// The current time of the fake clock, in seconds.
    second: u64,
    /// The number of running jobs.
    jobs: usize,
    actions: Vec<Action>,
}

fn local_agent() -> LocalAgent {
    LocalAgent {
        node: "w-1".into(),
        has_servers: true,
        servers_confirmed: true,
        cluster: Some(cluster_ref("a")),
        grace_period: Duration::from_secs(300),
    }
}

fn cluster_ref(name: &str) -> ClusterRef {
    ClusterRef { namespace: "n".into(), cluster: name.into() }
}

/// Builds the response of a server that belongs to cluster `a`, knows a leader, and lists the agent with `status`. With
/// `None`, the server has never heard of the agent.
fn report(status: Option<MemberStatus>) -> MemberReport {
    let member = status.map(|status| SerfMember::new("w-1".into(), [10, 0, 0, 9].into(), status));
    MemberReport { cluster: Some(cluster_ref("a")), has_leader: true, member }
}

impl Harness {
    fn new(local: LocalAgent) -> Self {
        let mut harness = Self { agent: Agent::new(local), second: 1000, jobs: 0, actions: Vec::new() };
        harness.send(Input::Tick);
        assert_eq!(harness.take_actions(), [Action::Start]);
        harness
    }

    /// An agent that its servers have seen as alive.
    fn joined() -> Self {
        let mut harness = Self::new(local_agent());
        harness.send(Input::ServersPolled(Ok(report(Some(MemberStatus::Alive)))));
        assert_eq!(harness.take_actions(), [Action::Log(AgentMessage::SeenByServers(None))]);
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
                    action => self.actions.push(action),
                }
            }
        }
    }

    /// Lets at least `seconds` pass, and answers every poll of the servers with `response`.
    fn advance(&mut self, seconds: u64, response: &Outcome<MemberReport>) {
        let end = self.second + seconds;
        while self.second < end {
            self.second += self.agent.poll_interval(self.now()).as_secs();
            if self.agent.next_tick(self.now()) <= self.now() {
                self.send(Input::Tick);
            }
            self.send(Input::ServersPolled(response.clone()));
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
}

#[test]
fn a_healthy_agent_is_polled_slowly_and_never_restarted() {
    let mut harness = Harness::joined();
    harness.advance(3600, &Ok(report(Some(MemberStatus::Alive))));
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.agent.poll_interval(harness.now()), SLOW_POLL_INTERVAL);
    assert!(harness.agent.health().ready.is_ok());
}

#[test]
fn restarts_a_lost_agent_and_logs_its_return() {
    let mut harness = Harness::joined();
    let start = harness.second;
    while !harness.take_restart() {
        harness.advance(5, &Ok(report(None)));
        assert!(harness.agent.health().ready.is_err());
    }
    // dkron is restarted after the agent has been missing for 15 s, plus up to 15 s of jitter. Polling adds up to 20 s
    // until a poll first finds the agent missing, and up to 5 s until the poll that triggers the restart.
    assert!((15..=55).contains(&(harness.second - start)), "{}", harness.second - start);
    harness.send(Input::DkronExited(0));
    assert_eq!(harness.take_actions(), [Action::Start]);
    harness.advance(3, &Ok(report(Some(MemberStatus::Alive))));
    assert!(matches!(harness.take_actions()[..], [Action::Log(AgentMessage::SeenByServers(Some(_)))]));
}

#[test]
fn postpones_the_restart_while_jobs_run_and_logs_that_once() {
    let mut harness = Harness::joined();
    harness.jobs = 2;
    harness.advance(3600, &Ok(report(None)));
    assert_eq!(harness.take_actions(), [Action::Log(AgentMessage::RestartPostponed(2))]);
    harness.jobs = 0;
    harness.advance(10, &Ok(report(None)));
    assert!(harness.take_restart());
}

#[test]
fn does_not_restart_if_the_servers_are_unreachable_leaderless_or_of_another_cluster() {
    let leaderless = MemberReport { has_leader: false, ..report(None) };
    let other_cluster = MemberReport { cluster: Some(cluster_ref("b")), ..report(None) };
    for response in [Err("no address".into()), Ok(leaderless), Ok(other_cluster)] {
        let mut harness = Harness::joined();
        harness.advance(3600, &response);
        assert_eq!(harness.take_actions(), [], "{response:?}");
        // A failed poll, or a response from a server without a leader or of another cluster, resets the time for which
        // the agent has been missing.
        harness.advance(10, &Ok(report(None)));
        harness.advance(600, &response);
        harness.advance(10, &Ok(report(None)));
        assert!(!harness.take_restart());
    }
}

#[test]
fn does_not_restart_until_unconfirmed_servers_have_heard_of_the_agent() {
    let mut harness = Harness::new(LocalAgent { servers_confirmed: false, ..local_agent() });
    assert_eq!(harness.agent.poll_interval(Moment(1_001_000)), STARTUP_POLL_INTERVAL);
    harness.advance(3600, &Ok(report(None)));
    assert_eq!(
        harness.take_actions(),
        [Action::Log(AgentMessage::UnknownToServers)],
        "these could be the servers of another cluster"
    );
    harness.advance(60, &Ok(report(Some(MemberStatus::Failed))));
    assert!(harness.take_restart(), "a failed entry proves that these are the agent's servers");
}

#[test]
fn backs_off_when_restarts_do_not_help() {
    let mut harness = Harness::joined();
    let mut restarts = Vec::new();
    while harness.second < 1000 + 2 * 3600 {
        harness.advance(5, &Ok(report(None)));
        if harness.take_restart() {
            restarts.push(harness.second);
            harness.send(Input::DkronExited(0));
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
fn forwards_sigterm_immediately_and_only_once() {
    let mut harness = Harness::joined();
    harness.send(Input::Stop);
    harness.send(Input::Stop);
    assert_eq!(harness.take_actions(), [Action::Log(AgentMessage::Stopping), Action::Terminate]);
    harness.advance(3600, &Ok(report(Some(MemberStatus::Left))));
    assert_eq!(harness.take_actions(), [], "dkron waits for its jobs, and the kubelet for dkron");
    harness.send(Input::DkronExited(0));
    assert_eq!(harness.take_actions(), [Action::Exit(0)]);
}

#[test]
fn sigterm_cancels_a_restart() {
    let mut harness = Harness::joined();
    harness.advance(60, &Ok(report(None)));
    assert!(harness.take_restart());
    harness.send(Input::Stop);
    harness.send(Input::DkronExited(0));
    assert_eq!(harness.take_actions(), [Action::Exit(0)]);
}

#[test]
fn kills_a_dkron_that_does_not_exit_once_no_job_is_running() {
    let mut harness = Harness::joined();
    harness.advance(60, &Ok(report(None)));
    assert!(harness.take_restart());
    harness.second += 200;
    harness.send(Input::Tick);
    assert_eq!(harness.take_actions(), [], "dkron may be waiting for a run that the wrapper cannot see");
    harness.jobs = 1;
    harness.second += 101;
    harness.send(Input::Tick);
    assert_eq!(harness.take_actions(), [], "a job arrived just before SIGTERM");
    harness.jobs = 0;
    harness.second += 301;
    harness.send(Input::Tick);
    assert_eq!(harness.take_actions(), [Action::Log(AgentMessage::Killing), Action::Kill]);
    harness.send(Input::DkronExited(137));
    assert_eq!(harness.take_actions(), [Action::Start]);
}

#[test]
fn exits_when_dkron_exits_by_itself() {
    let mut harness = Harness::joined();
    harness.send(Input::DkronExited(1));
    assert_eq!(harness.take_actions(), [Action::Exit(1)]);
}

#[test]
fn is_ready_if_there_are_no_servers_to_poll() {
    assert!(Harness::new(LocalAgent { has_servers: false, ..local_agent() }).agent.health().ready.is_ok());
}
