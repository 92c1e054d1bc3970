//! Measures which server is the leader, and for how long there is none. The wrapper and cluster suites share it.

mod observer;
mod timeline;

pub use observer::{Leader, Observer};
pub use timeline::{LeadershipSummary, Timeline};
