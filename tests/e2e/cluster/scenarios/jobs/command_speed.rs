//! A benchmark of the CLI's commands at a distance from the API server. Each is timed beside its floor, which is kubectl
//! or dkron's own API reading or writing the same data.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use test_support::kubernetes::command;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::report::{Row, Times};

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{wait_for_backup, wait_for_heartbeat};
use crate::scenarios::{millis, seconds, time};
use crate::servers::Servers;
use crate::slow_link;

use super::definitions::custom_job;
use super::fixture::{start_servers, wait_for_leader};

const ROUND_TRIP: Duration = Duration::from_millis(50);

/// A command that changes nothing is repeated, and its median counts.
const REPEATS: usize = 5;

pub fn command_speed(cluster: &Cluster) -> Result<()> {
    [100, 1000].map(|count| Benchmark::start(cluster, count)?.run()).into_iter().collect()
}

pub fn one_job_speed(cluster: &Cluster) -> Result<()> {
    let run = |count| {
        let mut benchmark = Benchmark::start(cluster, count)?;
        benchmark.time_validation()?;
        benchmark.time_one_job()?;
        benchmark.finish()
    };
    [100, 5000].map(run).into_iter().collect()
}

struct Benchmark<'c> {
    servers: Servers<'c>,
    laptop: Kubectl,
    /// The number of jobs. A manifest has a tenth as many workloads.
    count: usize,
    rows: Vec<Row>,
}

impl<'c> Benchmark<'c> {
    fn start(cluster: &'c Cluster, count: usize) -> Result<Self> {
        let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
        wait_for_heartbeat(&servers)?;
        Ok(Self { laptop: slow_link::connect(&servers.kubectl, ROUND_TRIP)?, servers, count, rows: Vec::new() })
    }

    fn run(mut self) -> Result<()> {
        self.time_job_commands()?;
        self.time_cluster_commands()?;
        self.time_local_commands()?;
        self.finish()
    }

    fn finish(self) -> Result<()> {
        self.servers.run_kubectl(&["delete", "statefulset/dkron", "--cascade=foreground"])?;
        let results: Vec<_> = self.rows.into_iter().map(Row::finish).collect();
        results.into_iter().collect()
    }

    fn time_job_commands(&mut self) -> Result<()> {
        let job = |number: usize| {
            let concurrency = if number.is_multiple_of(4) { "forbid" } else { "allow" };
            let fields = json!({"concurrency": concurrency, "metadata": {"team": "x".repeat(number % 200)}});
            custom_job(&format!("task-{number}-nightly"), &fields)
        };
        let file = self.write("jobs.json", &(0..self.count).map(job).collect::<Value>().to_string())?;
        let (api, leader) = (self.leader_path(8080)?, self.servers.leader()?.name);
        let apply = self.cli(&format!("jobs apply -f {file}"))?;
        let listing = self.median(|it| it.kubectl(&format!("get --raw {api}/v1/jobs")))?;
        let upload = format!("curl -sSf -F file=@{file} http://{}:8080/v1/restore", wait_for_leader(&self.servers)?);
        let saving = listing + time(|| self.servers.run_shell(&upload))?;
        self.add("jobs apply", apply, saving, 3 * saving);

        let diff = self.median(|it| it.cli(&format!("jobs diff -f {file}")))?;
        self.add("jobs diff", diff, listing, 2 * listing);
        for command in ["jobs list", "jobs export", "jobs run --missed --dry-run"] {
            self.compare(command, listing)?;
        }
        let reports = self.median(|it| it.kubectl("get configmap/dkron-ha-missed-runs lease/dkron-ha-scheduler"))?;
        self.compare("jobs missed", reports)?;
        self.compare("jobs export --copy", self.median(|it| it.kubectl("get secret/dkron-ha-jobs -o json"))?)?;

        let start = self.median(|it| it.kubectl(&format!("create --raw {api}/v1/jobs/task-1-nightly/run -f -")))?;
        self.compare("jobs run task-2-nightly", start)?;
        // A request to the sidecar is an annotation that is written and removed again.
        let request = self.kubectl(&format!("annotate pod/{leader} probe=1"))?
            + self.kubectl(&format!("annotate pod/{leader} probe-"))?;
        self.compare("jobs dismiss --all", request)?;

        let pause = self.cli("jobs pause --all")?;
        self.add("jobs pause --all", pause, saving, seconds(10).min(3 * saving));
        let resume = self.cli("jobs resume --all")?;
        self.add("jobs resume --all", resume, saving, 3 * saving);
        Ok(())
    }

    /// kubectl has to find the leader too, because a follower may lag behind.
    fn time_one_job(&mut self) -> Result<()> {
        let job = |number| custom_job(&format!("task-{number}"), &json!({}));
        let file = self.write("jobs.json", &(0..self.count).map(job).collect::<Value>().to_string())?;
        self.servers.run_shell(&format!("dkron-ha jobs apply -f {file} && dkron-ha jobs run task-7 --wait"))?;
        wait_for_backup(&self.servers, self.count)?;
        let job = format!("{}/v1/jobs/task-7", self.leader_path(8080)?);
        let output = self.median(|it| {
            Ok(it.kubectl("get pods -l dkron-ha.io/leader=true")?
                + it.kubectl(&format!("get --raw {job}/executions"))?)
        })?;
        let definition = self.median(|it| it.kubectl(&format!("get --raw {job}")))?;
        for (command, floor) in [("jobs logs task-7", output), ("jobs describe task-7", output + definition)] {
            self.add(command, self.median(|it| it.cli(command))?, floor, 2 * floor);
        }
        Ok(())
    }

    /// This comes first, because a cluster with many jobs keeps the processors busy.
    fn time_validation(&mut self) -> Result<()> {
        let jobs = (0..2 * self.count).map(|number| custom_job(&format!("task-{number}"), &json!({})));
        let file = self.write("validated.json", &jobs.collect::<Value>().to_string())?;
        let time = self.median(|it| it.cli(&format!("jobs validate -f {file}")))?;
        let row = Row::new(self.servers.cluster, &format!("`jobs validate`, {} jobs", 2 * self.count), "1 s");
        self.rows.push(row.measure("time", millis(time)).at_most(time, seconds(1), "jobs validate"));
        Ok(())
    }

    fn time_cluster_commands(&mut self) -> Result<()> {
        let sidecar = self.leader_path(8948)?;
        let state = self.median(|it| {
            Ok(it.kubectl("get statefulsets,pods -o json")?
                + it.kubectl(&format!("get --raw {sidecar}/v1/jobs-status"))?)
        })?;
        for command in ["status", "uninject dkron --dry-run --force", "opt-out --dry-run --force"] {
            self.compare(command, state)?;
        }
        let kinds = "statefulsets,deployments,pods,services,poddisruptionbudgets,networkpolicies,rolebindings";
        let objects = self.median(|it| it.kubectl(&format!("get {kinds},mutatingwebhookconfigurations -o json")))?;
        self.compare(&format!("check -n {}", self.servers.namespace), objects + state)
    }

    fn time_local_commands(&mut self) -> Result<()> {
        let agents = (0..self.count / 10).map(|number| {
            let (name, args) = (format!("agents-{number}"), json!(["agent", "--retry-join=dkron"]));
            let pod = json!({"containers": [{"name": "dkron", "image": "dkron/dkron:4.2.1", "args": args}]});
            let spec = json!({"selector": {"matchLabels": {"app": name}},
                "template": {"metadata": {"labels": {"app": name}}, "spec": pod}});
            format!(
                "\n---\n{}",
                json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})
            )
        });
        let file = self.write("manifest.yaml", &format!("{MANIFEST_WITH_VOLUMES}{}", agents.collect::<String>()))?;
        let rewriting = self.median(|it| it.kubectl(&format!("label --local -f {file} probe=1 -o yaml")))?;
        for command in ["inject --pods", "uninject", "demo"] {
            self.compare(&format!("{command} -f {file}"), rewriting)?;
        }
        let starting = self.median(|it| it.kubectl("version --client"))?;
        ["manifests", "explain DKHA-302", "completion bash"].iter().try_for_each(|it| self.compare(it, starting))
    }

    fn leader_path(&self, port: u16) -> Result<String> {
        Ok(format!("/api/v1/namespaces/{}/pods/{}:{port}/proxy", self.servers.namespace, self.servers.leader()?.name))
    }

    /// Returns the path of the file.
    fn write(&self, name: &str, text: &str) -> Result<String> {
        let file = self.servers.cluster.control_plane.state_dir.join(format!("{}-{name}", self.servers.namespace));
        fs::write(&file, text)?;
        let path = file.display().to_string();
        ensure!(!path.contains(' '), "{path} would be split into several arguments");
        Ok(path)
    }

    fn kubectl(&self, arguments: &str) -> Result<Duration> {
        time(|| self.laptop.run(&arguments.split(' ').collect::<Vec<_>>(), Some(""))?.ok())
    }

    fn cli(&self, arguments: &str) -> Result<Duration> {
        let mut cli = self.laptop.with_environment(&self.servers.cluster.assets.dkron_ha);
        time(|| command::run(cli.args(arguments.split(' ')), "", format!("dkron-ha {arguments}"))?.ok())
    }

    fn median(&self, measure: impl Fn(&Self) -> Result<Duration>) -> Result<Duration> {
        Ok(Times((0..REPEATS).map(|_| measure(self)).collect::<Result<_>>()?).median())
    }

    fn compare(&mut self, command: &str, floor: Duration) -> Result<()> {
        let name = command.split(" -f ").next().unwrap_or(command);
        self.add(name, self.median(|it| it.cli(command))?, floor, 3 * floor);
        Ok(())
    }

    fn add(&mut self, name: &str, time: Duration, floor: Duration, limit: Duration) {
        let row = Row::new(self.servers.cluster, &format!("`{name}`, {} jobs", self.count), &millis(limit))
            .measure("floor", millis(floor))
            .measure("time", millis(time))
            .measure("ratio", format!("{:.1}", time.div_duration_f64(floor)));
        self.rows.push(row.at_most(time, limit, name));
    }
}
