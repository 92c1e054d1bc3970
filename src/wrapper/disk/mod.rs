//! What lies on disks beside dkron's state: read carefully, written whole.
//!
//! | module | what it is |
//! | --- | --- |
//! | `data_dir` | what dkron's data directory holds; raft moved aside, or given another configuration |
//! | `marker` | whose state it is, and the raft configuration as it was last seen |

mod data_dir;
pub mod marker;

pub use data_dir::DataDir;
