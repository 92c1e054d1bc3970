//! dkron's data directory, and the marker file that the wrapper keeps in it.
//!
//! | module | purpose |
//! | --- | --- |
//! | `data_dir` | detects Raft state, moves it aside, or overrides its configuration |
//! | `marker` | reads and writes the marker file |
//! | `watch` | notices new snapshots, and a full or read-only volume |

mod data_dir;
pub mod marker;
pub mod search;
pub mod watch;

pub use data_dir::DataDir;
