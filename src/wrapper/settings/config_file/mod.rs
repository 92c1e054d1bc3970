//! Finds and parses dkron's configuration file, and writes a copy of it with the wrapper's own settings.
//!
//! | module | purpose | does I/O |
//! | --- | --- | --- |
//! | `search` | the locations in which dkron looks for the file | no |
//! | `user_file` | finds and reads the user's file | yes |
//! | `format` | detects the file format, and parses YAML, JSON and TOML | no |
//! | `values` | the top-level settings of a parsed file | no |
//! | `merge` | inserts a setting into the text of a file | no |
//! | `merged_file` | writes the copy, and replaces it with a link to the original | yes |

mod format;
mod merge;
mod merged_file;
mod search;
mod user_file;
mod values;

pub use format::Format;
pub use merge::{MergeOutcome, RECONCILE_INTERVAL, Setting, add_setting};
pub use merged_file::{MergedFileError, link_to_original, write_merged_file};
pub use user_file::{Content, UserFile};
pub use values::{Value, Values};
