//! Whether each job is going to run, as `jobs list`, `status` and the metrics show it.

pub mod job_state;
pub mod response;
pub mod summary;
