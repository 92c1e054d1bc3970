//! A fake Dkron Pro. It runs another dkron, real or fake, behind a [proxy](crate::pro_proxy) that imitates Pro's
//! HTTP API, and accepts Pro's `--username` and `--password` flags.

use std::env::current_exe;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread::{sleep, spawn};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::pro_proxy::ProProxy;

/// The path, in the container image of the fake Dkron Pro, of the dkron executable that runs behind the proxy.
const INNER_DKRON: &str = "/usr/lib/dkron/dkron";

/// The first argument of the child process that runs the proxy.
const PROXY_SUBCOMMAND: &str = "pro-proxy";

/// The port on which the proxy accepts clients.
const PROXY_PORT: u16 = 8080;

/// The loopback port on which the dkron behind the proxy serves its API.
const INNER_PORT: u16 = 18080;

/// Whether this program should act as Dkron Pro. It does so if there is a dkron at `INNER_DKRON` to run behind the
/// proxy, and that dkron is not this program itself.
pub fn is_installed() -> bool {
    Path::new(INNER_DKRON).exists() && current_exe().is_ok_and(|this_program| this_program != Path::new(INNER_DKRON))
}

#[allow(clippy::zombie_processes, reason = "this process execs dkron, and the proxy exits when dkron does")]
pub fn main(mut args: Vec<String>) -> ExitCode {
    if let [first, username, password] = &args[..]
        && first == PROXY_SUBCOMMAND
    {
        return serve(username, password);
    }
    if args.first().is_some_and(|arg| arg == "agent") {
        let [username, password] = ["--username=", "--password="].map(|flag| take_flag(&mut args, flag));
        args.push(format!("--http-addr=127.0.0.1:{INNER_PORT}"));
        let this_program = current_exe().expect("the path of this program");
        // Start the proxy as a child process. In the fake Pro image, this executable is named `dkron`, so the child
        // also enters this function, with `PROXY_SUBCOMMAND` as its first argument.
        Command::new(this_program).args([PROXY_SUBCOMMAND, &username, &password]).spawn().expect("the proxy starts");
    }
    // Dkron Pro always uses TLS on its Raft port. `DKRON_STANDIN_RAFT_TLS` makes the fake dkron imitate that. A real
    // dkron ignores the variable.
    eprintln!("{}", Command::new(INNER_DKRON).args(args).env("DKRON_STANDIN_RAFT_TLS", "1").exec());
    ExitCode::FAILURE
}

/// Removes a Pro-only flag from the arguments, and returns its value.
fn take_flag(args: &mut Vec<String>, flag: &str) -> String {
    let index = args.iter().position(|arg| arg.starts_with(flag)).expect(flag);
    args.remove(index)[flag.len()..].to_owned()
}

/// Runs the proxy until its parent process, dkron, exits.
fn serve(username: &str, password: &str) -> ExitCode {
    let dkron = parent_id();
    spawn(move || {
        while parent_id() == dkron {
            sleep(Duration::from_millis(50));
        }
        std::process::exit(0);
    });
    let proxy = ProProxy::new(true, username, password, SocketAddr::from((Ipv4Addr::LOCALHOST, INNER_PORT)));
    Runtime::new().expect("a runtime").block_on(async {
        // Retry binding the proxy's port until it is free. After a restart, the previous proxy holds the port until it
        // notices that its dkron has exited.
        loop {
            if let Ok(listener) = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PROXY_PORT)).await {
                return proxy.serve(listener).await;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    ExitCode::SUCCESS
}
