//! Tests over real files and connections.
#![allow(
    clippy::unwrap_used,
    reason = "a failure of a test's own set-up may panic"
)]

mod authority;
mod formats;
mod handshake;
mod own_certificate;
mod rotation;
mod verification;
