//! Loses all servers while agents are running `forbid` jobs. The restored jobs must wait for those runs.

use std::thread;

use anyhow::Result;
use serde_json::json;
use test_support::pod_client::jobs::EACH_SECOND;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::audit::start_far_agent;
use crate::scenarios::job_runs::AGENTS_MANIFEST;
use crate::scenarios::seconds;
use crate::servers::Servers;

use super::definitions::custom_job;
use super::fixture::BackedUpCluster;
use super::withdrawn::with_one_and_three_servers;

/// Records its start, and runs until the test creates a file.
const COMMAND: &str = "echo >>/tmp/starts; until [ -e /tmp/end ]; do sleep 0.2; done";

fn run_on_agent(home: &Servers<'_>, script: &str) -> Result<String> {
    Ok(home.run_kubectl(&["exec", "deployment/dkron-agent", "--", "sh", "-c", script])?.stdout)
}

fn count_starts(home: &Servers<'_>) -> Result<usize> {
    Ok(run_on_agent(home, "touch /tmp/starts; cat /tmp/starts")?.len())
}

fn wait_for_starts(home: &Servers<'_>, count: usize) -> Result<()> {
    wait_until(&format!("{count} starts in {}", home.namespace), seconds(180), || {
        thread::sleep(seconds(1));
        Ok((count_starts(home).unwrap_or(0) >= count).then_some(()))
    })
}

/// One agent is in the servers' namespace, and one in another.
pub fn a_restored_forbid_job_waits_for_its_run(cluster: &Cluster) -> Result<()> {
    with_one_and_three_servers(&ledger::manifest_without_volumes()?, |manifest, count| {
        let manifest = format!("{manifest}\n---\n{}", AGENTS_MANIFEST.replace("replicas: 2", "replicas: 1"));
        let mut fixture = BackedUpCluster::with_jobs(cluster, &manifest, [custom_job("idle", &json!({}))])?;
        let far = start_far_agent(&fixture.servers)?;
        let job = |worker: &str| {
            let tags = json!({"server": null, "worker": format!("{worker}:1")});
            let config = json!({"command": COMMAND});
            custom_job(
                worker,
                &json!({"schedule": EACH_SECOND, "concurrency": "forbid", "tags": tags, "executor_config": config}),
            )
        };
        fixture.write_jobs(["cron", "app"].map(job))?;
        let homes = [&fixture.servers, &far];
        homes.iter().try_for_each(|home| wait_for_starts(home, 1))?;
        let report = r"kubectl get configmap dkron-ha-missed-runs -o jsonpath='{.binaryData.dkron\.v2\.json\.gz}' | base64 -d | gunzip";
        let far_agent = far.list_agents()?.remove(0).name;
        wait_until("the audit to record the agent in the other namespace", seconds(120), || {
            thread::sleep(seconds(1));
            Ok(fixture.servers.run_shell(report).is_ok_and(|report| report.stdout.contains(&far_agent)).then_some(()))
        })?;

        fixture.crash_all_pods()?;
        fixture.servers.wait_for_members(count + 2, seconds(180))?;
        wait_until("the runs that are due meanwhile to be reported, or an overlap", seconds(180), || {
            thread::sleep(seconds(1));
            let is_reported =
                fixture.servers.run_shell("dkron-ha jobs missed -o json")?.stdout.contains(r#""blocked""#);
            Ok((is_reported || count_starts(homes[0])? > 1).then_some(()))
        })?;
        let starts = [count_starts(homes[0])?, count_starts(homes[1])?];
        for home in homes {
            run_on_agent(home, "touch /tmp/end")?;
            wait_for_starts(home, 3)?;
        }
        fixture.wait_for_jobs()?;
        Row::new(cluster, &format!("{count} servers are lost during two forbid runs"), "no overlap; both run again")
            .check(starts == [1, 1], &format!("the jobs started {starts:?} times during their first runs"))
            .finish()
    })
}
