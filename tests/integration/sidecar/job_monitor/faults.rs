//! A fault of the sidecar's own work is a finding for as long as it lasts.

use std::time::{Duration, Instant};

use serde_json::json;
use test_support::wait::asynchronous::{DEFAULT_POLL_INTERVAL, DEFAULT_TIMEOUT, poll_until, wait_until};

use super::{Fixture, SEVERAL_POLLS, hours_ago};
use crate::fake_dkron::{Scheduler, parse_jobs};
use crate::net::get;

impl Fixture {
    /// Waits until the metrics have, or no longer have, an error with this code.
    async fn wait_for_error(&self, code: &str, is_expected: bool) {
        let series = format!("dkron_ha_label_findings{{code=\"{code}\",severity=\"error\"}}");
        let is_met = async || get(self.sidecar.port, "/metrics").await.body.contains(&series) == is_expected;
        let is_met = poll_until(2 * DEFAULT_TIMEOUT, Duration::from_millis(50), is_met).await;
        assert!(is_met, "{series} should be present: {is_expected}; {:?}", self.status().await);
    }

    async fn wait_for_cause(&self, cause: &str) {
        self.wait_for_status(|status| format!("{status:?}").contains(cause)).await;
    }
}

#[tokio::test]
async fn a_forbidden_lease_or_config_map_is_an_error_until_it_is_allowed() {
    for resource in ["leases", "configmaps"] {
        let fixture = Fixture::after_an_outage().await;
        fixture.ask_for_catch_up();
        fixture.kubernetes.state().forbidden_resource = Some(resource);
        fixture.dkron().scheduler = Scheduler::Started;
        fixture.wait_for_cause(&format!("{resource} is forbidden")).await;
        fixture.wait_for_error("DKHA-605", true).await;

        fixture.kubernetes.state().forbidden_resource = None;
        fixture.wait_for_error("DKHA-605", false).await;
        wait_until("the catch-up", || fixture.dkron().started == ["bill"]).await;
    }
}

#[tokio::test]
async fn the_error_of_the_job_list_stays_while_an_unfinished_execution_is_checked() {
    let fixture = Fixture::with_lost_result().await;
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| !status.blocked.is_empty()).await;
    fixture.dkron().is_job_list_failing = true;
    fixture.wait_for_cause("502 Bad Gateway").await;
    let since = Instant::now();
    while since.elapsed() < SEVERAL_POLLS {
        // On a busy machine, the sidecar may start a new term, which has no blocked job yet.
        let status = fixture.status().await;
        assert!(status.blocked_error.is_some() || status.blocked.is_empty(), "{status:?}");
    }
    fixture.dkron().is_job_list_failing = false;
    fixture.wait_for_status(|status| status.count.is_some() && status.blocked_error.is_none()).await;
}

#[tokio::test]
async fn a_renamed_field_is_an_error_and_repeats_no_run() {
    for field in ["node_name", "group", "finished_at", "disabled", "dependent_jobs", "last_success", "Status"] {
        let fixture = Fixture::after_an_outage().await;
        fixture.ask_for_catch_up();
        let at = hours_ago(1);
        fixture.dkron().executions = json!([{
            "job_name": "bill", "node_name": "dkron-0", "group": at.as_microsecond() * 1000, "started_at": at, "finished_at": at,
        }]);
        fixture.dkron().renamed_field = Some(field);
        fixture.dkron().scheduler = Scheduler::Started;
        fixture.wait_for_cause(&format!("has no field {field}")).await;
        fixture.wait_for_error("DKHA-621", true).await;

        fixture.dkron().renamed_field = None;
        fixture.wait_for_error("DKHA-621", false).await;
        fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.checked_until > at)).await;
        assert!(fixture.dkron().started.is_empty() && fixture.report().misses.is_empty(), "{field}");
    }
}

#[tokio::test]
async fn a_run_that_no_node_has_accepted_needs_no_node_name() {
    let fixture = Fixture::after_an_outage().await;
    fixture.ask_for_catch_up();
    let at = hours_ago(4);
    fixture.dkron().executions = json!([{"job_name": "bill", "group": at.as_microsecond() * 1000, "finished_at": at}]);
    fixture.dkron().scheduler = Scheduler::Started;
    wait_until("the catch-up", || fixture.dkron().started == ["bill"]).await;
}

#[tokio::test]
async fn a_leader_that_may_neither_read_nor_label_its_pod_reports_that() {
    let fixture = Fixture::after_an_outage().await;
    // The sidecar runs on this thread, so it has not made a request yet.
    fixture.kubernetes.state().forbidden_resource = Some("pods");
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_cause("cannot set the leader label of dkron-0: pods is forbidden").await;
    fixture.wait_for_error("DKHA-622", true).await;
    fixture.kubernetes.state().forbidden_resource = None;
    fixture.wait_for_error("DKHA-622", false).await;
}

#[tokio::test]
async fn neither_a_failing_route_nor_an_absurd_job_stops_the_catch_up_of_the_others() {
    let fixture = Fixture::after_an_outage().await;
    let (schedule, metadata) = (format!("@at {:.0}", hours_ago(1)), json!({"dkron-ha.io/catch-up": "2h"}));
    let job = |name: &str| json!({"name": name, "schedule": schedule, "metadata": metadata});
    let (mut forbid, mut huge) = (job("forbid"), job("a-huge"));
    (forbid["concurrency"], huge["owner"]) = ("forbid".into(), "x".repeat(9 << 20).into());
    fixture.dkron().api.jobs = parse_jobs([job("a-broken"), huge, job(&"a".repeat(70_000)), job("bill"), forbid]);
    fixture.dkron().failing_paths = vec!["/v1/busy", "/v1/jobs/a-broken/executions"];
    fixture.dkron().scheduler = Scheduler::Started;
    // An unoptimised sidecar needs seconds for each listing of the huge job.
    let has_started = async || fixture.dkron().started == ["bill"];
    assert!(poll_until(4 * DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, has_started).await, "there was no catch-up");
    fixture.wait_for_cause("was left out").await;

    fixture.dkron().api.jobs.remove("a-huge");
    fixture.wait_for_cause("has a name of over 1000 bytes").await;
    assert_eq!(fixture.dkron().started, ["bill"]);
    fixture.dkron().failing_paths.clear();
    wait_until("the other catch-ups", || fixture.dkron().started.len() == 3).await;
}
