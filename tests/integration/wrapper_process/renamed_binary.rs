//! The wrapper tells dkron, its plugins and its jobs apart, whatever dkron's program is named.

use std::fs;
use std::os::unix::fs::symlink;

use dkron_ha::common::protocol::runs::RunActivity;
use test_support::wait::eventually;

use crate::http::get_json;
use crate::test_pod::TestPod;

/// Returns the number of job runs that the wrapper reports for a dkron with one plugin, which runs one job.
fn count_runs(program_name: &str) -> usize {
    // A link to the shell has the program's name, and takes a subcommand for the name of a script.
    let mut pod = TestPod::standalone(&[]);
    let program = pod.path(program_name);
    symlink("/bin/sh", &program).expect("a link");
    let write = |name, script: &str| fs::write(pod.path(name), script).expect("a script");
    // The plugin lacks dkron's variable for plugins, as if its environment were unreadable.
    write("agent", &format!("'{}' shell & wait", program.display()));
    write("shell", "ENV_JOB_NAME=bill sh -c 'touch started; exec sleep 600' & wait");
    let start = format!("cd '{}' && exec '{}' agent", pod.path("").display(), program.display());
    pod.dkron_command = vec!["/bin/sh".into(), "-c".into(), start];
    let _wrapper = pod.wrapper_command_without_peers("agent").env("DKRON_HA_REPORT_RUNS", "true").spawn();
    eventually("the job to start", || pod.path("started").exists());
    let read = |job| serde_json::from_value::<RunActivity>(get_json(pod.wrapper_port, &format!("/v1/runs/{job}")));
    assert!(read("other").expect("a report").processes.is_empty(), "{program_name} or its plugin counts as a job");
    read("bill").expect("a report").processes.len()
}

#[test]
fn a_running_job_is_seen_under_any_name_of_dkron() {
    for name in ["dkron-pro", "scheduler"] {
        assert_eq!(count_runs(name), 1, "{name}");
    }
}
