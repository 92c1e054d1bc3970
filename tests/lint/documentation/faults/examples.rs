//! For each code that is a finding, a cluster that has only that fault.

use std::collections::BTreeSet;

use dkron_ha::common::diagnostics::{self as codes, Code};
use dkron_ha::common::job_error::JobError;
use dkron_ha::common::protocol::diagnosis::{Crash, Diagnosis, Volume, VolumeFault};
use dkron_ha::health::{Agent, Cluster, JobsReport, PodSummary, Replicas, Server, SharedService};
use dkron_ha::wrapper::model::Fault;
use dkron_ha::wrapper::unmanaged::UnmanagedServer;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, from_value, json};

const LONG_AGO: Timestamp = Timestamp::UNIX_EPOCH;
const NOW: Timestamp = Timestamp::constant(9000, 0);

/// A leader and a follower.
pub fn healthy() -> Cluster {
    with_jobs(&json!({}))
}

fn with_jobs(patch: &Value) -> Cluster {
    let server = |name: &str| {
        let state = json!({
            "protocol": 1, "version": "1", "namespace": "n", "cluster": "cron", "pod": name, "node": name, "up": true,
            "phase": "serving", "disk": "state", "formed": true, "leads": name == "cron-0",
        });
        Server {
            pod: PodSummary { name: name.into(), ..PodSummary::default() },
            state: Ok(from_value(state).expect("a state")),
            diagnosis: from_value(json!({"settings": {"region": "eu", "dataDir": "/data"}})).expect("a diagnosis"),
        }
    };
    let mut jobs = json!({"count": 1, "runningSince": LONG_AGO, "audit": {"checkedUntil": NOW}, "survey": {"at": NOW}});
    json_patch::merge(&mut jobs, patch);
    let jobs = JobsReport::Received(from_value(jobs).expect("a status"));
    Cluster { servers: vec![server("cron-0"), server("cron-1")], jobs, now: NOW, ..Cluster::default() }
}

pub fn with_fault(code: Code) -> Option<Cluster> {
    let mut cluster = healthy();
    let Server { pod, state, diagnosis } = &mut cluster.servers[1];
    match code {
        codes::JOINS_OTHER_SERVERS => {
            diagnosis.unmanaged = Some(UnmanagedServer::JoinsOtherServers("a".into()).to_string());
        }
        codes::START_NOT_CONTROLLED => diagnosis.unmanaged = Some(UnmanagedServer::CannotSignal.to_string()),
        codes::PLUGIN_EXITED => {
            diagnosis.fault =
                Some(Fault::PluginsExited { plugins: vec!["http".into()], can_restart: true }.to_string());
        }
        codes::RESTART_NEEDED => diagnosis.fault = Some(Fault::NotRunning.to_string()),
        codes::ALL_CUT_OFF => diagnosis.fault = Some(Fault::AllCutOff.to_string()),
        codes::NODE_NAME_SHARED => diagnosis.fault = Some(Fault::NameTaken("cron-0".into()).to_string()),
        codes::PROXY_IN_THE_WAY => {
            diagnosis.fault = Some(Fault::ProxyBlocks { proxy: "A", exemption: "B", address: "c".into() }.to_string());
        }
        codes::SETTING_UNSUPPORTED => diagnosis.unmanaged = Some(UnmanagedServer::Unsupported("devmode").to_string()),
        codes::API_ON_LOOPBACK => diagnosis.settings.api_on_loopback = true,
        codes::DATA_NOT_ON_VOLUME => pod.persistent_mounts = vec!["/volume".into()],
        codes::SERVICE_SHARED => cluster.shared_service = Some(SharedService { name: "a".into(), owner: "b".into() }),
        codes::SEVERAL_BUDGETS => cluster.overlapping_budgets = vec!["a".into(), "b".into()],
        codes::VOLUME_UNUSABLE => {
            diagnosis.volume = Some(Volume { fault: Some(VolumeFault::Full), ..Volume::default() });
        }
        codes::VOLUME_ALMOST_FULL => diagnosis.volume = Some(Volume { total_bytes: 1000, ..Volume::default() }),
        codes::AGENT_DISCONNECTED => {
            cluster.agents.push(Agent {
                pod: PodSummary::default(),
                is_outside: true,
                diagnosis: Diagnosis::default(),
            });
        }
        codes::NO_SCHEDULER => drop(cluster.servers.remove(0)),
        codes::SEVERAL_LEADERS => state.as_mut().expect("a state").leads = true,
        codes::SCALED_TO_ZERO => cluster.replicas = Some(Replicas::default()),
        codes::DKRON_CRASHED => {
            (pod.last_crash, pod.has_crashed_early) = (Some(Crash::default()), true);
            *state = Err("not running".into());
        }
        codes::SERVER_DOWN => pod.not_ready_since = Some(LONG_AGO),
        codes::SETTINGS_DIFFER => diagnosis.settings.region = Some("us".into()),
        codes::LEADER_SERVICE_WRONG => cluster.leader_endpoints = Some(BTreeSet::new()),
        _ => return Some(with_jobs(&faulty_status(code)?)),
    }
    Some(cluster)
}

/// What the leader's sidecar reports. The suite `sidecar` tests that it does.
fn faulty_status(code: Code) -> Option<Value> {
    let error = JobError::new(code, "bill");
    Some(match code {
        codes::BACKUP_FROM_OTHER_CLUSTER
        | codes::BACKUP_UNREADABLE
        | codes::BACKUP_TOO_LARGE
        | codes::JOBS_INACCESSIBLE => json!({"backup": {"state": "failed", "error": error}}),
        codes::CLUSTER_HAS_JOBS | codes::JOBS_REJECTED | codes::JOBS_VANISHED | codes::ONE_OFF_JOBS_DISABLED => {
            let outage = json!({"start": LONG_AGO, "end": NOW, "missedRuns": 0, "missedJobs": 0, "unknownJobs": 0});
            json!({"recentLosses": [error], "lastGap": outage})
        }
        codes::JOBS_LOST_WITHOUT_BACKUP => json!({"recentLosses": [error]}),
        codes::RESTORE_HELD | codes::RESTORE_AWAITS_RUN | codes::RESTORE_AWAITS_NODE | codes::COMMAND_UNFINISHED => {
            json!({"pausedByRestore": [error]})
        }
        codes::TOKEN_NOT_RENEWED => json!({"tokenProblem": "missing"}),
        codes::RUN_TOO_LONG => json!({"longRuns": [{"job": "bill"}]}),
        codes::EXPECTED_DURATION_INVALID => json!({"invalidExpectedDuration": ["bill"]}),
        codes::BACKUP_WITHOUT_CLUSTER => {
            json!({"count": 0, "orphanedBackups": [{"cluster": "old", "at": NOW, "jobs": 1}]})
        }
        codes::JOB_BLOCKED => {
            json!({"blocked": [{"job": "bill", "node": "a", "startedAt": NOW, "cause": "manual", "detail": ""}]})
        }
        codes::RUNS_MISSED => json!({"audit": {"lostJobs": 1, "lastLostAt": NOW}}),
        codes::LONG_EVERY_PERIOD => json!({"longPeriods": ["bill"]}),
        codes::RUNS_NOT_CHECKED | codes::API_CHANGED => json!({"gapError": error}),
        codes::CATCH_UP_INVALID => json!({"audit": {"invalidCatchUp": ["bill"]}}),
        codes::JOBS_WITHOUT_NODE => json!({"survey": {"withoutNode": [{"since": LONG_AGO}]}}),
        codes::JOBS_FAILING => json!({"survey": {"failingCount": 1}}),
        codes::NO_ACTIVE_JOB => json!({"survey": {"inactive": {"disabled": {"count": 1}}}}),
        codes::JOB_NEVER_RUNS => json!({"audit": {"neverRun": {"notListed": ["bill"]}}}),
        codes::CHILD_DECLARED_TWICE => json!({"survey": {"repeatedChildren": {"count": 1}}}),
        codes::RELEASES_MIXED => {
            let server = |name| json!({"name": name, "isServer": true, "version": "4.1.2"});
            json!({"survey": {"members": [server("a"), server("b"), {"name": "agent", "version": "4.2.1"}]}})
        }
        codes::RUNS_OVERLAPPED => {
            json!({"overlaps": [{"job": "bill", "node": "a", "startedAt": LONG_AGO, "nextStartedAt": NOW, "isCertain": true}]})
        }
        codes::PAUSE_OVERDUE => json!({"survey": {"pauses": [{"until": LONG_AGO}]}}),
        _ => return None,
    })
}
