//! Tests of the rules, on pods as the API server returns them.

use futures_util::FutureExt as _;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::common::names::{env, label, path};

const NOW: i64 = 1_000_000;

fn ago(seconds: i64) -> Timestamp {
    Timestamp::from_second(NOW - seconds).unwrap()
}

/// Three healthy servers, of which `cron-0` leads, and the agent `agent`. Tests change it with JSON merge patches.
struct Case(Value);

impl Case {
    fn healthy() -> Self {
        let pod = |name: &str, labels: Value| {
            json!({
                "metadata": {"name": name, "labels": labels, "creationTimestamp": ago(9000)},
                "spec": {"containers": [{"name": "dkron", "env": [{"name": env::ROLE, "value": "auto"}]}]},
                "status": {
                    "conditions": [{"type": "Ready", "status": "True"}],
                    "containerStatuses": [container(json!({"running": {"startedAt": ago(9000)}}), json!({}))],
                },
            })
        };
        let diagnosis = json!({"settings": {"keyCheck": "", "region": "global", "dataDir": "/dkron.data"}});
        let mut pods = json!({"agent": {"pod": pod("agent", json!({})), path::DIAGNOSIS: diagnosis}});
        for name in ["cron-0", "cron-1", "cron-2"] {
            let state = json!({
                "protocol": 1, "version": "1", "namespace": "n", "cluster": "cron", "pod": name, "node": name, "up": true,
                "phase": "serving", "disk": "state", "formed": true, "leads": name == "cron-0",
                "leader": {"name": "cron-0", "rpcAddr": ""},
            });
            let pod = pod(name, json!({label::SERVER_OF: "cron"}));
            pods[name] = json!({"pod": pod, path::STATE: state, path::DIAGNOSIS: diagnosis});
        }
        let survey =
            json!({"at": ago(0), "members": [{"name": "agent"}], "nodeTags": {"count": 1, "first": ["pool=web"]}});
        Self(json!({"pods": pods, "desired": 3, "existing": 3, "jobs": {"count": 2, "survey": survey}}))
    }

    fn with(mut self, patch: impl Into<Value>) -> Self {
        json_patch::merge(&mut self.0, &patch.into());
        self
    }

    fn with_pod(self, name: &str, patch: impl Into<Value>) -> Self {
        self.with(json!({"pods": {name: patch.into()}}))
    }

    fn with_status(self, name: &str, status: impl Into<Value>) -> Self {
        self.with_pod(name, json!({"pod": {"status": status.into()}}))
    }

    fn with_settings(self, name: &str, settings: impl Into<Value>) -> Self {
        self.with_pod(name, json!({path::DIAGNOSIS: {"settings": settings.into()}}))
    }

    fn findings(&self) -> Vec<Finding> {
        let pods = self.0["pods"].as_object().unwrap().values();
        let pods = pods.filter_map(|entry| PodSummary::new(&serde_json::from_value(entry["pod"].clone()).unwrap()));
        let pods: Vec<_> = pods.collect();
        let count = |key: &str| serde_json::from_value(self.0[key].clone()).unwrap();
        let mut cluster = Cluster {
            namespace: "n".into(),
            name: "cron".into(),
            replicas: Some(Replicas { desired: count("desired"), existing: count("existing"), created_at: ago(9000) }),
            servers: observe_servers(self, "cron", &pods).now_or_never().unwrap(),
            jobs: serde_json::from_value(self.0["jobs"].clone()).map_or(JobsReport::NoLeader, JobsReport::Received),
            last_errors: serde_json::from_value(self.0["errors"].clone()).unwrap_or_default(),
            leader_endpoints: serde_json::from_value(self.0["endpoints"].clone()).unwrap(),
            now: ago(0),
            ..Cluster::default()
        };
        let survey = cluster.jobs_status().and_then(|status| status.survey.as_ref());
        cluster.agents = observe_agents(self, "cron", &pods, survey).now_or_never().unwrap();
        findings(&cluster)
    }

    /// Describes each finding as `SEVERITY NUMBER: PROBLEM`.
    fn describe(&self) -> String {
        let describe = |it: &Finding| format!("{} {}: {}", it.severity.text(), it.code.number(), it.problem);
        self.findings().iter().map(describe).collect::<Vec<_>>().join("\n")
    }
}

impl Wrappers for Case {
    async fn get(&self, pod: &PodSummary, path: &str) -> Result<String, String> {
        self.0["pods"][&pod.name].get(path).map(Value::to_string).ok_or_else(|| "refused".into())
    }
}

fn container(state: Value, last_state: Value) -> Value {
    let mut status = json!({"name": "dkron", "image": "", "imageID": "", "ready": true, "restartCount": 0});
    (status["state"], status["lastState"]) = (state, last_state);
    status
}

fn not_ready(seconds: i64, container: Value) -> Value {
    let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": ago(seconds)});
    json!({"conditions": [ready], "containerStatuses": Value::Array(vec![container])})
}

fn crash_loop(message: &str) -> Value {
    let exit = json!({"exitCode": 1, "message": message, "startedAt": ago(20), "finishedAt": ago(5)});
    not_ready(400, container(json!({"waiting": {"reason": "CrashLoopBackOff"}}), json!({"terminated": exit})))
}

#[test]
fn a_cluster_scaled_below_its_quorum_gets_the_commands_at_once() {
    let state = json!({"leads": false, "leader": null, "requiredReplicas": 3});
    let case = Case::healthy()
        .with(json!({"pods": {"cron-1": null, "cron-2": null}, "desired": 1, "existing": 1, "jobs": null}))
        .with_pod("cron-0", json!({"pod": {"metadata": {"creationTimestamp": ago(15)}}, path::STATE: state}));
    let [finding] = &case.findings()[..] else { panic!("{}", case.describe()) };
    assert!(finding.severity == Severity::Error && finding.problem.contains("scaled down"), "{finding:?}");
    assert!(finding.fix.contains("`kubectl -n n scale statefulset/cron --replicas=3 && "), "{finding:?}");
    assert!(!case.with(json!({"desired": 3})).describe().contains("scaled down"), "the advice has been followed");
}

#[test]
fn no_stage_of_a_rolling_restart_is_a_finding() {
    let stage = |name, patch| Case::healthy().with_pod(name, patch).with(json!({"jobs": {"survey": {"members": []}}}));
    let new = |seconds, state| json!({"pod": {"metadata": {"creationTimestamp": ago(seconds)}, "status": not_ready(seconds, container(state, json!({})))}});
    assert_eq!(Case::healthy().describe(), "");
    for patch in [
        json!({"pod": {"metadata": {"deletionTimestamp": ago(-100)}, "status": not_ready(900, container(json!({}), json!({})))}}),
        new(70, json!({"waiting": {"reason": "PodInitializing"}})),
        new(20, json!({"running": {"startedAt": ago(10)}})),
    ] {
        assert_eq!(stage("agent", patch.clone()).describe(), "");
        assert_eq!(Case::healthy().with_pod("cron-2", patch).describe(), "");
    }
    assert_eq!(
        Case::healthy().with_pod("cron-2", new(200, json!({"running": {"startedAt": ago(190)}}))).describe(),
        ""
    );
    let transfer = json!({"start": ago(9), "end": ago(6), "missedRuns": 0, "missedJobs": 0, "unknownJobs": 0});
    let just_deleted = json!({"jobs": {"lastGap": transfer, "recentLosses": ["DKHA-408: bill"]}});
    assert_eq!(Case::healthy().with(just_deleted).describe(), "");
    let after_an_outage = json!({"jobs": {"runningSince": ago(5), "audit": {"checkedUntil": ago(9000)}}});
    assert_eq!(Case::healthy().with(after_an_outage).describe(), "");
    let just_without_node = json!({"jobs": {"waitingSince": ago(60), "survey": {"withoutNode": [{"since": ago(0)}]}}});
    assert_eq!(Case::healthy().with(just_without_node).describe(), "");
}

#[test]
fn a_crash_loop_is_one_error_with_the_wrappers_message_but_no_other() {
    let flag = crash_loop("dkron-ha: unknown flag: --log-levl");
    let case = Case::healthy().with_status("cron-2", flag.clone()).with_status("agent", flag);
    assert_eq!(
        case.describe(),
        "error 613: dkron on cron-2, agent keeps exiting with code 1: unknown flag: --log-levl"
    );
    let log = Case::healthy().with_status("agent", crash_loop("password=hunter2"));
    assert_eq!(log.describe(), "error 613: dkron on agent keeps exiting with code 1");
}

#[test]
fn a_single_crash_is_a_warning_for_a_while() {
    let killed = |seconds| {
        let exit = json!({"exitCode": 137, "reason": "OOMKilled", "startedAt": ago(9000), "finishedAt": ago(seconds)});
        let status = container(json!({"running": {"startedAt": ago(seconds)}}), json!({"terminated": exit}));
        Case::healthy().with_status("agent", json!({"containerStatuses": [status]})).describe()
    };
    assert!(killed(5).starts_with("warning 613") && killed(5).ends_with("ran out of memory"), "{}", killed(5));
    assert_eq!(killed(1000), "");
    let crash = json!({"at": NOW - 5, "exitCode": 137, "cause": "its container ran out of memory (limit 64Mi)"});
    let within_container = Case::healthy().with_pod("cron-1", json!({path::DIAGNOSIS: {"lastCrash": crash}}));
    assert!(within_container.findings()[0].fix.starts_with("raise the container's memory limit"));
}

#[test]
fn a_pod_that_cannot_start_or_does_not_exist_is_reported() {
    let waiting = json!({"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}});
    let stuck =
        |name| Case::healthy().with_status(name, not_ready(61, container(waiting.clone(), json!({})))).describe();
    assert_eq!(stuck("cron-2"), "error 614: cron-2: the server is not ready: ImagePullBackOff: no such image");
    assert_eq!(stuck("agent"), "warning 312: agent: the agent does not start: ImagePullBackOff: no such image");
    let missing = Case::healthy().with(json!({"existing": 2, "pods": {"cron-2": null}}));
    assert!(missing.describe().starts_with("error 614: the StatefulSet lacks 1 pod"));
}

#[test]
fn tells_a_missing_leader_from_an_unknown_one_and_from_a_scale_to_zero() {
    let all = |patch: Value| {
        Case::healthy().with(json!({"jobs": null, "pods": {"cron-0": patch, "cron-1": patch, "cron-2": patch}}))
    };
    let leaderless = json!({path::STATE: {"leads": false, "leader": null}});
    assert_eq!(all(leaderless).describe(), "error 610: there is no leader, so no job starts");
    assert!(all(json!({path::STATE: null})).describe().starts_with("unknown 605"));
    assert!(all(json!({path::STATE: {"leads": true}})).describe().starts_with("error 611"));
    assert!(all(Value::Null).with(json!({"desired": 0, "existing": 0})).describe().starts_with("warning 612"));
    assert_eq!(
        Case::healthy().with(json!({"jobs": null, "pods": {"cron-0": null}})).describe(),
        "",
        "an uninjected leader"
    );
    assert!(Case::healthy().with(json!({"jobs": {"waitingSince": ago(200)}})).describe().starts_with("error 610"));
}

#[test]
fn names_the_setting_that_a_rollout_has_changed_instead_of_the_unready_server() {
    let changed = |settings| {
        let running = container(json!({"running": {"startedAt": ago(400)}}), json!({}));
        let pod = json!({"pod": {"metadata": {"creationTimestamp": ago(400)}, "status": not_ready(400, running)}});
        Case::healthy().with_pod("cron-2", pod).with_settings("cron-2", settings).findings()
    };
    let [key] = &changed(json!({"keyCheck": "c2VjcmV0"}))[..] else { panic!("not one finding") };
    assert!(
        key.problem.starts_with("--encrypt differs between the servers (no key on cron-0, cron-1; a key on cron-2)")
    );
    assert!(key.fix.contains("restore the old --encrypt and run `kubectl -n n delete pod cron-2`;"), "{}", key.fix);
    assert!(changed(json!({"region": "eu"}))[0].problem.contains("(eu on cron-2; global on cron-0, cron-1)"));
    assert_eq!(Case::healthy().with_settings("cron-2", json!({"keyCheck": null})).describe(), "", "an older wrapper");
}

#[test]
fn warns_about_an_api_on_loopback_and_about_an_unused_volume() {
    assert!(
        Case::healthy().with_settings("cron-0", json!({"apiOnLoopback": true})).describe().starts_with("warning 126")
    );
    let with_volume = |data_dir: &str| {
        let mut case = Case::healthy().with_settings("cron-0", json!({"dataDir": data_dir}));
        let spec = &mut case.0["pods"]["cron-0"]["pod"]["spec"];
        spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data-cron-0"}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        case.describe()
    };
    assert_eq!(with_volume("/data/dkron"), "");
    assert_eq!(
        with_volume("/database"),
        "warning 127: the jobs of cron-0 are not stored on the persistent volume at /data"
    );
}

#[test]
fn an_agent_that_is_no_member_is_reported_unless_it_has_joined_another_cluster() {
    let outside = || Case::healthy().with(json!({"jobs": {"survey": {"members": []}}}));
    assert!(outside().describe().contains("312: agent: the agent is not a member, and receives no runs; check its"));
    assert!(
        outside()
            .with_settings("agent", json!({"keyCheck": "a"}))
            .describe()
            .ends_with("--encrypt differs from the servers'")
    );
    assert_eq!(outside().with_pod("agent", json!({path::PROBE_READY: "ready"})).describe(), "");
}

#[test]
fn names_jobs_without_a_node_and_failing_jobs() {
    let group = json!({"tags": "pool=gpu:1", "jobs": {"count": 1, "first": ["train"]}, "since": ago(15)});
    let survey = json!({"withoutNode": [group], "failingCount": 3, "failing": [{"job": "bill", "failures": 16}]});
    let case =
        Case::healthy().with(json!({"jobs": {"survey": survey}, "errors": {"bill": "exit status 1\nno such file\n"}}));
    let expected = "\
error 616: train cannot run, because no live node has the tags pool=gpu:1; the live nodes have pool=web
warning 617: bill is failing: it has failed 16 times and never succeeded; its last output ends with: exit status 1 no such file
warning 617: also failing: 2 more jobs";
    assert_eq!(case.describe(), expected);
}

#[test]
fn names_jobs_that_never_run_and_children_that_run_twice() {
    let survey = json!({"repeatedChildren": {"count": 1, "first": ["remind"]}});
    let audit = json!({"neverRun": {"createdTooLate": ["once"], "savedTooOften": ["sync"]}});
    let expected = "\
warning 620: the parent's dependent_jobs lists remind more than once, so dkron repeats each run
warning 619: dkron does not start once, because the time in @at had passed when the job was saved or enabled
warning 619: dkron does not start sync, because the job is saved again within each @every period, which restarts that period";
    assert_eq!(Case::healthy().with(json!({"jobs": {"survey": survey, "audit": audit}})).describe(), expected);
}

#[test]
fn passes_on_what_the_sidecar_reports_with_its_code() {
    let inactive = json!({"survey": {"inactive": {"disabled": {"count": 1}, "expired": {"count": 1}}}});
    for (status, expected) in [
        (json!({"longPeriods": ["nightly"]}), "warning 604"),
        (json!({"audit": {"invalidCatchUp": ["bill"]}}), "warning 609"),
        (json!({"audit": {"uncheckedJobs": ["odd"]}}), "warning 605"),
        (json!({"audit": {"lostJobs": 1}}), "warning 602"),
        (json!({"blockedError": "401"}), "unknown 605"),
        (
            json!({"backup": {"state": "failed", "error": "DKHA-403: 2 MB"}}),
            "warning 403: the jobs are too large to back up: 2 MB",
        ),
        (json!({"gapError": "forbidden"}), "error 605"),
        (json!({"runningSince": ago(900), "audit": {"checkedUntil": ago(400)}}), "error 605"),
        (json!({"runningSince": ago(400)}), "error 605"),
        (inactive, "warning 618"),
        (json!({"survey": {"pauses": [{"until": ago(1)}, {"until": ago(-60)}]}}), "error 625"),
    ] {
        let found = Case::healthy().with(json!({"jobs": status})).describe();
        assert!(found.starts_with(expected) && found.lines().count() == 1, "{found}");
    }
}

#[test]
fn the_leader_service_must_route_to_exactly_the_leader_once_it_has_had_the_time() {
    let routes = |pods: &[&str], seconds| {
        Case::healthy().with(json!({"endpoints": pods, "jobs": {"runningSince": ago(seconds)}})).describe()
    };
    assert_eq!([routes(&["cron-0"], 60), routes(&["cron-1"], 5)], ["", ""]);
    assert!(routes(&[], 60).ends_with("cron-leader may not reach the leader: it has no endpoint, or does not exist"));
    assert!(routes(&["cron-0", "cron-1"], 60).ends_with("it routes to cron-0, cron-1"));
}

#[test]
fn warns_about_a_volume_only_if_little_is_left_both_in_percent_and_in_bytes() {
    let with_mib = |free: u64, total: u64| {
        let volume = json!({"freeBytes": free << 20, "totalBytes": total << 20});
        Case::healthy().with_pod("cron-1", json!({path::DIAGNOSIS: {"volume": volume}})).describe()
    };
    assert_eq!([with_mib(300, 1000), with_mib(5000, 100_000), with_mib(0, 0)], ["", "", ""]);
    assert_eq!(with_mib(150, 1000), "warning 315: the data volume of cron-1 is almost full, with 150 MiB left");
}

#[test]
fn users_text_stays_short_and_harmless() {
    let text = "a;b\u{1b}[2J\"\n".repeat(25_000);
    let blocked = json!({"job": text, "node": "n", "startedAt": ago(9), "cause": "manual", "detail": text});
    let jobs = json!({"blocked": vec![blocked; 20], "survey": {"failingCount": 1, "failing": [{"job": "bill"}]}});
    let case = Case::healthy().with(json!({"jobs": jobs, "errors": {"bill": text}}));
    let findings = case.with_status("agent", crash_loop(&format!("dkron-ha: {text}"))).findings();
    assert_eq!(findings.len(), 8);
    for Finding { problem, fix, .. } in &findings {
        assert!(problem.len() + fix.len() < 900 && !(problem.clone() + fix).contains(char::is_control), "{problem}");
    }
    assert!(findings[1].fix.starts_with("dkron-ha jobs unblock -n n a?b?2J"), "{}", findings[1].fix);
}

#[test]
fn a_fix_has_commands_that_can_be_pasted() {
    for (status, command) in [
        (json!({"audit": {"lostJobs": 1}}), "`dkron-ha jobs run --missed --set cron -n n`"),
        (json!({"audit": {"unknownJobs": 1}}), "`dkron-ha jobs missed -n n cron`"),
        (json!({"audit": {"neverRun": {"createdTooLate": ["once"]}}}), "`dkron-ha jobs run -n n once cron`"),
        (json!({"waitingSince": ago(900)}), ": kubectl -n n logs cron-0"),
    ] {
        let findings = Case::healthy().with(json!({"jobs": status})).findings();
        assert!(findings[0].fix.ends_with(command), "{findings:?}");
    }
}

#[test]
fn a_newer_node_beside_two_older_servers_is_an_error_unless_the_servers_are_being_replaced() {
    let case = |servers: [&str; 3], agent: &str| {
        let mut members = vec![json!({"name": "agent", "version": agent})];
        for (ordinal, version) in servers.iter().enumerate() {
            members.push(json!({"name": format!("cron-{ordinal}"), "isServer": true, "version": version}));
        }
        Case::healthy().with(json!({"jobs": {"survey": {"members": members}}}))
    };
    let is_error = |case: Case| case.describe().starts_with("error 626");
    let (old, new) = ("4.1.3", "4.2.0");
    assert!(is_error(case([old; 3], new)) && is_error(case([old, old, new], old)) && is_error(case([old; 3], "4.9.0")));
    for harmless in [case([old; 3], old), case([new; 3], old), case([old, new, new], new)] {
        assert_eq!(harmless.describe(), "");
    }
    let started = json!({"containerStatuses": [container(json!({"running": {"startedAt": ago(30)}}), json!({}))]});
    assert!(!is_error(case([old, old, new], old).with_status("cron-2", started.clone())));
    assert!(is_error(case([old, old, new], new).with_status("cron-2", started)));
}
