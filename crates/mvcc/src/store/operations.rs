//! Operations of a write. Each reads all that it needs before it changes the index, so it can be interrupted and repeated.
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use quorate_backend::Revision;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};

use super::Store;
use super::work::{MeteredRecords, WorkMeter};
use crate::index::{KeyParts, WalkProgress};
use crate::range::{CountMode, RangeResult, read_range, to_i64};
use crate::record::{KeyVersion, Record, encode_put, encode_tombstone, key_offsets, put_len};
use crate::txn::{OpResult, TxnPath};
use crate::view::{ReadError, View};
use crate::write_set::WriteSet;
use crate::{Error, EventKind, EventRecord, KeyRange};

impl Store {
    /// Writes one key to the index, and adds its event and its lease change to `set`. Returns the previous record if it
    /// is requested, exists and fits the budget of the response.
    pub(super) fn put_key(
        &mut self,
        records: MeteredRecords<'_>,
        set: &mut WriteSet,
        request: &PutRequest,
    ) -> Result<Option<Bytes>, Error> {
        records.meter.charge(WorkMeter::KEY_OPERATION)?;
        let at = set.read_revision(self.current);
        let old_record = if request.ignore_value || request.ignore_lease {
            Some(self.record_to_keep(records.after(&set.events), &request.key, at)?)
        } else {
            None
        };
        let mut value = &request.value[..];
        let mut lease = request.lease;
        if let Some((bytes, record)) = &old_record {
            if request.ignore_value {
                value = &bytes[record.value.clone()];
                let copy_work = value.len() / WorkMeter::COPIED_BYTES_PER_UNIT;
                records.meter.charge(copy_work)?;
            }
            if request.ignore_lease {
                lease = record.lease;
            }
        }
        let read_prev = |view: &View<'_>| {
            let Some((bytes, _)) = &old_record else {
                return read_key(view, &request.key, at);
            };
            view.charge_record(bytes)?;
            Ok(Some(bytes.clone()))
        };
        let prev = if request.prev_kv {
            self.view_for_response(records, set, read_prev)?.flatten()
        } else {
            None
        };
        let revision = set.next_revision();
        // The index is a tree in memory with the revisions of each key. The values are only in the backend, by revision.
        let record_len = |version: &_| put_len(&request.key, version, value, lease);
        let (version, replaced) = self
            .shared
            .index
            .write()
            .put(&request.key, revision, record_len);
        let record = encode_put(&request.key, &version, value, lease);
        let key = record.slice(key_offsets(request.key.len()));
        // A put without a lease detaches an existing key from the lease that it may have.
        if lease != 0 || replaced.is_some() {
            set.changes.attached.push((key.clone(), lease));
        }
        set.events.push(EventRecord {
            kind: EventKind::Put,
            key,
            record,
            revision,
            create_revision: version.create_revision,
        });
        Ok(prev)
    }

    /// Reads the record of a key for a put with `ignore_value` or `ignore_lease`. Fails if the key does not exist.
    fn record_to_keep(
        &self,
        records: MeteredRecords<'_>,
        key: &[u8],
        at: i64,
    ) -> Result<(Bytes, Record), Error> {
        self.view(records, |view| {
            let version = view.get(key, at)?.ok_or(Error::KeyNotFound)?;
            let bytes = view.record(version.revision)?;
            let record = Record::parse_stored(&bytes, version.revision)?;
            Ok((bytes, record))
        })
    }

    /// Deletes the keys of a range. Returns their number, and their records if these are requested and fit the budget.
    pub(super) fn delete(
        &mut self,
        records: MeteredRecords<'_>,
        set: &mut WriteSet,
        request: &DeleteRangeRequest,
    ) -> Result<(i64, Vec<Bytes>), Error> {
        let range = KeyRange::from_wire(&request.key, &request.range_end);
        let at = set.read_revision(self.current);
        // The whole deletion is charged first, so the meter cannot interrupt it after some keys are gone.
        let count = match range.as_single() {
            Some(_) => 1,
            None => self.view(records, |view| view.count(&range, at))?,
        };
        records
            .meter
            .charge(count.max(1) * WorkMeter::KEY_OPERATION)?;
        let prevs = if request.prev_kv {
            self.view_for_response(records, set, |view| read_keys(view, &range, at))?
        } else {
            None
        };
        set.reserve_deletions(count);
        let deleted = self.add_tombstones(set, &range)?;
        Ok((deleted, prevs.unwrap_or_default()))
    }

    /// Deletes the keys of a range from the index, and returns their number. For each key, adds a delete event with its
    /// tombstone record and a lease change to `set`. The index is locked for one chunk of keys at a time.
    pub(super) fn add_tombstones(
        &mut self,
        set: &mut WriteSet,
        range: &KeyRange,
    ) -> Result<i64, Error> {
        let before = set.next_sub;
        let mut deleted: Vec<(Range<usize>, Revision)> = Vec::new();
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
                    deleted.push((record, removed.tombstone));
                },
            );
            let records = Bytes::from(records.into_boxed_slice());
            set.next_sub += to_i64(deleted.len());
            for (record, revision) in deleted.drain(..) {
                let record = records.slice(record);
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
                WalkProgress::Done => return Ok(set.next_sub - before),
                WalkProgress::After(key) => rest = Some(range.after(&key)),
            }
        }
    }

    /// Runs those operations of the branch chosen by `path` that have no result in `responses` yet. Returns whether the
    /// compares held.
    pub(super) fn execute(
        &mut self,
        records: MeteredRecords<'_>,
        set: &mut WriteSet,
        request: &TxnRequest,
        path: &mut TxnPath,
        responses: &mut Vec<OpResult>,
    ) -> Result<bool, Error> {
        let (succeeded, ops) = path.next_branch(request);
        responses.reserve_exact(ops.len() - responses.len());
        for (position, op) in ops.iter().enumerate() {
            // After an interruption, the first operations have their results already.
            if position == responses.len() {
                responses.push(self.execute_op(records, set, op.request.as_ref())?);
            }
            // A nested transaction is entered even then: it may be unfinished, and `path` must move past it.
            if let Some(Request::RequestTxn(nested)) = &op.request
                && let OpResult::Txn {
                    succeeded: nested_succeeded,
                    responses: nested_responses,
                } = &mut responses[position]
            {
                *nested_succeeded = self.execute(records, set, nested, path, nested_responses)?;
            }
        }
        Ok(succeeded)
    }

    /// Runs one operation. For a nested transaction, returns an empty result for the caller to fill.
    fn execute_op(
        &mut self,
        records: MeteredRecords<'_>,
        set: &mut WriteSet,
        request: Option<&Request>,
    ) -> Result<OpResult, Error> {
        Ok(match request {
            Some(Request::RequestRange(range)) => OpResult::Range(self.range(records, set, range)?),
            Some(Request::RequestPut(put)) => OpResult::Put {
                revision: set.main,
                prev: self.put_key(records, set, put)?,
            },
            Some(Request::RequestDeleteRange(delete)) => {
                let (deleted, prevs) = self.delete(records, set, delete)?;
                OpResult::Delete {
                    revision: set.read_revision(self.current),
                    deleted,
                    prevs,
                }
            }
            Some(Request::RequestTxn(_)) => OpResult::Txn {
                succeeded: false,
                responses: Vec::new(),
            },
            None => OpResult::Empty,
        })
    }

    /// Reads a range for the response. The result is empty if no response is needed or it is too large.
    fn range(
        &self,
        records: MeteredRecords<'_>,
        set: &mut WriteSet,
        request: &RangeRequest,
    ) -> Result<RangeResult, Error> {
        let revision = set.read_revision(self.current);
        let result = self.view_for_response(records, set, |view| {
            records.meter.charge(WorkMeter::KEY_OPERATION)?;
            read_range(view, request, revision, self.compact, CountMode::All)
        })?;
        Ok(result.unwrap_or_else(|| RangeResult {
            revision,
            ..RangeResult::default()
        }))
    }

    /// Reads data for the response, within its budget. Returns `None` if no response is needed or it is too large.
    fn view_for_response<R>(
        &self,
        records: MeteredRecords<'_>,
        set: &mut WriteSet,
        read: impl FnOnce(&View<'_>) -> Result<R, ReadError>,
    ) -> Result<Option<R>, Error> {
        set.response_budget.read(|budget| {
            self.view(records.after(&set.events), |view| {
                read(&View {
                    budget: Some(budget),
                    ..*view
                })
            })
        })
    }

    /// Calls `read` with a view of the index and these records. It needs no pin: a compaction can remove only revisions
    /// below the compact revision, which only this writer moves.
    pub(super) fn view<R>(
        &self,
        records: MeteredRecords<'_>,
        read: impl FnOnce(&View<'_>) -> Result<R, ReadError>,
    ) -> Result<R, Error> {
        read(&self.shared.view(&records, None)).map_err(ReadError::into_error)
    }
}

/// Reads the record of a key at a main revision, if the key exists then.
pub(super) fn read_key(view: &View<'_>, key: &[u8], at: i64) -> Result<Option<Bytes>, ReadError> {
    let version = view.get(key, at)?;
    version
        .map(|version| view.record(version.revision))
        .transpose()
}

/// Reads the records of a range at a main revision, in key order. Only their bytes count against the view's budget.
pub(super) fn read_keys(
    view: &View<'_>,
    range: &KeyRange,
    at: i64,
) -> Result<Vec<Bytes>, ReadError> {
    if let Some(key) = range.as_single() {
        return read_key(view, key, at).map(Vec::from_iter);
    }
    let mut revisions = Vec::new();
    let visitor = |_: KeyParts<'_>, version: KeyVersion| {
        revisions.push(version.revision);
        ControlFlow::Continue(())
    };
    let unlimited = View {
        budget: None,
        ..*view
    };
    unlimited.walk(range, at, visitor, || Ok(ControlFlow::Continue(())))?;
    revisions
        .into_iter()
        .map(|revision| view.record(revision))
        .collect()
}
