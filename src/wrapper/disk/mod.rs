//! dkron's data directory, and the marker file that the wrapper keeps in it.
//!
//! | module | purpose |
//! | --- | --- |
//! | `data_dir` | detects Raft state, and moves it aside |
//! | `marker` | reads and writes the marker file |
//! | `permissions` | finds Raft files that dkron may not write |
//! | `raft_configuration`, `bolt` | read and edit the Raft configuration in dkron's own files |
//! | `search` | looks for Raft state on every volume, while the data directory is unknown |
//! | `watch` | notices new snapshots, and a full or read-only volume |

mod bolt;
mod data_dir;
pub mod marker;
pub mod permissions;
mod raft_configuration;
pub mod search;
pub mod watch;

pub use data_dir::DataDir;
