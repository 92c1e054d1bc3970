//! Black-box tests of the wrapper, `dkron-ha-init`. They run the built program, with shell scripts in place of dkron.

#![allow(clippy::expect_used, clippy::print_stdout, reason = "test helpers may panic and print, as tests do")]

// Helpers.
mod fakes;
mod http;
mod namespaces;
mod process_tree;
mod test_pod;
mod wrapper;

// Tests.
mod agents;
mod api_proxy;
mod child_environment;
mod command_forms;
mod connections;
mod crashes;
mod dns;
mod empty_root;
mod exit_codes;
mod inline_scripts;
mod install;
mod linkage;
mod measurements;
mod merged_config;
mod orphans;
mod pid_one;
mod probes;
mod reload;
mod renamed_binary;
mod run_log;
mod secrets;
mod shim;
mod signals;
mod startup;
mod terminal;
mod unmanaged_servers;
