//! Runs the real `dkron-ha` against a mock API server, with a proxy that records its requests. Both listen on loopback.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the test program reports skipped tests")]

mod api_server;
mod commands;
mod fixture;
mod in_cluster;
mod proxy;

use std::process::ExitCode;

use anyhow::Result;
use libtest_mimic::{Arguments, Failed, Trial};
use test_support::kill_with_parent;

fn main() -> ExitCode {
    if let Some(exit_code) = kill_with_parent::exec_if_launcher() {
        return exit_code;
    }
    let arguments = Arguments::from_args();
    let trial = |name: &str, test: fn() -> Result<()>| {
        Trial::test(name, move || test().map_err(|error| Failed::from(format!("{error:#}"))))
    };
    let can_imitate_pod = in_cluster::is_supported();
    let trial_in_pod = |name: &str, test| {
        if !can_imitate_pod && !arguments.list {
            println!("SKIPPED: {name}: `unshare` cannot create a mount namespace");
        }
        trial(name, test).with_ignored_flag(!can_imitate_pod)
    };
    let trials = vec![
        trial("every command uses HTTPS_PROXY", commands::all_use_https_proxy),
        trial("NO_PROXY is compared with the server", commands::no_proxy_is_compared_with_the_server),
        trial("loopback is reached directly", commands::loopback_is_reached_directly),
        trial("proxy-url takes precedence", commands::proxy_url_takes_precedence),
        trial("only the proxy gets its credentials", commands::only_the_proxy_gets_its_credentials),
        trial("HTTP_PROXY forwards plain HTTP", commands::http_proxy_forwards_plain_http),
        trial("the server's certificate is verified", commands::server_certificate_is_verified),
        trial("a credential plugin gets the real proxy-url", commands::plugin_gets_the_real_proxy_url),
        trial("errors name the proxy but no password", commands::errors_name_the_proxy_but_no_password),
        trial_in_pod("components in the cluster ignore the proxy", in_cluster::components_ignore_the_proxy),
        trial_in_pod("serve with a kubeconfig uses the proxy", in_cluster::serve_with_a_kubeconfig_uses_the_proxy),
    ];
    libtest_mimic::run(&arguments, trials).exit_code()
}
