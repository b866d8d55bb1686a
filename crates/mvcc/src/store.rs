//! The writer of the key-value store.
//!
//! A write takes the next revision, adds it to the key's entry in the index, and puts the record into the batch's transaction.
//! The member calls [`Store::publish`] after each batch. That shows the writes to readers, and appends their events to the
//! [`EventLog`](crate::EventLog), a bounded list of the newest revisions. The raft loop then wakes the watch drivers of the
//! connection threads, which read this log (`rpc/src/service/watch_driver.rs`).
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_backend::{ApplyTxn, Backend, Revision, Table};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};

use crate::compaction::{CompactionJob, SCHEDULED_KEY, encode_compact_revision};
use crate::index::WalkProgress;
use crate::range::{CountMode, RangeResult, read_range, to_i64};
use crate::reader::Reader;
use crate::record::{Record, encode_put, encode_tombstone, key_offsets, put_len};
use crate::response_limit::{ResponseBudget, WriteResult};
use crate::restore::{KeyIndexBuilder, restore};
use crate::shared::Shared;
use crate::txn::{OpResult, PreCheck, TxnPath, TxnResult};
use crate::view::{ReadError, ReadLimit, View};
use crate::visible_revisions::VisibleRevisions;
use crate::write_results::{DeleteResult, LeaseChanges, PutResult};
use crate::write_set::WriteSet;
use crate::{Error, EventKind, EventLog, EventRecord, KeyRange, Options, RevisionEvents};

mod fork;

/// The only writer of the store. It runs on the thread that applies the log.
///
/// All writes of a batch go through one [`ApplyTxn`] and see each other. Readers and watchers see them together, after
/// [`Store::publish`]. If a request fails before its first change, nothing has changed. Only errors of the backend or damaged
/// data can cause a failure after that. Such a failure poisons the store: the member must stop and recover.
#[derive(Debug)]
pub struct Store {
    shared: Arc<Shared>,
    /// Revision of the newest write, even if it is not published.
    current: i64,
    /// Newest compact revision, even if it is not published; -1 if there is none.
    compact: i64,
    /// Events that are not published yet.
    unpublished: Vec<Arc<RevisionEvents>>,
    /// Compaction that was not finished before the restart.
    pending: Option<Compaction>,
    poisoned: bool,
    is_fork: bool,
}

#[derive(Clone, Copy, Debug)]
struct Compaction {
    revision: i64,
    previous: i64,
}

impl Store {
    /// Restores the store from the backend's tables. Also returns the lease of each key that has one, in key order.
    ///
    /// # Errors
    /// The backend fails, or a row is damaged or out of order.
    pub fn restore(
        backend: &Backend,
        options: Options,
    ) -> Result<(Store, Vec<(Bytes, LeaseId)>), Error> {
        Store::restore_with_index(backend, options, None)
    }

    /// Restores the store like [`restore`](Store::restore), with an index built while the rows were loaded into the backend.
    ///
    /// The index is used only if the backend is fully flushed and has the same newest row. Otherwise the rows are read again.
    ///
    /// # Errors
    /// Same as [`restore`](Store::restore).
    pub fn restore_with_index(
        backend: &Backend,
        options: Options,
        index_builder: Option<KeyIndexBuilder>,
    ) -> Result<(Store, Vec<(Bytes, LeaseId)>), Error> {
        let restored = restore(backend, &options, index_builder)?;
        let shared = Shared {
            backend: backend.clone(),
            index: RwLock::new(restored.index),
            revisions: VisibleRevisions::new(restored.current, restored.compact),
            event_log: EventLog::new(restored.current, options.event_log_bytes_max),
            hashes: crate::hash::StoredHashes::default(),
            finished_compaction: AtomicI64::new(restored.finished),
            is_closed: AtomicBool::new(false),
            options,
        };
        let pending = (restored.compact > restored.finished).then_some(Compaction {
            revision: restored.compact,
            previous: restored.finished,
        });
        let store = Store {
            shared: Arc::new(shared),
            current: restored.current,
            compact: restored.compact,
            unpublished: Vec::new(),
            pending,
            poisoned: false,
            is_fork: false,
        };
        Ok((store, restored.leases))
    }

    /// Returns a reader of the published state.
    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.shared))
    }

    /// Returns the revision of the newest write, even if it is not published.
    pub fn current_revision(&self) -> i64 {
        self.current
    }

    /// Returns the changes of the newest write, unless it is published.
    #[doc(hidden)]
    pub fn newest_events(&self) -> Option<&Arc<RevisionEvents>> {
        self.unpublished.last()
    }

    /// Writes a key.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`], then [`Error::KeyNotFound`] if a missing key is to keep its value or lease. Nothing changes.
    pub fn put(
        &mut self,
        txn: &mut ApplyTxn,
        request: &PutRequest,
        lease_exists: impl Fn(i64) -> bool,
    ) -> Result<PutResult, Error> {
        self.put_within(txn, request, lease_exists, Some(ReadLimit::NONE))
            .map(|written| written.result)
    }

    /// Writes a key like [`Store::put`], but reads data for the response only within `response_limit`; the write happens even
    /// if that is exceeded. With `None`, no data is read, because no client waits for the response.
    ///
    /// # Errors
    /// Same as [`Store::put`].
    pub fn put_within(
        &mut self,
        txn: &mut ApplyTxn,
        request: &PutRequest,
        lease_exists: impl Fn(i64) -> bool,
        response_limit: Option<ReadLimit>,
    ) -> Result<WriteResult<PutResult>, Error> {
        if request.lease != 0 && !lease_exists(request.lease) {
            return Err(Error::LeaseNotFound);
        }
        let put = |store: &mut Store, txn: &mut ApplyTxn, set: &mut WriteSet| {
            store.put_key(txn, set, request)
        };
        self.write(txn, response_limit, put, |prev, changes| PutResult {
            revision: changes.revision,
            prev,
            changes,
        })
    }

    /// Deletes the keys of a range.
    ///
    /// # Errors
    /// Only errors that poison the store.
    pub fn delete_range(
        &mut self,
        txn: &mut ApplyTxn,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteResult, Error> {
        self.delete_range_within(txn, request, Some(ReadLimit::NONE))
            .map(|written| written.result)
    }

    /// Deletes keys like [`Store::delete_range`]. `response_limit` limits the data for the response, as in [`Store::put_within`].
    ///
    /// # Errors
    /// Same as [`Store::delete_range`].
    pub fn delete_range_within(
        &mut self,
        txn: &mut ApplyTxn,
        request: &DeleteRangeRequest,
        response_limit: Option<ReadLimit>,
    ) -> Result<WriteResult<DeleteResult>, Error> {
        let range = KeyRange::from_wire(&request.key, &request.range_end);
        let delete = |store: &mut Store, txn: &mut ApplyTxn, set: &mut WriteSet| {
            store.delete(txn, set, &range, request.prev_kv)
        };
        self.write(txn, response_limit, delete, |(deleted, prevs), changes| {
            DeleteResult {
                revision: changes.revision,
                deleted,
                prevs,
                changes,
            }
        })
    }

    /// Deletes single keys, all at one revision, for example because their lease expired. Keys that do not exist are ignored.
    ///
    /// # Errors
    /// Only errors that poison the store.
    pub fn delete_keys(
        &mut self,
        txn: &mut ApplyTxn,
        keys: &[Bytes],
    ) -> Result<LeaseChanges, Error> {
        let delete_all = |store: &mut Store, txn: &mut ApplyTxn, set: &mut WriteSet| {
            for key in keys {
                store.delete(txn, set, &KeyRange::single(key.clone()), false)?;
            }
            Ok(())
        };
        self.write(txn, None, delete_all, |(), changes| changes)
            .map(|written| written.result)
    }

    /// Runs a transaction. First it evaluates all compares, including nested ones, and checks the chosen operations, both
    /// against the state before the transaction. Then it runs the operations in order; each sees the earlier changes.
    ///
    /// # Errors
    /// [`Error::FutureRevision`] and [`Error::Compacted`] from ranges, [`Error::LeaseNotFound`] and [`Error::KeyNotFound`] from
    /// puts. Nothing is changed then.
    pub fn txn(
        &mut self,
        txn: &mut ApplyTxn,
        request: &TxnRequest,
        lease_exists: impl Fn(i64) -> bool,
    ) -> Result<TxnResult, Error> {
        self.txn_within(txn, request, lease_exists, Some(ReadLimit::NONE))
            .map(|written| written.result)
    }

    /// Runs a transaction like [`Store::txn`]. `response_limit` limits the data for the response, as in [`Store::put_within`].
    /// It covers all operations together, including nested ones.
    ///
    /// # Errors
    /// Same as [`Store::txn`].
    pub fn txn_within(
        &mut self,
        txn: &mut ApplyTxn,
        request: &TxnRequest,
        lease_exists: impl Fn(i64) -> bool,
        response_limit: Option<ReadLimit>,
    ) -> Result<WriteResult<TxnResult>, Error> {
        self.check_poisoned()?;
        let mut path = self.view(txn, |view| {
            let mut path = TxnPath::from_compares(view, self.current, request)?;
            PreCheck::new(view, self.current, self.compact, &lease_exists)
                .check(request, &mut path)?;
            path.rewind();
            Ok(path)
        })?;
        let execute = |store: &mut Store, txn: &mut ApplyTxn, set: &mut WriteSet| {
            store.execute(txn, set, request, &mut path)
        };
        self.write(
            txn,
            response_limit,
            execute,
            |(succeeded, responses), changes| TxnResult {
                revision: changes.revision,
                succeeded,
                responses,
                changes,
            },
        )
    }

    /// Runs a transaction like [`Store::txn`], but reads no data for the response. Use it on members where no client waits.
    ///
    /// Source: etcd v3.7.1 `server/etcdserver/txn/txn.go` `skipRangeExecution`.
    ///
    /// # Errors
    /// Same as [`Store::txn`].
    pub fn txn_without_responses(
        &mut self,
        txn: &mut ApplyTxn,
        request: &TxnRequest,
        lease_exists: impl Fn(i64) -> bool,
    ) -> Result<TxnResult, Error> {
        self.txn_within(txn, request, lease_exists, None)
            .map(|written| written.result)
    }

    /// Moves the compact revision. Readers see it after [`Store::publish`]. The returned job removes the compacted revisions.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the revision is not above the compact revision, [`Error::FutureRevision`] if it is above the
    /// current one. Nothing is changed then.
    ///
    /// # Durability
    /// The compact revision is stored with the batch. So after a restart it is never lower than the published one.
    pub fn compact(&mut self, txn: &mut ApplyTxn, revision: i64) -> Result<CompactionJob, Error> {
        self.check_poisoned()?;
        if revision <= self.compact {
            return Err(Error::Compacted);
        }
        if revision > self.current {
            return Err(Error::FutureRevision);
        }
        let previous = self.compact;
        txn.put(
            Table::Meta,
            SCHEDULED_KEY.as_bytes(),
            encode_compact_revision(revision),
        );
        self.compact = revision;
        // A batch becomes durable as a whole, but may still end before its last entry.
        let first_index = txn.index().min(self.shared.backend.applied().index + 1);
        let shared = Arc::clone(&self.shared);
        Ok(CompactionJob::new(
            shared,
            revision,
            previous,
            true,
            first_index,
        ))
    }

    /// Returns the compaction that a restart interrupted, if there is one.
    pub fn pending_compaction(&self) -> Option<CompactionJob> {
        let Compaction { revision, previous } = self.pending?;
        Some(CompactionJob::new(
            Arc::clone(&self.shared),
            revision,
            previous,
            false,
            0,
        ))
    }

    /// Makes all changes up to now visible to readers, then to watchers. Call it after the batch is committed.
    pub fn publish(&mut self) {
        // A client may read as soon as it gets an event, so readers must see the changes first.
        self.shared.revisions.publish(self.current, self.compact);
        if !self.unpublished.is_empty() {
            self.shared
                .event_log
                .append(std::mem::take(&mut self.unpublished));
        }
    }

    fn check_poisoned(&self) -> Result<(), Error> {
        if self.poisoned {
            Err(Error::Poisoned)
        } else {
            Ok(())
        }
    }

    /// Runs `change` at the next main revision, which is used only if a key changes. `finish` builds the result.
    fn write<R, T>(
        &mut self,
        txn: &mut ApplyTxn,
        response_limit: Option<ReadLimit>,
        change: impl FnOnce(&mut Store, &mut ApplyTxn, &mut WriteSet) -> Result<R, Error>,
        finish: impl FnOnce(R, LeaseChanges) -> T,
    ) -> Result<WriteResult<T>, Error> {
        self.check_poisoned()?;
        let mut set = WriteSet {
            main: self.current + 1,
            next_sub: 0,
            events: Vec::with_capacity(1),
            changes: LeaseChanges::default(),
            response_budget: ResponseBudget::new(response_limit),
        };
        let result = match change(self, txn, &mut set) {
            Ok(result) => result,
            Err(error) => {
                self.poisoned = set.next_sub > 0;
                return Err(error);
            }
        };
        if set.next_sub > 0 {
            set.dedup_lease_changes();
            self.current = set.main;
            self.unpublished.push(Arc::new(RevisionEvents {
                main: set.main,
                events: set.events,
            }));
        }
        set.changes.revision = self.current;
        Ok(WriteResult {
            result: finish(result, set.changes),
            is_answer_too_large: set.response_budget.is_too_large,
        })
    }

    /// Writes one key. Returns the previous record if it is requested, exists and fits the budget of the response.
    fn put_key(
        &mut self,
        txn: &mut ApplyTxn,
        set: &mut WriteSet,
        request: &PutRequest,
    ) -> Result<Option<Bytes>, Error> {
        let kept = if request.ignore_value || request.ignore_lease {
            Some(self.record_to_keep(txn, set, &request.key)?)
        } else {
            None
        };
        let (mut value, mut lease) = (&request.value[..], request.lease);
        if let Some((bytes, record)) = &kept {
            if request.ignore_value {
                value = &bytes[record.value.clone()];
            }
            if request.ignore_lease {
                lease = record.lease;
            }
        }
        let revision = set.next_revision();
        // The index is a tree in memory with the revisions of each key. The values are only in the backend, by revision.
        let len = |version: &_| put_len(&request.key, version, value, lease);
        let (version, previous) = self.shared.index.write().put(&request.key, revision, len);
        let record = encode_put(&request.key, &version, value, lease);
        txn.put_revision(revision, false, record.clone());
        let key = record.slice(key_offsets(request.key.len()));
        if lease != 0 || previous.is_some() {
            set.changes.attached.push((key.clone(), lease));
        }
        set.events.push(EventRecord {
            kind: EventKind::Put,
            key,
            record,
            revision,
            create_revision: version.create_revision,
        });
        let Some(previous) = previous.filter(|_| request.prev_kv) else {
            return Ok(None);
        };
        self.view_for_response(txn, &mut set.response_budget, |view| match kept {
            Some((bytes, _)) => view.charge_record(&bytes).map(|()| bytes),
            None => view.record(previous),
        })
    }

    /// Reads the current record of a key for a put with `ignore_value` or `ignore_lease`. Fails if the key does not exist.
    fn record_to_keep(
        &self,
        txn: &ApplyTxn,
        set: &WriteSet,
        key: &[u8],
    ) -> Result<(Bytes, Record), Error> {
        let Some(version) = self
            .shared
            .index
            .read()
            .get(key, set.read_revision(self.current))
        else {
            return Err(Error::KeyNotFound);
        };
        let bytes = self.view_record(txn, version.revision)?;
        let record = Record::parse_stored(&bytes, version.revision)?;
        Ok((bytes, record))
    }

    /// Deletes the keys of a range. Returns their number, and with `with_prevs` their records, as far as the budget allows.
    fn delete(
        &mut self,
        txn: &mut ApplyTxn,
        set: &mut WriteSet,
        range: &KeyRange,
        with_prevs: bool,
    ) -> Result<(i64, Vec<Bytes>), Error> {
        let before = set.next_sub;
        let mut prevs = Vec::new();
        let mut deleted: Vec<(Range<usize>, Revision, Revision)> = Vec::new();
        let mut rest = None;
        loop {
            let chunk_keys = self.shared.options.index_chunk_keys;
            // The tombstones of a chunk share one buffer: a buffer for each would take several times their size.
            let mut records = Vec::new();
            let walk = self.shared.index.write().delete(
                rest.as_ref().unwrap_or(range),
                Revision {
                    main: set.main,
                    sub: set.next_sub,
                },
                chunk_keys,
                |removed| {
                    let start = records.len();
                    encode_tombstone(&mut records, removed.key);
                    let record = start..records.len();
                    deleted.push((record, removed.version.revision, removed.tombstone));
                },
            );
            if rest.is_none() && walk != WalkProgress::Done {
                let left = self.shared.index.read().count(range, set.main);
                set.reserve_deletions(deleted.len() + left.unwrap_or(0));
            }
            let records = Bytes::from(records.into_boxed_slice());
            set.next_sub += to_i64(deleted.len());
            for (record, previous, revision) in deleted.drain(..) {
                let record = records.slice(record);
                if with_prevs {
                    let read = |view: &View<'_>| view.record(previous);
                    prevs.extend(self.view_for_response(txn, &mut set.response_budget, read)?);
                }
                txn.put_revision(revision, true, record.clone());
                let key_range = Record::parse_stored(&record, revision)?.key;
                let key = record.slice(key_range);
                set.changes.deleted.push(key.clone());
                set.events.push(EventRecord {
                    kind: EventKind::Delete,
                    key,
                    record,
                    revision,
                    create_revision: 0,
                });
            }
            match walk {
                WalkProgress::Done => return Ok((set.next_sub - before, prevs)),
                WalkProgress::After(key) => rest = Some(range.after(&key)),
            }
        }
    }

    /// Runs the branch that `path` has chosen. Returns whether the compares held, and the result of each operation.
    fn execute(
        &mut self,
        txn: &mut ApplyTxn,
        set: &mut WriteSet,
        request: &TxnRequest,
        path: &mut TxnPath,
    ) -> Result<(bool, Vec<OpResult>), Error> {
        let (succeeded, ops) = path.next_branch(request);
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            responses.push(match &op.request {
                Some(Request::RequestRange(range)) => {
                    let current = set.read_revision(self.current);
                    let read = |view: &View<'_>| {
                        read_range(view, range, current, self.compact, CountMode::All)
                    };
                    let result = self.view_for_response(txn, &mut set.response_budget, read)?;
                    OpResult::Range(result.unwrap_or_else(|| RangeResult {
                        revision: current,
                        ..RangeResult::default()
                    }))
                }
                Some(Request::RequestPut(put)) => {
                    let prev = self.put_key(txn, set, put)?;
                    OpResult::Put {
                        revision: set.main,
                        prev,
                    }
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    let range = KeyRange::from_wire(&delete.key, &delete.range_end);
                    let (deleted, prevs) = self.delete(txn, set, &range, delete.prev_kv)?;
                    OpResult::Delete {
                        revision: set.read_revision(self.current),
                        deleted,
                        prevs,
                    }
                }
                Some(Request::RequestTxn(nested)) => {
                    let (succeeded, responses) = self.execute(txn, set, nested, path)?;
                    OpResult::Txn {
                        succeeded,
                        responses,
                    }
                }
                None => OpResult::Empty,
            });
        }
        Ok((succeeded, responses))
    }

    fn view_record(&self, txn: &ApplyTxn, revision: Revision) -> Result<Bytes, Error> {
        self.view(txn, |view| view.record(revision))
    }

    /// Reads data for the response, within its budget. Returns `None` if no response is needed or it is too large.
    fn view_for_response<R>(
        &self,
        txn: &ApplyTxn,
        response_budget: &mut ResponseBudget,
        read: impl FnOnce(&View<'_>) -> Result<R, ReadError>,
    ) -> Result<Option<R>, Error> {
        response_budget.read(|budget| {
            self.view(txn, |view| {
                read(&View {
                    budget: Some(budget),
                    ..*view
                })
            })
        })
    }

    /// Calls `read` with a view that has this batch's writes. No compaction interferes: only this thread publishes.
    fn view<R>(
        &self,
        txn: &ApplyTxn,
        read: impl FnOnce(&View<'_>) -> Result<R, ReadError>,
    ) -> Result<R, Error> {
        read(&self.shared.view(txn, None)).map_err(ReadError::into_error)
    }
}
