//! The messages between the shim and the wrapper, which are lines of JSON on a Unix socket.
//!
//! The socket has an abstract address, which works for any user and needs no writable directory. Jobs and other
//! containers can connect to it too, so the shim must send a token. Only the first report is used for dkron's settings.
//!
//! 1. The shim sends its *report*, a [`DkronLaunch`], with [`AcceptedLaunch::send`].
//! 2. The wrapper's [`listen`] acknowledges it, and passes a [`WaitingShim`] to the main loop.
//! 3. Once dkron may start, [`WaitingShim::release`] sends the [`Instruction`].

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Pid, getpid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::wrapper::disk::permissions::describe_unwritable;
use crate::wrapper::output::relay::pipe_id;
use crate::wrapper::process::dkron_start::Changes;
use crate::wrapper::settings::command::EffectiveConfig;
use crate::wrapper::sys::{random, threads};

/// Lists the pipes that the wrapper relays, so that the shim can tell whether the script has redirected dkron's log.
pub const PIPES_ENV_VAR: &str = "DKRON_HA_PIPES";

const MAX_MESSAGE_BYTES: u64 = 1 << 20;

/// How long the wrapper waits for the report of a shim that has connected.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// How the shim reaches the wrapper. It is passed through the start script in an environment variable.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Address {
    socket: String,
    token: String,
}

/// How dkron is about to be executed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DkronLaunch {
    pub executable: Option<PathBuf>,
    pub config: EffectiveConfig,
    /// Describes the Raft files that dkron's user may not write.
    pub unwritable: Option<String>,
    /// The [ID](pipe_id) of dkron's standard error, to which it logs.
    pub log: Option<String>,
}

impl DkronLaunch {
    /// For a dkron that will run as the same user as this process.
    pub fn new(executable: Option<PathBuf>, config: EffectiveConfig) -> Self {
        Self {
            executable,
            unwritable: config.data_dir.as_deref().and_then(describe_unwritable),
            config,
            log: pipe_id(io::stderr()),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    token: String,
    pid: i32,
    report: T,
}

/// How the shim must start dkron.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Instruction {
    pub changes: Changes,
    /// The node name of the first start. The wrapper relies on it, so a script that picks a new one is overridden.
    pub node_name: Option<String>,
    /// The data directory of the first start, which is kept for the same reason.
    pub data_dir: Option<PathBuf>,
}

impl Instruction {
    /// For a dkron that the wrapper does not manage.
    pub const UNCHANGED: Self = Self { changes: Changes::None, node_name: None, data_dir: None };
}

/// Opens the wrapper's end of the socket, and spawns a thread that calls `on_shim` for each shim that reports.
pub fn listen(on_shim: impl Fn(WaitingShim) + Send + 'static) -> io::Result<Address> {
    let address = Address { socket: format!("dkron-ha-{}", random::uuid()?), token: random::uuid()? };
    let socket = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&address.socket)?)?;
    let expected = address.token.clone();
    let serve = move || socket.incoming().filter_map(|stream| accept_report(stream, &expected)).for_each(on_shim);
    threads::spawn_detached("shim", Box::new(serve))?;
    Ok(address)
}

/// Reads the report on a new connection, and acknowledges it. Returns `None` if the client is not a shim.
fn accept_report(stream: io::Result<UnixStream>, expected_token: &str) -> Option<WaitingShim> {
    let Ok(stream) = stream else {
        // Do not spin while the wrapper is out of file descriptors.
        std::thread::sleep(REPORT_TIMEOUT);
        return None;
    };
    stream.set_read_timeout(Some(REPORT_TIMEOUT)).ok()?;
    let Envelope { token, pid, report } = receive(&mut BufReader::new(&stream)).ok()?;
    let pid = Pid::from_raw(pid.max(0))?;
    if token != expected_token {
        return None;
    }
    send(&stream, &()).ok()?;
    Some(WaitingShim { stream, pid, report })
}

/// A shim that waits for its instruction. It exits if this is dropped.
#[derive(Debug)]
pub struct WaitingShim {
    stream: UnixStream,
    /// dkron will have the same PID.
    pub pid: Pid,
    pub report: Box<DkronLaunch>,
}

impl WaitingShim {
    pub fn release(self, instruction: &Instruction) {
        // This fails if the shim was killed. The script then continues as it would after a crash of dkron.
        _ = send(&self.stream, instruction);
    }
}

/// The shim's end of the socket, after the wrapper has accepted its report.
pub struct AcceptedLaunch(BufReader<UnixStream>);

impl AcceptedLaunch {
    pub fn send(address: &Address, report: &DkronLaunch) -> io::Result<Self> {
        let stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(&address.socket)?)?;
        send(&stream, &Envelope { token: address.token.clone(), pid: getpid().as_raw_pid(), report })?;
        let mut reader = BufReader::new(stream);
        receive::<()>(&mut reader)?;
        Ok(Self(reader))
    }

    /// Blocks until the wrapper allows dkron to start. Fails if the container stops first.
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
