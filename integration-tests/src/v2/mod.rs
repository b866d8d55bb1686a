//! A player for recorded responses of the v2 API of etcd 3.4.

mod mask;
mod pattern;
mod replay;

pub use replay::replay;
