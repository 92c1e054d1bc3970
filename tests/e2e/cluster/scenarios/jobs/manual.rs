//! Exports and restores jobs with the CLI.

use std::fs;

use anyhow::{Result, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use test_support::http;
use test_support::kubernetes::command::{self, Output};
use test_support::report::Row;

use crate::cluster::Cluster;
use crate::ledger;
use crate::report::RowExt as _;
use crate::scenarios::seconds;
use crate::servers::Servers;

use super::definitions::{PASSWORD_PREFIX, names};
use super::fixture::{BackedUpCluster, job_definitions, single_server, start_servers, wait_for_leader};

/// Moves jobs to another namespace with `dkron-ha jobs export` and `restore`. Restoring into a cluster that has jobs
/// must require `--missing`. Real dkron's `/v1/restore` must also accept the exported file.
///
/// `restore` must accept the encodings that Windows programs write and dkron's own job list, but no truncated file.
pub fn exports_and_restores_manually(cluster: &Cluster) -> Result<()> {
    let manifest = single_server(&ledger::manifest_without_volumes()?);
    let source = BackedUpCluster::start(cluster, &manifest, 20)?;
    let target = start_servers(cluster, &manifest)?;
    let export = format!("dkron-ha jobs export -n {}", source.servers.namespace);
    let restore = "dkron-ha jobs restore dkron -f -";

    let exported = source.servers.run_shell(&export)?;
    rejects_truncated_files(&target, &exported.stdout)?;
    let response = http::get((wait_for_leader(&source.servers)?, DKRON_HTTP), "/v1/jobs", seconds(20))?;
    let files = [
        ("byte-order-mark.json", format!("\u{feff}{}", exported.stdout).into_bytes()),
        ("powershell.json", as_powershell_writes(&format!("{:#}\n", exported.json()?))),
        ("api-response.json", response.body.into_bytes()),
    ];
    for (name, contents) in files {
        let output = restore_file(&target, name, &contents)?.ok()?;
        ensure!(output.stdout == "20 jobs created, 0 already existed\n", "{output}");
        ensure!(
            job_definitions(&target)? == source.jobs,
            "the jobs restored from {name} differ from the exported ones"
        );
        delete_all_jobs(&target)?;
    }

    let output = target.run_shell(&format!("{export} | {restore}"))?;
    ensure!(output.stdout == "20 jobs created, 0 already existed\n", "{output}");
    let output = target.run_shell(&format!("! {export} | {restore}"))?;
    ensure!(output.stderr.contains("DKHA-405"), "{output}");
    let output = target.run_shell(&format!("{export} --copy | {restore} --missing"))?;
    ensure!(output.stdout == "0 jobs created, 20 already existed\n", "{output}");
    ensure!(job_definitions(&target)? == source.jobs, "the restored jobs differ from the exported ones");

    if cluster.assets.is_real_dkron {
        let target = start_servers(cluster, &manifest)?;
        let leader = wait_for_leader(&target)?;
        target.run_shell(&format!("{export} | curl -sf -F file=@- http://{leader}:8080/v1/restore"))?;
        ensure!(job_definitions(&target)? == source.jobs, "dkron's /v1/restore created different jobs from the file");
    }
    Row::new(cluster, "jobs exported and restored manually", "jobs unchanged; refused if the cluster has jobs")
        .measure("jobs", source.jobs.len())
        .finish()
}

/// Restoring part of an export must fail with an error that names the file, and must create no job.
fn rejects_truncated_files(target: &Servers<'_>, exported: &str) -> Result<()> {
    let files = [
        ("half.json", &exported[..exported.len() / 2]),
        ("without-last-bracket.json", exported.trim_end().trim_end_matches(']')),
        ("empty.json", ""),
    ];
    for (name, contents) in files {
        let error = restore_file(target, name, contents.as_bytes())?.expect_failure()?;
        println!("    {}", error.trim_end());
        ensure!(error.contains(name) && error.contains("DKHA-"), "the error lacks the file's name or a code: {error}");
        ensure!(!error.contains(PASSWORD_PREFIX), "the error contains a password: {error}");
        ensure!(job_definitions(target)?.is_empty(), "jobs were created from {name}");
    }
    Ok(())
}

/// Encodes text as the operator `>` of Windows PowerShell does: as little-endian UTF-16 with a byte-order mark and CRLF.
fn as_powershell_writes(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Writes a file and runs `dkron-ha jobs restore` on it. The command may fail.
pub fn restore_file(target: &Servers<'_>, name: &str, contents: &[u8]) -> Result<Output> {
    let file = target.cluster.control_plane.state_dir.join(format!("{}-{name}", target.namespace));
    fs::write(&file, contents)?;
    let mut restore = target.kubectl.with_environment(&target.cluster.assets.dkron_ha);
    command::run(restore.args(["jobs", "restore", "-f"]).arg(file), "", format!("dkron-ha jobs restore -f {name}"))
}

/// Deletes the jobs in the order of their names, in which each child comes before its parent.
fn delete_all_jobs(servers: &Servers<'_>) -> Result<()> {
    let leader = wait_for_leader(servers)?;
    for name in names(&job_definitions(servers)?) {
        servers.run_shell(&format!("curl -sSf -X DELETE http://{leader}:{DKRON_HTTP}/v1/jobs/{name}"))?;
    }
    Ok(())
}
