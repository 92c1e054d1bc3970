//! Whether a node may still be running a `forbid` job that is about to be restored. Does no I/O.
//!
//! dkron knows nothing of a run that a lost cluster has dispatched, so it would start the next one beside it. Only the
//! node's wrapper can see such a run. dkron opens a socket for each run, and a shell job's processes name their job.

use std::collections::BTreeMap;

use super::unblock::proof::start_window;
use crate::common::protocol::runs::RunActivity;
use crate::common::text::list_names;
use crate::dkron::types::Execution;

/// A younger socket belongs to a run of the current cluster, which may not have been listed yet.
const MIN_RUN_AGE_MILLIS: i64 = 2000;

#[derive(Clone, Copy, Debug)]
pub struct ForbidJob<'a> {
    pub name: &'a str,
    pub is_shell: bool,
}

/// Why a job cannot be enabled yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    Running {
        node: String,
    },
    /// The node's wrapper does not answer, or the nodes cannot be listed.
    Unknown {
        cause: String,
    },
}

/// The obstacles by job name.
pub type Obstacles = BTreeMap<String, Obstacle>;

/// The obstacles if the nodes cannot be listed.
pub fn all_unknown(jobs: &[ForbidJob<'_>], cause: &str) -> Obstacles {
    jobs.iter().map(|job| (job.name.into(), Obstacle::Unknown { cause: cause.into() })).collect()
}

/// Names the jobs, and the worst obstacle.
pub fn describe(obstacles: &Obstacles) -> Option<String> {
    let names = list_names(obstacles.keys().map(String::as_str));
    Some(match obstacles.values().max()? {
        Obstacle::Running { node } => format!("{names}: {} has a run from before the restore", list_names([&**node])),
        Obstacle::Unknown { cause } => {
            format!("{names}: a run from before the restore cannot be ruled out, because {cause}")
        }
    })
}

/// Whether the node has a run, of whatever job, that is not among the cluster's `dispatched` executions.
///
/// Each socket is paired with a dispatched run that started at about the time of its creation. A socket that is left
/// over, or whose age is not known, may belong to an unknown run.
pub fn has_unknown_run(activity: &RunActivity, dispatched: &[Execution]) -> bool {
    let is_here = |run: &&Execution| activity.node.as_deref() == Some(&run.node_name) && run.ended_at().is_none();
    let mut known: Vec<_> = dispatched.iter().filter(is_here).map(|run| run.started_at.as_millisecond()).collect();
    let mut sockets: Vec<_> = activity.sockets.iter().map(|socket| socket.created_at).collect();
    // The windows of runs overlap, so each socket must take the earliest run that fits.
    known.sort_unstable();
    sockets.sort_unstable();
    // A run that fits is taken from `known`, so that it explains only one socket.
    let mut finds_no_run = |time: i64| match known.iter().position(|start| start_window(*start).contains(&time)) {
        Some(index) => {
            known.remove(index);
            false
        }
        None => activity.now - time >= MIN_RUN_AGE_MILLIS,
    };
    activity.orphaned_plugins > 0 || sockets.into_iter().any(|created_at| created_at.is_none_or(&mut finds_no_run))
}

/// Whether the wrapper's answer about a shell job shows a process that can be its run. An orphan that names no job is
/// an application beside dkron.
pub fn has_process(activity: &RunActivity) -> bool {
    activity.processes.iter().any(|process| process.identified || !process.orphaned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::protocol::runs::PluginSocket;
    use crate::job_runs::test_data::{at, running};

    #[test]
    fn a_socket_is_an_unknown_run_unless_it_is_new_or_a_dispatched_run_explains_it() {
        let runs = [14, 10, 12].map(running);
        for (sockets, expected) in
            [(&[][..], false), (&[12, 14, 10], false), (&[59], false), (&[0], true), (&[10, 10], true)]
        {
            let socket = |second: &i64| PluginSocket { created_at: Some(at(*second).as_millisecond()) };
            let activity = RunActivity {
                node: Some(runs[0].node_name.as_str().into()),
                now: at(60).as_millisecond(),
                sockets: sockets.iter().map(socket).collect(),
                ..RunActivity::default()
            };
            assert_eq!(has_unknown_run(&activity, &runs), expected, "{sockets:?}");
        }
    }
}
