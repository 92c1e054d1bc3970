//! Runs the real `dkron-ha jobs` against a mock API server, which also answers for the leader's dkron.

mod apply;
mod benchmark;
mod choice;
mod cluster;
mod files;
mod logs;
mod model;
mod objects;
mod owners;
mod pause;
mod run;
mod transaction;
mod validate;
