//! Tests the signals and reports for sequences of process tables. The command is PID 2, and its first dkron PID 3.

use super::Effect::{
    ExitContainer, FollowExit, KillDkron, KillPlugin, KillRemains, Report, ResumeScript, SignalCommand, SignalDkron,
    SuspendScript,
};
use super::*;
use crate::wrapper::process::table::tests::{dkron, id, pid, table};

const SCRIPT: &str = "2 1 sh, 3 2 dkron agent";
const GONE: Effect = Report(ProcessChange::Gone);

struct Harness {
    tracker: Tracker,
    second: u64,
    is_stopping: bool,
}

impl Harness {
    fn new(text: &str) -> Self {
        let mut harness = Self { tracker: Tracker::new(id(2), None), second: 0, is_stopping: false };
        assert_eq!(harness.observe(text), []);
        harness
    }

    fn stopping(text: &str) -> Self {
        Self { is_stopping: true, ..Self::new(text) }
    }

    fn reading<'a>(&self, table: &'a ProcessTable) -> Reading<'a> {
        let request = StopRequest { signal: Signal::INT, at: Moment(0), grace_period: Duration::from_secs(300) };
        Reading {
            table,
            now: Moment(self.second * 1000),
            since_boot: Duration::from_secs(10),
            stop: self.is_stopping.then_some(request),
            has_shim: table.all().any(|process| process.threads == 1),
            connected_runs: Some(0),
        }
    }

    fn observe(&mut self, text: &str) -> Vec<Effect> {
        self.tracker.observe(self.reading(&table(text)))
    }

    fn terminate(&mut self, text: &str) -> Vec<Effect> {
        self.tracker.stop_dkron(Signal::TERM, self.reading(&table(text)))
    }
}

fn stop_of_command() -> Effect {
    SignalCommand(pid(2), Signal::INT)
}

#[test]
fn nothing_is_signalled_in_place_of_a_missing_dkron() {
    let mut harness = Harness::new("2 1 app, 3 1 dkron agent");
    assert_eq!(harness.terminate("2 1 app"), []);
    assert_eq!(harness.observe("2 1 app"), [GONE]);
    harness.second = 9000;
    assert_eq!(harness.observe("2 1 app"), []);
    assert_eq!(harness.terminate("2 1 app"), []);
    assert_eq!(harness.tracker.forward(Signal::HUP, &table("2 1 app")), None);
}

#[test]
fn a_replacement_gets_no_signal_before_it_has_been_reported() {
    let mut harness = Harness::new(SCRIPT);
    let replaced = "2 1 sh, 11 1 dkron http, 12 1 dkron shell, 13 12 sh +job, 14 2 dkron agent";
    assert_eq!(harness.terminate(replaced), []);
    assert_eq!(harness.observe(replaced), [GONE, KillPlugin(id(11)), Report(ProcessChange::Replaced)]);
    assert_eq!(harness.terminate(replaced), [SignalDkron(dkron(14), Signal::TERM)]);
    assert_eq!(harness.observe("2 1 sh, 15 2 dkron agent +shim"), [GONE, Report(ProcessChange::Held)]);
}

#[test]
fn the_container_exits_if_a_script_does_not_finish_a_restart() {
    let mut harness = Harness::new(SCRIPT);
    harness.terminate(SCRIPT);
    assert_eq!(harness.observe("2 1 sh, 11 2 sleep"), [GONE]);
    harness.second = SCRIPT_TIMEOUT.as_secs();
    assert!(matches!(harness.observe("2 1 sh, 11 2 sleep")[..], [ExitContainer(..)]));
}

#[test]
fn a_command_is_not_run_again_beside_what_it_has_left_running() {
    let mut harness = Harness::new(SCRIPT);
    harness.tracker.record_exit(Exit::Code(2));
    for text in ["3 1 dkron agent", "4 1 app", "14 1 app +script", "14 1 app"] {
        assert!(matches!(harness.observe(text)[..], [ExitContainer(Exit::Code(2), _)]), "{text}");
    }
    let effects = harness.observe("11 1 dkron shell, 12 1 daemon +job");
    assert_eq!(effects, [KillRemains(Exit::Code(2)), Report(ProcessChange::Exited(2))]);
}

#[test]
fn jobs_end_after_a_crash_and_the_container_after_an_exit_that_someone_else_asked_for() {
    let effects = |exit, is_ordered, text| {
        let mut harness = Harness::new(SCRIPT);
        if is_ordered {
            harness.terminate(SCRIPT);
        }
        harness.tracker.record_exit(exit);
        harness.observe(text)
    };
    let exited = |code| Report(ProcessChange::Exited(code));
    let (clean, killed, daemon) = (Exit::Code(0), Exit::Signal(9), "12 1 daemon +job");
    assert_eq!(effects(clean, false, daemon), [FollowExit(clean)]);
    assert_eq!(effects(Exit::Signal(15), false, "11 1 dkron shell"), [FollowExit(Exit::Signal(15))]);
    assert_eq!(effects(clean, true, daemon), [exited(0)]);
    assert_eq!(effects(killed, true, daemon), [KillRemains(killed), exited(137)]);
    assert_eq!(effects(clean, false, "11 1 dkron shell"), [KillRemains(clean), exited(0)], "the end of a pipeline");
}

#[test]
fn a_second_dkron_is_no_replacement_and_keeps_a_script_without_a_handler_alive() {
    let (both, second) = ("2 1 sh, 3 2 dkron agent, 4 2 dkron agent", "2 1 sh, 4 2 dkron agent");
    let mut crash = Harness::new(both);
    assert_eq!(crash.observe(second), [GONE]);

    let mut stop = Harness::stopping(SCRIPT);
    let (both, second) = ("2 1 sh, 3 2 dkron agent, 10 2 dkron agent", "2 1 sh, 10 2 dkron agent");
    assert_eq!(stop.terminate(both), [SignalDkron(dkron(3), Signal::TERM)]);
    assert_eq!(stop.observe(second), [GONE]);
    stop.second = 200;
    assert_eq!(stop.observe(second), []);
    assert_eq!(stop.observe("2 1 sh"), [stop_of_command()]);
}

#[test]
fn a_stop_waits_for_one_job_at_a_time_and_polls_for_nothing() {
    let busy = "2 1 app +traps, 3 2 dkron agent, 11 3 dkron shell, 12 11 sh +job, 13 11 sh +job";
    let mut harness = Harness::stopping(busy);
    harness.terminate(busy);
    let expected = Awaited { exits: vec![id(3), id(13)], deadline: Some(Moment(280_000)), ..Awaited::default() };
    assert_eq!(harness.tracker.awaited(harness.reading(&table(busy))), expected);
}

#[test]
fn an_application_is_signalled_when_the_jobs_have_ended_or_the_time_is_up() {
    let busy = "2 1 app +traps, 3 2 dkron agent, 11 3 dkron shell, 12 11 sh +job";
    for (second, text) in [(1, "2 1 app +traps, 3 2 dkron agent"), (1, "2 1 app +traps"), (280, busy)] {
        let mut harness = Harness::stopping(busy);
        assert_eq!(harness.terminate(busy), [SignalDkron(dkron(3), Signal::TERM)]);
        harness.second = second;
        assert_eq!(harness.observe(text).last(), Some(&stop_of_command()), "{text}");
        assert_eq!(harness.observe(text), [], "{text}");
    }
}

#[test]
fn a_script_with_a_trap_cannot_exit_with_dkron_before_it_has_its_signal() {
    let busy = "2 1 sh +traps >1, 3 2 dkron agent >1, 11 3 dkron shell, 12 11 sh +job";
    let mut harness = Harness::stopping(busy);
    assert_eq!(harness.terminate(busy), [SuspendScript(pid(2)), SignalDkron(dkron(3), Signal::TERM)]);
    assert_eq!(harness.observe(busy), []);
    assert_eq!(harness.observe("2 1 sh +traps"), [GONE, stop_of_command(), ResumeScript(pid(2))]);
}

#[test]
fn a_script_is_not_suspended_if_it_may_read_dkrons_output_or_runs_under_an_init_program() {
    for processes in [
        "2 1 sh +traps <2 >1, 4 2 dkron agent >2",
        "2 1 sh +traps, 4 2 dkron agent",
        "2 1 tini >1, 3 2 sh +traps >1, 4 3 dkron agent >1",
        "2 1 sh >1, 4 2 dkron agent >1",
    ] {
        let busy = &format!("{processes}, 11 4 dkron shell, 12 11 sh +job");
        assert_eq!(Harness::stopping(busy).terminate(busy), [SignalDkron(dkron(4), Signal::TERM)], "{processes}");
    }
}

#[test]
fn a_command_without_a_handler_is_only_killed_if_it_would_not_end() {
    for command in ["2 1 sleep", "2 1 sh, 4 2 tail"] {
        let with_dkron = &format!("{command}, 3 2 dkron agent");
        let mut program = Harness::stopping(with_dkron);
        program.terminate(with_dkron);
        assert_eq!(program.observe(command), [GONE]);
        program.second = PIPELINE_TIMEOUT.as_secs();
        assert_eq!(program.observe(command), [stop_of_command()], "{command}");
    }

    let mut script = Harness::stopping(SCRIPT);
    script.terminate(SCRIPT);
    assert_eq!(script.observe("2 1 sh"), [GONE]);
    script.second = 200;
    assert_eq!(script.observe("2 1 sh"), []);
    assert_eq!(script.observe("2 1 sh, 11 2 dkron agent"), [KillDkron(dkron(11)), stop_of_command()]);
}
