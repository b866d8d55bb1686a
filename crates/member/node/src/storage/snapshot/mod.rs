//! Snapshots for followers: the way of a database from the leader to a member that is too far behind.
//!
//! [`sender`] is the leader's side, and [`receiver`] the follower's. The transport carries the bytes between them.
//!
//! This module has the threads. All names of files and the order of syncs are in `core/src/driver/image/received.rs`, so that the
//! simulator runs the same code.
//!
//! If a follower needs entries that are no longer in the leader's memory, a Raft snapshot takes these steps:
//!
//! 1. On the leader, attach a read transaction to Raft's `MsgSnap` (`send_snapshot` in `core/src/parts/raft_node/outgoing_snapshots.rs`; on
//!    `engine`).
//! 2. Hand both to the transport (`perform` in `node/src/peers/mod.rs`; on `engine`).
//! 3. Choose the format, and post the message and data (`post` in `transport/src/outbound/snapshot.rs`; on `peers`).
//! 4. Encode the database, pausing whenever this slows the leader's writes (`open` in `node/src/storage/snapshot/sender.rs`; on `image`).
//! 5. On the follower, validate the message and read the data (`receive` in `transport/src/inbound/snapshot.rs`; on `peers`).
//! 6. Persist the data and queue the message, with the key index for the row format (`create` and `deliver` in
//!    `node/src/storage/snapshot/receiver.rs`; on `jobs` and `fill`).
//! 7. If Raft accepts it, save a WAL snapshot, then append its marker to the WAL (`save_received_snapshot` and `finish_saving_snapshot` in
//!    `core/src/parts/raft_node/received_snapshot.rs`; on `engine`).
//! 8. Replace the database, and restore stores from it (`install` in `receiver.rs`; on `install`).
//! 9. Replace all stores at once (`handle_installed` in `received_snapshot.rs`; on `engine`).
//!
//! | | rows, between Quorate members | image, to or from an etcd member |
//! |---|---|---|
//! | sent | read once | measured first, without reading large values; etcd's format, byte for byte |
//! | received | loaded into a new database and its key index, `INDEX.state.db` | stored with its hash, as `INDEX.snap.db` |
//! | installed | the new database is renamed | the hash is checked, and the rows are loaded into a new database |
//!
//! `core/src/parts/raft_node/received_snapshot.rs` documents the state after a crash at each step. All releases read the same row format, so a
//! failed transfer is retried as rows. A new row format will have to be negotiated.
mod incoming_rows;
mod parallel_load;
mod receiver;
mod sender;

pub(crate) use receiver::SnapshotReceiver;
pub(crate) use sender::SnapshotEncoder;
