//! Talking to dkron: its HTTP API, raft's own port, what its command line prints.
//!
//! | module | what it is | may do I/O |
//! | --- | --- | --- |
//! | `http` | HTTP requests | sockets |
//! | `read` | dkron's answers, read strictly | no |
//! | `api` | the questions that dkron is asked | sockets |
//! | `own` | the own dkron, wherever it listens | sockets |
//! | `hand_over` | raft's request to take over | sockets |
//! | `log_position` | a server's Raft term and log length | sockets |
//! | `raft_table` | the words of `dkron raft` | no |

pub mod api;
pub mod hand_over;
pub mod http;
pub mod log_position;
#[cfg(test)]
pub(super) mod loopback;
pub mod own;
pub mod raft_table;
mod read;
