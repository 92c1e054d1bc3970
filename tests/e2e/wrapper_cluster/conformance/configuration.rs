//! How dkron reads its configuration from flags, environment variables and files, and which source wins.

use libtest_mimic::Failed;

use super::Check;
use super::node::{Node, TestEnv, poll, seconds, watch};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("accepts every list syntax", 3..=4, accepts_every_list_syntax),
    Check::new("reads YAML, JSON and TOML", 3..=4, reads_every_file_format),
    Check::new("prefers flags over variables, and variables over files", 3..=4, prefers_flags_then_variables),
    Check::new("finds its configuration file in ./config", 3..=4, finds_the_default_file),
    Check::new("starts with defaults if its configuration file is missing or invalid", 3..=4, ignores_an_unusable_file),
];

/// Waits until the node serves HTTP, and returns its Serf tags.
fn tags(node: &Node) -> Result<serde_json::Value, Failed> {
    if !node.wait_for_http(seconds(8)) {
        return Err(format!("the node does not serve HTTP:\n{}", node.log()).into());
    }
    let tags = || {
        node.get("/v1").map(|response| response.json_or_null()["tags"].clone()).filter(|tags| !tags["port"].is_null())
    };
    Ok(poll(seconds(3), tags).ok_or("no tags")?)
}

/// Passes the `retry-join` list in each syntax that dkron accepts. Every list includes the node's own address, so the
/// node only serves HTTP if it parses the list and joins itself.
fn accepts_every_list_syntax(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let unused = env.address(99);
    let base_args = ["--server", "--retry-interval=1s"];
    let own_address = |host: u8| env.address(host);
    let forms: [(u8, Vec<String>, Option<String>); 6] = [
        (1, vec![format!("--retry-join={unused}"), format!("--retry-join={}", own_address(1))], None),
        (2, vec![format!("--retry-join={unused},{}", own_address(2))], None),
        (3, vec!["--retry-join".to_owned(), format!("\"{unused}\",\"{}\"", own_address(3))], None),
        (4, vec![], Some(format!("{unused},{}", own_address(4)))),
        (
            5,
            vec![
                "--config".to_owned(),
                env.write("a.yml", &format!("retry-join:\n- {unused}\n- {}\n", own_address(5))),
            ],
            None,
        ),
        (
            6,
            vec!["--config".to_owned(), env.write("b.yml", &format!("retry-join: \"{unused},{}\"\n", own_address(6)))],
            None,
        ),
    ];
    for (host, args, variable) in forms {
        let args: Vec<&str> = base_args.into_iter().chain(args.iter().map(String::as_str)).collect();
        let variables: Vec<(&str, &str)> = variable.iter().map(|value| ("DKRON_RETRY_JOIN", value.as_str())).collect();
        let node = env.start_with(host, host, &args, &variables);
        assert!(node.wait_for_http(seconds(8)), "{args:?} {variables:?}:\n{}", node.log());
        assert_eq!(node.member(&node.name)["Status"], 1);
    }
    // dkron splits a list in an environment variable at commas only, not at spaces.
    let args = [format!("{unused} {}", own_address(7))];
    let node = env.start_with(7, 7, &base_args, &[("DKRON_RETRY_JOIN", &args[0])]);
    poll(seconds(20), || node.is_listening(8946).then_some(())).ok_or("the gossip port is not open")?;
    assert!(watch(seconds(3), || node.get("/health")).is_none());
    Ok(())
}

fn reads_every_file_format(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let files = [
        (
            "a.yaml",
            "server: true\nSERVER-unknown: 1\nregion: here\nbootstrap-expect: 1\ntags:\n  who: me\n  count: 3\n",
        ),
        (
            "b.json",
            r#"{"server": true, "region": "here", "bootstrap-expect": "1", "tags": {"who": "me", "count": "3"}}"#,
        ),
        ("c.toml", "server = true # yes\nregion = 'here'\nbootstrap-expect = 1\n[tags]\nwho = \"me\"\ncount = \"3\"\n"),
    ];
    for (host, (name, text)) in (1..).zip(files) {
        let node = env.start(host, host, &["--config", &env.write(name, text)]);
        let tags = tags(&node)?;
        for (tag, value) in [("region", "here"), ("expect", "1"), ("who", "me"), ("count", "3"), ("server", "true")] {
            assert_eq!(tags[tag], value, "{name}: {tags}");
        }
    }
    Ok(())
}

fn prefers_flags_then_variables(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let file = env.write("a.yml", "server: true\nregion: file\ndatacenter: file\ntags:\n  from: file\n  only: file\n");
    let variables = [("DKRON_REGION", "variable"), ("DKRON_DATACENTER", "variable")];
    let node = env.start_with(1, 1, &["--config", &file, "--datacenter=flag", "--tag=from=flag"], &variables);
    let tags = tags(&node)?;
    assert_eq!((&tags["dc"], &tags["region"]), (&"flag".into(), &"variable".into()));
    // `--tag` flags replace all tags from the file, instead of being merged with them.
    assert_eq!((&tags["from"], tags["only"].is_null()), (&"flag".into(), true), "{tags}");
    Ok(())
}

fn finds_the_default_file(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    std::fs::create_dir(env.path("config"))?;
    env.write("config/dkron.yml", "server: true\nregion: found\n");
    assert_eq!(tags(&env.start(1, 1, &[]))?["region"], "found");
    Ok(())
}

fn ignores_an_unusable_file(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let missing = env.path("missing.yml").display().to_string();
    let broken = env.write("broken.yml", "server: [\n");
    for (host, path) in [(1, missing), (2, broken)] {
        let node = env.start(host, host, &["--server", "--config", &path]);
        assert_eq!(tags(&node)?["region"], "global");
        assert!(node.log().contains("No valid config found: Applying default values."), "{}", node.log());
    }
    Ok(())
}
