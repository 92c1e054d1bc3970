//! Tests that the server survives running out of file descriptors.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

use crate::support::child::ChildTest;
use crate::support::client::{Client, tls_config};
use crate::support::server::TestServer;
use crate::support::wait_for;

const MAX_OPEN_FILES: u64 = 64;
/// The environment variable with the path to which the server in the child process writes its CA certificate.
const CA_FILE_VARIABLE: &str = "DKRON_HA_TEST_BUNDLE";

#[tokio::test]
#[ignore = "runs as a child process of the other test in this module"]
async fn serve_with_few_file_descriptors() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: Some(MAX_OPEN_FILES), maximum }).unwrap();
    let server = TestServer::start().await;
    std::fs::write(std::env::var(CA_FILE_VARIABLE).unwrap(), &server.ca_bundle).unwrap();
    println!("\naddress {}", server.address);
    wait_for("the parent to kill this process", server.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn recovers_after_running_out_of_file_descriptors() {
    let dir = tempfile::tempdir().unwrap();
    let ca_file = dir.path().join("bundle");
    let environment = [(CA_FILE_VARIABLE, ca_file.to_str().unwrap())];
    let mut child = ChildTest::start("file_descriptors::serve_with_few_file_descriptors", &environment);
    let address: SocketAddr = child.read_line_after("address ").unwrap().parse().unwrap();
    let ca_bundle = std::fs::read_to_string(ca_file).unwrap();

    let connections: Vec<_> = (0..2 * MAX_OPEN_FILES).map(|_| TcpStream::connect(address).unwrap()).collect();
    std::thread::sleep(Duration::from_millis(300));
    assert!(child.exit_status().is_none());
    drop(connections);
    let mut client = wait_for("a connection", Client::connect(address, tls_config(&ca_bundle))).await;
    assert_eq!(client.mutate("a").await.status, 200);
    child.send_signal(Signal::KILL);
}
