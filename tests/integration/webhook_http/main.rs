//! Tests the webhook's HTTPS server from the outside, with real TLS on the loopback interface. A mock reviewer replaces
//! the injection engine, and the request body selects its behaviour.

mod admin;
mod certificates;
mod concurrency;
mod connections;
mod drain;
mod file_descriptors;
mod limits;
mod memory;
mod routes;
mod signals;
mod support;
