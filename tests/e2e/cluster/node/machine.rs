//! A computer for one node: a network, processes and mounts of its own, in namespaces, and a cable to the switch. Without power
//! nothing of it is left but what lies on its disk.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Pid;

use crate::kubernetes::command;
use crate::kubernetes::process::Process;
use crate::kubernetes::wait::wait_until;
use crate::namespaces::only_child;
use crate::network;
use crate::programs::{Programs, path};

/// Moments of the kernel.
const SETTLES_WITHIN: Duration = Duration::from_secs(10);

/// In memory: where containerd and the network of pods keep what a restart of the machine ends.
const VOLATILE: [&str; 2] = ["/run/containerd", "/run/netns"];

/// Settings of the whole kernel that the kubelet wants so and would change: it is shown files instead.
const WANTED: [(&str, &str); 5] = [
    ("vm/overcommit_memory", "1"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];

/// Of its own network.
const SETTINGS: [(&str, &str); 3] =
    [("ipv4/ip_forward", "1"), ("bridge/bridge-nf-call-iptables", "1"), ("ipv4/conf/all/rp_filter", "0")];

/// On while it lives.
pub struct Machine {
    number: u8,
    /// Its first process, which all others end with.
    init: Pid,
    _power: Process,
}

impl Machine {
    /// Switches it on; `disk` is all that it keeps.
    pub fn start(number: u8, disk: &Path, logs: &Path) -> Result<Self> {
        let namespaces = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--"];
        // The shell takes in whoever has lost a parent.
        let words = namespaces.into_iter().chain(["sh", "-c", "sleep infinity & wait"]).map(str::to_owned);
        let power =
            Process::start("machine", Path::new("unshare"), &words.collect::<Vec<_>>(), &[("PATH", &path())], logs)?;
        let unshare = Pid::from_raw(power.id().try_into()?).context("no process")?;
        let init = wait_until("a machine", SETTLES_WITHIN, || Ok(only_child(unshare)))?;
        let machine = Self { number, init, _power: power };
        // Until then it is a copy of the process before it.
        wait_until("a machine's own processes", SETTLES_WITHIN, || {
            Ok(machine.run("sh", &["-c", "test $(cat /proc/1/comm) = sh"]).is_ok().then_some(()))
        })?;
        network::lay_cable(number, init.as_raw_nonzero().get())?;
        machine.settle(disk)?;
        Ok(machine)
    }

    fn settle(&self, disk: &Path) -> Result<()> {
        for directory in VOLATILE {
            self.run("mount", &["-t", "tmpfs", "-o", "mode=0755", "tmpfs", directory])?;
        }
        for (name, value) in WANTED {
            let file = disk.join(name.replace('/', "."));
            fs::write(&file, value).context("writing what stands for a setting of the kernel")?;
            self.run("mount", &["--bind", &file.to_string_lossy(), &format!("/proc/sys/{name}")])?;
        }
        for line in network::of_node(self.number) {
            self.run("ip", &line.split(' ').collect::<Vec<_>>())?;
        }
        for (name, value) in SETTINGS {
            self.run("sh", &["-c", &format!("echo {value} > /proc/sys/net/{name}")])?;
        }
        Ok(())
    }

    /// Starts a program there that goes on; it ends with the machine, not with its place among `programs`.
    pub fn start_program(
        &self,
        programs: &Programs,
        name: &'static str,
        program: &Path,
        flags: Vec<String>,
    ) -> Result<()> {
        let (nsenter, words) = self.enter(program, flags);
        programs.start(name, nsenter, &words)
    }

    fn enter(&self, program: &Path, arguments: Vec<String>) -> (&'static Path, Vec<String>) {
        let init = self.init.as_raw_nonzero().to_string();
        let words =
            ["--target", &init, "--net", "--mount", "--pid", "--", &program.to_string_lossy()].map(str::to_owned);
        (Path::new("nsenter"), words.into_iter().chain(arguments).collect())
    }

    /// Runs a program there to its end, and gives what it printed.
    pub fn run(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let (nsenter, words) = self.enter(Path::new(program), arguments.iter().map(ToString::to_string).collect());
        let title = format!("node-{}: {program} {}", self.number, arguments.join(" "));
        let mut command = Command::new(nsenter);
        Ok(command::run(command.args(words).env("PATH", path()), "", title)?.ok()?.stdout)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // First, so that no connection of a process that ends is closed in good order.
        let _ = network::remove_cable(self.number);
    }
}
