//! What an agent is busy with. Its dkron tells nobody, so it is seen from outside: the server that gave a job keeps its connection to
//! dkron's gRPC port for as long as the job runs, and a shell job is a process below dkron's plugins, whoever still listens for its
//! result.

use std::fs;

use rustix::process::Pid;

use super::process_tree;

/// The tables of the network namespace.
const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];

/// State of a connection that is used.
const ESTABLISHED: &str = "01";

/// Number of jobs that run on this dkron, whose gRPC listens at `port`; where both signs tell of one job it counts once.
pub fn running(dkron: Pid, port: u16) -> usize {
    let tables = TABLES.iter().filter_map(|table| fs::read_to_string(table).ok()).collect::<String>();
    given(&tables, port).max(process_tree::jobs_of(dkron))
}

/// Connections to a port, from a table: `SLOT: LOCAL:PORT REMOTE:PORT STATE …`, numbers in hexadecimal.
fn given(table: &str, port: u16) -> usize {
    let port = format!(":{port:04X}");
    let is_given = |line: &&str| {
        let mut words = line.split_whitespace().skip(1);
        words.next().is_some_and(|local| local.ends_with(&port)) && words.nth(1) == Some(ESTABLISHED)
    };
    table.lines().filter(is_given).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_read_as_the_kernel_lists_them() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
             0: 0B004D0A:1AD4 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1810596 1 0 100 0 0 10 0\n  \
             23: 0B004D0A:1AD4 0B004D0A:D132 01 00000000:00000000 02:000AFB1A 00000000  1000        0 1810597 2 0 20 4 24 16 -1\n  \
             24: 0000000000000000FFFF00000B004D0A:D132 0000000000000000FFFF00000B004D0A:1AD4 02 0:0 02:0 0     0        0 7 2 0\n";
        assert_eq!([6868, 0xd132, 1].map(|port| given(table, port)), [1, 0, 0]);
        assert_eq!(given("1: nonsense\n\n2: 0:zz 0:0 01 0 0 0 0 0 0", 6868), 0);
    }

    #[test]
    fn a_connection_to_the_port_is_a_job() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address");
        let own = rustix::process::getpid();
        assert_eq!(running(own, address.port()), 0);
        let _client = std::net::TcpStream::connect(address).expect("a connection");
        let _server = listener.accept().expect("the other end");
        assert_eq!(running(own, address.port()), 1);
    }
}
