//! Which files of `src/init` decide and do nothing else. What the program has of crates, and that it has none of the webhook's modules, the feature `webhook` sees to.

use std::fs;
use std::path::{Path, PathBuf};

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[test]
fn decisions_do_no_io() {
    let pure = [
        "invocation",
        "command/effective",
        "command/form",
        "command/launch",
        "command/peers",
        "command/said",
        "command/settings",
        "command/version",
        "config/format",
        "config/merge",
        "config/search",
        "config/values",
    ];
    let edges = [
        "std::fs",
        "std::io",
        "std::process",
        "std::thread",
        "Instant",
        "SystemTime",
        "std::env",
        "TcpStream",
        "rustix::",
        "nix::sys",
    ];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/init");
    // These are pure as a whole.
    let wholes: Vec<_> =
        ["procedure", "agent", "../words"].iter().flat_map(|folder| files(&root.join(folder))).collect();
    assert!(wholes.len() > 20, "{wholes:?}");
    for path in pure.iter().map(|name| root.join(name).with_extension("rs")).chain(wholes) {
        let text = fs::read_to_string(&path).expect("text");
        for edge in edges {
            assert!(!text.contains(edge), "{} uses {edge}", path.display());
        }
    }
}
