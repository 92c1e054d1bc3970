//! When the sidecar writes a backup, and what that backup contains.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::dkron::direct::DkronApi;
use dkron_ha::job_backup::restore;
use serde_json::json;

use super::fixture::Fixture;
use crate::fake_dkron::{FakeDkron, Scheduler, make_jobs, serve};
use crate::net::get;

/// Returns a new leader of the fixture's first cluster.
fn new_leader(job_count: usize, scheduler: Scheduler) -> FakeDkron {
    FakeDkron { scheduler, ..FakeDkron::with_jobs("first", make_jobs(job_count, "billing")) }
}

#[tokio::test]
async fn job_runs_do_not_trigger_a_backup() {
    let fixture = Fixture::with_backup().await;
    let data_before = fixture.secret_data();
    for job in fixture.dkron().api.jobs.values_mut() {
        job.other_fields.insert("success_count".into(), json!(1));
    }
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.secret_data(), data_before);
}

#[tokio::test]
async fn writes_nothing_while_a_new_leader_replays_its_log() {
    let fixture = Fixture::with_backup().await;
    let data_before = fixture.secret_data();
    fixture.replace_dkron(new_leader(5, Scheduler::Stopped)).await;
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.secret_data(), data_before);

    *fixture.dkron() = new_leader(21, Scheduler::Started);
    fixture.wait_for_backup(21).await;
    assert_eq!(fixture.backup_job_count("previous"), Some(20));
    assert_eq!(fixture.backup_job_count("kept"), None);
}

#[tokio::test]
async fn backs_up_a_dkron_that_does_not_report_its_scheduler() {
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(new_leader(21, Scheduler::Unknown)).await;
    fixture.wait_for_backup(21).await;
}

#[tokio::test]
async fn jobs_that_vanish_across_a_leader_change_are_kept_through_later_edits() {
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(new_leader(18, Scheduler::Started)).await;
    fixture.wait_for_event("JobsVanished", "DKHA-408").await;
    fixture.wait_for_event("JobsVanished", "job-0018, job-0019").await;

    // These deletions push the vanished jobs out of `previous`. One leader sees them, so they add nothing to `kept`.
    for remaining in [17, 16] {
        fixture.dkron().api.jobs.pop_first();
        fixture.wait_for_backup(remaining).await;
    }
    assert_eq!(fixture.backup_job_names("kept").expect("the kept jobs"), ["job-0018", "job-0019"]);
    assert_eq!(fixture.dkron().created_count, 0);
}

#[tokio::test]
async fn keeps_the_last_complete_backup_when_the_secret_is_full() {
    let fixture = Fixture::with_backup().await;
    // Fill nearly all of the backup Secret's 1 MiB with the backup of another dkron cluster, so that a larger job list
    // no longer fits.
    let other_backup = STANDARD.encode(vec![0; (1 << 20) - 1000]);
    fixture.kubernetes.state().backup_secret.as_mut().expect("the backup Secret")["data"]["other_latest.json.gz"] =
        other_backup.into();
    // Grow the jobs rather than their number, because the sidecar polls a long list less often.
    let incompressible: String = std::iter::repeat_with(fastrand::alphanumeric).take(4000).collect();
    fixture.dkron().api.jobs = make_jobs(21, &incompressible);
    fixture.wait_for_event("JobsNotCopied", "DKHA-403").await;
    assert_eq!(fixture.backup_job_count("latest"), Some(20));
    let metrics = get(fixture.sidecar.port, "/metrics").await.body;
    assert!(metrics.contains("dkron_ha_label_jobs_copy_problem{code=\"DKHA-403\"} 1"), "{metrics}");
}

#[tokio::test]
async fn reads_all_of_a_long_list_and_of_a_list_with_large_jobs() {
    for jobs in [make_jobs(2500, ""), make_jobs(25, &"x".repeat(100_000))] {
        let names = jobs.keys().cloned().collect();
        let (_, port) = serve(FakeDkron::with_jobs("first", jobs)).await;
        assert_eq!(
            restore::read_jobs(&DkronApi::plain_http(port), usize::MAX).await.expect("the job list").names,
            names
        );
    }
}

#[tokio::test]
async fn backs_up_jobs_that_lack_a_field_which_the_audit_needs() {
    let fixture = Fixture::with_backup().await;
    fixture.dkron().renamed_field = Some("concurrency");
    fixture.dkron().api.jobs.pop_last();
    fixture.wait_for_backup(19).await;
}

#[tokio::test]
async fn vanished_jobs_are_in_the_status_until_they_exist_again() {
    let fixture = Fixture::with_backup().await;
    fixture.replace_dkron(FakeDkron::with_jobs("first", make_jobs(18, "billing"))).await;
    fixture.wait_for_status(|status| status.recent_losses.iter().any(|loss| loss.detail.starts_with("job-0018"))).await;
    fixture.dkron().api.jobs = make_jobs(20, "billing");
    fixture.wait_for_status(|status| status.count == Some(20) && status.recent_losses.is_empty()).await;
}
