//! Job files as people write them.

use serde_json::json;

use crate::cluster::{APPLY, Cluster, file_of, job};

#[tokio::test]
#[ignore = "slow"]
async fn slow_a_mistake_names_the_file_the_job_and_the_fix_and_changes_nothing() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    for (fields, fix) in [
        (json!({"tag": {"a": "b"}}), "did you mean tags?"),
        (json!({"colour": "red"}), "ignores the key colour; remove it"),
        (json!({"executor": null}), "it needs an executor"),
        (json!({"executor_config": {"timeout": "1 hour"}}), "its timeout is invalid"),
        (json!({"executor_config": {"timeot": "1h"}}), "did you mean timeout?"),
        (json!({"schedule": null}), "it needs a schedule"),
        (json!({"schedule": "0 9 * * *"}), "needs six"),
        (json!({"schedule": "0 0 9 * * 7"}), "Sunday as 0"),
        (json!({"schedule": "0 0 9 L * *"}), "no L, W or #"),
        (json!({"schedule": "0 0 25 * * *"}), "its schedule is invalid"),
        (json!({"schedule": "0 0 9 * * MON-SUN"}), "never at the end of a range"),
        (json!({"schedule": "@DAILY"}), "in lower case"),
        (json!({"executor_config": {"mem_limit": "512Mi"}}), "as in 512M"),
        (json!({"expires_at": ""}), "2030-01-31T09:00:00Z"),
        (json!({"executor": "Shell"}), "did you mean shell?"),
        (json!({"executor": "shel"}), "did you mean shell?"),
        (json!({"schedule": "@every 1d"}), "use h, m and s"),
        (json!({"schedule": "@at 2030-01-01 09:00:00Z"}), "write `@at"),
        (json!({"schedule": "@at 2030-01-01T09:00:00+0100"}), "write `@at"),
        (json!({"timezone": "europe/berlin"}), "as in Europe/Berlin"),
        (json!({"expires_at": "2030-01-01"}), "2030-01-31T09:00:00Z"),
        (json!({"concurrency": "Forbid"}), "allow or forbid"),
        (json!({"retries": "2"}), "its field retries has the wrong type"),
        (json!({"parent_job": "gone"}), "its parent gone is missing"),
        (json!({"parent_job": "bad"}), "cycle"),
        (json!({"metadata": {"dkron-ha.io/catchup": "1h"}}), "did you mean dkron-ha.io/catch-up?"),
        (json!({"metadata": {"dkron-ha.io/catch-up": "soon"}}), "a duration up to 30d"),
    ] {
        let output = cluster.run(&APPLY, json!([job("good", &json!({})), job("bad", &fields)]).to_string()).await;
        let names_it = |line: &str| line.contains("standard input:1: job bad: ") && line.contains(fix);
        assert!(output.code == 1 && output.stderr.lines().any(names_it), "{fields}: {output:?}");
    }
    for (line, fix) in [
        ("executor_config: {command: bill --ids 1,2}", "quote a value that has a comma"),
        ("executor_config: {command: bill}\ntags: {pool:billing}", "put a space after a colon"),
        ("executor_config:\n  command: !grep x", "begins with @, * or !"),
    ] {
        let output = cluster.run(&APPLY, format!("name: a\nschedule: '@daily'\nexecutor: shell\n{line}")).await;
        assert!(output.stderr.contains(fix), "{line}: {output:?}");
    }
    for file in [
        r#"{"name": "a", "disabled": true, "disabled": false}"#,
        r#"{"name": "a", "disabled": true, "Disabled": null}"#,
        r#"[{"name": "a", "tags": {"pool": "a", "pool": "b"}}]"#,
        "name: a\ndisabled: true\nDISABLED: false",
        "name: a\ndisabled: true\ndisabled: false",
        "name: a\ntags: {pool: a, pool: b}",
    ] {
        let error = cluster.fails(&APPLY, file).await;
        assert!(error.contains("twice"), "{file}: {error}");
    }
    assert!(cluster.run(&APPLY, file_of(&["a", "a"])).await.stderr.contains("already has a job of this name"));
    assert_eq!(cluster.state().writes, 0);
}

#[tokio::test]
async fn accepts_the_schedules_that_dkron_accepts() {
    let schedules = [
        "0 */5 1-3,7 ? JAN-mar MON-FRI",
        "0 ~ ~ * * *",
        "0 0 0 * * */7",
        "CRON_TZ=Asia/Tokyo 0 0 9 * * *",
        "@midnight",
        "@minutely",
        "@manually",
        "@every 1h30m",
        "@at 2030-01-01T09:00:00+01:00",
        "@after 2030-01-01T09:00:00Z <PT2H",
    ];
    let metadata = json!({"dkron-ha.io/catch-up": "1d", "dkron-ha.io/expected-duration": "30 min"});
    let jobs = (0..).zip(schedules).map(|(number, schedule)| {
        job(&format!("job-{number}"), &json!({"schedule": schedule, "timezone": "Europe/Berlin", "metadata": metadata}))
    });
    Cluster::with_jobs(&json!([])).await.ok(&APPLY, json!(jobs.collect::<Vec<_>>()).to_string()).await;
}

#[tokio::test]
async fn restore_takes_the_fields_of_a_newer_dkron_but_no_misspelled_one() {
    let (cluster, restore) = (Cluster::with_jobs(&json!([])).await, ["restore", "-f", "-"]);
    assert!(
        cluster.run(&restore, job("a", &json!({"tag": {}})).to_string()).await.stderr.contains("did you mean tags?")
    );
    let syntax = cluster.run(&restore, "[\n  {\"name\": \"a\",\n   \"password\": hunter2}\n]").await.stderr;
    assert!(syntax.contains("at line 3 column 16") && !syntax.contains("hunter2"), "{syntax}");
    cluster.ok(&restore, job("a", &json!({"priority": 3, "success_count": 2})).to_string()).await;
    assert_eq!(cluster.state().api.jobs["a"].other_fields["priority"], 3);
}

#[tokio::test]
async fn reads_yaml_values_as_they_were_typed_from_directories_and_any_encoding() {
    let yaml = "\
- &base
  name: a
  schedule: '@daily'
  executor: shell
  executor_config: {command: true, shell: true}
  expires_at: 2030-01-31 10:00:00+0100
  tags: {country: no, mode: 0644, version: 1.10}
- {<<: *base, name: 007}
---
Name: c
parent_job: a
executor: http
executor_config: {url: 'http://example.com', expectCode: 200}
";
    let directory = tempfile::tempdir().expect("a directory");
    let utf16 = format!("\u{feff}{}", yaml.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, bytes) in
        [("a.yml", utf16), ("b.json", format!("\u{feff}{}", file_of(&["d"])).into_bytes()), ("README", b"x".into())]
    {
        std::fs::write(directory.path().join(name), bytes).expect("a file");
    }
    let cluster = Cluster::with_jobs(&json!([])).await;
    cluster.ok(&[&APPLY[..], &["-f", directory.path().to_str().expect("a path")]].concat(), file_of(&["e"])).await;
    assert_eq!(cluster.summary(), "007 a c d e");
    let tags = json!({"country": "no", "mode": "0644", "version": "1.10"});
    assert_eq!(cluster.state().api.jobs["007"].other_fields["tags"], tags);
    assert_eq!(cluster.state().api.jobs["a"].other_fields["expires_at"], "2030-01-31T09:00:00Z");
}
