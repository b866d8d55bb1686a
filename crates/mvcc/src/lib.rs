//! A multi-version key-value store with watch, compaction and etcd's hashes.
//!
//! **This crate is offered** for other programs.
//!
//! Every write gets the next revision. Every revision stays readable until a compaction removes it. The stored
//! records are the same, byte for byte, as in etcd, so that the same history has the same hash in both.
//!
//! ```text
//! Store (the writer) --ApplyTxn--> backend: revision -> record
//!   |  index: key -> revisions          ^
//!   |  event log                        | values, history
//!   +--publish--> Reader, RangeStream, WatchHub (any thread)
//! ```
//!
//! - [`Store`] is the only writer. It writes through an `ApplyTxn` of the backend, several requests per batch. [`Store::publish`]
//!   makes the batch visible.
//! - [`Reader`] reads at one revision. It never waits for writes, and holds the index lock for a limited number of keys at a
//!   time.
//! - [`PinnedRead`] reads a large range in parts, and keeps compactions from removing its revision meanwhile.
//! - [`CompactionJob`] removes compacted revisions in small steps, and may be interrupted after any of them.
//! - [`WatchHub`] sends changes to watchers. It reads them from the shared [`EventLog`], or from the backend for watchers that
//!   are far behind.
//! - [`validate`] checks requests before they are proposed.
//!
//! # Always commit the transaction
//!
//! Each call changes [`Store`] at once, before the transaction is committed. If the transaction is dropped instead, for example
//! by a `?` after a call, the store is **poisoned**: later writes return [`Error::Poisoned`], and [`Store::publish`] panics.
//! Readers keep the last published state, and no stored data is harmed. A rejected request changes nothing. So always commit the
//! transaction, whatever the calls return, and return errors after that, as in the example below. To recover from poisoning,
//! [restore](Store::restore) the store from the same backend, together with its lessor.
//!
//! # Example
//!
//! ```
//! use std::{path::Path, sync::Arc};
//!
//! use quorate_mvcc::quorate_backend::{self, Backend, quorate_disk::SimDisk};
//! use quorate_mvcc::quorate_proto::etcdserverpb::{PutRequest, RangeRequest};
//! use quorate_mvcc::quorate_proto::{mvccpb::KeyValue, prost::Message as _};
//! use quorate_mvcc::{CompactionProgress, Error, Options, Store};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let disk = Arc::new(SimDisk::new(1)); // `RealDisk` in production
//! let backend = Backend::open(disk, Path::new("db"), quorate_backend::Options::default())?;
//! let (mut store, _leases) = Store::restore(&backend, Options::default())?;
//! let reader = store.reader();
//!
//! // Index and term of the log entry that is being applied.
//! let mut txn = backend.begin_apply(1, 1);
//! let put = PutRequest { key: "greeting".into(), value: "hello".into(), ..Default::default() };
//! let result = store.put(&mut txn, &put, |_lease| false);
//! let with_lease = PutRequest { key: "greeting".into(), lease: 7, ..Default::default() };
//! let refused = store.put(&mut txn, &with_lease, |_lease| false);
//! txn.commit(0); // A digest of your choice, which is stored with the index.
//! store.publish();
//!
//! // Return errors only after the commit.
//! let result = result?;
//! assert!(matches!(refused, Err(Error::LeaseNotFound)));
//! assert_eq!((result.revision, reader.current_revision()), (2, 2));
//! let range = RangeRequest { key: "greeting".into(), ..Default::default() };
//! assert_eq!(KeyValue::decode(reader.range(&range)?.kvs.remove(0))?.value, "hello");
//!
//! let mut txn = backend.begin_apply(2, 1);
//! let compaction = store.compact(&mut txn, 2);
//! txn.commit(0);
//! store.publish();
//!
//! // A commit is only in memory. The flush makes it durable, and a compaction is blocked until then.
//! if let Some(flush) = backend.freeze() {
//!     flush.run()?;
//! }
//! assert!(matches!(compaction?.run()?, CompactionProgress::Done(_)));
//! # Ok(())
//! # }
//! ```

mod error;
mod options;

mod event;
mod key_range;
mod record;

mod index;
mod shared;
mod view;
mod visible_revisions;

mod compare;
mod inspect;
mod interval_set;
mod lineage;
mod pinned_read;
mod put_guard;
mod queue_range;
mod range;
mod range_cursor;
mod range_filters;
mod range_stream;
mod response_limit;
mod txn;
pub mod validate;
mod value_order;

mod compaction;
mod hash;
mod kept_deletions;
mod obsolete_rows;
mod reader;
mod restore;
mod store;
mod write_results;
mod write_set;

mod event_log;
mod watch;

// Signatures contain types of these crates.
pub use bytes;
pub use quorate_backend;
pub use quorate_proto;

pub use compaction::{CompactionJob, CompactionProgress, CompactionSummary};
pub use error::Error;
pub use event::{EventKind, EventRecord, RevisionEvents};
pub use event_log::{EventLog, LogRead};
pub use hash::{CompactionHash, HashKv};
pub use inspect::{KeyChange, KeySizes, KeyState};
pub use kept_deletions::KeptDeletions;
pub use key_range::KeyRange;
pub use lineage::can_follow;
pub use options::Options;
pub use pinned_read::PinnedRead;
pub use put_guard::deleted_key_put;
pub use quorate_backend::Revision;
pub use range::RangeResult;
pub use range_cursor::RangeCursor;
pub use range_filters::RangeFilters;
pub use range_stream::{RangeChunk, RangeStream, RangeStreamOptions, RangeSummary};
pub use reader::Reader;
pub use response_limit::{WriteResult, may_read_much};
pub use restore::{KeyIndexBuilder, RangeBatch, RangeIndexes, RangeScan};
pub use store::{PartialTxn, Store, WorkMeter};
pub use txn::{OpResult, TxnResult, is_read_only, is_serializable};
pub use view::ReadLimit;
pub use watch::{
    DeferredResponse, EventBatch, EventSignal, FileRead, History, RangeSubscription, ResponsePart,
    Skippable, StreamId, WatchCreate, WatchHub, WatchOptions, WatchResponse, WatchStats,
};
pub use write_results::{DeleteResult, LeaseChanges, PutResult};
