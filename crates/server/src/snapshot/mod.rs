//! Snapshots for followers: the way of a database from the leader to a member that is too far behind.
//!
//! | step | code | thread |
//! |---|---|---|
//! | the leader's member returns a read transaction with the message | [`sender`] holds it | `engine` |
//! | it is encoded with pauses, as rows for a Quorate member and as an image for a member of etcd | [`sender`], for the transport | `image` |
//! | rows are loaded into a new database while they arrive; an image is stored as it is | [`receiver`], for the transport | blocking pool, `fill` |
//! | the file is synced and named; then the message gets the position of the received state | [`receiver`], [`SnapshotInstaller::receive`] | blocking pool |
//! | raft accepts the snapshot, and its mark is written to the log | `core/src/member/received_snapshot.rs` | `engine`, `wal` |
//! | the file replaces the database, and all stores are restored from it | [`SnapshotInstaller::install`] | `install` |
//! | the member replaces its stores, and the old ones are closed | [`SnapshotInstaller::finish_install`] | `engine`, `close` |
//!
//! This module has the threads. All names of files and the order of syncs are in `core/src/image/received.rs`, so that the
//! simulator runs the same code.
mod installer;
mod parallel_load;
mod receiver;
mod sender;

pub use installer::SnapshotDir;
pub(crate) use installer::SnapshotInstaller;
pub(crate) use receiver::SnapshotReceiver;
pub(crate) use sender::PendingSnapshots;
