//! Tests for the arguments and environment that dkron is started with, for every kind of command.

use super::*;
use crate::wrapper::settings::config_file::{Value, Values};

fn split(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

/// A command whose dkron flags the wrapper cannot change.
fn opaque() -> Vec<OsString> {
    split("/start.sh --server")
}

/// The inputs of a test other than the command line.
#[derive(Default)]
struct Setup<'a> {
    variables: &'a [(&'a str, &'a str)],
    config: Values,
    merged_config: Option<&'a str>,
    pod_ip: &'a str,
}

fn with_sources<T>(argv: &[OsString], setup: &Setup<'_>, run: impl FnOnce(&SettingSources<'_>) -> T) -> T {
    let environment = Environment::from_vars(setup.variables.iter().map(|(name, value)| (name.into(), value.into())));
    let command = DkronCommand::parse(argv, &environment);
    run(&SettingSources { command: &command, environment: &environment, config: &setup.config })
}

fn server(argv: &[OsString], start: &ServerStart, setup: &Setup<'_>) -> ChildCommand {
    let start = ServerStart { pod_ip: setup.pod_ip.parse().ok(), ..start.clone() };
    with_sources(argv, setup, |sources| {
        ChildCommand::for_server(sources.command, sources, &start, setup.merged_config.map(Path::new))
    })
}

fn agent(argv: &[OsString], join: Option<&AgentJoin>, setup: &Setup<'_>) -> ChildCommand {
    with_sources(argv, setup, |it| ChildCommand::for_agent(it.command, it, join, setup.pod_ip.parse().ok(), None))
}

fn launch(join: &[&str], expect: Option<u32>) -> ServerStart {
    ServerStart { join: join.iter().map(|peer| (*peer).into()).collect(), bootstrap_expect: expect, pod_ip: None }
}

fn bootstrapping() -> ServerStart {
    launch(&["a-0.", "a-2."], Some(3))
}

fn joining() -> ServerStart {
    launch(&["a-0.", "a-2."], None)
}

fn config_file(entries: &[(&str, Value)]) -> Values {
    Values::new(entries.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect(), true)
}

fn scalar(text: &str) -> Value {
    Value::Scalar(text.to_owned())
}

fn env_vars(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn replaces_the_flags_of_a_direct_command() {
    let line = "dkron agent --server --bootstrap-expect=2 --retry-join provider=k8s --retry-max=3 --log-level=info";
    let setup = Setup { pod_ip: "10.0.0.2", ..Setup::default() };
    let bootstrapped = server(&split(line), &bootstrapping(), &setup);
    let expected = "dkron agent --server --log-level=info --join=a-0. --join=a-2. --bootstrap-expect=3 \
                    --bind-addr=10.0.0.2:8946";
    assert_eq!(bootstrapped.argv, split(expected));
    assert_eq!(bootstrapped.set_env, []);

    let joined = server(&split(line), &joining(), &setup);
    let expected = "dkron agent --server --log-level=info --join=a-0. --join=a-2. --bind-addr=10.0.0.2:8946 \
                    --tag=rpc_addr=10.0.0.2:6868";
    assert_eq!(joined.argv, split(expected));
}

#[test]
fn removes_the_variables_of_overridden_flags() {
    let setup = Setup { variables: &[("DKRON_BOOTSTRAP_EXPECT", "3")], ..Setup::default() };
    let joined = server(&split("dkron agent --server"), &joining(), &setup);
    for name in ["DKRON_BOOTSTRAP_EXPECT", "DKRON_JOIN", "DKRON_RETRY_JOIN", "DKRON_RETRY_MAX"] {
        assert!(joined.unset_env.iter().any(|removed| removed == name), "{name}");
    }
}

#[test]
fn passes_no_peers_to_a_single_server() {
    let child = server(&split("dkron agent --server --retry-join=a"), &launch(&[], Some(1)), &Setup::default());
    assert_eq!(child.argv, split("dkron agent --server --bootstrap-expect=1"));
}

#[test]
fn overrides_an_opaque_command_through_variables() {
    let setup = Setup { variables: &[("DKRON_JOIN", "x")], pod_ip: "10.0.0.2", ..Setup::default() };
    let bootstrapped = server(&opaque(), &bootstrapping(), &setup);
    assert_eq!(bootstrapped.argv, opaque());
    let expected_env = [
        ("DKRON_RETRY_JOIN", "a-0.,a-2."),
        ("DKRON_RETRY_INTERVAL", "1s"),
        ("DKRON_BOOTSTRAP_EXPECT", "3"),
        ("DKRON_BIND_ADDR", "10.0.0.2:8946"),
    ];
    assert_eq!(bootstrapped.set_env, env_vars(&expected_env));
    assert_eq!(bootstrapped.unset_env, ["DKRON_JOIN", "DKRON_RETRY_MAX"]);

    let joined = server(&opaque(), &joining(), &Setup::default());
    assert!(joined.unset_env.contains(&"DKRON_BOOTSTRAP_EXPECT".to_owned()));
}

#[test]
fn replaces_the_users_config_file_with_the_merged_copy() {
    let setup = Setup { merged_config: Some("/run/dkron.yml"), ..Setup::default() };
    let cases = [
        ("dkron agent --server", "dkron agent --server --config=/run/dkron.yml"),
        ("dkron agent --config=/etc/a.yml --server", "dkron agent --server --config=/run/dkron.yml"),
        ("dkron --config /etc/a.yml agent --server", "dkron agent --server --config=/run/dkron.yml"),
    ];
    for (line, expected) in cases {
        assert_eq!(server(&split(line), &launch(&[], None), &setup).argv, split(expected), "{line}");
    }
    let opaque_child = server(&opaque(), &launch(&[], None), &setup);
    assert_eq!(opaque_child.argv, opaque());
    assert!(!opaque_child.unset_env.contains(&"DKRON_CONFIG".to_owned()), "dkron has no variable for --config");
    let unmerged = server(&split("dkron agent --config a.hcl"), &launch(&[], None), &Setup::default());
    assert_eq!(unmerged.argv, split("dkron agent --config a.hcl"));
}

#[test]
fn overrides_settings_in_the_config_file() {
    let list = Value::List(vec!["x".into()]);
    let config = config_file(&[
        ("join", list.clone()),
        ("retry-join", list),
        ("bootstrap-expect", scalar("3")),
        ("retry-max", scalar("5")),
    ]);
    let setup = Setup { config, pod_ip: "10.0.0.2", ..Setup::default() };
    let alone = server(&split("dkron agent --server"), &launch(&[], None), &setup);
    let expected = "dkron agent --server --join= --retry-join= --retry-max=0 --bootstrap-expect=0 \
                    --bind-addr=10.0.0.2:8946 --tag=rpc_addr=10.0.0.2:6868";
    assert_eq!(alone.argv, split(expected));

    let opaque_child = server(&opaque(), &launch(&[], None), &setup);
    let expected_env = [
        ("DKRON_RETRY_JOIN", "10.0.0.2"),
        ("DKRON_RETRY_INTERVAL", "1s"),
        ("DKRON_RETRY_MAX", "0"),
        ("DKRON_BOOTSTRAP_EXPECT", "0"),
        ("DKRON_BIND_ADDR", "10.0.0.2:8946"),
    ];
    assert_eq!(opaque_child.set_env, env_vars(&expected_env));
    let joined = server(&opaque(), &joining(), &setup).set_env;
    assert!(joined.contains(&("DKRON_RETRY_JOIN".into(), "a-0.,a-2.".into())), "{joined:?}");
}

#[test]
fn overrides_a_config_file_that_cannot_be_parsed() {
    let setup = Setup { config: Values::unknown(), pod_ip: "10.0.0.2", ..Setup::default() };
    let joined = server(&split("dkron agent --server"), &joining(), &setup);
    // The wrapper adds no `--bind-addr`, because the configuration file that it cannot parse may set that address
    // deliberately.
    let expected = "dkron agent --server --join=a-0. --join=a-2. --retry-join= --retry-max=0 --bootstrap-expect=0";
    assert_eq!(joined.argv, split(expected));
}

#[test]
fn binds_to_the_pod_ip_unless_the_user_chose_an_address() {
    // Each case is (the user's `--bind-addr` flag, `DKRON_BIND_ADDR`, `bind-addr` in the configuration file, the pod
    // IP, the `--bind-addr` value that dkron should be started with).
    let cases = [
        ("", "", "", "10.0.0.2", Some("10.0.0.2:8946")),
        ("", "", "", "fd00::2", Some("[fd00::2]:8946")),
        ("", "", "", "", None),
        ("--bind-addr=10.9.9.9:9000", "", "", "10.0.0.2", Some("10.9.9.9:9000")),
        ("--bind-addr 10.9.9.9", "", "", "10.0.0.2", Some("10.9.9.9")),
        ("--bind-addr={{GetPrivateIP}}:8946", "", "", "10.0.0.2", Some("{{GetPrivateIP}}:8946")),
        ("", "10.9.9.9:9000", "", "10.0.0.2", None),
        ("", "", "10.9.9.9:9000", "10.0.0.2", None),
        // dkron does not work with a wildcard address, so the pod IP replaces it. The port is kept.
        ("--bind-addr=0.0.0.0:9000", "", "", "10.0.0.2", Some("10.0.0.2:9000")),
        ("--bind-addr=[::]:8946", "", "", "fd00::2", Some("[fd00::2]:8946")),
        ("--bind-addr=::", "", "", "fd00::2", Some("[fd00::2]:8946")),
        ("--bind-addr=0.0.0.0", "", "", "10.0.0.2", Some("10.0.0.2:8946")),
        ("--bind-addr=:9000", "", "", "10.0.0.2", Some("10.0.0.2:9000")),
        ("", "0.0.0.0:9000", "", "10.0.0.2", Some("10.0.0.2:9000")),
        ("", "", "0.0.0.0:9000", "10.0.0.2", Some("10.0.0.2:9000")),
        ("", "10.9.9.9:9000", "0.0.0.0:9000", "10.0.0.2", None),
        ("--bind-addr=0.0.0.0:9000", "", "", "", Some("0.0.0.0:9000")),
    ];
    for (flag, variable, in_file, pod_ip, expected) in cases {
        let config =
            if in_file.is_empty() { Values::default() } else { config_file(&[("bind-addr", scalar(in_file))]) };
        let setup = Setup { variables: &[("DKRON_BIND_ADDR", variable)], config, pod_ip, ..Setup::default() };
        let child = server(&split(&format!("dkron agent {flag}")), &joining(), &setup);
        let bind_addr = with_sources(&child.argv, &Setup::default(), |sources| match sources.value("bind-addr") {
            FlagValue::Known(address) => Some(address.to_owned()),
            _ => None,
        });
        assert_eq!(bind_addr.as_deref(), expected, "{flag} {variable} {in_file} {pod_ip}");
        // `DKRON_BIND_ADDR` is only removed if the wrapper overrides the address.
        let is_removed = child.unset_env.iter().any(|name| name == "DKRON_BIND_ADDR");
        let has_specific_flag = flag.contains("10.9") || flag.contains("{{");
        assert_eq!(is_removed, expected.is_some() && !has_specific_flag && !pod_ip.is_empty());
    }
}

#[test]
fn advertises_a_non_default_serf_port() {
    let setup = Setup { pod_ip: "10.0.0.2", ..Setup::default() };
    // Each case is (the user's flags, the `--advertise-addr` value that dkron should be started with).
    let cases = [
        ("--bind-addr=0.0.0.0:9000", FlagValue::Known("10.0.0.2:9000")),
        ("--bind-addr=0.0.0.0:9000 --advertise-addr=1.2.3.4", FlagValue::Known("1.2.3.4")),
        ("--bind-addr=0.0.0.0", FlagValue::Absent),
        ("--bind-addr=10.0.0.9:9000", FlagValue::Absent),
    ];
    for (flags, expected) in cases {
        let child = server(&split(&format!("dkron agent {flags}")), &joining(), &setup);
        with_sources(&child.argv, &setup, |sources| assert_eq!(sources.value("advertise-addr"), expected, "{flags}"));
    }
}

#[test]
fn uses_the_default_join_only_if_the_agent_has_none() {
    let join = "a-join.n.svc:8946";
    let default = AgentJoin::ByDefault(join.into());
    let agent_env = |argv: &[OsString], variables: &[(&str, &str)], config: Values| {
        agent(argv, Some(&default), &Setup { variables, config, ..Setup::default() }).set_env
    };
    let interval_only = env_vars(&[("DKRON_RETRY_INTERVAL", "5s")]);
    let join_and_interval = env_vars(&[("DKRON_RETRY_JOIN", join), ("DKRON_RETRY_INTERVAL", "5s")]);
    let plain = split("dkron agent");
    assert_eq!(agent_env(&plain, &[], Values::default()), join_and_interval);
    assert_eq!(agent_env(&opaque(), &[("DKRON_RETRY_JOIN", "")], Values::default()), join_and_interval);
    assert_eq!(agent_env(&split("dkron agent --join=a"), &[], Values::default()), interval_only);
    assert_eq!(agent_env(&plain, &[("DKRON_RETRY_JOIN", "a")], Values::default()), interval_only);
    assert_eq!(agent_env(&plain, &[("DKRON_JOIN", "a")], Values::default()), interval_only);
    assert_eq!(agent_env(&plain, &[], config_file(&[("retry-join", scalar("a"))])), interval_only);
    assert_eq!(agent(&plain, None, &Setup::default()).set_env, interval_only);
    assert_eq!(agent_env(&split("dkron agent --join=a --retry-interval 9s"), &[], Values::default()), []);
}

#[test]
fn a_server_from_the_wrapper_replaces_the_join_settings_of_an_agent() {
    let join = AgentJoin::Instead("10.0.0.1:8946".parse().unwrap());
    let setup = Setup { config: config_file(&[("retry-join", scalar("provider=k8s"))]), ..Setup::default() };
    let child = agent(&split("dkron agent --retry-join=provider=k8s"), Some(&join), &setup);
    assert_eq!(child.argv, split("dkron agent --join=10.0.0.1:8946 --retry-join="));
}

#[test]
fn a_query_stays_beside_the_address_that_the_wrapper_adds() {
    let join = AgentJoin::Also("a-join:8946".into());
    let argv = |line: &str, setup: &Setup<'_>| agent(&split(line), Some(&join), setup).argv;
    let with_flag = r#"dkron agent --retry-join="q=""a=b""""#;
    let expected = split(&format!("{with_flag} --retry-join=a-join:8946"));
    assert_eq!(argv(with_flag, &Setup::default()), expected);
    let with_variable = Setup { variables: &[("DKRON_RETRY_JOIN", r#"q="a=b""#)], ..Setup::default() };
    assert_eq!(argv("dkron agent", &with_variable), expected);
}

#[test]
fn sets_the_rpc_addr_tag_of_an_agent() {
    let setup = Setup { pod_ip: "10.0.0.2", ..Setup::default() };
    let flags = split("dkron agent --tag=a=b -- x");
    assert_eq!(agent(&flags, None, &setup).argv, split("dkron agent --tag=a=b --tag=rpc_addr=10.0.0.2:6868 -- x"));
    let opaque_child = agent(&opaque(), None, &setup);
    assert_eq!(opaque_child.argv, opaque());
    assert_eq!(opaque_child.set_env, env_vars(&[("DKRON_RETRY_INTERVAL", "5s")]));
}

#[test]
fn binds_an_agent_to_an_ipv6_address() {
    let argv = agent(&split("dkron agent"), None, &Setup { pod_ip: "fd00::2", ..Setup::default() }).argv;
    assert_eq!(argv, split("dkron agent --bind-addr=[fd00::2]:8946 --tag=rpc_addr=[fd00::2]:6868"));
}

#[test]
fn always_removes_service_links() {
    let setup = Setup { variables: &[("DKRON_RPC_PORT", "tcp://10.0.0.9:80")], ..Setup::default() };
    let argv = split("dkron agent");
    let children = [
        with_sources(&argv, &setup, |sources| ChildCommand::unmodified(sources.command, sources.environment)),
        agent(&argv, None, &setup),
        server(&argv, &bootstrapping(), &setup),
        server(&opaque(), &bootstrapping(), &setup),
    ];
    for child in children {
        assert!(child.unset_env.contains(&"DKRON_RPC_PORT".to_owned()));
    }
}
