//! Runs the wrapper with a clean environment, captures its output, and kills it if it outlives the test.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command};
use std::sync::{LazyLock, Mutex};
use std::thread;

use rustix::process::{Pid, Signal, getpid, kill_process};
use signal_hook::iterator::Signals;
use tempfile::TempDir;
use test_support::interrupt::TERMINATION_SIGNALS;
use test_support::wait::{eventually, eventually_some};

use crate::process_tree::descendants;

/// The wrapper that Cargo built for these tests.
pub const CARGO_BUILT_WRAPPER: &str = env!("CARGO_BIN_EXE_dkron-ha-init");

/// Held while a wrapper is started. The first use arranges for a termination signal to kill all wrappers with their
/// descendants: a signal to the tests' process group does not reach them, and no destructor runs then.
static SPAWNING: LazyLock<Mutex<()>> = LazyLock::new(|| {
    let mut signals = Signals::new(TERMINATION_SIGNALS).expect("signal handlers");
    thread::spawn(move || {
        let signal = signals.forever().next().unwrap_or_default();
        let _no_more_wrappers = SPAWNING.lock();
        // Stop them first, so that none starts a process that the second list lacks.
        for signal in [Signal::STOP, Signal::KILL] {
            for pid in descendants(getpid()) {
                let _ = kill_process(pid, signal);
            }
        }
        process::exit(128 + signal);
    });
    Mutex::new(())
});

/// Returns the path of the wrapper under test. Set `DKRON_HA_INIT` to test another build, such as the static release.
pub fn wrapper_path() -> String {
    std::env::var("DKRON_HA_INIT").unwrap_or_else(|_| CARGO_BUILT_WRAPPER.into())
}

/// Builds a command line that runs the wrapper.
pub struct WrapperCommand {
    /// The command, such as `unshare --pid --fork`, that comes before the wrapper's path on the command line.
    prefix: Vec<OsString>,
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    stdin: Option<String>,
}

impl WrapperCommand {
    /// Builds the command `dkron-ha-init ARGUMENTS`.
    pub fn new(arguments: &[&str]) -> Self {
        Self { prefix: Vec::new(), arguments: to_os_strings(arguments), environment: Vec::new(), stdin: None }
    }

    /// Builds the command `dkron-ha-init run -- COMMAND`.
    pub fn run(command: &[&str]) -> Self {
        Self::new(&[&["run", "--"], command].concat())
    }

    /// Builds the command `dkron-ha-init run -- sh -c SCRIPT`.
    pub fn run_shell(script: &str) -> Self {
        Self::run(&["sh", "-c", script])
    }

    /// Builds the command `sh -c SCRIPT dkron-ha-init`. The script can start the wrapper as `"$0"`.
    pub fn via_script(script: &str) -> Self {
        Self::new(&[]).prefix(&["sh", "-c", script])
    }

    /// Puts another command, such as `unshare --pid --fork`, in front of the whole command line.
    pub fn prefix(mut self, prefix: &[&str]) -> Self {
        self.prefix.splice(..0, to_os_strings(prefix));
        self
    }

    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.environment.push((name.as_ref().into(), value.as_ref().into()));
        self
    }

    pub fn stdin(mut self, text: &str) -> Self {
        self.stdin = Some(text.into());
        self
    }

    /// Starts the command in a new temporary directory. Its output goes to the files `stdout` and `stderr` there.
    pub fn spawn(self) -> RunningWrapper {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| directory.path().join(name);
        fs::write(path("stdin"), self.stdin.unwrap_or_default()).expect("write the stdin file");
        let wrapper = OsString::from(wrapper_path());
        let mut argv = self.prefix.into_iter().chain([wrapper]).chain(self.arguments);
        let _spawning = SPAWNING.lock();
        let child = Command::new(argv.next().expect("a non-empty command line"))
            .args(argv)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .envs(self.environment)
            .current_dir(directory.path())
            // Use a new process group, so that a signal sent to the whole group by mistake cannot kill the tests.
            .process_group(0)
            .stdin(File::open(path("stdin")).expect("open the stdin file"))
            .stdout(File::create(path("stdout")).expect("create the stdout file"))
            .stderr(File::create(path("stderr")).expect("create the stderr file"))
            .spawn()
            .expect("start the wrapper");
        RunningWrapper { child, directory }
    }

    /// Starts the command and waits for it to exit.
    pub fn output(self) -> WrapperOutput {
        self.spawn().wait()
    }
}

fn to_os_strings(strings: &[&str]) -> Vec<OsString> {
    strings.iter().map(OsString::from).collect()
}

/// A started wrapper. If it is still running when dropped, it is killed along with its descendants.
pub struct RunningWrapper {
    child: Child,
    directory: TempDir,
}

/// The result of a wrapper that has exited. `stdout` and `stderr` include the output of its child.
#[derive(Debug)]
pub struct WrapperOutput {
    /// The exit code, or `None` if the process was killed by a signal.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl RunningWrapper {
    /// Returns the PID of the outermost process. With a [`WrapperCommand::prefix`], that may not be the wrapper.
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Returns a path in the wrapper's working directory.
    pub fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Reads a file in the wrapper's working directory. A missing file reads as empty.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Waits until a file in the wrapper's working directory contains `text`.
    pub fn wait_for_text(&self, name: &str, text: &str) {
        eventually(&format!("{text:?} in {name}"), || self.read(name).contains(text));
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("signal the wrapper");
    }

    /// Waits for the wrapper to exit.
    pub fn wait(mut self) -> WrapperOutput {
        let status = eventually_some("the wrapper to exit", || self.child.try_wait().expect("poll the exit status"));
        WrapperOutput { code: status.code(), stdout: self.read("stdout"), stderr: self.read("stderr") }
    }
}

impl Drop for RunningWrapper {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("the wrapper's stderr:\n{}", self.read("stderr"));
        }
        if self.child.try_wait().is_ok_and(|status| status.is_some()) {
            return;
        }
        // List the descendants first, because they are re-parented when the wrapper dies.
        let descendants = descendants(self.pid());
        let _ = self.child.kill();
        let _ = self.child.wait();
        for pid in descendants {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// Writes a file that a test is going to execute.
///
/// A separate process does the writing. If the test process opened the file, a child that another test forks at that
/// moment would inherit the descriptor, and executing the file would fail with "Text file busy".
pub fn write_executable(path: &Path, text: &str, mode: u32) {
    let script = r#"printf %s "$1" > "$0" && chmod "$2" "$0""#;
    let mode = format!("{mode:o}");
    let status = Command::new("sh").args(["-c", script]).arg(path).args([text, &mode]).status().expect("run sh");
    assert!(status.success(), "failed to write {}", path.display());
}
