//! The wrapper's HTTP server. It serves this server's state to the other wrappers, notices (messages that become
//! Kubernetes Events) to the sidecar, the container's probes, and metrics. On an agent, it also receives the leader's
//! announcements.
//!
//! No response needs an answer from dkron, so the server works before dkron starts and while it hangs.
//!
//! | module | purpose | I/O |
//! | --- | --- | --- |
//! | `shared_status` | the data that is served | none |
//! | `routes` | turns a request into a response | reads `/proc` for `/v1/runs/JOB` |
//! | `metrics` | renders the Prometheus metrics | none |
//! | `connection` | receives one request and sends its response | a socket |
//! | `listener` | accepts connections, and serves them on one thread | sockets |

mod connection;
pub mod listener;
pub mod metrics;
pub mod routes;
pub mod shared_status;
