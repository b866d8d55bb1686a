//! Certificates and JWT keys of a member.
//! It loads or creates their files at the start, and reloads them when they change.
//!
//! **This crate is not offered**, and may change with any release.
mod certificate_reload;
mod jwt_keys;
pub mod tls;

pub use certificate_reload::{CredentialThread, Credentials};
