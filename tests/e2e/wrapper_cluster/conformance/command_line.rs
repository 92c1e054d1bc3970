//! Checks the behaviour of dkron's command line that does not need a running node.

use std::time::Instant;

use libtest_mimic::Failed;
use test_support::time_limits;

use super::Check;
use super::node::{TestEnv, seconds};
use super::rpc::run_cli;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("prints its version", 3..=4, prints_its_version),
    Check::new("has only flags that the reference lists", 3..=4, has_only_listed_flags),
    Check::new("rejects unknown flags and commands with exit code 1", 3..=4, rejects_unknown_arguments),
    Check::new("rejects values of the wrong type", 3..=4, rejects_invalid_values),
    Check::new("gives up on an unreachable address after ten seconds", 3..=4, times_out_on_an_unreachable_address),
    Check::new("refuses to advertise a loopback address by default", 4..=4, refuses_to_advertise_loopback),
    Check::new("refuses to run a plugin subcommand directly", 4..=4, refuses_to_run_plugins_directly),
    Check::new("parses its configuration for every command", 3..=3, parses_its_configuration_for_every_command),
];

fn prints_its_version(subject: &Subject) -> Result<(), Failed> {
    let output = run_cli(subject, &["version"], &[]);
    assert_eq!(output.code, Some(0));
    let lines: Vec<&str> = output.stdout.lines().collect();
    let version = subject.label.split(' ').nth(1).unwrap_or_default();
    assert_eq!(lines[..2], ["Name: Dkron", &format!("Version: {version}")]);
    assert!(lines[2].starts_with("Codename: "), "{lines:?}");
    assert_eq!(lines[3..], ["Agent Protocol: 5 (Understands back to: 2)"]);
    Ok(())
}

/// A new flag needs a decision: whether the wrapper leaves it alone, adapts to it, or cannot work with it.
fn has_only_listed_flags(subject: &Subject) -> Result<(), Failed> {
    let mut sections = include_str!("../../../../docs/internals/interfaces.md").split("\n## ");
    let section = sections.find(|section| section.starts_with("dkron's settings")).ok_or("the section is missing")?;
    let listed: String = section.lines().filter_map(|row| row.split('|').nth(1)).collect();
    let help = run_cli(subject, &["agent", "--help"], &[]).stdout;
    let names =
        help.lines().filter_map(|line| line.split_whitespace().take(2).find_map(|word| word.strip_prefix("--")));
    let flags: Vec<_> = names.filter(|name| *name != "help").collect();
    assert!(flags.contains(&"node-name"), "the help has another format: {help}");
    let unlisted: Vec<_> = flags.iter().filter(|name| !listed.contains(&format!("`{name}`"))).collect();
    assert!(unlisted.is_empty(), "docs/internals/interfaces.md does not say what becomes of {unlisted:?}");
    Ok(())
}

fn rejects_unknown_arguments(subject: &Subject) -> Result<(), Failed> {
    for (args, expected) in [
        (&["agent", "--nope"][..], "unknown flag: --nope"),
        (&["raft", "list-peers", "--nope"], "unknown flag: --nope"),
        (&["nope"], "unknown command \"nope\" for \"dkron\""),
    ] {
        let output = run_cli(subject, args, &[]);
        assert_eq!(output.code, Some(1), "{args:?}");
        assert_eq!(output.stdout, format!("{expected}\n"), "{args:?}");
        assert!(output.stderr.starts_with(&format!("Error: {expected}\n")), "{args:?}: {}", output.stderr);
    }
    // Without a known subcommand, `raft` prints its help and succeeds.
    for args in [&["raft"][..], &["raft", "nope", "--rpc-addr", "127.0.0.1:1"]] {
        let output = run_cli(subject, args, &[]);
        assert_eq!(output.code, Some(0), "{args:?}");
        assert!(output.stdout.starts_with("Command to perform some raft operations\n"), "{}", output.stdout);
    }
    Ok(())
}

fn rejects_invalid_values(subject: &Subject) -> Result<(), Failed> {
    let invalid_value = run_cli(subject, &["agent", "--rpc-port", "x"], &[]);
    let expected = "invalid argument \"x\" for \"--rpc-port\" flag: strconv.ParseInt: parsing \"x\": invalid syntax\n";
    assert_eq!((invalid_value.code, invalid_value.stdout.as_str()), (Some(1), expected));
    let missing_value = run_cli(subject, &["agent", "--rpc-port"], &[]);
    assert_eq!((missing_value.code, missing_value.stdout.as_str()), (Some(1), "flag needs an argument: --rpc-port\n"));
    let bare_quote = run_cli(subject, &["agent", "--retry-join", "provider=k8s label_selector=\"app=dkron\""], &[]);
    assert_eq!(bare_quote.code, Some(1));
    assert!(bare_quote.stdout.contains("bare \" in non-quoted"), "{}", bare_quote.stdout);
    // Kubernetes sets `DKRON_RPC_PORT` to a URL if the namespace has a Service named `dkron-rpc`. dkron reads the
    // variable as its `rpc-port` setting, and fails to start.
    let service_link =
        run_cli(subject, &["agent", "--bind-addr=127.0.0.1:1"], &[("DKRON_RPC_PORT", "tcp://10.0.0.1:80")]);
    assert_eq!(service_link.code, Some(1));
    let message = if subject.major_version == 3 { &service_link.stderr } else { &service_link.stdout };
    assert!(message.contains("rpc-port"), "{service_link:?}");
    Ok(())
}

fn parses_its_configuration_for_every_command(subject: &Subject) -> Result<(), Failed> {
    let variables = [("DKRON_RPC_PORT", "tcp://10.0.0.1:80")];
    for args in [&["version"][..], &["raft", "list-peers", "--rpc-addr", "127.0.0.1:1"], &["leave"]] {
        let output = run_cli(subject, args, &variables);
        assert_eq!((output.code, output.stdout.as_str()), (Some(1), ""), "{args:?}");
        assert!(output.stderr.contains("level=fatal msg=\"config: Error unmarshalling config\""), "{}", output.stderr);
    }
    Ok(())
}

fn times_out_on_an_unreachable_address(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let address = format!("{}:6868", env.address(9));
    let started = Instant::now();
    let output = run_cli(subject, &["raft", "list-peers", "--rpc-addr", &address], &[]);
    assert_eq!((output.code, output.stdout.as_str()), (Some(1), "context deadline exceeded\n"));
    assert!(
        output.stderr.contains("msg=\"grpc: error dialing.\" error=\"context deadline exceeded\""),
        "{}",
        output.stderr
    );
    assert!(started.elapsed() >= seconds(9), "{:?}", started.elapsed());
    time_limits::assert_below(started.elapsed(), seconds(13), "giving up");
    Ok(())
}

fn refuses_to_advertise_loopback(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let data = env.path("data").display().to_string();
    let bind = format!("{}:8946", env.address(1));
    let output = run_cli(subject, &["agent", "--server", "--bind-addr", &bind, "--data-dir", &data], &[]);
    let expected = format!(
        "failed to parse advertise address (, {bind}, 8946, false): \
         defaulting advertise to localhost is unsafe, please set advertise manually\n"
    );
    assert_eq!((output.code, output.stdout), (Some(1), expected));
    Ok(())
}

fn refuses_to_run_plugins_directly(subject: &Subject) -> Result<(), Failed> {
    for name in ["shell", "http"] {
        let output = run_cli(subject, &[name], &[]);
        assert_eq!(output.code, Some(1));
        assert!(output.stderr.starts_with("This binary is a plugin."), "{}", output.stderr);
    }
    Ok(())
}
