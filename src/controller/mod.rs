//! The controller. It creates the `ServiceAccount`s, `RoleBinding`s, Secrets, Services and `PodDisruptionBudget`s that dkron
//! pods need, and runs leader-last rollouts, which replace the Raft leader's pod after all other server pods. It runs
//! in whichever webhook replica holds the leader-election Lease.
//!
//! The unit of work is a namespace. Each reconcile has three steps:
//!
//! 1. `read` lists the namespace's objects into an `ObservedState`.
//! 2. [`plan`] decides what to apply, delete and report. It does no I/O.
//! 3. `act` sends those changes to the API server.
//!
//! A namespace is reconciled when a watch shows a change, and every few minutes, because users' own Services are not
//! watched. A failed reconcile is retried with a growing delay.
//!
//! A new controller continues where the previous one stopped. It only remembers when each cluster last had a running
//! server, to record each outage once and to delay the Event about it.
//!
//! The controller labels what it manages with `app.kubernetes.io/managed-by`. If a user has created an object with the
//! same name and without that label, the controller leaves it alone. It also gives up a Service or a budget that a user
//! applies later.
//!
//! | module | responsibility | I/O |
//! | --- | --- | --- |
//! | `run` | runs the reconciles that are due | yes |
//! | `watches` | queues a namespace when an object in it changes | yes |
//! | `limited_list` | lists objects for `read`, within a memory limit | yes |
//! | `queue` | which namespace is next, and when to retry one | no |
//! | `failure`, `metrics` | how reconciles are reported | no |
//! | `lease` | elects the replica that runs the controller | yes |
//! | `observed` | the observed state of a namespace | no |
//! | [`cluster`] | the object for a cluster's Events | no |
//! | [`outage`] | which clusters have no running server | no |
//! | `release` | hands a Service or a budget over to the user who has applied it | no |
//! | [`rollout`] | the next step of a leader-last rollout | no |
//! | [`diff`] | whether an object needs to be applied | no |
//! | `plain_leader` | marks the job backup as out of date once plain dkron may lead | no |
//! | `stopped_servers` | records when a cluster has lost its last server | no |

pub mod cluster;
pub mod diff;
pub mod observed;
pub mod outage;
pub mod plan;
pub mod rollout;

mod act;
mod failure;
mod lease;
mod limited_list;
mod metrics;
mod plain_leader;
mod queue;
mod read;
mod release;
mod run;
mod stopped_servers;
#[cfg(test)]
mod test_data;
mod watches;

pub use metrics::Metrics;
pub use run::{ControllerConfig, run};
