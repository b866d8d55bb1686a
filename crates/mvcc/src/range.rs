//! Execution of a range request: fetching, filtering, sorting and limiting its keys.

use std::cell::Cell;
use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use crate::record::{KeyVersion, Record, encode_without_value};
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
    /// The keys, in key order.
    matches: Vec<RangeMatch>,
    /// Encoded key-values without values, one after another. Used if only keys are requested and the index alone provides them.
    keys_only: Option<Vec<u8>>,
    count: usize,
}

impl Fetched {
    /// Adds a key, and returns the memory in bytes that it takes here.
    fn push(&mut self, key: (&[u8], &[u8]), version: KeyVersion) -> usize {
        let position = match &mut self.keys_only {
            None => 0..0,
            Some(out) => {
                let start = out.len();
                encode_without_value(out, key, &version, 0);
                start..out.len()
            }
        };
        let bytes = size_of::<RangeMatch>() + position.len();
        self.matches.push(RangeMatch {
            version,
            keys_only: position,
        });
        bytes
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

/// Returns true if the request filters keys by their revisions.
pub(crate) fn has_revision_filters(request: &RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

/// Returns the request's sort order, or `None` if its number is unknown.
pub(crate) fn order(request: &RangeRequest) -> Option<SortOrder> {
    SortOrder::try_from(request.sort_order).ok()
}

/// Returns the request's sort target, or `None` if its number is unknown.
pub(crate) fn target(request: &RangeRequest) -> Option<SortTarget> {
    SortTarget::try_from(request.sort_target).ok()
}

/// Fetches the keys that may be in the result, in key order. Also counts the keys of the range, or with `CountMode::Fetched`
/// only those up to `fetch_limit`.
fn fetch(
    view: &View<'_>,
    request: &RangeRequest,
    range: &KeyRange,
    at: i64,
    count_mode: CountMode,
) -> Result<Fetched, ReadError> {
    let keys_only = request.keys_only && target(request) != Some(SortTarget::Value);
    let mut fetched = Fetched {
        keys_only: keys_only.then(Vec::new),
        ..Fetched::default()
    };
    if let Some(key) = range.as_single() {
        if let Some(version) = view.get(key, at)? {
            fetched.count = 1;
            if passes_filters(request, &version) {
                fetched.push((key, &[]), version);
            }
        }
        return Ok(fetched);
    }
    let limit = fetch_limit(request);
    let mut last = None;
    let new_bytes = Cell::new(0);
    let visitor = |key: (&[u8], &[u8]), version| {
        fetched.count += 1;
        if passes_filters(request, &version) {
            new_bytes.set(new_bytes.get() + fetched.push(key, version));
        }
        if fetched.count == limit {
            last = Some([key.0, key.1].concat());
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    };
    view.walk(range, at, visitor, || {
        view.charge_bytes(new_bytes.take())?;
        Ok(ControlFlow::Continue(()))
    })?;
    if let (Some(last), CountMode::All) = (last, count_mode) {
        fetched.count += view.count(&range.after(&last), at)?;
    }
    Ok(fetched)
}

/// Returns the most keys to fetch: one more than the request's limit, to see whether there are more. Returns `usize::MAX` if
/// the request has no limit, has revision filters, or does not have the default order.
///
/// Source: etcd v3.7.1 `server/etcdserver/txn/range.go` `rangeLimit`.
pub(crate) fn fetch_limit(request: &RangeRequest) -> usize {
    if request.limit <= 0 || !is_default_order(request) || has_revision_filters(request) {
        return usize::MAX;
    }
    usize::try_from(request.limit).map_or(usize::MAX, |limit| limit.saturating_add(1))
}

/// Returns true if a key's mod and create revisions are within the request's bounds. A bound of 0 means none.
pub(crate) fn passes_filters(request: &RangeRequest, version: &KeyVersion) -> bool {
    let (modified, created) = (version.revision.main, version.create_revision);
    let above = |max: i64, revision: i64| max != 0 && revision > max;
    let below = |min: i64, revision: i64| min != 0 && revision < min;
    !(above(request.max_mod_revision, modified)
        || below(request.min_mod_revision, modified)
        || above(request.max_create_revision, created)
        || below(request.min_create_revision, created))
}

/// Sorts and truncates the keys with data from the index, and reads only the records that remain. Returns the
/// key-values, and whether the limit left keys out.
fn sort_then_read(
    view: &View<'_>,
    request: &RangeRequest,
    fetched: Fetched,
) -> Result<(Vec<Bytes>, bool), ReadError> {
    let Fetched {
        matches: mut found,
        keys_only,
        ..
    } = fetched;
    match target(request) {
        Some(SortTarget::Key) | None => {
            if order(request) == Some(SortOrder::Descend) {
                found.reverse();
            }
        }
        Some(SortTarget::Version) => sort(request, &mut found, |found| found.version.version),
        Some(SortTarget::Create) => {
            sort(request, &mut found, |found| found.version.create_revision)
        }
        Some(SortTarget::Mod) => sort(request, &mut found, |found| found.version.revision.main),
        Some(SortTarget::Value) => unreachable!("values are not in the index"),
    }
    let more = truncate_to_limit(request, &mut found);
    if let Some(keys_only) = keys_only {
        let keys_only = Bytes::from(keys_only);
        let slice = |found: RangeMatch| keys_only.slice(found.keys_only);
        return Ok((found.into_iter().map(slice).collect(), more));
    }
    let mut kvs = Vec::new();
    view.records(found.iter().map(|found| found.version.revision), &mut kvs)?;
    Ok((kvs, more))
}

/// Reads the records of all fetched keys, sorts them by value and truncates the result. Returns the key-values, and
/// whether the limit left keys out.
fn read_then_sort(
    view: &View<'_>,
    request: &RangeRequest,
    found: &[RangeMatch],
) -> Result<(Vec<Bytes>, bool), ReadError> {
    let mut bytes = Vec::new();
    view.records(found.iter().map(|found| found.version.revision), &mut bytes)?;
    let mut records: Vec<(Bytes, Record)> = Vec::with_capacity(found.len());
    for (found, bytes) in found.iter().zip(bytes) {
        let record = Record::parse_stored(&bytes, found.version.revision)?;
        records.push((bytes, record));
    }
    sort_by(request, &mut records, |a, b| value_of(a).cmp(value_of(b)));
    let more = truncate_to_limit(request, &mut records);
    let kvs = records
        .into_iter()
        .map(|(bytes, record)| {
            if request.keys_only {
                without_value(&bytes, &record)
            } else {
                bytes
            }
        })
        .collect();
    Ok((kvs, more))
}

fn value_of((bytes, record): &(Bytes, Record)) -> &[u8] {
    &bytes[record.value.clone()]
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

fn sort(request: &RangeRequest, found: &mut [RangeMatch], key: impl Fn(&RangeMatch) -> i64) {
    sort_by(request, found, |a, b| key(a).cmp(&key(b)));
}

/// Sorts stably with `compare`, in the request's sort order. `SortOrder::None` means ascending; an unknown order sorts nothing.
fn sort_by<T>(request: &RangeRequest, items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    match order(request) {
        Some(SortOrder::None | SortOrder::Ascend) => items.sort_by(compare),
        Some(SortOrder::Descend) => items.sort_by(|a, b| compare(b, a)),
        None => {}
    }
}

/// Truncates the items to the request's limit. Returns true if any were removed.
fn truncate_to_limit<T>(request: &RangeRequest, items: &mut Vec<T>) -> bool {
    let limit =
        usize::try_from(request.limit).unwrap_or(if request.limit > 0 { usize::MAX } else { 0 });
    let more = limit > 0 && items.len() > limit;
    if more {
        items.truncate(limit);
    }
    more
}

/// Converts a number of keys to the type that responses use.
pub(crate) fn to_i64(count: usize) -> i64 {
    i64::try_from(count).expect("fewer than 2^63 keys fit into memory")
}
