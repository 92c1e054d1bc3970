//! Counts the runs on an agent, which dkron does not report. The server that has dispatched a run stays connected to the
//! agent's gRPC port for as long as the run lasts.

use std::fs;

/// The kernel's lists of the TCP sockets in this network namespace.
const SOCKET_TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];

/// The value in the state column of `/proc/net/tcp` for an established connection.
const ESTABLISHED: &str = "01";

pub fn count_connected(grpc_port: u16) -> usize {
    let tables = SOCKET_TABLES.iter().filter_map(|path| fs::read_to_string(path).ok()).collect::<String>();
    count_connections(&tables, grpc_port)
}

/// Counts the established connections to a local port. Each line of `table` has the form
/// `SLOT: LOCAL:PORT REMOTE:PORT STATE …`, with addresses, ports and state in hexadecimal.
fn count_connections(table: &str, port: u16) -> usize {
    let port_suffix = format!(":{port:04X}");
    let is_connection = |line: &&str| {
        let mut columns = line.split_whitespace().skip(1);
        let local_address = columns.next();
        let state = columns.nth(1);
        local_address.is_some_and(|address| address.ends_with(&port_suffix)) && state == Some(ESTABLISHED)
    };
    table.lines().filter(is_connection).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_established_connections_in_the_kernel_table() {
        let table = concat!(
            "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n",
            "   0: 0B004D0A:1AD4 00000000:0000 0A 00000000:00000000 00:00000000 00000000",
            "     0        0 1810596 1 0 100 0 0 10 0\n",
            "  23: 0B004D0A:1AD4 0B004D0A:D132 01 00000000:00000000 02:000AFB1A 00000000",
            "  1000        0 1810597 2 0 20 4 24 16 -1\n",
            "  24: 0000000000000000FFFF00000B004D0A:D132 0000000000000000FFFF00000B004D0A:1AD4 02 0:0 02:0 0",
            "     0        0 7 2 0\n",
        );
        assert_eq!([6868, 0xd132, 1].map(|port| count_connections(table, port)), [1, 0, 0]);
        assert_eq!(count_connections("1: nonsense\n\n2: 0:zz 0:0 01 0 0 0 0 0 0", 6868), 0);
    }

    #[test]
    fn counts_a_connection_to_the_grpc_port_as_a_job() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address");
        assert_eq!(count_connected(address.port()), 0);
        let _client = std::net::TcpStream::connect(address).expect("a connection");
        let _server = listener.accept().expect("the other end");
        assert_eq!(count_connected(address.port()), 1);
    }
}
