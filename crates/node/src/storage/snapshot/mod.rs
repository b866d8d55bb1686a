//! Snapshots for followers: the way of a database from the leader to a member that is too far behind.
//!
//! [`sender`] is the leader's side, and [`receiver`] the follower's. The transport carries the bytes between them.
//!
//! This module has the threads. All names of files and the order of syncs are in `core/src/image/received.rs`, so that the
//! simulator runs the same code.
mod incoming_rows;
mod parallel_load;
mod receiver;
mod sender;

pub(crate) use receiver::SnapshotReceiver;
pub(crate) use sender::{NoSource, SnapshotEncoder};
