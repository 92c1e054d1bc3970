//! Runs dkron's CLI commands, and sends Raft's `TimeoutNow` RPC to a node.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use super::node::Node;
use super::subject::Subject;

#[derive(Debug)]
pub struct CliOutput {
    pub code: Option<i32>,
    /// The command's standard output, without the line that dkron 3 prints when it has no configuration file.
    pub stdout: String,
    pub stderr: String,
}

/// Runs dkron with these arguments and environment variables, and waits for it to exit.
pub fn run_cli(subject: &Subject, args: &[&str], variables: &[(&str, &str)]) -> CliOutput {
    let mut command = subject.command();
    command.args(args).envs(variables.iter().copied()).process_group(0);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
    let group = Pid::from_raw(i32::try_from(child.id()).expect("a process id"));
    let output = child.wait_with_output().expect("the program ends");
    // Kill the whole process group, because a `dkron agent` that fails to start leaves its plugin processes running.
    let _ = killpg(group, Signal::SIGKILL);
    let text = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        text.lines().filter(|line| !line.contains("No valid config found")).map(|line| format!("{line}\n")).collect()
    };
    CliOutput { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
}

/// Runs `raft list-peers` against `node`. Returns the rows, split into the columns Node, ID, Address, State and Voter.
pub fn list_peers(subject: &Subject, node: &Node) -> Vec<Vec<String>> {
    let output = run_cli(subject, &["raft", "list-peers", "--rpc-addr", &node.rpc_address()], &[]);
    output.stdout.lines().skip(1).map(|line| line.split_whitespace().map(str::to_owned).collect()).collect()
}

/// Counts the servers in the Raft configuration of `node`.
pub fn voter_count(subject: &Subject, node: &Node) -> usize {
    list_peers(subject, node).len()
}

pub fn remove_peer(subject: &Subject, node: &Node, id: &str) -> CliOutput {
    run_cli(subject, &["raft", "remove-peer", "--rpc-addr", &node.rpc_address(), "--peer-id", id], &[])
}

/// Sends a `TimeoutNow` RPC, which makes `node` start an election. Returns the first bytes of the response.
///
/// # Errors
/// Fails if connecting, writing or reading fails.
pub fn timeout_now(node: &Node) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(node.rpc_address())?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(b"\x03\x83\xa4Addr\xa1x\xa2ID\xa1x\xafProtocolVersion\x03")?;
    let mut response = [0; 64];
    let length = stream.read(&mut response)?;
    Ok(response[..length].to_vec())
}
