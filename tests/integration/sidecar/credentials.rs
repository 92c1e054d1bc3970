//! What the sidecar does when Dkron Pro rejects its credentials, or the login that the wrapper offers.

use std::net::Ipv4Addr;
use std::time::Duration;

use test_support::mock_server::respond;
use test_support::wait::asynchronous::wait_until;
use tokio::time::sleep;

use crate::fake_kubernetes::server_pod;
use crate::neighbour::{Neighbour, leader};
use crate::net::free_port;
use crate::pro_server::{LOGIN, LOGIN_HEADER, PASSWORD, ProSidecar, start_pro};

const WRONG_LOGIN: [(&str, &str); 1] = [(LOGIN_HEADER, "ops%3Awrong")];

async fn start(sidecar_password: Option<&str>) -> (Neighbour, ProSidecar) {
    let port = free_port();
    let dkron = start_pro(Ipv4Addr::LOCALHOST, port, PASSWORD, leader()).await;
    (dkron, ProSidecar::start(port, sidecar_password, vec![server_pod("dkron-0", "127.0.0.1", false)]).await)
}

async fn assert_wrong_login_changes_nothing(dkron: &Neighbour, sidecar: &ProSidecar) {
    assert_eq!(sidecar.ask("GET /v1/members", &WRONG_LOGIN).await.status, 200);
    // An ACL can forbid one request to valid credentials. The sidecar then tries the login, and dkron answers 401.
    dkron.set_behaviour(respond(403, "forbidden"));
    assert_eq!(sidecar.ask("GET /v1/busy", &WRONG_LOGIN).await.status, 401);
    dkron.set_behaviour(leader());
    assert_eq!(sidecar.ask("GET /v1/members", &[]).await.status, 200, "the sidecar has lost its credentials");
    wait_until("the leader label", || sidecar.kubernetes.is_labelled_leader("dkron-0")).await;
}

#[tokio::test]
async fn a_wrong_login_does_not_replace_the_configured_password() {
    let (dkron, sidecar) = start(Some(PASSWORD)).await;
    assert_wrong_login_changes_nothing(&dkron, &sidecar).await;
    sidecar.stop().await;
}

#[tokio::test]
async fn a_wrong_login_does_not_replace_an_accepted_login() {
    let (dkron, sidecar) = start(None).await;
    assert_eq!(sidecar.ask("GET /v1/members", &[]).await.status, 401);
    assert_eq!(sidecar.ask("GET /v1/members", &[(LOGIN_HEADER, LOGIN)]).await.status, 200);
    assert_wrong_login_changes_nothing(&dkron, &sidecar).await;
    sidecar.stop().await;
}

#[tokio::test]
async fn reports_lasting_rejections_in_one_event() {
    let (_dkron, sidecar) = start(Some("outdated password")).await;
    let rejections = || sidecar.kubernetes.events_with_reason("CredentialsRejected");
    wait_until("the Event", || !rejections().is_empty()).await;
    // This is ten times as long as it takes to decide on a report.
    sleep(Duration::from_secs(1)).await;

    let events = rejections();
    let [event] = &*events else { panic!("expected one Event: {events:?}") };
    assert!(event["series"].is_null(), "{event}");
    assert_eq!(event["type"], "Warning");
    assert_eq!(event["regarding"]["name"], "dkron-0");
    let note = event["note"].as_str().expect("the Event's note");
    assert!(note.starts_with("DKHA-310: ") && note.contains("401") && !note.contains("outdated password"), "{note}");
    assert!(!sidecar.kubernetes.is_labelled_leader("dkron-0"));
    sidecar.stop().await;
}
