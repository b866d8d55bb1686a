//! Discovery against a name server and a discovery service on loopback.
#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

mod mock_service;
mod reference;
mod service;
mod srv;
