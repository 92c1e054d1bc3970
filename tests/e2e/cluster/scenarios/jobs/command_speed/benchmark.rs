//! Runs commands against one cluster over a slow link, and keeps a row for each comparison with a floor.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use test_support::kubernetes::command;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::report::{Row, Times};

use crate::report::RowExt as _;
use crate::scenarios::{adoption, millis, seconds, time};
use crate::servers::Servers;
use crate::slow_link;

const ROUND_TRIP: Duration = Duration::from_millis(50);

/// A command that changes nothing is repeated, and its median counts.
const REPEATS: usize = 5;

/// GNU time, which reports a command's peak memory.
const TIME_PROGRAM: &str = "/usr/bin/time";

/// What one run of a command has cost.
#[derive(Clone, Copy)]
pub struct Cost {
    pub time: Duration,
    peak_kib: u64,
}

pub struct Benchmark<'c> {
    pub servers: Servers<'c>,
    /// The number of jobs. A manifest has a tenth as many workloads.
    pub count: usize,
    laptop: Kubectl,
    rows: Vec<Row>,
}

impl<'c> Benchmark<'c> {
    pub fn new(servers: Servers<'c>, count: usize) -> Result<Self> {
        ensure!(Path::new(TIME_PROGRAM).exists(), "GNU time is not installed");
        Ok(Self { laptop: slow_link::connect(&servers.kubectl, ROUND_TRIP)?, servers, count, rows: Vec::new() })
    }

    /// Deletes the servers, so that they do not slow the next benchmark, and checks the limits.
    pub fn finish(self) -> Result<()> {
        self.servers.run_kubectl(&["delete", "statefulset/dkron", "--cascade=foreground"])?;
        let results: Vec<_> = self.rows.into_iter().map(Row::finish).collect();
        results.into_iter().collect()
    }

    /// Returns the name of the leader's pod, which need not be injected.
    pub fn leader(&self) -> Result<String> {
        let address = adoption::wait_for_leader(&self.servers, seconds(60))?;
        let leader = self.servers.list()?.into_iter().find(|server| server.address == Some(address));
        Ok(leader.context("the leader's pod is gone")?.name)
    }

    pub fn leader_path(&self, port: u16) -> Result<String> {
        Ok(format!("/api/v1/namespaces/{}/pods/{}:{port}/proxy", self.servers.namespace, self.leader()?))
    }

    /// Returns a path that belongs to this benchmark.
    pub fn path(&self, name: &str) -> Result<String> {
        let file = self.servers.cluster.control_plane.state_dir.join(format!("{}-{name}", self.servers.namespace));
        let path = file.display().to_string();
        ensure!(!path.contains(' '), "{path} would be split into several arguments");
        Ok(path)
    }

    /// Returns the path of the file.
    pub fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.path(name)?;
        fs::write(&path, text)?;
        Ok(path)
    }

    pub fn kubectl_once(&self, arguments: &str) -> Result<Duration> {
        time(|| self.laptop.run(&arguments.split(' ').collect::<Vec<_>>(), Some(""))?.ok())
    }

    /// Returns the median time.
    pub fn kubectl(&self, arguments: &str) -> Result<Duration> {
        Ok((0..REPEATS).map(|_| self.kubectl_once(arguments)).collect::<Result<Times>>()?.median())
    }

    pub fn cli_once(&self, arguments: &str) -> Result<Cost> {
        let memory_file = self.path("memory")?;
        let mut cli = self.laptop.with_environment(Path::new(TIME_PROGRAM));
        cli.args(["--format=%M", "--output", &memory_file]).arg(&self.servers.cluster.assets.dkron_ha);
        let time = time(|| command::run(cli.args(arguments.split(' ')), "", format!("dkron-ha {arguments}"))?.ok())?;
        Ok(Cost { time, peak_kib: fs::read_to_string(memory_file)?.trim().parse()? })
    }

    /// Returns the run with the median time.
    pub fn cli(&self, arguments: &str) -> Result<Cost> {
        let mut costs = (0..REPEATS).map(|_| self.cli_once(arguments)).collect::<Result<Vec<_>>>()?;
        costs.sort_by_key(|cost| cost.time);
        Ok(costs[REPEATS / 2])
    }

    /// Times a command that can be repeated, against the usual limit.
    pub fn compare(&mut self, command: &str, floor: Duration) -> Result<()> {
        let name = command.split(" -f ").next().unwrap_or(command);
        self.add(name, self.cli(command)?, floor, 3 * floor);
        Ok(())
    }

    pub fn add(&mut self, name: &str, cost: Cost, floor: Duration, limit: Duration) {
        let row = Row::new(self.servers.cluster, &format!("`{name}`, {} jobs", self.count), &millis(limit))
            .measure("floor", millis(floor))
            .measure("time", millis(cost.time))
            .measure("ratio", format!("{:.1}", cost.time.div_duration_f64(floor)))
            .measure("peak memory", format!("{} MiB", cost.peak_kib.div_ceil(1024)));
        self.rows.push(row.at_most(cost.time, limit, name));
    }
}
