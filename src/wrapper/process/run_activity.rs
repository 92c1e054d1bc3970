//! Collects the signs of job runs in this container for `/v1/runs/JOB`. It only observes: the leader's sidecar decides
//! what they mean.
//!
//! There are two signs: a process that may be the job's, and a [socket](super::run_sockets) that dkron keeps open
//! during a run, even one without a process. [`RunObserver::observe`] lists both.

use std::fs;
use std::io;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::table::{JobTree, ProcessTable};
use super::trial_run::Trial;
use super::{proc_fs, run_sockets};
use crate::common::clock;
use crate::common::mutex::lock;
use crate::common::protocol::run_log::RunLog;
use crate::common::protocol::runs::{JobProcess, PluginSocket, RunActivity};
use crate::common::protocol::state::Name;

/// The sidecar asks about one job after the other. This long, all answers come from one reading of `/proc`.
const MAX_READING_AGE: Duration = Duration::from_secs(1);

/// What one reading shows about all jobs.
#[derive(Debug)]
struct Reading {
    finished: Instant,
    booted_at: SystemTime,
    trees: Vec<JobTree>,
    table: ProcessTable,
    /// `None` until the first answer needs the sockets.
    sockets: Option<Vec<PluginSocket>>,
    /// Without processes and sockets. Its `now` is the time of the reading, so it says nothing about later runs.
    activity: RunActivity,
}

impl Reading {
    /// Lists the processes whose environment names `job`, or names no job at all.
    fn processes_of(&self, job: &str) -> Vec<JobProcess> {
        let candidates = self.trees.iter().filter(|tree| tree.job.as_deref().is_none_or(|name| name == job));
        let describe = |tree: &JobTree| JobProcess {
            started_at: unix_millis(self.booted_at + tree.started_after_boot),
            identified: tree.job.is_some(),
            orphaned: tree.is_orphaned,
        };
        candidates.map(describe).collect()
    }

    /// Lists the sockets of all runs. Only the first successful call reads them.
    fn list_sockets(&mut self) -> io::Result<Vec<PluginSocket>> {
        if let Some(sockets) = &self.sockets {
            return Ok(sockets.clone());
        }
        let sockets = read_sockets(&self.table)?;
        self.sockets = Some(sockets.clone());
        Ok(sockets)
    }
}

/// Identifies this container, and remembers since when dkron has run in it.
#[derive(Debug, Default)]
pub struct RunObserver {
    namespace: Name,
    pod: Name,
    node: OnceLock<Name>,
    first_start: OnceLock<i64>,
    latest_start: Mutex<Option<i64>>,
    latest: Mutex<Option<Reading>>,
    pub trial: Trial,
}

impl RunObserver {
    pub fn new(namespace: Name, pod: Name) -> Self {
        Self { namespace, pod, ..Self::default() }
    }

    /// Records dkron's node name, which is unknown until dkron is executed. Only the first call has an effect.
    pub fn record_node(&self, node: Name) {
        self.node.get_or_init(|| node);
    }

    /// Records that dkron is about to be started.
    pub fn record_dkron_start(&self) {
        let now = unix_millis(SystemTime::now());
        self.first_start.get_or_init(|| now);
        *lock(&self.latest_start) = Some(now);
    }

    /// Adds the names by which a reader can tell whose log it has received.
    pub fn sign(&self, log: RunLog) -> RunLog {
        RunLog { namespace: self.namespace.clone(), node: self.node.get().cloned(), ..log }
    }

    /// Lists what could be a run of `job`.
    ///
    /// # Errors
    /// Fails if `/proc` cannot be read. An empty list would wrongly say that nothing is running.
    pub fn observe(&self, job: &str) -> io::Result<RunActivity> {
        let mut latest = lock(&self.latest);
        let recent = latest.take().filter(|reading| reading.finished.elapsed() < MAX_READING_AGE);
        let reading = match recent {
            Some(reading) => reading,
            None => self.read()?,
        };
        let reading = latest.insert(reading);
        let processes = reading.processes_of(job);
        // There is a socket for each run of any job, so listing them for each job would take quadratic time. They are
        // left out if a process already shows the run.
        let has_running_process = processes.iter().any(|process| process.identified && !process.orphaned);
        let sockets = if has_running_process { Vec::new() } else { reading.list_sockets()? };
        Ok(RunActivity { processes, sockets, ..reading.activity.clone() })
    }

    fn read(&self) -> io::Result<Reading> {
        let now = SystemTime::now();
        let booted_at = now - clock::since_boot();
        let table = proc_fs::read_table().ok_or(io::ErrorKind::NotFound)?;
        let activity = RunActivity {
            namespace: self.namespace.clone(),
            pod: self.pod.clone(),
            node: self.node.get().cloned(),
            since: self.first_start.get().copied(),
            latest_start: *lock(&self.latest_start),
            now: unix_millis(now),
            processes: Vec::new(),
            sockets: Vec::new(),
            orphaned_plugins: table.orphaned_plugins().count(),
            opens_run_sockets: self.trial.has_shown_socket(),
        };
        Ok(Reading { booted_at, trees: table.job_trees(), table, sockets: None, activity, finished: Instant::now() })
    }
}

fn read_sockets(processes: &ProcessTable) -> io::Result<Vec<PluginSocket>> {
    let created_at = |path| fs::metadata(path).and_then(|file| file.modified()).ok().map(unix_millis);
    Ok(run_sockets::list(processes)?.into_iter().map(|path| PluginSocket { created_at: created_at(path) }).collect())
}

fn unix_millis(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_millis().try_into().unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::process::Command;

    use super::*;

    #[test]
    fn reports_a_live_process_for_its_own_job_only() {
        let identified = |job| {
            let activity = RunObserver::default().observe(job).expect("/proc is readable");
            activity.processes.into_iter().filter(|process| process.identified).collect::<Vec<_>>()
        };
        let before = unix_millis(SystemTime::now());
        let mut job = Command::new("sleep").arg("60").env("ENV_JOB_NAME", "bill").spawn().expect("sleep starts");
        // A new process has an empty environment until its `exec` has completed.
        let found = (0..1000).map(|_| identified("bill")).find(|found| !found.is_empty()).unwrap_or_default();
        let other = identified("billing");
        job.kill().and_then(|()| job.wait()).expect("sleep ends");

        assert_eq!((found.len(), other.len(), identified("bill").len()), (1, 0, 0));
        assert!((before - 100..unix_millis(SystemTime::now()) + 100).contains(&found[0].started_at), "{found:?}");
    }

    #[test]
    fn reports_when_a_socket_was_created() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("plugin42");
        let _listener = UnixListener::bind(&path).expect("a socket");
        let created_at = fs::metadata(&path).and_then(|file| file.modified()).ok().map(unix_millis);
        let activity = RunObserver::default().observe("job").expect("/proc is readable");
        assert!(activity.sockets.contains(&PluginSocket { created_at }), "{activity:?}");
    }
}
