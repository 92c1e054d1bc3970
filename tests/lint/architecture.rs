//! The boundaries between the parts of `src/`: which may use which, and which must not do I/O.

#![allow(clippy::panic, reason = "test helpers fail by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use test_support::source::{self, Module, is_within};

/// A top-level module of the crate, and the other top-level modules that it may use. Every module may use `common`.
struct Part {
    name: &'static str,
    may_use: &'static [&'static str],
}

/// All top-level modules of the crate. Each may only use modules that come later in this list.
const PARTS: [Part; 16] = [
    Part {
        name: "cli",
        may_use: &[
            "webhook",
            "controller",
            "sidecar",
            "clusters",
            "injection",
            "pki",
            "health",
            "job_runs",
            "job_backup",
            "job_definitions",
            "token_renewal",
            "dkron",
            "install",
        ],
    },
    Part { name: "controller", may_use: &["clusters", "injection", "install"] },
    Part { name: "token_renewal", may_use: &[] },
    Part { name: "webhook", may_use: &["injection", "pki"] },
    Part { name: "sidecar", may_use: &["health", "job_runs", "job_backup", "job_definitions", "dkron"] },
    Part { name: "wrapper", may_use: &[] },
    Part { name: "clusters", may_use: &["injection"] },
    Part { name: "injection", may_use: &[] },
    Part { name: "pki", may_use: &[] },
    Part { name: "health", may_use: &["job_runs", "dkron"] },
    Part { name: "job_backup", may_use: &["job_definitions", "job_runs", "dkron"] },
    Part { name: "job_definitions", may_use: &["job_runs", "dkron"] },
    Part { name: "job_runs", may_use: &["dkron"] },
    Part { name: "dkron", may_use: &[] },
    Part { name: "install", may_use: &[] },
    Part { name: "common", may_use: &[] },
];

/// Modules that only make decisions. They and their submodules must do no I/O, and may use no module of this crate that
/// is outside this list.
const PURE: &[&str] = &[
    "cli::cluster::http_proxy::no_proxy",
    "cli::offline",
    "cli::terminal::text_wrap",
    "common::config",
    "common::connection_slots",
    "common::diagnostics",
    "common::dkron_args",
    "common::dkron_release",
    "common::hash",
    "common::k8s::manifest",
    "common::k8s::metadata",
    "common::k8s::pod",
    "common::k8s::quantity",
    "common::k8s::stateful_set",
    "common::k8s::token",
    "common::moment",
    "common::names",
    "common::protocol::cluster_id",
    "common::protocol::announcement",
    "common::protocol::desired",
    "common::protocol::diagnosis",
    "common::protocol::leave_request",
    "common::protocol::notices",
    "common::protocol::state",
    "common::protocol::stop_runs",
    "common::text",
    "injection",
    "install",
    "webhook::admission",
    "wrapper::agent",
    "wrapper::model",
    "wrapper::server",
    "wrapper::unmanaged",
];

/// A module whose comment has this sentence must do no I/O, and nor must its submodules. Unlike those in `PURE`, they may
/// share types with modules that do I/O.
const NO_IO_CLAIM: &str = "Does no I/O.";

const IO: &[&str] = &[
    "std::env",
    "std::fs",
    "std::io::stderr",
    "std::io::stdin",
    "std::io::stdout",
    "io::stderr",
    "io::stdin",
    "io::stdout",
    "std::net::TcpListener",
    "std::net::TcpStream",
    "std::net::ToSocketAddrs",
    "std::net::UdpSocket",
    "std::process",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
];

const IO_CRATES: &[&str] = &["axum", "hyper", "kube", "nix", "rustix", "rustls", "signal_hook", "tokio", "ureq"];

/// These only read the metadata of an object.
const OBJECT_TRAITS: [&str; 2] = ["kube::Resource", "kube::ResourceExt"];

/// Crates that the wrapper must not use. Updating the wrapper restarts dkron, and a security advisory against one of
/// these crates must never force users to do that.
const NOT_IN_PID_1: &[&str] =
    &["axum", "clap", "hyper", "k8s_openapi", "kube", "reqwest", "rustls", "tokio", "tracing"];

/// The modules that may talk to the API server.
const KUBERNETES_CLIENTS: &[&str] = &[
    "cli::commands::opt_in_out",
    "cli::exit",
    "cli::cluster::all_namespaces",
    "cli::cluster::api_client",
    "cli::commands::check::fetch",
    "cli::commands::check::production",
    "cli::cluster::leader_pod",
    "cli::cluster::observe_health",
    "cli::cluster::http_proxy::client",
    "cli::commands::jobs",
    "cli::cluster::kubeconfig",
    "cli::commands::serve",
    "cli::commands::status::fetch",
    "cli::commands::uninject",
    "common::k8s::cache",
    "common::k8s::error",
    "common::k8s::leader_service",
    "common::k8s::list",
    "common::k8s::request",
    "common::k8s::selector",
    "common::k8s::watch",
    "common::k8s::watched_set",
    "controller",
    "pki::ca",
    "sidecar",
    "token_renewal",
    "webhook::cluster_cache",
];

fn modules() -> &'static [Module] {
    static MODULES: LazyLock<Vec<Module>> = LazyLock::new(|| source::modules(Path::new(env!("CARGO_MANIFEST_DIR"))));
    &MODULES
}

/// Whether `path` lies in one of these modules of the crate.
fn is_in(path: &str, modules: &[&str]) -> bool {
    modules.iter().any(|module| is_within(path, &format!("crate::{module}")))
}

/// Whether `path` starts with one of `crates`, or with a crate whose name extends one of them, as `tokio_rustls`
/// extends `tokio`.
fn is_from(path: &str, crates: &[&str]) -> bool {
    crates.iter().any(|name| is_within(path, name) || path.starts_with(&format!("{name}_")))
}

#[track_caller]
fn assert_no_reference(applies: impl Fn(&str) -> bool, is_forbidden: impl Fn(&str) -> bool) {
    let modules: Vec<_> = modules().iter().filter(|module| applies(&module.name)).collect();
    assert!(!modules.is_empty(), "the rule applies to no module");
    let mut found = Vec::new();
    for module in modules {
        let forbidden = module.references.iter().filter(|path| is_forbidden(path));
        found.extend(forbidden.map(|path| format!("{} uses {path}", module.name)));
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn the_rules_name_existing_modules_and_cover_all() {
    let names: BTreeSet<_> = modules().iter().map(|module| &module.name).collect();
    for name in [PURE, KUBERNETES_CLIENTS].concat() {
        assert!(names.contains(&format!("crate::{name}")), "there is no module {name}");
    }
    let top_level: BTreeSet<_> = names.iter().filter_map(|name| name.split("::").nth(1)).collect();
    assert_eq!(top_level, PARTS.iter().map(|part| part.name).collect());
}

#[test]
fn parts_use_only_what_they_may() {
    for (position, part) in PARTS.iter().enumerate() {
        let is_below = |name: &&str| PARTS[position + 1..].iter().any(|lower| lower.name == *name);
        assert!(part.may_use.iter().all(is_below), "{} may use a part above it", part.name);
        assert_no_reference(
            |module| is_in(module, &[part.name]),
            |path| is_within(path, "crate") && !is_in(path, part.may_use) && !is_in(path, &[part.name, "common"]),
        );
    }
}

#[test]
fn what_the_commands_share_uses_no_command() {
    assert_no_reference(
        |module| is_in(module, &["cli"]) && module != "crate::cli" && !is_in(module, &["cli::commands"]),
        |path| is_in(path, &["cli::commands"]),
    );
}

/// What a command has to know about a cluster is in `clusters`.
#[test]
fn only_serve_uses_the_controller() {
    assert_no_reference(
        |module| is_in(module, &["cli"]) && !is_in(module, &["cli::commands::serve"]),
        |path| is_in(path, &["controller"]),
    );
}

/// Either format would show the debug dump that the errors of the Kubernetes client end in.
#[test]
fn commands_print_errors_only_through_describe_error() {
    let search =
        ["-rnE", r"\{[a-z_]*(error|cause|status)[a-z_]*:#?\??\}", "src/cli", "--include=*.rs", "--exclude=tests.rs"];
    let found = Command::new("grep").args(search).current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("grep");
    assert_eq!(found.status.code(), Some(1), "{}", String::from_utf8_lossy(&found.stdout));
}

#[test]
fn decisions_do_no_io() {
    let claims: Vec<_> = modules().iter().filter(|module| module.comment.contains(NO_IO_CLAIM)).collect();
    assert!(claims.iter().any(|module| module.name == "crate::job_definitions::plan"), "the claims are not read");
    assert_no_reference(
        |module| is_in(module, PURE) || claims.iter().any(|claim| is_within(module, &claim.name)),
        |path| IO.iter().any(|io| is_within(path, io)) || (is_from(path, IO_CRATES) && !OBJECT_TRAITS.contains(&path)),
    );
    assert_no_reference(|module| is_in(module, PURE), |path| is_within(path, "crate") && !is_in(path, PURE));
}

#[test]
fn the_wrapper_has_no_tls_async_or_kubernetes_client() {
    assert_no_reference(
        |module| is_in(module, &["wrapper"]),
        |path| is_from(path, NOT_IN_PID_1) || is_in(path, &["common::config", "common::k8s", "common::probe_server"]),
    );
}

#[test]
fn only_designated_modules_use_the_kubernetes_client() {
    assert_no_reference(|module| !is_in(module, KUBERNETES_CLIENTS), |path| is_within(path, "kube"));
}

/// A module and its submodules may use each other. Any other two files must not depend on each other, even indirectly.
#[test]
fn files_have_no_import_cycles() {
    let modules = modules();
    let file_of = |path: &String| {
        modules.iter().map(|module| &*module.name).filter(|name| is_within(path, name)).max_by_key(|name| name.len())
    };
    let mut imports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for module in modules {
        let is_unrelated = |other: &&str| !is_within(&module.name, other) && !is_within(other, &module.name);
        imports.insert(&module.name, module.references.iter().filter_map(file_of).filter(is_unrelated).collect());
    }
    // Repeatedly drop the files that cannot be on a cycle: those that import none of the remaining files, and those
    // that none of the remaining files imports.
    loop {
        let remaining = imports.clone();
        imports.retain(|name, used| {
            used.retain(|other| remaining.contains_key(other));
            !used.is_empty() && remaining.values().any(|used| used.contains(name))
        });
        if imports == remaining {
            break;
        }
    }
    assert!(imports.is_empty(), "{imports:#?}");
}

/// A suite that `Cargo.toml` does not list would silently stop running.
#[test]
fn every_test_suite_is_listed_in_the_manifest() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let manifest = fs::read_to_string(root.join("Cargo.toml")).expect("Cargo.toml");
    for group in ["tests/e2e", "tests/integration", "tests/lint"] {
        for entry in fs::read_dir(root.join(group)).expect("a directory") {
            let path = entry.expect("an entry").path();
            let main = if path.is_dir() { path.join("main.rs") } else { path };
            let listed = format!("path = \"{}\"", main.strip_prefix(root).expect("a file of the project").display());
            assert!(!main.exists() || manifest.contains(&listed), "Cargo.toml lacks {listed}");
        }
    }
}

#[test]
fn every_form_of_a_path_is_seen() {
    let text = r#"
        use crate::{a::{self, B}, c::D as E};
        // use crate::commented;
        use super::super::f::*;
        #[cfg(test)]
        mod tests { use crate::only_in_tests; }
        #[serde(with = crate::g)]
        fn h() -> std::io::Result<()> { println!("{}", self::i::<crate::J>(std::fs::read)) }
    "#;
    let expected = [
        "crate::J",
        "crate::a",
        "crate::a::B",
        "crate::c::D",
        "crate::f::*",
        "crate::g",
        "crate::x::y::i",
        "std::fs::read",
        "std::io::Result",
    ];
    assert_eq!(Module::parse("crate::x::y", text).references.into_iter().collect::<Vec<_>>(), expected);
}
