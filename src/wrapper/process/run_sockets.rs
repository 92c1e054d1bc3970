//! Lists the Unix sockets that dkron opens for its runs.
//!
//! During a run, dkron listens on a socket with a name such as `/tmp/plugin123456`. That shows a run that has no
//! process of its own, such as an HTTP job, but not which job it belongs to. Each plugin has a socket with such a name
//! too, so the sockets are told apart by the process that has them open.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::proc_fs;
use super::table::ProcessTable;

const UNIX_SOCKET_TABLE: &str = "/proc/net/unix";

/// The value in the flags column of `/proc/net/unix` for a listening socket.
const LISTENING: &str = "00010000";

/// Returns the paths of the sockets that may belong to a run.
///
/// # Errors
/// Fails if `/proc` cannot be read.
pub fn list(processes: &ProcessTable) -> io::Result<Vec<PathBuf>> {
    let table = fs::read(UNIX_SOCKET_TABLE)?;
    let table = String::from_utf8_lossy(&table);
    // Each plugin listens on a socket of its own for as long as it lives. Only dkron's sockets belong to runs.
    let plugins = processes.all().filter(|process| processes.is_plugin(process));
    let sockets_of_plugins: Vec<_> = plugins.map(|plugin| proc_fs::read_sockets(plugin.id.pid)).collect();
    // Linux hides the sockets of a plugin that has started a job as another user. In that case, look for the sockets
    // that a dkron has, instead of those that no plugin has.
    let sockets_of_dkrons: Option<Vec<_>> = if sockets_of_plugins.contains(&None) && processes.find_dkron().is_some() {
        processes.dkrons().map(|dkron| proc_fs::read_sockets(dkron.id().pid)).collect()
    } else {
        None
    };
    let has = |sockets: &BTreeSet<u64>, inode| sockets.contains(&inode);
    let may_be_of_a_run = |inode| match &sockets_of_dkrons {
        Some(dkrons) => dkrons.iter().any(|sockets| has(sockets, inode)),
        None => !sockets_of_plugins.iter().flatten().any(|sockets| has(sockets, inode)),
    };
    Ok(plugin_sockets(&table, may_be_of_a_run).into_iter().map(Path::to_owned).collect())
}

/// Like [`list`], but reads the processes itself.
///
/// # Errors
/// Fails if `/proc` cannot be read.
pub fn list_now() -> io::Result<Vec<PathBuf>> {
    list(&proc_fs::read_table().ok_or(io::ErrorKind::NotFound)?)
}

/// Returns the paths of the listening sockets that are named `plugin<digits>`, and whose inode `is_wanted`.
/// Each line of `table` has the form `SLOT: REFERENCES PROTOCOL FLAGS TYPE STATE INODE PATH`.
fn plugin_sockets(table: &str, is_wanted: impl Fn(u64) -> bool) -> Vec<&Path> {
    let listening = table.lines().filter(|line| line.split_whitespace().nth(3) == Some(LISTENING));
    let paths = listening.filter_map(|line| {
        let inode = line.split_whitespace().nth(6)?.parse().ok()?;
        let path = Path::new(line.get(line.find('/')?..)?);
        let number = path.file_name()?.to_str()?.strip_prefix("plugin")?;
        (number.parse::<u64>().is_ok() && is_wanted(inode)).then_some(path)
    });
    paths.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_only_listening_plugin_sockets() {
        let table = concat!(
            "Num       RefCount Protocol Flags    Type St Inode Path\n",
            "0000000000000000: 00000002 00000000 00010000 0001 01 11 /tmp/plugin123\n",
            "0000000000000000: 00000003 00000000 00000000 0001 03 12 /tmp/plugin123\n",
            "0000000000000000: 00000002 00000000 00010000 0001 01 13 /my dir/plugin4\n",
            "0000000000000000: 00000002 00000000 00010000 0001 01 14 /run/plugin.sock\n",
            "0000000000000000: 00000002 00000000 00010000 0001 01 15\n",
            "0000000000000000: 00000002 00000000 00010000 0001 01 16 /tmp/plugin5\n",
        );
        assert_eq!(plugin_sockets(table, |inode| inode != 16), ["/tmp/plugin123", "/my dir/plugin4"].map(Path::new));
    }
}
