//! The messages between the shim and the wrapper, which are lines of JSON on a Unix socket.
//!
//! The socket exists only until dkron's first start, so no job can use it. It has an abstract address, which works for
//! any user and needs no writable directory. Other containers can connect to it too, so the shim must send a token.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::common::atomic_file::{self, WriteMode};
use crate::wrapper::command::EffectiveConfig;
use crate::wrapper::disk::permissions::describe_unwritable;
use crate::wrapper::process::dkron_start::Changes;
use crate::wrapper::sys::random;

/// Passes a [`ShimTask`], as JSON, through the start script to the shim.
pub const LAUNCH_ENV_VAR: &str = "DKRON_HA_LAUNCH";

/// Lists the pipes that the wrapper relays, so that the shim can tell whether the script has redirected dkron's log.
pub const PIPES_ENV_VAR: &str = "DKRON_HA_PIPES";

/// The file in the run directory that holds the changes of the first start, for a script that starts dkron again.
const CHANGES_FILE: &str = "first-start.json";

const MAX_MESSAGE_BYTES: u64 = 1 << 20;

/// How long the wrapper waits for the report of a shim that has connected.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Serialize, Deserialize)]
pub enum ShimTask {
    /// dkron's first start: report to the wrapper, and wait for its instruction.
    Report(Address),
    /// A later start, which the wrapper has decided on before it ran the script.
    Start(Instruction),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Address {
    socket: String,
    token: String,
    changes_file: PathBuf,
}

impl Address {
    /// Returns the changes that the wrapper made to the first dkron. A script's own retry loop must not lose them.
    pub fn repeat_instruction(&self) -> Option<Instruction> {
        let changes = serde_json::from_slice(&fs::read(&self.changes_file).ok()?).ok()?;
        Some(Instruction { changes, node_name: None, data_dir: None })
    }
}

/// How dkron is about to be executed.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub executable: Option<PathBuf>,
    pub config: EffectiveConfig,
    /// Describes the Raft files that dkron's user may not write.
    pub unwritable: Option<String>,
}

impl Report {
    /// For a dkron that will run as the same user as this process.
    pub fn new(executable: Option<PathBuf>, config: EffectiveConfig) -> Self {
        Self { executable, unwritable: config.data_dir.as_deref().and_then(describe_unwritable), config }
    }
}

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    token: String,
    report: T,
}

/// How the shim must start dkron.
#[derive(Debug, Serialize, Deserialize)]
pub struct Instruction {
    pub changes: Changes,
    /// The node name of the first start. The wrapper relies on it, so a script that picks a new one is overridden.
    pub node_name: Option<String>,
    /// The data directory of the first start, which is kept for the same reason.
    pub data_dir: Option<PathBuf>,
}

/// The wrapper's end of the socket.
#[derive(Debug)]
pub struct Listener {
    socket: UnixListener,
    address: Address,
}

impl Listener {
    pub fn bind(run_dir: &Path) -> io::Result<Self> {
        let changes_file = run_dir.join(CHANGES_FILE);
        _ = fs::remove_file(&changes_file);
        let address = Address { socket: format!("dkron-ha-{}", random::uuid()?), token: random::uuid()?, changes_file };
        let socket = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&address.socket)?)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, address })
    }

    pub fn task(&self) -> ShimTask {
        ShimTask::Report(self.address.clone())
    }

    /// Returns the shim, if one has connected. Does not wait for a connection.
    pub fn accept(&self) -> Option<(Report, WaitingShim)> {
        let (stream, _) = self.socket.accept().ok()?;
        stream.set_read_timeout(Some(REPORT_TIMEOUT)).ok()?;
        let Envelope { token, report } = receive(&mut BufReader::new(&stream)).ok()?;
        let is_accepted = token == self.address.token && send(&stream, &()).is_ok();
        is_accepted.then(|| (report, WaitingShim { stream, changes_file: self.address.changes_file.clone() }))
    }
}

/// A shim that waits for its instruction. It exits if this is dropped.
#[derive(Debug)]
pub struct WaitingShim {
    stream: UnixStream,
    changes_file: PathBuf,
}

impl WaitingShim {
    pub fn release(self, instruction: &Instruction) {
        let changes = serde_json::to_vec(&instruction.changes).unwrap_or_default();
        _ = atomic_file::write(&self.changes_file, &changes, WriteMode::Transient);
        // This fails if the shim was killed. The script then continues as it would after a crash of dkron.
        _ = send(&self.stream, instruction);
    }
}

/// The shim's end of the socket, after the wrapper has accepted its report.
pub struct AcceptedReport(BufReader<UnixStream>);

impl AcceptedReport {
    /// Sends the report. Fails if the wrapper has stopped listening, because it already supervises another dkron.
    pub fn send(address: &Address, report: &Report) -> io::Result<Self> {
        let stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(&address.socket)?)?;
        send(&stream, &Envelope { token: address.token.clone(), report })?;
        let mut reader = BufReader::new(stream);
        receive::<()>(&mut reader)?;
        Ok(Self(reader))
    }

    /// Blocks until the wrapper allows dkron to start. Fails if the wrapper exits first.
    pub fn wait_for_instruction(mut self) -> io::Result<Instruction> {
        receive(&mut self.0)
    }
}

fn send(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line)
}

fn receive<T: DeserializeOwned>(reader: &mut BufReader<impl io::Read>) -> io::Result<T> {
    let mut line = Vec::new();
    reader.take(MAX_MESSAGE_BYTES).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}
