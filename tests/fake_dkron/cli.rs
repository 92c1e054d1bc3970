//! Implements the fake dkron's subcommands `version`, `leave` and `raft`, and reports command-line errors as dkron
//! does.

use std::process::ExitCode;

use serde::de::DeserializeOwned;

use super::address;
use super::flags::{self, Flag, FlagKind, ParsedArgs};
use super::log;
use super::rpc::{self, GrpcError, RaftPeer, Request};
use super::settings::Settings;
use super::version::MajorVersion;

const RPC_ADDR_FLAG: Flag = Flag::new("rpc-addr", FlagKind::Text, "");
const PEER_ID_FLAG: Flag = Flag::new("peer-id", FlagKind::Text, "");
const CONFIG_FLAG: Flag = Flag::new("config", FlagKind::Text, "");

/// Imitates dkron 3, which loads its configuration for every subcommand. It reports a missing file on stdout, and exits
/// if a value is invalid.
fn load_config_if_v3(args: ParsedArgs) {
    if MajorVersion::from_environment() == MajorVersion::V4 {
        return;
    }
    match Settings::load(args) {
        Ok(settings) => settings.log_config_file_error(),
        Err(error) => exit_with_config_error(&error),
    }
}

/// Exits the way dkron 3 does when its configuration is invalid.
pub fn exit_with_config_error(error: &str) -> ! {
    eprintln!("{}", log::format_line("fatal", "config: Error unmarshalling config", &[("error", error)]));
    std::process::exit(1)
}

/// Runs `dkron version`.
pub fn run_version(args: &[String]) -> ExitCode {
    match flags::parse(args, &[CONFIG_FLAG]) {
        Ok(parsed) => load_config_if_v3(parsed),
        Err(error) => return report_failure(&error, "dkron version [flags]"),
    }
    println!("Name: Dkron\nVersion: {}\nCodename: Devel", MajorVersion::from_environment().full_version());
    println!("Agent Protocol: 5 (Understands back to: 2)");
    ExitCode::SUCCESS
}

/// Runs `dkron leave`.
pub fn run_leave(args: &[String]) -> ExitCode {
    let usage = "dkron leave [flags]";
    let parsed = match flags::parse(args, &[RPC_ADDR_FLAG, CONFIG_FLAG]) {
        Ok(parsed) => parsed,
        Err(error) => return report_failure(&error, usage),
    };
    let rpc_addr = parsed.value("rpc-addr").map(str::to_owned);
    load_config_if_v3(parsed);
    match target_address(rpc_addr.as_deref()).and_then(|address| call::<()>("Leave", &address, &Request::Leave)) {
        Ok(()) => {
            if MajorVersion::from_environment() == MajorVersion::V4 {
                eprintln!("{}", log::format_line("info", "Left the cluster successfully", &[]));
            }
            ExitCode::SUCCESS
        }
        Err(error) => report_failure(&error, usage),
    }
}

/// Runs `dkron raft list-peers` or `dkron raft remove-peer`.
pub fn run_raft(args: &[String]) -> ExitCode {
    let parsed = match flags::parse(args, &[RPC_ADDR_FLAG, PEER_ID_FLAG, CONFIG_FLAG]) {
        Ok(parsed) => parsed,
        Err(error) => return report_failure(&error, "dkron raft [command]"),
    };
    let subcommand = parsed.positional.first().cloned().unwrap_or_default();
    if !["list-peers", "remove-peer"].contains(&subcommand.as_str()) {
        println!("Command to perform some raft operations\n\nUsage:\n  dkron raft [command]");
        return ExitCode::SUCCESS;
    }
    let usage = format!("dkron raft {subcommand} [flags]");
    let rpc_addr = parsed.value("rpc-addr").map(str::to_owned);
    let peer_id = parsed.value("peer-id").unwrap_or_default().to_owned();
    load_config_if_v3(parsed);
    let address = match target_address(rpc_addr.as_deref()) {
        Ok(address) => address,
        Err(error) => return report_failure(&error, &usage),
    };
    let result = if subcommand == "list-peers" {
        call::<Vec<RaftPeer>>("RaftGetConfiguration", &address, &Request::GetRaftConfiguration)
            .map(|peers| print_peers(&peers))
    } else {
        call::<()>("RaftRemovePeerByID", &address, &Request::RemovePeer(peer_id)).map(|()| print_peer_removed())
    };
    result.map_or_else(|error| report_failure(&error, &usage), |()| ExitCode::SUCCESS)
}

fn print_peer_removed() {
    match MajorVersion::from_environment() {
        MajorVersion::V3 => println!("Peer removed"),
        MajorVersion::V4 => eprintln!("{}", log::format_line("info", "Peer removed", &[])),
    }
}

/// The address of the node to call: the value of `--rpc-addr`, or dkron's default.
fn target_address(rpc_addr: Option<&str>) -> Result<String, String> {
    address::expand_template(rpc_addr.unwrap_or("{{ GetPrivateIP }}:6868"))
}

/// Sends an RPC request to the dkron node at `address`, and logs a failure as dkron does. `method` is the gRPC method
/// name for that log line.
fn call<T: DeserializeOwned>(method: &str, address: &str, request: &Request) -> Result<T, String> {
    rpc::call_grpc(address, request).map_err(|error| {
        let message = if matches!(error, GrpcError::Dial(_)) {
            "grpc: error dialing."
        } else {
            "grpc: Error calling gRPC method"
        };
        let error = error.to_string();
        let fields = [("error", error.as_str()), ("method", method), ("server_addr", address)];
        eprintln!("{}", log::format_line("error", message, &fields));
        error
    })
}

/// Prints the table of `dkron raft list-peers`, with two spaces between columns.
fn print_peers(peers: &[RaftPeer]) {
    let mut rows = vec![["Node", "ID", "Address", "State", "Voter"]];
    for peer in peers {
        let state = if peer.is_leader { "leader" } else { "follower" };
        rows.push([&peer.node, &peer.id, &peer.address, state, "true"]);
    }
    for row in &rows {
        let pad_cell = |(column, cell): (usize, &&str)| {
            let width = rows.iter().map(|row| row[column].len()).max().unwrap_or(0) + 2;
            format!("{cell:width$}")
        };
        let line: String = row.iter().enumerate().map(pad_cell).collect();
        println!("{}", line.trim_end());
    }
}

/// Prints an error as dkron does: on stderr with the usage, and again on stdout.
pub fn report_failure(error: &str, usage: &str) -> ExitCode {
    eprintln!("Error: {error}\nUsage:\n  {usage}\n");
    println!("{error}");
    ExitCode::FAILURE
}
