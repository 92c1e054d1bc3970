//! One agent, its servers, and what it does.

use super::*;

/// An agent that runs, on a clock of seconds.
struct Cast {
    agent: Agent,
    second: u64,
    jobs: usize,
    done: Vec<Action>,
}

fn me() -> Me {
    Me { node: "w-1".into(), asks: true, sure: true, home: Some(home("a")), grace: Duration::from_secs(300) }
}

fn home(cluster: &str) -> Home {
    Home { namespace: "n".into(), cluster: cluster.into() }
}

/// What the wrapper of a server of `a` that knows a leader says.
fn seen(status: Option<Status>) -> Seen {
    let member = status.map(|status| Member::new("w-1".into(), [10, 0, 0, 9].into(), status));
    Seen { home: Some(home("a")), led: true, member }
}

impl Cast {
    fn of(me: Me) -> Self {
        let mut cast = Self { agent: Agent::new(me), second: 1000, jobs: 0, done: Vec::new() };
        cast.hear(Input::Tick);
        assert_eq!(cast.did(), [Action::Start]);
        cast
    }

    /// One that its servers have seen.
    fn seen() -> Self {
        let mut cast = Self::of(me());
        cast.hear(Input::Seen(Ok(seen(Some(Status::Alive)))));
        assert_eq!(cast.did(), [Action::Say(Saying::Seen(None))]);
        cast
    }

    fn now(&self) -> Moment {
        Moment(self.second * 1000)
    }

    /// Takes in one input, and everything that its edges answer at once.
    fn hear(&mut self, input: Input) {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            for action in self.agent.step(self.now(), input) {
                match action {
                    Action::CountJobs => inputs.push(Input::Jobs(self.jobs)),
                    action => self.done.push(action),
                }
            }
        }
    }

    /// Time goes on until so many seconds have passed, with this answer of the servers as often as they are asked.
    fn goes_on(&mut self, seconds: u64, seen: &Outcome<Seen>) {
        let end = self.second + seconds;
        while self.second < end {
            self.second += self.agent.pace(self.now()).as_secs();
            if self.agent.next(self.now()) <= self.now() {
                self.hear(Input::Tick);
            }
            self.hear(Input::Seen(seen.clone()));
        }
    }

    /// Everything that it did since the last call.
    fn did(&mut self) -> Vec<Action> {
        mem::take(&mut self.done)
    }

    fn restarts(&mut self) -> bool {
        self.did().contains(&Action::Term)
    }
}

#[test]
fn an_agent_that_is_seen_is_left_alone_and_asked_for_calmly() {
    let mut cast = Cast::seen();
    cast.goes_on(3600, &Ok(seen(Some(Status::Alive))));
    assert_eq!((cast.did(), cast.agent.pace(cast.now())), (vec![], CALM));
    assert!(cast.agent.health().ready.is_ok());
}

#[test]
fn a_lost_agent_is_restarted_and_comes_back() {
    let mut cast = Cast::seen();
    let begun = cast.second;
    while !cast.restarts() {
        cast.goes_on(5, &Ok(seen(None)));
        assert!(cast.agent.health().ready.is_err());
    }
    // It was seen 20 s before at the latest.
    assert!((15..=55).contains(&(cast.second - begun)), "{}", cast.second - begun);
    cast.hear(Input::Ended(0));
    assert_eq!(cast.did(), [Action::Start]);
    cast.goes_on(3, &Ok(seen(Some(Status::Alive))));
    assert!(matches!(cast.did()[..], [Action::Say(Saying::Seen(Some(_)))]));
}

#[test]
fn nothing_is_restarted_while_a_job_runs_and_that_is_said_once() {
    let mut cast = Cast::seen();
    cast.jobs = 2;
    cast.goes_on(3600, &Ok(seen(None)));
    assert_eq!(cast.did(), [Action::Say(Saying::HeldUp(2))]);
    cast.jobs = 0;
    cast.goes_on(10, &Ok(seen(None)));
    assert!(cast.restarts());
}

#[test]
fn servers_that_are_away_or_have_no_leader_or_are_others_are_no_reason_for_anything() {
    let leaderless = Seen { led: false, ..seen(None) };
    let others = Seen { home: Some(home("b")), ..seen(None) };
    for answer in [Err("no address".into()), Ok(leaderless), Ok(others)] {
        let mut cast = Cast::seen();
        cast.goes_on(3600, &answer);
        assert_eq!(cast.did(), [], "{answer:?}");
        // What was heard before they went away does not count when they are back.
        cast.goes_on(10, &Ok(seen(None)));
        cast.goes_on(600, &answer);
        cast.goes_on(10, &Ok(seen(None)));
        assert!(!cast.restarts());
    }
}

#[test]
fn an_agent_that_nobody_has_ever_heard_of_is_left_to_join() {
    let mut cast = Cast::of(Me { sure: false, ..me() });
    assert_eq!(cast.agent.pace(Moment(1_001_000)), BEGINNING);
    cast.goes_on(3600, &Ok(seen(None)));
    assert_eq!(cast.did(), [Action::Say(Saying::Unknown)], "these may be somebody else's servers");
    cast.goes_on(60, &Ok(seen(Some(Status::Failed))));
    assert!(cast.restarts(), "they know it");
}

#[test]
fn restarts_that_do_not_help_become_rare() {
    let mut cast = Cast::seen();
    let mut restarts = Vec::new();
    while cast.second < 1000 + 2 * 3600 {
        cast.goes_on(5, &Ok(seen(None)));
        if cast.restarts() {
            restarts.push(cast.second);
            cast.hear(Input::Ended(0));
        }
    }
    let pauses: Vec<_> = restarts.windows(2).map(|two| two[1] - two[0]).collect();
    assert!(pauses.is_sorted_by(|one, other| one <= &(other + 10)), "{pauses:?}");
    assert!(pauses[0] >= 30 && pauses.iter().all(|pause| *pause <= 15 * 60 + 30), "{pauses:?}");
    assert!(restarts.len() < 16, "{pauses:?}");
}

#[test]
fn agents_act_one_after_another() {
    let spreads: Vec<_> = (0..1000).map(|number| spread(&format!("worker-7c9f8d-{number}"))).collect();
    let most = Duration::from_millis(SPREAD.into());
    assert!(spreads.iter().all(|spread| *spread < most));
    for part in 0..10 {
        let within = most * part / 10..most * (part + 1) / 10;
        let number = spreads.iter().filter(|spread| within.contains(*spread)).count();
        assert!((50..200).contains(&number), "{number} of 1000 in {within:?}");
    }
    assert_eq!(spread("worker"), spread("worker"));
}

#[test]
fn term_is_passed_on_at_once_and_once() {
    let mut cast = Cast::seen();
    cast.hear(Input::Stop);
    cast.hear(Input::Stop);
    assert_eq!(cast.did(), [Action::Say(Saying::Stopping), Action::Term]);
    cast.goes_on(3600, &Ok(seen(Some(Status::Left))));
    assert_eq!(cast.did(), [], "dkron waits for its jobs, and the kubelet for dkron");
    cast.hear(Input::Ended(0));
    assert_eq!(cast.did(), [Action::Exit(0)]);
}

#[test]
fn term_during_a_restart_ends_it() {
    let mut cast = Cast::seen();
    cast.goes_on(60, &Ok(seen(None)));
    assert!(cast.restarts());
    cast.hear(Input::Stop);
    cast.hear(Input::Ended(0));
    assert_eq!(cast.did(), [Action::Exit(0)]);
}

#[test]
fn a_dkron_that_does_not_end_is_killed_where_no_job_runs() {
    let mut cast = Cast::seen();
    cast.goes_on(60, &Ok(seen(None)));
    assert!(cast.restarts());
    cast.second += 200;
    cast.hear(Input::Tick);
    assert_eq!(cast.did(), [], "it may be waiting for a run that the wrapper cannot see");
    cast.jobs = 1;
    cast.second += 101;
    cast.hear(Input::Tick);
    assert_eq!(cast.did(), [], "one came in the last moment");
    cast.jobs = 0;
    cast.second += 301;
    cast.hear(Input::Tick);
    assert_eq!(cast.did(), [Action::Say(Saying::Killing), Action::Kill]);
    cast.hear(Input::Ended(137));
    assert_eq!(cast.did(), [Action::Start]);
}

#[test]
fn a_dkron_that_ends_by_itself_ends_the_program() {
    let mut cast = Cast::seen();
    cast.hear(Input::Ended(1));
    assert_eq!(cast.did(), [Action::Exit(1)]);
}

#[test]
fn without_anybody_to_ask_it_is_ready() {
    assert!(Cast::of(Me { asks: false, ..me() }).agent.health().ready.is_ok());
}
