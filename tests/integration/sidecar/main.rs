//! Tests of the sidecar. It runs inside the test process, and talks to fakes of dkron, the wrapper and the API server
//! over real connections on the loopback interface.

// Helpers.
mod fake_dkron;
mod fake_kubernetes;
mod neighbour;
mod net;
mod pro_server;
mod sidecar;
mod wrapper;

// Tests.
mod announcements;
mod api_proxy;
mod audit_properties;
mod backup_properties;
mod credentials;
mod dkron_pro;
mod events;
mod http_server;
mod job_backup;
mod job_monitor;
mod job_plans;
mod leader_label;
mod peer_requests;
mod real_wrapper;
mod shutdown;
mod stateful_set;
