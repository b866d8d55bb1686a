//! Execution of a range request: fetching, filtering, sorting and limiting its keys.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use crate::RangeFilters;
use crate::queue_range::read_queue_end;
use crate::record::{KeyParts, KeyVersion, Record, encode_without_value, join_key};
use crate::value_order::sort_by_value;
use crate::view::{ReadError, View};
use crate::{Error, KeyRange};

/// Result of a range request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResult {
    /// Current revision of the store at the time of the read, not the requested one.
    pub revision: i64,
    /// Encoded `mvccpb.KeyValue` messages, ready to be copied into a response.
    pub kvs: Vec<Bytes>,
    /// True if keys were left out because of the limit.
    pub more: bool,
    /// Number of keys in the range at the requested revision, ignoring the limit and the filters.
    pub count: i64,
}

/// Scope of the `count` in a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CountMode {
    /// All keys of the range.
    All,
    /// Only the keys that were fetched.
    Fetched,
}

/// A key that may be in the result.
struct RangeMatch {
    version: KeyVersion,
    /// Position of its encoded key-value in [`Fetched::keys_only`].
    keys_only: Range<usize>,
}

/// Keys that were fetched for a range request.
#[derive(Default)]
struct Fetched {
    /// The keys. Those with equal sort values are in key order.
    matches: Vec<RangeMatch>,
    /// Encoded key-values without values, one after another. Used if only keys are requested and the index alone provides them.
    keys_only: Option<Vec<u8>>,
    count: usize,
}

impl Fetched {
    fn new(request: &RangeRequest) -> Fetched {
        let keys_only = request.keys_only && target(request) != Some(SortTarget::Value);
        Fetched {
            keys_only: keys_only.then(Vec::new),
            ..Fetched::default()
        }
    }

    /// Adds a key, which must be above all earlier ones. For a keys-only request that is not sorted by value, also encodes its
    /// key-value now, without a lease, since the index has none.
    fn push(&mut self, key: KeyParts<'_>, version: KeyVersion) {
        let position = match &mut self.keys_only {
            None => 0..0,
            Some(out) => {
                let start = out.len();
                encode_without_value(out, key, &version, 0);
                start..out.len()
            }
        };
        self.matches.push(RangeMatch {
            version,
            keys_only: position,
        });
    }

    /// Returns the memory of the keys, in bytes.
    fn memory_bytes(&self) -> usize {
        size_of_val(&self.matches[..]) + self.keys_only.as_ref().map_or(0, Vec::len)
    }

    /// Drops the keys that the limit will leave out, once they are the majority. One of them stays, to show that there are
    /// more. A sort by value drops none.
    fn drop_beyond_limit(&mut self, request: &RangeRequest) {
        let kept = limit(request).saturating_add(1);
        if self.matches.len() / 2 < kept || target(request) == Some(SortTarget::Value) {
            return;
        }
        if is_by_descending_key(request) {
            self.matches.drain(..self.matches.len() - kept);
        } else {
            sort_by_number(request, &mut self.matches);
            self.matches.truncate(kept);
        }
        // Only the encoded key-values of the remaining keys are copied to a new buffer.
        if let Some(encoded) = &mut self.keys_only {
            let old_encoded = std::mem::take(encoded);
            for range_match in &mut self.matches {
                let start = encoded.len();
                encoded.extend_from_slice(&old_encoded[range_match.keys_only.clone()]);
                range_match.keys_only = start..encoded.len();
            }
        }
    }
}

/// Reads a range at its requested revision. `current` and `compact` are the current and the compact revision of the store.
///
/// It fetches, filters, sorts and truncates, in this order. With the default order, it fetches only one key more than the limit.
/// This is also the case if the request has a sort target other than the key but no sort order; then only the fetched keys are
/// sorted. Filters and all sorts except by value need only the index, so only the records in the result are read.
///
/// Source: etcd v3.7.1 `server/etcdserver/txn/range.go` `executeRange`. Differs from etcd: keys with equal sort values stay in
/// key order. In etcd their order is not specified.
pub(crate) fn read_range(
    view: &View<'_>,
    request: &RangeRequest,
    current: i64,
    compact: i64,
    count_mode: CountMode,
) -> Result<RangeResult, ReadError> {
    let at = resolve_revision(request.revision, current, compact)?;
    let range = KeyRange::from_wire(&request.key, &request.range_end);
    if request.count_only {
        let count = to_i64(view.count(&range, at)?);
        return Ok(RangeResult {
            revision: current,
            count,
            ..RangeResult::default()
        });
    }
    // Locks and elections ask for the oldest or youngest of many keys. That key is found without fetching the others.
    if let Some(end) = read_queue_end(view, request, &range, at)? {
        let mut fetched = Fetched::new(request);
        fetched.push((&end.key, &[]), end.version);
        let (kvs, _) = sort_then_read(view, request, fetched)?;
        return Ok(RangeResult {
            revision: current,
            kvs,
            more: true,
            count: to_i64(end.count),
        });
    }
    let fetched = fetch(view, request, &range, at, count_mode)?;
    let count = fetched.count;
    let (kvs, more) = match target(request) {
        Some(SortTarget::Value) => read_then_sort(view, request, &fetched.matches)?,
        _ => sort_then_read(view, request, fetched)?,
    };
    Ok(RangeResult {
        revision: current,
        kvs,
        more,
        count: to_i64(count),
    })
}

/// Returns the revision to read at; 0 and negative numbers mean `current`. Fails with `FutureRevision` above `current`, and
/// with `Compacted` below `compact`.
pub(crate) fn resolve_revision(revision: i64, current: i64, compact: i64) -> Result<i64, Error> {
    if revision > current {
        Err(Error::FutureRevision)
    } else if revision <= 0 {
        Ok(current)
    } else if revision < compact {
        Err(Error::Compacted)
    } else {
        Ok(revision)
    }
}

/// Returns true if the request has no sort order, whatever its sort target is, or sorts by ascending key.
///
/// Source: etcd v3.7.1 `server/etcdserver/txn/range.go` `IsDefaultOrdering`.
pub(crate) fn is_default_order(request: &RangeRequest) -> bool {
    match order(request) {
        Some(SortOrder::None) => true,
        Some(SortOrder::Ascend) => target(request) == Some(SortTarget::Key),
        Some(SortOrder::Descend) | None => false,
    }
}

/// Returns the request's sort order, or `None` if its number is unknown.
pub(crate) fn order(request: &RangeRequest) -> Option<SortOrder> {
    SortOrder::try_from(request.sort_order).ok()
}

/// Returns the request's sort target, or `None` if its number is unknown.
pub(crate) fn target(request: &RangeRequest) -> Option<SortTarget> {
    SortTarget::try_from(request.sort_target).ok()
}

/// Fetches the keys that may be in the result. Also counts the keys of the range, or with `CountMode::Fetched`
/// only those up to `fetch_limit`.
fn fetch(
    view: &View<'_>,
    request: &RangeRequest,
    range: &KeyRange,
    at: i64,
    count_mode: CountMode,
) -> Result<Fetched, ReadError> {
    let mut fetched = Fetched::new(request);
    if let Some(key) = range.as_single() {
        if let Some(version) = view.get(key, at)? {
            fetched.count = 1;
            if RangeFilters::of(request).pass(&version) {
                fetched.push((key, &[]), version);
            }
        }
        return Ok(fetched);
    }
    let limit = fetch_limit(request);
    // Set if the walk stops at the limit.
    let mut last_key = None;
    let fetched = RefCell::new(fetched);
    let mut charged_bytes = 0;
    let visitor = |key: KeyParts<'_>, version| {
        let mut fetched = fetched.borrow_mut();
        fetched.count += 1;
        if RangeFilters::of(request).pass(&version) {
            fetched.push(key, version);
        }
        if fetched.count == limit {
            last_key = Some(join_key(key));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    };
    // After each chunk of the index, the growth of the fetched keys is charged to the read's memory limit.
    let after_chunk = || {
        let mut fetched = fetched.borrow_mut();
        fetched.drop_beyond_limit(request);
        let new_bytes = fetched.memory_bytes().saturating_sub(charged_bytes);
        charged_bytes += new_bytes;
        view.charge_bytes(new_bytes)?;
        Ok(ControlFlow::Continue(()))
    };
    view.walk(range, at, visitor, after_chunk)?;
    let mut fetched = fetched.into_inner();
    // The keys after the limit were not visited, so they are counted separately.
    if count_mode == CountMode::All
        && let Some(last_key) = last_key
    {
        fetched.count += view.count(&range.after(&last_key), at)?;
    }
    Ok(fetched)
}

/// Returns the most keys to fetch: one more than the request's limit, to see whether there are more. Returns `usize::MAX` if
/// the request has no limit, has revision filters, or does not have the default order.
///
/// Source: etcd v3.7.1 `server/etcdserver/txn/range.go` `rangeLimit`.
pub(crate) fn fetch_limit(request: &RangeRequest) -> usize {
    if request.limit <= 0 || !is_default_order(request) || !RangeFilters::of(request).is_empty() {
        return usize::MAX;
    }
    usize::try_from(request.limit).map_or(usize::MAX, |limit| limit.saturating_add(1))
}

/// Sorts and truncates the keys with data from the index, and reads only the records that remain. Returns the
/// key-values, and whether the limit left keys out.
fn sort_then_read(
    view: &View<'_>,
    request: &RangeRequest,
    fetched: Fetched,
) -> Result<(Vec<Bytes>, bool), ReadError> {
    let Fetched {
        mut matches,
        keys_only,
        ..
    } = fetched;
    if is_by_descending_key(request) {
        matches.reverse();
    }
    sort_by_number(request, &mut matches);
    let more = truncate_to_limit(request, &mut matches);
    if let Some(encoded) = keys_only {
        let encoded = Bytes::from(encoded);
        let kv_of = |range_match: RangeMatch| encoded.slice(range_match.keys_only);
        return Ok((matches.into_iter().map(kv_of).collect(), more));
    }
    let versions = matches.iter().map(|range_match| &range_match.version);
    let record_sizes = versions
        .clone()
        .map(|version| version.record_bytes as usize);
    // The index knows the sizes, so a result that exceeds the memory limit fails before any record is read.
    view.check_bytes(record_sizes.sum())?;
    let mut kvs = Vec::new();
    view.records(versions.map(|version| version.revision), &mut kvs)?;
    Ok((kvs, more))
}

/// Sorts the fetched keys by their values, with only two values in memory at a time, and reads the records within the
/// limit. For a keys-only request, their values are then removed. Returns the key-values, and whether the limit left
/// keys out.
fn read_then_sort(
    view: &View<'_>,
    request: &RangeRequest,
    matches: &[RangeMatch],
) -> Result<(Vec<Bytes>, bool), ReadError> {
    let mut revisions: Vec<_> = matches
        .iter()
        .map(|RangeMatch { version, .. }| (version.revision, version.record_bytes))
        .collect();
    if let Some(order) = order(request) {
        revisions = sort_by_value(view, revisions, order == SortOrder::Descend)?.collect();
    }
    let more = truncate_to_limit(request, &mut revisions);
    let revisions = revisions.into_iter().map(|(revision, _)| revision);
    let mut kvs = Vec::new();
    if !request.keys_only {
        view.records(revisions, &mut kvs)?;
        return Ok((kvs, more));
    }
    for revision in revisions {
        // The value is dropped, so only the smaller key-value is charged to the memory limit of the response.
        let bytes = view.record_to_compare(revision)?;
        let kv = without_value(&bytes, &Record::parse_stored(&bytes, revision)?);
        view.charge_record(&kv)?;
        kvs.push(kv);
    }
    Ok((kvs, more))
}

/// Encodes a record again without its value. The lease stays.
pub(crate) fn without_value(bytes: &Bytes, record: &Record) -> Bytes {
    let version = KeyVersion {
        revision: quorate_backend::Revision {
            main: record.mod_revision,
            sub: 0,
        },
        create_revision: record.create_revision,
        version: record.version,
        record_bytes: 0,
    };
    let mut out = Vec::new();
    encode_without_value(
        &mut out,
        (&bytes[record.key.clone()], &[]),
        &version,
        record.lease,
    );
    out.into()
}

fn is_by_descending_key(request: &RangeRequest) -> bool {
    matches!(target(request), Some(SortTarget::Key) | None)
        && order(request) == Some(SortOrder::Descend)
}

/// Sorts stably if the request sorts by version or by a revision. `SortOrder::None` means ascending; an unknown order sorts
/// nothing.
fn sort_by_number(request: &RangeRequest, matches: &mut [RangeMatch]) {
    let number_of: fn(&RangeMatch) -> i64 = match target(request) {
        Some(SortTarget::Version) => |key| key.version.version,
        Some(SortTarget::Create) => |key| key.version.create_revision,
        Some(SortTarget::Mod) => |key| key.version.revision.main,
        Some(SortTarget::Key | SortTarget::Value) | None => return,
    };
    match order(request) {
        Some(SortOrder::None | SortOrder::Ascend) => matches.sort_by_key(number_of),
        Some(SortOrder::Descend) => matches.sort_by_key(|key| Reverse(number_of(key))),
        None => {}
    }
}

/// Returns the request's limit of keys, or `usize::MAX` if it has none.
pub(crate) fn limit(request: &RangeRequest) -> usize {
    let limit = usize::try_from(request.limit).ok();
    limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

/// Truncates the items to the request's limit. Returns true if any were removed.
fn truncate_to_limit<T>(request: &RangeRequest, items: &mut Vec<T>) -> bool {
    let more = items.len() > limit(request);
    items.truncate(limit(request));
    more
}

/// Converts a number of keys to the type that responses use.
pub(crate) fn to_i64(count: usize) -> i64 {
    i64::try_from(count).expect("fewer than 2^63 keys fit into memory")
}
