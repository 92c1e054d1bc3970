//! dkron's configuration file: where it is, what it says, and a copy of it that says one thing more.
//!
//! | module | what it is | may do I/O |
//! | --- | --- | --- |
//! | `search` | where dkron looks for its file | no |
//! | `user_file` | the file that dkron reads, found and read | files |
//! | `format` | YAML, JSON, TOML or another | no |
//! | `values` | what a file says | no |
//! | `merge` | one key more | no |
//! | `merged_file` | the copy, and the way from it to the plugins | files |

mod format;
mod merge;
mod merged_file;
mod search;
mod user_file;
mod values;

pub use format::Format;
pub use merge::{INTERVAL, KEY, Merged, merge};
pub use merged_file::{NoCopy, write};
pub use user_file::{Content, UserFile};
pub use values::{Value, Values};
