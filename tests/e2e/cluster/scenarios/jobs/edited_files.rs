//! Restores a file as people edit it.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use test_support::report::Row;

use crate::cluster::Cluster;
use crate::ledger;
use crate::report::RowExt as _;

use super::definitions::{custom_job, names};
use super::fixture::{job_definitions, start_servers};
use super::manual::restore_file;
use super::withdrawn::with_one_and_three_servers;

/// The file has a deleted and a moved child, a key with a capital, a finished one-off job, and two jobs that dkron rejects.
pub fn restores_an_edited_file(cluster: &Cluster) -> Result<()> {
    with_one_and_three_servers(&ledger::manifest_without_volumes()?, |manifest, count| {
        let servers = start_servers(cluster, manifest)?;
        let mut file = vec![
            custom_job("capital", &json!({"Disabled": true})),
            custom_job("charge", &json!({"parent_job": "new"})),
            custom_job("five-fields", &json!({"schedule": "0 9 * * *"})),
            custom_job("invoice", &json!({"dkron_ha_dependent_jobs": ["sms", "mail", "charge"]})),
            custom_job("mail", &json!({"parent_job": "invoice"})),
            custom_job("new", &json!({})),
            custom_job("refund", &json!({"schedule": "@at 2020-01-01T00:00:00Z", "ephemeral": true})),
        ];
        // The fake dkron has no size limit.
        let is_real = cluster.assets.is_real_dkron;
        file.extend(is_real.then(|| custom_job("large", &json!({"owner": "x".repeat(5_000_000)}))));
        let errors =
            restore_file(&servers, "edited.json", Value::from(file).to_string().as_bytes())?.expect_failure()?;

        let jobs = job_definitions(&servers)?;
        ensure!(names(&jobs) == ["capital", "charge", "invoice", "mail", "new"], "{:?}: {errors}", names(&jobs));
        let column = |field| jobs.iter().map(|job: &Value| job[field].clone()).collect::<Value>();
        let names_cause = |text| errors.contains(text);
        Row::new(cluster, &format!("an edited file is restored to {count} servers"), "as dkron reads it")
            .check(column("disabled") == json!([true, false, false, false, false]), "the wrong jobs are disabled")
            .check(
                column("dependent_jobs") == json!([null, null, ["mail"], null, ["charge"]]),
                "the families are wrong",
            )
            .check(names_cause("five-fields was rejected: its schedule has five fields"), &errors)
            .check(names_cause("large was rejected: it is larger than") || !is_real, &errors)
            .check(names_cause("refund: not created"), &errors)
            .finish()
    })
}
