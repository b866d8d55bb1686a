//! The storage engine: [`redb`] with transactions that include the consistent index.
//!
//! **This crate is offered** for other programs.
//!
//! The tables are the buckets of etcd's database ([`Table`]), with etcd's keys and values. Only two types write to a database in
//! use ([`Backend::append_rows`] writes to a new one):
//!
//! - [`ApplyTxn`] begins with the log index and term that it covers. It commits them and a digest together with all changes of
//!   the batch. There is no way to write one without the others, or to move the consistent index back.
//! - [`MaintenanceTxn`], for bootstrap and compaction, cannot change the consistent index.
//!
//! [`Backend::open`] creates the file, but not its directory. A debug build of redb reads the whole file at each start, unless your
//! `Cargo.toml` has `debug-assertions = false` under `[profile.dev.package.redb]`.
//!
//! # From a batch to the disk
//!
//! ```text
//! ApplyTxn::commit ─► active memtable ─ Backend::freeze ─► frozen memtable ─ FlushJob::run ─► file
//!                     └────────────────────── readers see all three as one ──────────────────────┘
//! ```
//!
//! A committed batch is visible at once, but only in memory; the log entries it came from make it durable. From time to time
//! [`Backend::freeze`] freezes the active memtable, and [`FlushJob::run`] commits it to the file in one transaction, on a thread
//! that the caller chooses. No reader and no batch ever waits for that, because no lock is held during I/O.
//!
//! # A transaction that is dropped
//!
//! An [`ApplyTxn`] that is dropped before its commit has no effect, and a single `?` is enough to drop it. But the stores of
//! `quorate_mvcc`, `quorate_lease` and `quorate_auth` keep state in memory that belongs to the tables, and they have changed it
//! by then. Such a store is then **poisoned**: its later changes return an error, or panic if they cannot return one. The database
//! is unharmed. So always commit the transaction, whatever the results of its requests are, and return errors after that:
//!
//! ```
//! use quorate_backend::{ApplyTxn, Backend, Options, Table, quorate_disk::SimDisk};
//! use std::{num::ParseIntError, path::Path, sync::Arc};
//!
//! /// Adds a number to a total that is in memory and in the database.
//! fn add(total: &mut i64, txn: &mut ApplyTxn, number: &str) -> Result<(), ParseIntError> {
//!     *total += number.parse::<i64>()?;
//!     txn.put(Table::Meta, b"total", total.to_string().into());
//!     Ok(())
//! }
//!
//! let backend = Backend::open(Arc::new(SimDisk::new(1)), Path::new("db"), Options::default())?;
//! let mut total = 0;
//! let mut txn = backend.begin_apply(1, 1);
//! // With a `?` after either call, the transaction would be dropped, but `total` would keep its new value.
//! let results = [add(&mut total, &mut txn, "7"), add(&mut total, &mut txn, "seven")];
//! txn.commit(0);
//! assert!(results[0].is_ok() && results[1].is_err());
//! assert_eq!(backend.read()?.get(Table::Meta, b"total")?.unwrap(), "7");
//! assert_eq!((total, backend.applied().index), (7, 1));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! If the transaction is lost anyway, for example after a panic, discard all stores and restore them from the backend.
//!
//! # State after a crash
//!
//! | crash | state at the next open |
//! |---|---|
//! | before or during a flush, until its last sync | the complete state of the previous flush |
//! | after the last sync of a flush | the complete state of that flush |
//! | while the file is created | no file, or an empty database |
//!
//! "State" means all tables, the consistent index, the term and the digest of the same batch. Opening reads only a few pages,
//! however large the file is.
//!
//! Every page has a checksum that is verified whenever the page is read from the disk. Its first read also verifies that it belongs
//! to the last commit, which a slow copy of a file in use does not guarantee. Damage is an [`Error::Corrupt`] with its
//! position, never a wrong value. It is found when the page is read, not when the file is opened. A damaged large value
//! fails only its own reads, and the read transactions that were open when it was found. Its row can be deleted, and a
//! defragmentation then removes the damaged page. An I/O error fails only the reads that get it, and the open read transactions. If the
//! file cannot be opened again after a failed read, it is [unreadable](Backend::is_unreadable).
//!
//! After a failed write or sync the backend is poisoned: it writes nothing more, so that the file keeps its last complete state.
//! Open the file again to recover.
//!
//! # Large values
//!
//! A row of [`Table::Key`] with a value of about 512 bytes or more keeps only its *head*: key, revisions, lease, and the position
//! of the value. The values lie packed in *chunks*, rows of a second table that fill their pages exactly. Readers get whole
//! records, except from [`ReadTxn::visit_heads`], which reads no chunk. A chunk is deleted together with its last value, in the
//! same transaction. A compaction of `quorate_mvcc` also moves the surviving values out of sparse chunks.
//!
//! [`Backend::value`] reads only the pages that hold a large value, and leaves it to the system to cache them. The backend itself
//! caches the way to a value, small rows, and the large values that are read repeatedly.
//!
//! # Format versions
//!
//! | format | since commit | change |
//! |---|---|---|
//! | 1 | 4e0be71 | the first format, without chunks |
//! | 2 | a8dd2f7 | adds heads and chunks |
//!
//! All releases from 0.1.0 on create files in format 2. Only development builds from before 0.1.0 create format 1, and they cannot open
//! format 2. A file in format 1 is read and written in that format until a defragmentation copies it.
//!
//! The running digest has its own row. Releases that do not read this row treat the digest as unknown until its next epoch.
//!
//! # Bulk load of a new file
//!
//! A database snapshot of another member is loaded into a new file with several calls of [`Backend::append_rows`], as memory
//! allows. One [`ApplyTxn`] at the snapshot's index and term follows, and a flush. So the index is there only if everything else
//! is. After that the file is renamed to its final path.
//!
//! # Defragmentation
//!
//! The file reuses its free space and seldom shrinks. [`Backend::defragment`] copies the rows step by step into a new file in the
//! same directory, while reads and writes continue. Then it renames the copy over the old file:
//!
//! | crash | state at the next open |
//! |---|---|
//! | before the rename is durable | the complete old file; the next defragmentation overwrites the unused copy |
//! | after that | the complete copy, with everything that was flushed to the old file |
//!
//! If the copy fails, for example because the disk is full, it is removed, and the old file stays in use. A file in use
//! cannot shrink in place: redb uses a free page of the requested size before it splits a larger one, wherever these pages are.
//!
//! # Example
//!
//! ```
//! use quorate_backend::bytes::Bytes;
//! use quorate_backend::quorate_disk::{Disk, SimDisk};
//! use quorate_backend::{Backend, Options, Revision, Table};
//! use std::path::Path;
//! use std::sync::Arc;
//!
//! let disk = SimDisk::new(1);
//! disk.create_dir_all(Path::new("/data"))?;
//! let backend = Backend::open(Arc::new(disk), Path::new("/data/db"), Options::default())?;
//!
//! // Entry 7 of term 2 puts a key and grants a lease: one batch.
//! let mut txn = backend.begin_apply(7, 2);
//! txn.put_revision(Revision::new(2, 0), false, Bytes::from_static(b"an encoded KeyValue"));
//! txn.put(Table::Lease, &1_i64.to_be_bytes(), Bytes::from_static(b"an encoded Lease"));
//! txn.commit(0xd1e5);
//!
//! // All readers see it, but it is not on the disk yet.
//! assert_eq!(backend.value(Revision::new(2, 0))?.unwrap(), "an encoded KeyValue");
//! assert_eq!((backend.applied().index, backend.durable().index), (7, 0));
//!
//! let job = backend.freeze().expect("there is work to flush");
//! job.run()?;
//! assert_eq!(backend.durable(), backend.applied());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod revision;
mod table;

mod backend;

mod apply;
mod flush;
mod last_change;
mod maintenance;
mod read;

mod checksum;
mod memtable;
mod node_cache;
mod passes;
mod size_accounting;
mod state;

mod chunk_usage;
mod damage;
mod paged_file;
mod redb_file;
mod redb_storage;
mod row_head;
mod scan;
mod superblock;
mod tree;

mod error;
mod options;
mod thresholds;

pub mod fuzz;

// Signatures contain types of these crates.
pub use bytes;
pub use quorate_disk;

pub use apply::ApplyTxn;
pub use backend::{
    Backend, COPY_SUFFIX, DefragmentJob, DefragmentOptions, DefragmentResult, DefragmentStep,
    RelocationJob, forbid_file_reads, permit_file_read,
};
pub use damage::DamagedValue;
pub use error::Error;
pub use flush::FlushJob;
pub use last_change::LastChange;
pub use maintenance::MaintenanceTxn;
pub use options::{Identity, Options, PAGE_CACHE_BYTES_DEFAULT, VALUE_CACHE_BYTES_DEFAULT};
pub use paged_file::ScrubStep;
pub use passes::{Pass, PassProgress, Passes};
pub use read::ReadTxn;
pub use revision::{Revision, RevisionKey, RevisionRow};
pub use scan::{Finding, Scanned, Scanner};
pub use size_accounting::Sizes;
pub use state::Applied;
pub use superblock::FORMAT_VERSION;
pub use table::{CONSISTENT_INDEX_KEY, TERM_KEY, Table, TableRow};
pub use thresholds::Thresholds;

pub use checksum::crc32c_append;
