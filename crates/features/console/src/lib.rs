//! The console: static pages below `/console/`, and their API below `/console/api/`. This crate is not offered.
//!
//! A host program checks each request with [`Access::route`], reads its body, and passes it to [`respond`] with a [`Cluster`] that
//! has the rights of the request's user. The crate has no I/O of its own. `api.rs` lists the calls.
//!
//! Whether the host is a member or `quoratectl`, the API makes ordinary requests with the user's token, and has no privileges of its own.
//! Each console request reserves large-response memory once, according to the `CALLS` table. Nested requests reserve nothing.

mod access;
mod api;
mod assets;
mod diff;
mod value;

pub use access::{Access, BODY_BYTES_MAX, PATH, Route, error_response};
pub use api::{CALLS, Change, Changes, Cluster, Session, key_text, respond};
pub use diff::DiffLine;
pub use value::{Change as ValueChange, Extras, Format, Limits, Shown, Value, describe};
