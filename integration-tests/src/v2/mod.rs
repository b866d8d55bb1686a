//! A client of the v2 API, and a player for recorded responses of etcd 3.4.

mod client;
mod mask;
mod pattern;
mod replay;

pub use client::{Connection, Request, Response};
pub use replay::replay;
