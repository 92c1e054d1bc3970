//! Makes the mistakes by which operators stop their jobs, and tests that `status` and `check` lead to the cause.

pub mod faults;
pub mod jobs;
pub mod opt_out;
pub mod pods;
pub mod settings;

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use test_support::wait::wait_until;

use crate::cluster::{Cluster, collapse_whitespace};
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::servers::Servers;

use super::job_recovery::run_cli;
use super::job_runs::start_agents;
use super::seconds;

/// Some findings need a pod to be stuck for a minute, or a run to be stuck for two.
const FINDING_TIMEOUT: Duration = seconds(240);

/// Waits until `dkron-ha COMMAND` exits with this code, and its output contains all `expected` texts.
fn wait_for_output(servers: &Servers<'_>, command: &str, exit_code: i32, expected: &[&str]) -> Result<String> {
    let arguments: Vec<_> = command.split(' ').collect();
    let mut text = String::new();
    let result =
        wait_until(&format!("`{command}` to exit with {exit_code} and print {expected:?}"), FINDING_TIMEOUT, || {
            thread::sleep(seconds(2));
            let output = run_cli(servers, &arguments)?;
            text = output.stdout + &output.stderr;
            ensure!(text.len() < 20_000 && !text.contains('\u{1b}'), "the output is too long, or has escape sequences");
            let unwrapped = collapse_whitespace(&text);
            Ok((output.status.code() == Some(exit_code) && expected.iter().all(|part| unwrapped.contains(part)))
                .then_some(()))
        });
    result.with_context(|| text.clone())?;
    println!("\n$ dkron-ha {command} -n {}\n{text}", servers.namespace);
    Ok(text)
}

/// Waits until `status` and `check` both print all `expected` texts, and `check` fails.
fn wait_for_error(servers: &Servers<'_>, expected: &[&str]) -> Result<String> {
    Ok(wait_for_output(servers, "status", 0, expected)? + &wait_for_output(servers, "check", 1, expected)?)
}

/// Waits for an Event with this reason whose message contains `text`, and returns the messages of all Events.
fn wait_for_event(servers: &Servers<'_>, reason: &str, text: &str) -> Result<String> {
    wait_until(&format!("the Event {reason} with {text:?}"), FINDING_TIMEOUT, || {
        thread::sleep(seconds(2));
        let events = servers.kubectl.list_json("events", &servers.namespace)?;
        let messages = || events.iter().map(|event| (&event["reason"], event["message"].as_str().unwrap_or_default()));
        let is_found = messages().any(|(found, message)| found == reason && message.contains(text));
        Ok(is_found.then(|| messages().map(|(_, message)| message).collect()))
    })
}

/// Appends an argument to the dkron container of a workload, such as `statefulset/dkron`.
fn add_argument(servers: &Servers<'_>, workload: &str, argument: &str) -> Result<()> {
    let patch = json!([{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": argument}]);
    servers.run_kubectl(&["patch", workload, "--type=json", "-p", &patch.to_string()]).map(drop)
}

fn start_with_agents(cluster: &Cluster) -> Result<Servers<'_>> {
    let servers = super::jobs::start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    start_agents(&servers, 2)?;
    Ok(servers)
}
