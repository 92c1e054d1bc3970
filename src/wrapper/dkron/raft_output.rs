//! Parses the output of `dkron raft list-peers` and `dkron raft remove-peer`.

use crate::common::protocol::state::{Name, RaftServer};
use crate::wrapper::model::RequestResult;
use crate::wrapper::server::RaftConfiguration;

const TABLE_HEADER: [&str; 5] = ["Node", "ID", "Address", "State", "Voter"];

/// The error of `remove-peer` if the server had already been removed. It counts as success.
const ALREADY_REMOVED: &str = "was not found in the Raft configuration";

/// The error of `remove-peer` if the leader stepped down before it could confirm the removal.
const UNCONFIRMED: &str = "leadership lost while committing log";

struct Row {
    server: RaftServer,
    /// Whether the `list-peers` table shows this row's server as the leader.
    is_leader: bool,
}

/// Parses the result of `list-peers`. `exit_code` is 128 + n after signal n. A table without rows is an empty Raft
/// configuration.
///
/// # Errors
/// The command failed, or its output contains no valid table.
pub fn parse_list_peers(exit_code: u8, stdout: &str, stderr: &str) -> RequestResult<RaftConfiguration> {
    if exit_code != 0 {
        return Err(failure_message(exit_code, stderr));
    }
    // Skip everything before the header of the `list-peers` table, because dkron 3 also writes its log to stdout.
    let mut lines = stdout.lines().skip_while(|line| split_cells(line).ne(TABLE_HEADER));
    if lines.next().is_none() {
        return Err("`dkron raft list-peers` printed no table".into());
    }
    let mut configuration = RaftConfiguration::default();
    for line in lines.filter(|line| !line.trim().is_empty()) {
        let Some(Row { server, is_leader }) = parse_row(line) else {
            return Err(format!("`dkron raft list-peers` printed an invalid row: {line}").into());
        };
        if is_leader && configuration.leader.is_none() {
            configuration.leader = Some(server.id.clone());
        }
        configuration.servers.push(server);
    }
    Ok(configuration)
}

/// Parses the result of `remove-peer`. `exit_code` is 128 + n after signal n.
///
/// # Errors
/// The command failed, for a reason other than that the server was already gone. That the leader stepped down is only
/// an error with `must_be_committed`.
pub fn parse_remove_peer(exit_code: u8, stderr: &str, must_be_committed: bool) -> RequestResult<()> {
    let is_removed =
        exit_code == 0 || stderr.contains(ALREADY_REMOVED) || (!must_be_committed && stderr.contains(UNCONFIRMED));
    if is_removed { Ok(()) } else { Err(failure_message(exit_code, stderr)) }
}

/// Splits a line of the `list-peers` table at runs of two or more spaces. A node name may contain single spaces.
fn split_cells(line: &str) -> impl Iterator<Item = &str> {
    line.split("  ").map(str::trim).filter(|cell| !cell.is_empty())
}

fn parse_row(line: &str) -> Option<Row> {
    let cells: Vec<_> = split_cells(line).collect();
    let [_node, id, address, state, voter] = cells[..] else { return None };
    let voter = voter.parse().ok()?;
    // Accept a row of the `list-peers` table only if its address has a port, so that a stray log line is not mistaken
    // for a row.
    let (_, port) = address.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    Some(Row { server: RaftServer { id: id.into(), address: address.into(), voter }, is_leader: state == "leader" })
}

/// Returns the `Error:` line that dkron's command-line library (Cobra) printed, or else describes the exit code.
fn failure_message(exit_code: u8, stderr: &str) -> Name {
    match stderr.lines().find_map(|line| line.strip_prefix("Error: ")) {
        Some(message) => message.into(),
        None => format!("dkron exited with code {exit_code}").into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(id: &str, address: &str, voter: bool) -> RaftServer {
        RaftServer { id: id.into(), address: address.into(), voter }
    }

    #[test]
    fn parses_the_tables_of_dkron_3_and_4() {
        let table = "Node     ID       Address          State     Voter\n\
                     dkron-2  dkron-2  10.77.9.12:6868  leader    true\n\
                     dkron-0  dkron-0  10.77.9.10:6868  follower  true\n\
                     (unknown)  dkron-1  10.77.9.11:6868  follower  false\n";
        let servers = [
            server("dkron-2", "10.77.9.12:6868", true),
            server("dkron-0", "10.77.9.10:6868", true),
            server("dkron-1", "10.77.9.11:6868", false),
        ];
        let log = "time=\"2026-11-23T18:22:49Z\" level=info \
                   msg=\"No valid config found: Applying default values.\"\n";
        let expected = RaftConfiguration { servers: servers.into(), leader: Some("dkron-2".into()) };
        assert_eq!(parse_list_peers(0, table, "").as_ref(), Ok(&expected));
        assert_eq!(parse_list_peers(0, &format!("{log}{table}"), log), Ok(expected));
        let empty = parse_list_peers(0, "Node  ID  Address  State  Voter\n", "");
        assert_eq!(empty, Ok(RaftConfiguration::default()), "an empty configuration");
        let leaderless = parse_list_peers(0, &table.replace("leader  ", "follower"), "").expect("a table");
        assert_eq!(leaderless.leader, None);
        let name_with_space =
            "Node      ID        Address         State   Voter\nmy node  my node  [fd00::1]:6868  leader  true\n";
        let servers = vec![server("my node", "[fd00::1]:6868", true)];
        assert_eq!(
            parse_list_peers(0, name_with_space, ""),
            Ok(RaftConfiguration { servers, leader: Some("my node".into()) })
        );
    }

    #[test]
    fn a_missing_or_invalid_table_is_an_error() {
        let header = "Node  ID  Address  State  Voter\n";
        let invalid = [
            String::new(),
            "Node  ID  Address\n".into(),
            format!("{header}a  a  10.0.0.1:6868  leader\n"),
            format!("{header}a  a  10.0.0.1:6868  leader  yes\n"),
            format!("{header}a  a  10.0.0.1  leader  true\n"),
            format!("{header}a  a  10.0.0.1:6868  leader  true  more\n"),
            format!("{header}level=info\n"),
        ];
        for stdout in invalid {
            assert!(parse_list_peers(0, &stdout, "").is_err(), "{stdout}");
        }
        let error = "time=\"x\" level=error msg=\"grpc: error dialing.\"\n\
                     Error: context deadline exceeded\nUsage:\n  dkron raft\n";
        assert_eq!(parse_list_peers(1, header, error), Err("context deadline exceeded".into()));
        assert_eq!(parse_list_peers(137, header, ""), Err("dkron exited with code 137".into()));
    }

    #[test]
    fn removing_an_already_removed_server_succeeds() {
        let error =
            |message: &str| format!("level=error msg=x\nError: rpc error: code = Unknown desc = {message}\nUsage:\n");
        assert_eq!(parse_remove_peer(0, "level=info msg=\"Peer removed\"\n", true), Ok(()));
        assert_eq!(parse_remove_peer(1, &error("id \"a\" was not found in the Raft configuration"), true), Ok(()));
        assert_eq!(parse_remove_peer(1, &error("leadership lost while committing log"), false), Ok(()));
        assert!(parse_remove_peer(1, &error("leadership lost while committing log"), true).is_err());
        let failed = parse_remove_peer(1, &error("node is not the leader"), false).expect_err("a failure");
        assert_eq!(&*failed, "rpc error: code = Unknown desc = node is not the leader");
        assert_eq!(parse_remove_peer(137, "", false), Err("dkron exited with code 137".into()));
    }
}
