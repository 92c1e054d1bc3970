//! Reads the Raft configuration with `dkron raft list-peers`.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::DKRON_RPC;

const TIMEOUT: Duration = Duration::from_secs(3);

/// One line of `dkron raft list-peers`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    pub id: String,
    pub address: String,
    pub voter: bool,
}

/// Asks the server at `address` for its Raft configuration, which may be empty.
pub fn list(program: &Path, address: impl Into<IpAddr>) -> Result<Vec<Server>> {
    list_at(program, SocketAddr::new(address.into(), DKRON_RPC))
}

/// Like [`list`], for a server with any RPC port.
pub fn list_at(program: &Path, address: SocketAddr) -> Result<Vec<Server>> {
    let mut child = Command::new(program)
        .args(["raft", "list-peers", "--rpc-addr", &address.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .context("starting dkron raft list-peers")?;
    let started = Instant::now();
    while child.try_wait().context("checking the status of list-peers")?.is_none() {
        if started.elapsed() > TIMEOUT {
            let _ = child.kill();
            let _ = child.wait();
            bail!("list-peers at {address} timed out");
        }
        thread::sleep(Duration::from_millis(5));
    }
    let output = child.wait_with_output().context("reading from list-peers")?;
    ensure!(output.status.success(), "list-peers at {address}: {}", output.status);
    parse(&String::from_utf8_lossy(&output.stdout))
}

/// Parses the columns Node, ID, Address, State and Voter. Rows are read from the right, because Node may contain a space.
pub fn parse(text: &str) -> Result<Vec<Server>> {
    let rows = text.lines().skip_while(|line| !line.starts_with("Node")).skip(1).filter(|line| !line.trim().is_empty());
    let mut servers: Vec<Server> = rows.map(row).collect::<Result<_>>()?;
    servers.sort();
    Ok(servers)
}

fn row(line: &str) -> Result<Server> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [.., id, address, _, voter] = words.as_slice() else { bail!("list-peers: {line:?}") };
    Ok(Server { id: (*id).to_owned(), address: (*address).to_owned(), voter: *voter == "true" })
}
