//! Clients for dkron's HTTP API, gRPC API, Raft port and Serf port, and parsers for the output of its command line.
//!
//! | module | purpose | I/O |
//! | --- | --- | --- |
//! | `http` | a small blocking HTTP client | sockets |
//! | `responses` | parses the responses of dkron's HTTP API | none |
//! | `api` | the calls to dkron's HTTP API | sockets |
//! | `local` | the client for the dkron in this pod | sockets |
//! | `leadership_transfer` | asks a follower to become the leader | sockets |
//! | `log_position` | reads a server's Raft term and log length | sockets |
//! | `grpc` | a minimal client for dkron's gRPC API | sockets |
//! | `runs` | lists the job runs that a server has dispatched | sockets |
//! | `own_run` | starts a run of the wrapper's own | sockets |
//! | `exit_delay` | keeps an agent from exiting until it has left Serf, and delivered its results | sockets |
//! | `gossip` | reads a node's Serf members, and introduces an agent to a server | sockets |
//! | `raft_reader` | decides whether `dkron raft list-peers` has to run again | none |
//! | `raft_output` | parses the output of `dkron raft` | none |
//! | `storage_error` | recognizes corrupt Raft state in dkron's log | none |

pub mod api;
pub mod exit_delay;
pub mod gossip;
pub mod grpc;
pub mod http;
pub mod leadership_transfer;
pub mod local;
pub mod log_position;
#[cfg(test)]
pub(super) mod mocks;
pub mod own_run;
pub mod raft_output;
pub mod raft_reader;
mod responses;
pub mod runs;
pub mod storage_error;
