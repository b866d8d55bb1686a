//! Write-ahead log for raft with group commit, repair, and checksums that identify the member.
//!
//! **This crate is offered** for other programs.
//!
//! The log is a directory of segments. [`Wal::append`] writes any number of [`Batch`]es (entries, hard state, snapshot mark) with
//! one vectored write, and one sync if a batch has [`must_sync`](Batch::must_sync). It does not copy payloads. It returns [`Synced`], a
//! token that only this function creates, so code that waits for the sync can require it. [`Wal::open`] reads the log back, and [`Wal::open_or_create`] also
//! creates a missing one.
//!
//! The log does not interpret raft's data. It has no threads and no clock: the next segment is prepared by a [`PrepareJob`],
//! which the caller runs on a thread of its choice.
//!
//! # Example
//!
//! ```
//! use quorate_wal::quorate_disk::SimDisk;
//! use quorate_wal::{Batch, Entry, HardState, Identity, Options, Wal};
//! use std::{path::Path, sync::Arc};
//!
//! let disk = Arc::new(SimDisk::new(1)); // `RealDisk` in production
//! let dir = Path::new("/wal");
//! let identity = Identity { cluster_id: 1, member_id: 2 };
//! let options = Options { segment_bytes: 4096, identity: Some(identity) };
//!
//! let mut wal = Wal::create(disk.clone(), dir, identity, options.clone())?;
//! let synced = wal.append(&[Batch {
//!     ticket: 17,
//!     entries: vec![Entry { term: 1, index: 1, kind: 0, data: "put".into() }],
//!     hard_state: Some(HardState { term: 1, vote: 2, commit: 0 }),
//!     must_sync: true,
//!     ..Batch::default()
//! }])?;
//! assert_eq!(synced.ticket(), 17);
//! drop(wal);
//!
//! let (_wal, recovered) = Wal::open(disk, dir, options)?;
//! assert_eq!(recovered.entries[0].data, "put");
//! assert_eq!(recovered.hard_state.vote, 2);
//! # Ok::<(), quorate_wal::Error>(())
//! ```
//!
//! # Files
//!
//! Segments are named `<sequence>-<index>.wal`, each number with 16 hexadecimal digits. Sequence numbers have no gaps. The index
//! is that of the next entry when the segment was created. A segment has its full size from the start; all bytes after its last
//! record are zeros. Files that end in `.tmp` are prepared segments, and at most one released segment that is kept for reuse.
//! Opening the log removes them.
//!
//! A reused segment is first overwritten with zeros. This bypasses the page cache and costs about 1 ms of CPU per 20 MiB. While
//! appends are large, the file is emptied and reserved again instead. Without the zeros, a torn write in the last append would
//! look like damage. The new sequence number is also part of every checksum.
//!
//! **Shape** of a segment: all numbers are little-endian, all checksums are crc32 (IEEE).
//!
//! | part | bytes | content |
//! |---|---|---|
//! | segment header | 128 | magic, version, checksum, cluster, member, sequence, next index, snapshot mark, hard state, end and last checksum of the previous segment |
//! | record | 48 + payload + 1..8 | record header, payload, the byte 0xa5, zeros to a multiple of 8 |
//!
//! A record header contains:
//!
//! - a checksum over the cluster, the member, the segment, the header's own offset and the rest of the header;
//! - the checksum of the previous record;
//! - the checksum of the payload;
//! - the offset up to which the segment was durable when the record was written.
//!
//! So stale or misdirected bytes never parse, a hole can be told from the end of the log, and every record proves which bytes
//! must exist before it. A record header never crosses a 512-byte sector, because disks write a sector completely or not at all.
//!
//! # Recovery decisions
//!
//! | state found | cause | action |
//! |---|---|---|
//! | no segment | no log | [`Error::NotFound`] |
//! | last segment is locked | this or another process has the log open | [`Error::InUse`] |
//! | a segment has another magic | a log of etcd, or any other file | [`Error::NotALog`], nothing is changed |
//! | intact segment header, newer version | a newer release wrote it | [`Error::NewerFormat`], nothing is changed |
//! | intact segment header, another cluster or member, or not the requested one | files of another member | [`Error::ForeignIdentity`], nothing is changed |
//! | damaged segment header, in any segment | damage: the header is durable before its segment gets its name | [`Error::Corrupt`], nothing is changed |
//! | a sequence number is missing | lost file | [`Error::MissingSegment`], nothing is changed |
//! | the first entry is not the one after the snapshot mark, or the commit index is greater than the last index | lost files | [`Error::MissingEntries`], nothing is changed |
//! | a segment before the last one has anything but intact records up to its recorded end | damage: the whole segment was durable before the next one got its name | [`Error::Corrupt`], nothing is changed |
//! | last segment: intact records, then zeros to the end | normal shutdown or crash | opened |
//! | … then a batch without its last records | torn write | truncated after the last complete batch |
//! | … then a record with an unexpected sector of zeros, or without its end mark | torn write: an unwritten sector still has zeros | truncated |
//! | … then zeros in place of a record header, and later bytes, but no later record that proves durable bytes from here on | torn, reordered write | truncated |
//! | … then any of these three, and a later valid record that proves durable bytes from here on | damage: a lost or zeroed sector | [`Error::Corrupt`], nothing is changed |
//! | … then a record header or payload with all its sectors, but with a wrong checksum | damage: flipped bits, a misdirected write | [`Error::Corrupt`], nothing is changed |
//! | … then an intact record that continues another record than the previous one | damage: stale bytes, a lost write | [`Error::Corrupt`], nothing is changed |
//! | an unreadable block after readable zeros in place of a record header, or after the recorded end of a closed segment | a bad sector without records | opened; the next segment begins before the log reaches it |
//! | any other unreadable block | damage: it may hide records | [`Error::Corrupt`], nothing is changed |
//! | bytes after the end that are not zero | torn write | overwritten with zeros and synced, so that they never reappear |
//! | `.tmp` files | crash while a segment was prepared, or after one was released | removed |
//!
//! Truncating overwrites the bytes with zeros and syncs. Everything that opening returns is durable: it first rewrites the bytes
//! that an earlier process wrote without a sync, or with a failed one.
//!
//! One case cannot be detected with a single disk: if sectors of the very last append were durable and later turn to zeros, they
//! look like a torn write.
//!
//! # Failures
//!
//! A failed write or sync poisons the log permanently ([`Error::Poisoned`]). The process must then stop; the next opening
//! recovers the log. If a new segment cannot be created, for example because the disk is full, nothing changes and the caller may
//! retry the append.
#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod blocks;
mod encoder;
mod error;
mod fields;
#[doc(hidden)]
pub mod fuzz;
mod io_context;
mod log_extent;
mod options;
mod reader;
mod record;
mod recovery;
mod salvage;
mod segment;
mod segment_header;
mod types;
mod wal;

// Re-exported because their types appear in public signatures.
pub use bytes;
pub use quorate_disk;

pub use error::{Corruption, Error};
pub use options::Options;
pub use reader::{LastCommitted, LogReader, StoredRecord};
pub use salvage::SalvagedLog;
pub use segment::{PrepareJob, PrepareStep, PreparedSegment};
pub use segment_header::MAGIC as SEGMENT_MAGIC;
pub use types::{Batch, Entry, HardState, Identity, Recovered, SnapshotMark, Synced, TornTail};
pub use wal::Wal;
