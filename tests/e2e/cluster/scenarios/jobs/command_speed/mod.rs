//! A benchmark of the CLI's commands at a distance from the API server. Each is timed beside its floor, which is kubectl
//! or dkron's own API reading or writing the same data.

mod benchmark;

use std::time::Duration;

use anyhow::Result;
use dkron_ha::common::k8s::manifest::to_yaml;
use serde_json::{Value, json};

use self::benchmark::Benchmark;
use super::definitions::custom_job;
use super::fixture::{single_server, start_servers};
use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::scenarios::job_recovery::{
    Crash, annotate_template, run_cli, wait_for_backup, wait_for_blocked_status, wait_for_event, wait_for_heartbeat,
    wait_for_unfinished_execution,
};
use crate::scenarios::{STARTUP_TIMEOUT, adoption, seconds, time};

const FIND_LEADER: &str = "get pods -l dkron-ha.io/leader=true";

pub fn command_speed(cluster: &Cluster) -> Result<()> {
    let mut results = Vec::new();
    for count in [100, 1000] {
        results.push(time_injected_cluster(cluster, count));
        results.push(time_plain_cluster(cluster, count));
        results.push(time_hung_job(cluster, count));
    }
    results.into_iter().collect()
}

pub fn one_job_speed(cluster: &Cluster) -> Result<()> {
    let run = |count| {
        let mut benchmark = start(cluster, MANIFEST_WITH_VOLUMES, count)?;
        // This comes first, because a cluster with many jobs keeps the processors busy.
        let file = benchmark.write("validated.json", &varied_jobs(2 * count))?;
        let floor = rewriting_time(&benchmark, &varied_jobs(2 * count))?;
        let validation = benchmark.cli(&format!("jobs validate -f {file}"))?;
        benchmark.add("jobs validate of twice as many", validation, floor, seconds(1));
        time_one_job(&mut benchmark)?;
        benchmark.finish()
    };
    [100, 5000].map(run).into_iter().collect()
}

fn start<'c>(cluster: &'c Cluster, manifest: &str, count: usize) -> Result<Benchmark<'c>> {
    let servers = start_servers(cluster, manifest)?;
    wait_for_heartbeat(&servers)?;
    Benchmark::new(servers, count)
}

/// Returns a JSON list of jobs that are not due soon. They differ in size and schedule, and every seventh is a child.
fn varied_jobs(count: usize) -> String {
    let mut random = fastrand::Rng::with_seed(7);
    let job = |number: usize| {
        let mut fields = json!({
            "schedule": format!("0 {} {} 29 2 *", random.u8(..60), random.u8(..24)),
            "concurrency": if number.is_multiple_of(4) { "forbid" } else { "allow" },
            "retries": random.u8(..3),
            "metadata": {"team": "x".repeat(random.usize(..200))},
        });
        if number % 7 == 6 {
            fields["schedule"] = json!("");
            fields["parent_job"] = json!(format!("task-{}", number - 1));
        }
        custom_job(&format!("task-{number}"), &fields)
    };
    (0..count).map(job).collect::<Value>().to_string()
}

/// Saves the jobs of `file` through dkron's own route for that, and returns how long it took.
fn upload(benchmark: &Benchmark<'_>, file: &str) -> Result<Duration> {
    let leader = adoption::wait_for_leader(&benchmark.servers, STARTUP_TIMEOUT)?;
    time(|| benchmark.servers.run_shell(&format!("curl -sSf -F file=@{file} http://{leader}:8080/v1/restore")))
}

/// How long kubectl takes to read and print an object that holds this list of jobs.
fn rewriting_time(benchmark: &Benchmark<'_>, jobs: &str) -> Result<Duration> {
    let object = format!(r#"{{"apiVersion":"example.com/v1","kind":"Jobs","metadata":{{"name":"a"}},"spec":{jobs}}}"#);
    let file = benchmark.write("object.json", &object)?;
    benchmark.kubectl(&format!("label --local -f {file} probe=1 -o json"))
}

/// How long a request to the sidecar takes, which is an annotation that is written and removed again.
fn request_time(benchmark: &Benchmark<'_>) -> Result<Duration> {
    let leader = benchmark.leader()?;
    let written = benchmark.kubectl_once(&format!("annotate pod/{leader} probe=1"))?;
    Ok(written + benchmark.kubectl_once(&format!("annotate pod/{leader} probe-"))?)
}

fn time_injected_cluster(cluster: &Cluster, count: usize) -> Result<()> {
    let mut benchmark = start(cluster, MANIFEST_WITH_VOLUMES, count)?;
    time_local_commands(&mut benchmark)?;
    time_job_commands(&mut benchmark)?;
    time_cluster_commands(&mut benchmark)?;
    benchmark.finish()
}

fn time_job_commands(benchmark: &mut Benchmark<'_>) -> Result<()> {
    let jobs = varied_jobs(benchmark.count);
    let file = benchmark.write("jobs.yaml", &to_yaml(&jobs)?)?;
    benchmark.compare(&format!("jobs validate -f {file}"), rewriting_time(benchmark, &jobs)?)?;

    let api = benchmark.leader_path(8080)?;
    let apply = benchmark.cli_once(&format!("jobs apply -f {file}"))?;
    let listing = benchmark.kubectl(&format!("get --raw {api}/v1/jobs"))?;
    let saving = listing + upload(benchmark, &benchmark.write("jobs.json", &jobs)?)?;
    benchmark.add("jobs apply", apply, saving, 3 * saving);

    let diff = benchmark.cli(&format!("jobs diff -f {file}"))?;
    benchmark.add("jobs diff", diff, listing, 2 * listing);
    for command in ["jobs list", "jobs export", "jobs run --missed --dry-run"] {
        benchmark.compare(command, listing)?;
    }
    let reports = benchmark.kubectl("get configmap/dkron-ha-missed-runs lease/dkron-ha-scheduler")?;
    benchmark.compare("jobs missed", reports)?;
    benchmark.compare("jobs export --copy", benchmark.kubectl("get secret/dkron-ha-jobs -o json")?)?;

    let start = benchmark.kubectl(&format!("create --raw {api}/v1/jobs/task-1/run -f -"))?;
    benchmark.compare("jobs run task-2", start)?;
    benchmark.compare("jobs dismiss --all", request_time(benchmark)?)?;

    let pause = benchmark.cli_once("jobs pause --all")?;
    benchmark.add("jobs pause --all", pause, saving, seconds(10).min(3 * saving));
    let resume = benchmark.cli_once("jobs resume --all")?;
    benchmark.add("jobs resume --all", resume, saving, 3 * saving);
    Ok(())
}

/// kubectl has to find the leader too, because a follower may lag behind.
fn time_one_job(benchmark: &mut Benchmark<'_>) -> Result<()> {
    let file = benchmark.write("jobs.json", &varied_jobs(benchmark.count))?;
    benchmark.servers.run_shell(&format!("dkron-ha jobs apply -f {file} && dkron-ha jobs run task-7 --wait"))?;
    wait_for_backup(&benchmark.servers, benchmark.count)?;
    let job = format!("{}/v1/jobs/task-7", benchmark.leader_path(8080)?);
    let output = benchmark.kubectl(FIND_LEADER)? + benchmark.kubectl(&format!("get --raw {job}/executions"))?;
    let definition = benchmark.kubectl(&format!("get --raw {job}"))?;
    for (command, floor) in [("jobs logs task-7", output), ("jobs describe task-7", output + definition)] {
        benchmark.add(command, benchmark.cli(command)?, floor, 2 * floor);
    }
    Ok(())
}

fn time_cluster_commands(benchmark: &mut Benchmark<'_>) -> Result<()> {
    let sidecar = benchmark.leader_path(8948)?;
    let pods = benchmark.kubectl("get statefulsets,pods -o json")?;
    let state = pods + benchmark.kubectl(&format!("get --raw {sidecar}/v1/jobs-status"))?;
    for command in ["status", "uninject dkron --dry-run --force", "opt-out --dry-run --force"] {
        benchmark.compare(command, state)?;
    }
    let kinds = "statefulsets,deployments,pods,services,poddisruptionbudgets,networkpolicies,rolebindings";
    let objects = benchmark.kubectl(&format!("get {kinds},mutatingwebhookconfigurations -o json"))?;
    benchmark.compare(&format!("check -n {}", benchmark.servers.namespace), objects + state)
}

fn time_local_commands(benchmark: &mut Benchmark<'_>) -> Result<()> {
    let mut manifest = MANIFEST_WITH_VOLUMES.to_owned();
    for number in 0..benchmark.count / 10 {
        let (name, args) = (format!("agents-{number}"), json!(["agent", "--retry-join=dkron"]));
        let pod = json!({"containers": [{"name": "dkron", "image": "dkron/dkron:4.2.1", "args": args}]});
        let spec = json!({"selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod}});
        let agents = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec});
        manifest.extend(["\n---\n", &agents.to_string()]);
    }
    let file = benchmark.write("manifest.yaml", &manifest)?;
    let rewriting = benchmark.kubectl(&format!("label --local -f {file} probe=1 -o yaml"))?;
    for command in ["inject --pods", "uninject", "demo"] {
        benchmark.compare(&format!("{command} -f {file}"), rewriting)?;
    }
    let starting = benchmark.kubectl("version --client")?;
    for command in ["manifests", "explain DKHA-302", "completion bash"] {
        benchmark.compare(command, starting)?;
    }
    let certificates = benchmark.cli_once(&format!("certs {}", benchmark.path("certificates")?))?;
    benchmark.add("certs", certificates, starting, 3 * starting);
    Ok(())
}

/// By hand, an opt-in is tried by reading the pods and the jobs, and by a dry run of the namespace's label.
fn time_plain_cluster(cluster: &Cluster, count: usize) -> Result<()> {
    let mut benchmark = Benchmark::new(adoption::start_uninjected(cluster, adoption::RUNNING_MANIFEST)?, count)?;
    upload(&benchmark, &benchmark.write("jobs.json", &varied_jobs(count))?)?;
    let label = format!("label namespace {} probe=1 --dry-run=server", benchmark.servers.namespace);
    let floor = benchmark.kubectl("get statefulsets,pods -o json")?
        + benchmark.kubectl(&format!("get --raw {}/v1/jobs", benchmark.leader_path(8080)?))?
        + benchmark.kubectl(&label)?;
    benchmark.compare("opt-in --dry-run --force", floor)?;
    benchmark.finish()
}

/// Stops one run of a job that hangs, and unblocks the job after a crash during its next run.
fn time_hung_job(cluster: &Cluster, count: usize) -> Result<()> {
    let manifest = annotate_template(&single_server(MANIFEST_WITH_VOLUMES), "dkron-ha.io/unblock-jobs: manual")?;
    let mut benchmark = start(cluster, &manifest, count)?;
    let hung = custom_job("hung", &json!({"concurrency": "forbid", "executor_config": {"command": "sleep 9000"}}));
    upload(&benchmark, &benchmark.write("jobs.json", &varied_jobs(count))?)?;
    upload(&benchmark, &benchmark.write("hung.json", &json!([hung]).to_string())?)?;
    let start_run = |benchmark: &Benchmark<'_>| {
        run_cli(&benchmark.servers, &["jobs", "run", "hung"])?.ok()?;
        wait_for_unfinished_execution(&benchmark.servers, "hung")
    };
    let executions = format!("get --raw {}/v1/jobs/hung/executions", benchmark.leader_path(8080)?);
    let lookup = benchmark.kubectl(FIND_LEADER)? + benchmark.kubectl(&executions)?;

    start_run(&benchmark)?;
    let floor = lookup + benchmark.kubectl("exec dkron-0 -c dkron -- true")?;
    benchmark.add("jobs stop", benchmark.cli_once("jobs stop hung --yes")?, floor, 3 * floor);

    start_run(&benchmark)?;
    Crash::Container.cause(&benchmark.servers, &benchmark.servers.leader()?)?;
    wait_for_event(&benchmark.servers, "JobBlocked", "hung")?;
    wait_for_blocked_status(&benchmark.servers, "hung")?;
    let floor = lookup + request_time(&benchmark)?;
    benchmark.add("jobs unblock", benchmark.cli_once("jobs unblock hung")?, floor, 3 * floor);
    benchmark.finish()
}
