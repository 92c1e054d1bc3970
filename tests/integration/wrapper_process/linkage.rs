//! Checks which crates are linked into the wrapper.
//!
//! The wrapper runs in users' pods, and updating it restarts dkron. It must therefore not contain a TLS library or any
//! of the other large dependencies whose security advisories would force such an update.

use std::collections::BTreeSet;
use std::fs;

use object::{Object, ObjectSymbol};

use crate::wrapper::CARGO_BUILT_WRAPPER;

/// Crates that must not be linked into the wrapper. Only the main program, `dkron-ha`, may use them.
const FORBIDDEN_CRATES: [&str; 12] = [
    "axum",
    "clap",
    "clap_builder",
    "hyper",
    "hyper_util",
    "kube",
    "kube_client",
    "rcgen",
    "ring",
    "rustls",
    "tokio",
    "tracing",
];

fn read_symbol_names() -> Vec<String> {
    let bytes = fs::read(CARGO_BUILT_WRAPPER).expect("read the wrapper");
    let file = object::File::parse(&*bytes).expect("a valid ELF file");
    file.symbols().filter_map(|symbol| symbol.name().ok().map(str::to_owned)).collect()
}

/// Checks whether a mangled symbol refers to a crate, either in a path segment of the form `<length><name>`
/// (`_ZN5tokio…`, `…_5tokio…`) or in the escaped path of a trait implementation (`$LT$tokio..`).
fn mentions_crate(symbol: &str, name: &str) -> bool {
    let segment = format!("{}{name}", name.len());
    // Ignore a match of `<length><name>` that follows another digit. That digit is part of the length, so the segment
    // is a longer name that merely starts with the crate's name.
    let follows_digit = |index: usize| symbol[..index].ends_with(|c: char| c.is_ascii_digit());
    let has_segment = symbol.match_indices(&segment).any(|(index, _)| !follows_digit(index));
    has_segment || symbol.contains(&format!("$LT${name}..")) || symbol.contains(&format!("_{name}.."))
}

#[test]
fn links_no_async_runtime_tls_library_or_kubernetes_client() {
    let symbols = read_symbol_names();
    let count_symbols = |name: &str| symbols.iter().filter(|symbol| mentions_crate(symbol, name)).count();
    // Make sure that searching the binary's symbols for crate names works at all, by finding crates that the wrapper
    // does use.
    for expected in ["dkron_ha", "serde_json", "signal_hook"] {
        assert!(count_symbols(expected) > 0, "none of the {} symbols belongs to {expected}", symbols.len());
    }
    let forbidden: BTreeSet<_> = FORBIDDEN_CRATES.iter().filter(|name| count_symbols(name) > 0).collect();
    assert!(forbidden.is_empty(), "the wrapper links forbidden crates: {forbidden:?}");
    println!("{} symbols, of which {} belong to dkron_ha", symbols.len(), count_symbols("dkron_ha"));
}

#[test]
fn recognises_a_crate_in_both_mangling_schemes() {
    for symbol in [
        "_ZN5tokio7runtime4task17h0123456789abcdefE",
        "_ZN69_$LT$tokio..net..TcpStream$u20$as$u20$core..fmt..Debug$GT$3fmt17h0123456789abcdefE",
        "_RNvMs_NtCsabc123_5tokio7runtimeNtB4_7Runtime3new",
    ] {
        assert!(mentions_crate(symbol, "tokio"), "{symbol}");
        assert!(!mentions_crate(symbol, "ring") && !mentions_crate(symbol, "rustls"), "{symbol}");
    }
    assert!(!mentions_crate("_ZN14tokio_like_rt4taskE", "tokio"));
    assert!(!mentions_crate("_ZN3std14string_or_ring3fmtE", "ring"));
}
