//! The label updater between a dkron and an API server that a test plays, over real connections on the loopback interface.

mod door;
mod events;
mod health;
mod jobs;
mod keeping;
mod kubernetes;
mod neighbours;
mod pro;
#[path = "../pro_end/mod.rs"]
mod pro_end;
mod real_wrapper;
mod set;
mod stopping;
