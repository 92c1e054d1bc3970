//! Gives generated jobs to the check of `dkron-ha jobs apply` and to real dkron. The fake dkron is left out.
//!
//! The generator changes one value of a valid job, and often damages it by a character or two.

use std::path::Path;

use dkron_ha::job_definitions::files::check::check_values;
use dkron_ha::job_definitions::files::file;
use fastrand::Rng;
use libtest_mimic::Failed;
use serde_json::{Value, json};

use super::http_api::start_single_server;
use super::node::TestEnv;
use super::subject::Subject;

pub const NAME: &str = "dkron rejects the same jobs as dkron-ha";
const JOBS: usize = 5000;

/// The JSON pointer of a field, and values to start from.
struct Sample {
    field: &'static str,
    values: &'static [&'static str],
}

const CRON: &[&str] = &[
    "0 30 9 * * 1-5",
    "0 0 9 * * MON-SUN",
    "*/5 1,2 0-23/2 ? jan-DEC sun",
    "~ ~ ~ ~ ~ ~",
    "0 0 0 31 12 6",
    "0 9 * * *",
    "59 59 23 L * *",
    "TZ=UTC 0 0 9 * * *",
    "CRON_TZ=Asia/Tokyo @daily",
    "TZ=UTC @minutely",
    "TZ= 1/2 * * * * *",
];
const TIMES: &[&str] =
    &["2030-01-31T09:00:00Z", "2032-02-29T23:59:59.5+01:00", "2030-01-31T09:00", "9999-12-31T23:59:59Z", ""];
const SAMPLES: [Sample; 11] = [
    Sample { field: "/schedule", values: CRON },
    Sample { field: "/schedule", values: CRON },
    Sample {
        field: "/schedule",
        values: &["@daily", "@DAILY", "@manually", "@minutely", "@every 1h30m", "@every 1.5s", ""],
    },
    Sample {
        field: "/schedule",
        values: &[
            "@at 2030-01-31T09:00:00Z",
            "@after 2030-01-31T09:00:00-05:00 <PT2H",
            "@after 2030-01-31T09:00:00Z <P1Y2DT0.5S",
        ],
    },
    Sample { field: "/timezone", values: &["Europe/Berlin", "UTC", "Local", "Etc/GMT+1", "utc"] },
    Sample { field: "/name", values: &["bill-1", "büro_a"] },
    Sample { field: "/concurrency", values: &["allow", "forbid", ""] },
    Sample { field: "/starts_at", values: TIMES },
    Sample { field: "/expires_at", values: TIMES },
    Sample { field: "/executor_config/timeout", values: &["1h30m", "0", "-1.5ms", "2562047h", "5µs", ".5s", "1d"] },
    Sample {
        field: "/executor_config/mem_limit",
        values: &["512Mi", "512M", "1.5gb", "1024", "0.5", " 2 ", "8388607T"],
    },
];

fn damage(text: &str, random: &mut Rng) -> String {
    const LETTERS: &str = "0123456789 *?,-/+.:~@TZSMHPDmshAk";
    let mut letters: Vec<_> = text.chars().collect();
    for _ in 0..random.usize(..3) {
        let start = random.usize(..=letters.len());
        let end = (start + random.usize(..2)).min(letters.len());
        let new = random.choice(LETTERS.chars().collect::<Vec<_>>()).filter(|_| random.u8(..4) > 0);
        letters.splice(start..end, new);
    }
    letters.into_iter().collect()
}

/// Returns a job, and the value that was changed.
fn generate(random: &mut Rng) -> (Value, Value) {
    let config = json!({"command": "true", "timeout": "", "mem_limit": ""});
    let mut job = json!({
        "name": "job", "schedule": "@daily", "disabled": true, "executor": "shell", "executor_config": config, "timezone": "",
        "concurrency": "", "starts_at": null, "expires_at": null, "retries": 0, "ephemeral": false, "tags": null,
    });
    let sample = &SAMPLES[random.usize(..SAMPLES.len())];
    let (field, value) = if random.u8(..20) == 0 {
        let fields = [sample.field, "/retries", "/ephemeral", "/tags"];
        let values =
            [json!(1), json!(-1), json!(1.5), json!("1"), json!(true), json!([]), json!({"a": 1}), json!({"a": "b"})];
        (fields[random.usize(..fields.len())], values[random.usize(..values.len())].clone())
    } else {
        (sample.field, damage(sample.values[random.usize(..sample.values.len())], random).into())
    };
    *job.pointer_mut(field).expect("a field") = value.clone();
    (job, value)
}

/// Whether this is one of the forms that dkron takes, and that the manual lists as refused.
fn may_be_stricter(text: &str) -> bool {
    let has_empty_field = text.split_whitespace().any(|field| field.chars().all(|letter| letter == ','));
    let has_short_hour = text.split('T').any(|rest| rest.get(1..2) == Some(":"));
    let offset = text.split(['+', '-']).skip(3).map(|rest| rest.get(..5).unwrap_or_default());
    has_empty_field || has_short_hour || offset.into_iter().any(|it| it.starts_with("24:") || it.ends_with(":60"))
}

/// The command asks the wrapper, which looks for the file as Go does.
fn has_zone(name: &str) -> bool {
    !name.contains("..") && Path::new("/usr/share/zoneinfo").join(name).is_file()
}

pub fn compare_all(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let (mut random, mut accepted, mut mismatches) = (Rng::with_seed(1), 0, Vec::new());
    for _ in 0..JOBS {
        let (job, value) = generate(&mut random);
        // The command sends a job as it has read it.
        let read = file::parse("job.json", &job.to_string()).ok().and_then(|mut jobs| jobs.pop());
        let is_valid = read.as_ref().is_some_and(|job| {
            let has_types =
                file::to_source([&job.fields].into_iter()).is_ok_and(|it| it.jobs[0].invalid_field.is_none());
            has_types && check_values(job, has_zone).is_empty()
        });
        if !is_valid && value.as_str().is_some_and(may_be_stricter) {
            continue;
        }
        let body = read.map_or(job, |job| job.fields.into()).to_string();
        let response = node.post("/v1/jobs", &body).ok_or_else(|| format!("no response to {body}"))?;
        accepted += usize::from(is_valid);
        if is_valid != (response.status == 201) {
            mismatches.push(format!("{value}: dkron answers {} {:.100}", response.status, response.body));
        }
    }
    assert!((JOBS / 4..JOBS * 3 / 4).contains(&accepted), "{accepted} jobs are valid");
    assert!(mismatches.is_empty(), "{} of {JOBS} jobs differ:\n{}", mismatches.len(), mismatches.join("\n"));
    Ok(())
}
