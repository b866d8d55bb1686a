//! Tests with the `h2` crate as a client, and with frames that no client should send.
#![expect(
    clippy::unwrap_used,
    reason = "a helper of a test fails as the test does"
)]
mod allocations;
mod client;
mod frames;
