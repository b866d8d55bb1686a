//! Certificates and JWT keys of a member.
//! It loads or creates their files at the start, and reloads them when they change.
mod certificate_reload;
mod jwt_keys;
pub(crate) mod tls;

pub(crate) use certificate_reload::{CredentialThread, Credentials};
