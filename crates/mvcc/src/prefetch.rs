//! Prefetch of the large values of a long list.
//!
//! Such values share chunks of 16 KiB with their neighbours in time. Reading many of them in that order reads each chunk once.

use std::ops::ControlFlow;

use quorate_proto::etcdserverpb::RangeRequest;

use crate::KeyRange;
use crate::range::has_revision_filters;
use crate::record::KeyVersion;
use crate::shared::Shared;

/// Sizes of the records that gain from it, in bytes. Smaller ones are cached with their page, and larger ones fill their chunks.
const RECORD_BYTES: std::ops::Range<u32> = 512..64 << 10;

/// Caches the values of the first keys of `keys` at revision `at`, as far as the cache has free space. `wanted` is the number of
/// keys that the request may still return. Returns the number of those that it has covered.
pub(crate) fn prefetch(
    shared: &Shared,
    request: &RangeRequest,
    keys: &KeyRange,
    at: i64,
    wanted: usize,
) -> usize {
    if request.keys_only || request.count_only || has_revision_filters(request) {
        return usize::MAX;
    }
    let (keys_max, bytes_max) = shared.options.prefetch_max();
    let bytes_max = bytes_max.min(shared.backend.cache_free_bytes() / 2);
    let (mut revisions, mut count, mut bytes) = (Vec::new(), 0, 0);
    let visitor = |_: (&[u8], &[u8]), version: KeyVersion| {
        bytes += u64::from(version.record_bytes);
        if count == wanted.min(keys_max) || bytes > bytes_max {
            return ControlFlow::Break(());
        }
        count += 1;
        revisions.extend(
            RECORD_BYTES
                .contains(&version.record_bytes)
                .then_some(version.revision),
        );
        ControlFlow::Continue(())
    };
    let view = shared.view(&shared.backend, None);
    if view
        .walk(keys, at, visitor, || Ok(ControlFlow::Continue(())))
        .is_ok()
    {
        shared.backend.prefetch(revisions);
    }
    count
}
