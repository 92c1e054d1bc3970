//! Proves which processes belong to the runs that are to be stopped. Does no I/O.
//!
//! A run begins with its *root*: a child of dkron's shell plugin, whose environment names the job, and which started
//! right after the run did. The plugin reads the run's output from pipes, and the run lasts until the root has exited
//! and the pipes are closed. A *detached* process is one of the job's that no longer descends from a root, such as a
//! daemon. It is recognized by those pipes, or by the job's name and the time of its start.
//!
//! [`Container::select`] matches the roots with the runs, and then adds their descendants and their detached processes.
//! A process that may belong to another run of the job is spared.

use std::collections::BTreeSet;

use crate::common::protocol::stop_runs::{OtherRun, StopRequest};

/// The start of a process is rounded down to 10 ms, so it can seem to precede that of its run.
const CLOCK_TOLERANCE_NANOS: i64 = 50_000_000;

/// dkron starts a run's root within this time, even in a container that is short of CPU.
const START_WINDOW_NANOS: i64 = 10_000_000_000;

/// What a process's environment and arguments say about where it comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// A plugin of dkron, or its fork that is about to become a job.
    Plugin,
    Job(String),
    /// dkron, an application, or a job's process that has cleared its environment.
    #[default]
    Unknown,
}

/// The inodes of the pipes that a process has open.
#[derive(Clone, Debug, Default)]
pub struct Pipes {
    pub read: BTreeSet<u64>,
    pub written: BTreeSet<u64>,
}

/// A process of the container.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    pub pid: i32,
    pub parent: i32,
    /// In Unix nanoseconds.
    pub started_at: i64,
    pub origin: Origin,
    pub pipes: Pipes,
    /// Whether it catches, blocks or ignores SIGTERM, and so could still exit with 0.
    pub handles_sigterm: bool,
}

/// A run that is proven to be in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenRun {
    pub started_at: i64,
    /// Whether dkron could take the stopped run for a success.
    pub may_succeed: bool,
}

/// The runs that were found, and their processes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub runs: Vec<OpenRun>,
    /// The PIDs of the processes to stop.
    pub members: BTreeSet<i32>,
    /// The detached processes of the job that are as young as these runs, but may be from another one.
    pub spared: Vec<i32>,
}

/// One reading of the container's processes.
pub struct Container<'a> {
    processes: &'a [Candidate],
    /// The PIDs of the plugins themselves, without their forks.
    plugins: BTreeSet<i32>,
    /// The pipes that cannot be a run's output.
    other_pipes: BTreeSet<u64>,
}

impl<'a> Container<'a> {
    /// Finds the plugins, and the pipes that cannot be a run's output.
    ///
    /// Once the plugin has started a job as another user, Linux hides its open files. So a run's output is a pipe that
    /// nothing else reads, and that neither dkron nor the wrapper has.
    pub fn new(processes: &'a [Candidate]) -> Self {
        let mut plugins = BTreeSet::new();
        let mut plugins_since = i64::MAX;
        for plugin in processes.iter().filter(|process| process.origin == Origin::Plugin) {
            let parent = processes.iter().find(|process| process.pid == plugin.parent);
            if parent.is_none_or(|parent| parent.origin == Origin::Unknown) {
                plugins.insert(plugin.pid);
                plugins_since = plugins_since.min(plugin.started_at);
            }
        }
        let mut other_pipes = BTreeSet::new();
        for process in processes.iter().filter(|process| process.origin != Origin::Plugin) {
            other_pipes.extend(&process.pipes.read);
            // A process that is at least as old as the plugins is no job.
            if process.started_at <= plugins_since {
                other_pipes.extend(&process.pipes.written);
            }
        }
        Self { processes, plugins, other_pipes }
    }

    /// Finds the processes of the runs that `request` names.
    pub fn select(&self, request: &StopRequest) -> Selection {
        let of_job = self.processes.iter().filter(|it| matches!(&it.origin, Origin::Job(name) if *name == request.job));
        let (mut roots, non_roots): (Vec<_>, Vec<_>) = of_job.partition(|it| self.plugins.contains(&it.parent));
        roots.sort_by_key(|root| (root.started_at, root.pid));
        let mut unmatched_starts: Vec<_> = request.runs.iter().map(|run| run.started_at).collect();
        unmatched_starts.sort_unstable();

        // Match each root with a requested run. A root without a match shows another run, which must go on.
        let mut selection = Selection::default();
        let (mut other_runs, mut other_roots) = (request.other_runs.clone(), BTreeSet::new());
        for root in roots {
            if let Some(index) = find_run_of(root, &unmatched_starts, &request.other_runs) {
                let started_at = unmatched_starts.remove(index);
                selection.runs.push(OpenRun { started_at, may_succeed: root.handles_sigterm });
                selection.members.insert(root.pid);
            } else {
                other_runs.push(OtherRun { started_at: root.started_at, ended_at: None });
                other_roots.insert(root.pid);
            }
        }
        // Find the detached processes. One is doubtful if it started while another run was in progress.
        let of_selected_runs = self.with_relatives(selection.members.clone());
        let of_other_runs = self.with_relatives(other_roots);
        let is_detached = |process: &&Candidate| {
            let has_parent_in_job = non_roots.iter().any(|other| other.pid == process.parent);
            !has_parent_in_job && !of_selected_runs.contains(&process.pid) && !of_other_runs.contains(&process.pid)
        };
        let (doubtful, detached): (Vec<_>, Vec<_>) =
            non_roots.iter().copied().filter(is_detached).partition(|it| other_runs.iter().any(|run| run.includes(it)));

        // A run whose root has exited goes on for as long as another process has its pipes.
        for holder in detached.iter().filter(|process| self.output_pipes(process).next().is_some()) {
            if let Some(index) = unmatched_starts.iter().rposition(|start| is_after(holder, *start)) {
                selection.runs.push(OpenRun { started_at: unmatched_starts.remove(index), may_succeed: true });
            }
        }

        // A detached process that is older than all of the selected runs is left over from an earlier one.
        let Some(first_start) = selection.runs.iter().map(|run| run.started_at).min() else { return selection };
        let pids_since_first_start = |processes: Vec<&Candidate>| -> Vec<_> {
            processes.into_iter().filter(|it| is_after(it, first_start)).map(|it| it.pid).collect()
        };
        selection.members.extend(pids_since_first_start(detached));
        selection.members = self.with_relatives(selection.members);
        selection.spared =
            pids_since_first_start(doubtful).into_iter().filter(|pid| !selection.members.contains(pid)).collect();
        selection
    }

    /// Adds the descendants of `members`, and the processes that have inherited their output from them.
    pub fn with_relatives(&self, mut members: BTreeSet<i32>) -> BTreeSet<i32> {
        loop {
            let known = || self.processes.iter().filter(|process| members.contains(&process.pid));
            let pipes: BTreeSet<_> = known().flat_map(|process| self.output_pipes(process)).collect();
            let oldest = known().map(|process| process.started_at).min().unwrap_or(i64::MAX);
            // An older process, such as an SSH control master, can only have been sent a pipe.
            let has_inherited = |process: &Candidate| {
                process.origin != Origin::Plugin
                    && process.started_at >= oldest
                    && self.output_pipes(process).any(|pipe| pipes.contains(&pipe))
            };
            let relatives = self.processes.iter().filter(|it| members.contains(&it.parent) || has_inherited(it));
            let found: Vec<_> = relatives.map(|process| process.pid).filter(|pid| !members.contains(pid)).collect();
            if found.is_empty() {
                return members;
            }
            members.extend(found);
        }
    }

    fn output_pipes<'p>(&'p self, process: &'p Candidate) -> impl Iterator<Item = u64> + 'p {
        process.pipes.written.difference(&self.other_pipes).copied()
    }
}

/// Returns the position in `starts` of the run that has started `root`, unless another run may have.
fn find_run_of(root: &Candidate, starts: &[i64], other_runs: &[OtherRun]) -> Option<usize> {
    let fits = |start: i64| is_after(root, start) && root.started_at - start < START_WINDOW_NANOS;
    let index = starts.iter().rposition(|start| fits(*start))?;
    let is_rival = |run: &OtherRun| {
        run.ended_at.is_none() && fits(run.started_at) && run.started_at + CLOCK_TOLERANCE_NANOS >= starts[index]
    };
    (!other_runs.iter().any(is_rival)).then_some(index)
}

fn is_after(process: &Candidate, time: i64) -> bool {
    process.started_at.saturating_add(CLOCK_TOLERANCE_NANOS) >= time
}

impl OtherRun {
    fn includes(&self, process: &Candidate) -> bool {
        is_after(process, self.started_at) && self.ended_at.is_none_or(|end| process.started_at <= end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::protocol::stop_runs::RunToStop;

    const SECOND: i64 = 1_000_000_000;
    const WRAPPER: i32 = 1;
    const DKRON: i32 = 2;
    const PLUGIN: i32 = 3;

    /// The job `-` stands for an environment that names none.
    fn process(pid: i32, parent: i32, second: i64, job: &str, pipes: &[u64]) -> Candidate {
        let origin = if job == "-" { Origin::Unknown } else { Origin::Job(job.into()) };
        let pipes = Pipes { written: pipes.iter().copied().collect(), ..Pipes::default() };
        Candidate { pid, parent, started_at: second * SECOND, origin, pipes, handles_sigterm: false }
    }

    /// Stops the run of `bill` from second 100. dkron writes to pipe 1, and the plugin's pipes are hidden.
    fn select(jobs: &[Candidate], other_runs: &[OtherRun]) -> Selection {
        let plugin = Candidate { origin: Origin::Plugin, ..process(PLUGIN, DKRON, 0, "-", &[]) };
        let fork_of_plugin = Candidate { pid: 4, parent: PLUGIN, started_at: 200 * SECOND, ..plugin.clone() };
        let base = [process(WRAPPER, 0, 0, "-", &[]), process(DKRON, WRAPPER, 0, "-", &[1]), plugin, fork_of_plugin];
        let runs = vec![RunToStop { started_at: 100 * SECOND, ..RunToStop::default() }];
        let request = StopRequest { job: "bill".into(), runs, other_runs: other_runs.into(), ..StopRequest::default() };
        Container::new(&[&base, jobs].concat()).select(&request)
    }

    fn other_run(start: i64, end: Option<i64>) -> OtherRun {
        OtherRun { started_at: start * SECOND, ended_at: end.map(|end| end * SECOND) }
    }

    #[test]
    fn selects_the_tree_and_the_detached_processes_of_one_run() {
        let selection = select(
            &[
                process(10, PLUGIN, 100, "bill", &[7]),
                process(11, 10, 101, "-", &[1]),
                process(12, WRAPPER, 102, "-", &[7]),
                process(13, WRAPPER, 103, "bill", &[]),
                process(14, 13, 104, "bill", &[]),
                // Another job, an earlier run's daemon with a new child, and two applications.
                process(20, PLUGIN, 100, "billing", &[8]),
                process(21, WRAPPER, 50, "bill", &[]),
                process(22, 21, 150, "bill", &[]),
                process(23, WRAPPER, 5, "-", &[7]),
                process(24, WRAPPER, 150, "-", &[1]),
            ],
            &[],
        );
        assert_eq!(selection.members, [10, 11, 12, 13, 14].into());
        assert_eq!(selection.runs, [OpenRun { started_at: 100 * SECOND, may_succeed: false }]);
    }

    #[test]
    fn another_run_of_the_job_keeps_what_may_be_its_own() {
        let jobs = [
            process(10, PLUGIN, 100, "bill", &[7]),
            process(11, WRAPPER, 125, "bill", &[7]),
            process(20, WRAPPER, 125, "bill", &[]),
            process(21, PLUGIN, 160, "bill", &[8]),
            process(22, WRAPPER, 161, "bill", &[]),
        ];
        let selection = select(&jobs, &[other_run(120, Some(130))]);
        assert_eq!((selection.members, selection.spared), ([10, 11].into(), vec![20, 22]));
    }

    #[test]
    fn a_run_without_its_root_is_open_only_while_its_output_is() {
        let holder = select(&[process(10, WRAPPER, 100, "bill", &[7])], &[]);
        assert_eq!(holder.runs, [OpenRun { started_at: 100 * SECOND, may_succeed: true }]);
        assert_eq!(holder.members, [10].into());
        assert_eq!(select(&[process(10, WRAPPER, 100, "bill", &[])], &[]), Selection::default());
        let mut filter = process(11, 10, 100, "bill", &[]);
        filter.pipes.read.insert(7);
        assert_eq!(select(&[process(10, WRAPPER, 100, "bill", &[7]), filter], &[]), Selection::default());
    }

    #[test]
    fn a_root_without_proof_is_not_selected() {
        let root = |second, job| [process(10, PLUGIN, second, job, &[7])];
        assert_eq!(select(&root(100, "-"), &[]), Selection::default());
        assert_eq!(select(&root(99, "bill"), &[]), Selection::default());
        assert_eq!(select(&root(110, "bill"), &[]), Selection::default());
        assert_eq!(select(&root(102, "bill"), &[other_run(102, None)]), Selection::default());
        assert_eq!(select(&root(100, "bill"), &[other_run(100, None)]), Selection::default());
        assert_eq!(select(&root(100, "bill"), &[other_run(99, None)]).members, [10].into());
    }
}
