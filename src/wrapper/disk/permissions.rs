//! Finds Raft files that dkron may not write. dkron joins Serf before it opens them, so each attempt to start would make
//! the leader send runs to a server that exits at once.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::geteuid;

/// What dkron writes at every start.
const WRITTEN_PATHS: [&str; 2] = ["raft/raft.db", "raft/snapshots"];

/// Names those paths that this process may not write, and their owner. Call it as the user that dkron will run as.
pub fn describe_unwritable(data_dir: &Path) -> Option<String> {
    let is_denied = |name: &&str| {
        accessat(CWD, data_dir.join(name), Access::READ_OK | Access::WRITE_OK, AtFlags::EACCESS) == Err(Errno::ACCESS)
    };
    let denied: Vec<_> = WRITTEN_PATHS.into_iter().filter(is_denied).collect();
    let owner = data_dir.join(denied.first()?).ancestors().find_map(|path| path.metadata().ok())?.uid();
    let (names, user) = (denied.join(" and "), geteuid().as_raw());
    Some(format!("{names} in {} (owner {owner}, dkron's user {user})", data_dir.display()))
}
