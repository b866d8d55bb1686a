//! The two reads of a waiter for a lock or an election: the oldest key of the queue, and the youngest one before its own.
//!
//! Every waiter makes them, so they must not visit the whole queue.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use crate::KeyRange;
use crate::RangeFilters;
use crate::index::{KeyParts, OldestKey};
use crate::range::{order, target};
use crate::record::KeyVersion;
use crate::view::{ReadError, View};

/// The only key in the result of such a read. The limit has left out others.
pub(crate) struct QueueEnd {
    pub(crate) key: Bytes,
    pub(crate) version: KeyVersion,
    /// Number of keys in the range.
    pub(crate) count: usize,
}

/// Serves a request with limit 1 that is sorted by create revision, without sorting its range at main revision `at`. Returns
/// `None` if the caller must fetch and sort the range: for any other request, for most revision filters, for a range with few
/// keys, or if the recent changes in the key index do not show the result.
pub(crate) fn read_queue_end(
    view: &View<'_>,
    request: &RangeRequest,
    range: &KeyRange,
    at: i64,
) -> Result<Option<QueueEnd>, ReadError> {
    if request.limit != 1 || target(request) != Some(SortTarget::Create) {
        return Ok(None);
    }
    let Some(count) = view.lock(at)?.count(range, at) else {
        return Ok(None);
    };
    // A short queue takes the ordinary path, which sorts it.
    let short_queue_keys_max = (view.options.index_chunk_keys / 8).max(1);
    if count <= short_queue_keys_max {
        return Ok(None);
    }
    let filters = RangeFilters::of(request);
    let queue_end = match (order(request), filters.only_max_create_revision()) {
        (Some(SortOrder::Ascend), _) if filters.is_empty() => oldest(view, request, range, at)?,
        (Some(SortOrder::Descend), Some(max_create_revision)) => {
            let created_max = match max_create_revision {
                0 => at,
                revision => revision.min(at),
            };
            // The search of the recent changes is charged to the work meter like one chunk of a walk.
            view.record_source
                .count_visited(view.options.index_chunk_keys)?;
            let changes_max = view.options.index_chunk_keys.saturating_mul(2);
            view.lock(at)?
                .youngest_of_several(range, at, created_max, changes_max)
        }
        _ => None,
    };
    Ok(queue_end.map(|(key, version)| QueueEnd {
        key,
        version,
        count,
    }))
}

/// Returns the key with the lowest create revision; of several such keys, the first in key order. The result is cached, so the
/// range is walked again only after that key is deleted.
fn oldest(
    view: &View<'_>,
    request: &RangeRequest,
    range: &KeyRange,
    at: i64,
) -> Result<Option<(Bytes, KeyVersion)>, ReadError> {
    let bounds = [&request.key[..], &request.range_end[..]];
    // The cached key is still the oldest if it exists and was not deleted and created again.
    let cached = view.lock(at)?.oldest_keys.lock().get(bounds, at);
    if let Some(cached) = cached
        && let Some(version) = view.get(&cached.key, at)?
        && version.create_revision == cached.create_revision
    {
        return Ok(Some((cached.key, version)));
    }
    let mut key = Vec::new();
    let mut oldest = None::<KeyVersion>;
    let visitor = |(prefix, rest): KeyParts<'_>, version: KeyVersion| {
        if oldest.is_none_or(|oldest| version.create_revision < oldest.create_revision) {
            key.clear();
            key.extend_from_slice(prefix);
            key.extend_from_slice(rest);
            oldest = Some(version);
        }
        ControlFlow::Continue(())
    };
    view.walk(range, at, visitor, || Ok(ControlFlow::Continue(())))?;
    let Some(version) = oldest else {
        return Ok(None);
    };
    let key = Bytes::from(key);
    let entry = OldestKey {
        key: key.clone(),
        create_revision: version.create_revision,
        found_at: at,
    };
    view.lock(at)?.oldest_keys.lock().insert(bounds, entry);
    Ok(Some((key, version)))
}
