//! What lies on disks beside dkron's state: read carefully, written whole.
//!
//! | module | what it is |
//! | --- | --- |
//! | `data_dir` | what dkron's data directory holds; raft moved aside, or given another configuration |
//! | `marker` | whose state it is, and the raft configuration as it was last seen |
//! | `desired` | what the label updater tells |
//! | `whole_file` | files that are there whole or not at all |

mod data_dir;
pub mod desired;
pub mod marker;
pub mod whole_file;

pub use data_dir::DataDir;
pub use desired::DesiredFile;
