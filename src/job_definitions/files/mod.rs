//! The job files that people edit, and what `dkron-ha jobs apply` makes of them. Does no I/O.
//!
//! | module | contents |
//! | --- | --- |
//! | [`file`](mod@file) | parses the jobs of a JSON or YAML file, and tidies a job for display |
//! | [`check`] | finds the mistakes in such a job |
//! | [`syntax`] | the schedules, times and limits that dkron accepts |
//! | [`warnings`] | finds what is valid, but almost always a mistake |
//! | [`schema`] | the JSON Schema of such a file |
//! | [`owners`] | who has applied which job, and what an interrupted apply has begun |
//! | [`wanted`] | which jobs an apply wants, and which it may delete |
//! | [`joined_pauses`] | the pauses that a job joins when an apply creates or enables it |

pub mod check;
pub mod file;
pub mod joined_pauses;
pub mod owners;
pub mod schema;
pub mod syntax;
pub mod wanted;
pub mod warnings;
