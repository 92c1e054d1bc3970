//! The webhook's HTTPS server and its admin port. The server enforces resource limits, and passes each request body to
//! a [`Reviewer`](crate::webhook::admission::Reviewer). It makes no decisions about objects.
//!
//! [`Config::bind`] opens the ports and returns a [`BoundServer`]. [`BoundServer::run`] then serves until a [`Shutdown`] is
//! requested.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`config`], [`limits`] | settings and resource limits, with their defaults |
//! | [`lifecycle`] | opening the ports, serving, and graceful shutdown |
//! | [`phase`], [`shutdown`] | the current lifecycle phase, and shutdown requests |
//! | [`accept`], [`tls`], [`connection`] | TCP, TLS and HTTP/1.1 |
//! | [`router`], [`mutate`], [`app_state`] | routes, the admission handler, and its shared state |
//! | [`deadline`], [`body`], [`concurrency`] | limits on the time, memory and CPU that requests use |
//! | [`http_error`] | all responses other than an `AdmissionReview` |
//! | [`admin`], [`readiness`], [`metrics`] | probes and Prometheus metrics |
//! | [`renewal`] | reloading certificates from files |

pub mod accept;
pub mod admin;
pub mod app_state;
pub mod body;
pub mod concurrency;
pub mod config;
pub mod connection;
pub mod deadline;
pub mod http_error;
pub mod lifecycle;
pub mod limits;
pub mod metrics;
pub mod mutate;
pub mod phase;
pub mod readiness;
pub mod renewal;
pub mod router;
pub mod shutdown;
pub mod tls;

pub use config::{Config, Drain, ServeError};
pub use lifecycle::{BoundServer, ShutdownOutcome};
pub use limits::Limits;
pub use metrics::{Metrics, new_registry};
pub use shutdown::{Shutdown, ShutdownTrigger};
