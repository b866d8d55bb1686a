//! Tests of the backend's public API.

#![expect(
    clippy::unwrap_used,
    reason = "a helper of a test fails as the test does"
)]

mod append;
mod crash;
mod damage;
mod defragment;
mod guards;
mod large_values;
mod memory_only;
mod model;
mod open_cost;
mod record_reads;
mod relocation;
mod scanner;
mod support;
mod tables;
mod threads;
