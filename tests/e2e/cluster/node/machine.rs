//! Simulates the computer of one node with network, PID and mount namespaces, and a link to the bridge that connects
//! the nodes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Pid;
use test_support::kubernetes::command;
use test_support::kubernetes::process::Process;
use test_support::namespaces::only_child;
use test_support::wait::wait_until;

use crate::network;
use crate::processes::{Processes, search_path};

const NSENTER: &str = "nsenter";

const NAMESPACE_SETUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The directories with the runtime state of containerd and of pod networking. Each gets a new tmpfs at boot, so that a
/// reboot empties it.
const TMPFS_DIRS: [&str; 2] = ["/run/containerd", "/run/netns"];

/// Sysctls that the kubelet writes unless they already have these values. Writing them would affect the whole host, so
/// regular files with these values are mounted over them.
const FAKE_SYSCTLS: [(&str, &str); 5] = [
    ("vm/overcommit_memory", "1"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];

/// Sysctls under `/proc/sys/net` that are set on each machine. They only affect the machine's own network namespace.
const NET_SYSCTLS: [(&str, &str); 3] =
    [("ipv4/ip_forward", "1"), ("bridge/bridge-nf-call-iptables", "1"), ("ipv4/conf/all/rp_filter", "0")];

/// A running machine. Dropping it simulates a power failure, which only the files on its disk survive.
pub struct Machine {
    number: u8,
    /// PID 1 of the machine. When it exits, the kernel kills all other processes on the machine.
    init: Pid,
    /// The `unshare` process that created the machine's namespaces, and is the parent of its PID 1. Killing it kills
    /// that PID 1.
    _unshare: Process,
}

impl Machine {
    /// Boots a machine. `disk` is the directory that represents its persistent storage.
    pub fn start(number: u8, disk: &Path, log_dir: &Path) -> Result<Self> {
        let unshare_flags = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--"];
        // Run a shell as the machine's PID 1, so that orphaned processes are reaped.
        let init_command = ["sh", "-c", "sleep infinity & wait"];
        let arguments: Vec<_> = unshare_flags.into_iter().chain(init_command).map(str::to_owned).collect();
        let unshare =
            Process::start("machine", Path::new("unshare"), &arguments, &[("PATH", &search_path())], log_dir)?;
        let unshare_pid = Pid::from_raw(unshare.id().try_into()?).context("unshare has an invalid PID")?;
        let init = wait_until("the machine's init process", NAMESPACE_SETUP_TIMEOUT, || Ok(only_child(unshare_pid)))?;
        let machine = Self { number, init, _unshare: unshare };
        // Wait until the init process has executed the shell. Before that, it is a fork of `unshare` that may not have
        // mounted `/proc` yet.
        wait_until("the machine's init process to start the shell", NAMESPACE_SETUP_TIMEOUT, || {
            Ok(machine.run("sh", &["-c", "test $(cat /proc/1/comm) = sh"]).is_ok().then_some(()))
        })?;
        network::create_link(number, init.as_raw_nonzero().get())?;
        machine.configure(disk)?;
        Ok(machine)
    }

    fn configure(&self, disk: &Path) -> Result<()> {
        for directory in TMPFS_DIRS {
            self.run("mount", &["-t", "tmpfs", "-o", "mode=0755", "tmpfs", directory])?;
        }
        for (name, value) in FAKE_SYSCTLS {
            let file = disk.join(name.replace('/', "."));
            fs::write(&file, value).context("writing a fake sysctl file")?;
            self.run("mount", &["--bind", &file.to_string_lossy(), &format!("/proc/sys/{name}")])?;
        }
        for command in network::node_setup_commands(self.number) {
            self.run("ip", &command.split(' ').collect::<Vec<_>>())?;
        }
        for (name, value) in NET_SYSCTLS {
            self.run("sh", &["-c", &format!("echo {value} > /proc/sys/net/{name}")])?;
        }
        Ok(())
    }

    /// Starts a background program on the machine. `processes` only tracks the program's parent, `nsenter`, so killing
    /// it through `processes` leaves the program itself running until the machine stops.
    pub fn start_program(
        &self,
        processes: &Processes,
        name: &'static str,
        program: &Path,
        flags: Vec<String>,
    ) -> Result<()> {
        processes.start(name, Path::new(NSENTER), &self.nsenter_arguments(program, flags))
    }

    fn nsenter_arguments(&self, program: &Path, arguments: Vec<String>) -> Vec<String> {
        let init = self.init.as_raw_nonzero().to_string();
        let prefix =
            ["--target", &init, "--net", "--mount", "--pid", "--", &program.to_string_lossy()].map(str::to_owned);
        prefix.into_iter().chain(arguments).collect()
    }

    /// Runs a program on the machine, fails unless it succeeds, and returns its standard output.
    pub fn run(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let mut nsenter = Command::new(NSENTER);
        nsenter.args(self.nsenter_arguments(Path::new(program), arguments.iter().map(ToString::to_string).collect()));
        let title = format!("node-{}: {program} {}", self.number, arguments.join(" "));
        Ok(command::run(nsenter.env("PATH", search_path()), "", title)?.ok()?.stdout)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Delete the machine's network link before its processes are killed, so that no peer sees their connections
        // close.
        let _ = network::delete_link(self.number);
    }
}
