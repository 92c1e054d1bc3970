//! Runs the real wrapper, `dkron-ha-init`, as the only server of cluster `dkron` in namespace `jobs`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// Writes `dkron_script` into `directory` as the dkron executable, and returns a command that runs it under the wrapper
/// of pod `dkron-0`. Arguments that are added to the command go to dkron.
///
/// The wrapper reads `desired.json` from `directory`, and the data directory is `data` below it.
pub fn wrapper_command(directory: &Path, dkron_script: &str, wrapper_port: u16, dkron_port: u16) -> Command {
    let mut command = wrapper_without_program(directory, dkron_script, wrapper_port, dkron_port);
    command.arg(directory.join("dkron")).args(["agent", "--server"]);
    command.arg(format!("--data-dir={}", directory.join("data").display()));
    command
}

/// Like [`wrapper_command`], but the container's command is a script file, which finds dkron on `PATH`. The script
/// appends `dkron_flags`, which the shell expands, to dkron's arguments.
pub fn wrapper_command_with_start_script(
    directory: &Path,
    dkron_script: &str,
    dkron_flags: &str,
    wrapper_port: u16,
    dkron_port: u16,
) -> Command {
    let start_script = directory.join("start.sh");
    let text = format!("exec dkron agent --server --data-dir='{}' {dkron_flags}\n", directory.join("data").display());
    fs::write(&start_script, text).expect("write the start script");
    let mut command = wrapper_without_program(directory, dkron_script, wrapper_port, dkron_port);
    command.arg("sh").arg(start_script);
    command
}

fn wrapper_without_program(directory: &Path, dkron_script: &str, wrapper_port: u16, dkron_port: u16) -> Command {
    let search_path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap_or_default());
    let run_dir = directory.join("run");
    fs::create_dir(&run_dir).expect("create the run directory");
    let dkron = directory.join("dkron");
    fs::write(&dkron, dkron_script).expect("write the fake dkron");
    fs::set_permissions(&dkron, fs::Permissions::from_mode(0o755)).expect("make the fake dkron executable");

    let mut command = Command::new(env!("CARGO_BIN_EXE_dkron-ha-init"));
    command
        .args(["run", "--"])
        .env_clear()
        .env("PATH", search_path)
        .env("DKRON_HA_ROLE", "server")
        .env("DKRON_HA_CLUSTER", "dkron")
        .env("STATEFULSET_NAMESPACE", "jobs")
        .env("INITIAL_CLUSTER_SIZE", "1")
        .env("POD_NAME", "dkron-0")
        // In a pod, the default node name is the hostname, which is the name of the pod.
        .env("DKRON_NODE_NAME", "dkron-0")
        .env("POD_IP", "127.0.0.1")
        .env("DKRON_HA_RUN", run_dir)
        .env("DKRON_HA_DESIRED", directory.join("desired.json"))
        .env("DKRON_HA_DKRON_PORT", dkron_port.to_string())
        .env("DKRON_HA_WRAPPER_PORT", wrapper_port.to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

/// A running wrapper. Dropping it sends it `stop_signal` and waits for it to exit.
pub struct WrapperProcess {
    child: Child,
    stop_signal: Signal,
}

impl WrapperProcess {
    pub fn spawn(mut command: Command, stop_signal: Signal) -> Self {
        Self { child: command.spawn().expect("start the wrapper"), stop_signal }
    }
}

impl Drop for WrapperProcess {
    fn drop(&mut self) {
        // Ignore a failure to send the signal, which means that the wrapper has already exited.
        let _ = kill_process(Pid::from_child(&self.child), self.stop_signal);
        let _ = self.child.wait();
    }
}
