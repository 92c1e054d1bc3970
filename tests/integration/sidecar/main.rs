//! The label updater between a dkron and an API server that a test plays, over real connections on the loopback interface.

mod door;
mod events;
#[path = "../../support/fake_dkron_pro/mod.rs"]
mod fake_dkron_pro;
mod health;
mod jobs;
mod keeping;
mod kubernetes;
mod neighbours;
mod pro;
mod real_wrapper;
mod set;
mod stopping;
