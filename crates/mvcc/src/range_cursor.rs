//! Cursor that returns the result of a pinned range in batches, in the requested order.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_backend::Revision;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use crate::RangeFilters;
use crate::index::KeyParts;
use crate::pinned_read::{PinnedRange, PinnedRead};
use crate::range::{fetch_limit, limit, order, target, to_i64, without_value};
use crate::record::{KeyVersion, Record, encode_without_value, join_key};
use crate::value_order::sort_by_value;
use crate::view::{ReadError, View};
use crate::{Error, KeyRange, Options, RangeSummary};

/// Position in one range of a [`PinnedRead`]. It returns the same key-values as [`Reader::range`](crate::Reader::range), a
/// few at a time.
///
/// It keeps only a batch of the next keys. In key order, a batch continues the walk over the index. In another order, each
/// batch is selected from the whole range. Only a sort by value keeps the revisions of all keys.
#[derive(Debug)]
pub struct RangeCursor {
    read: PinnedRead,
    index: usize,
    /// The next keys, in the order of the result.
    batch: VecDeque<Entry>,
    position: Position,
    /// Number of keys that the limit still allows.
    left: usize,
}

/// A key of the result.
#[derive(Debug)]
enum Entry {
    /// Revision of its record, and the length of that record in bytes.
    Stored(Revision, u32),
    /// Its encoded key-value without a value, which the index provides.
    Encoded(Box<[u8]>),
}

impl Entry {
    fn len(&self) -> usize {
        match self {
            Entry::Stored(_, bytes) => *bytes as usize,
            Entry::Encoded(kv) => kv.len(),
        }
    }
}

/// Place after which the next batch begins.
#[derive(Debug)]
enum Position {
    Start,
    AfterKey(Vec<u8>),
    AfterRank(Rank),
    End,
}

impl Position {
    /// Returns the keys that a walk in key order has not reached.
    fn rest_of(&self, range: &PinnedRange) -> KeyRange {
        match self {
            Position::AfterKey(key) => range.keys.after(key),
            _ => range.keys.clone(),
        }
    }
}

/// Place of a key in a sorted result: its sort value, then its number in key order. It is unique, and the same in every walk.
type Rank = (i64, usize);

/// Lengths of the keys that sorted batches may keep, in bytes. They are 0 if the batches keep only revisions.
#[derive(Debug, Default)]
pub(crate) struct KeyBytes {
    longest: usize,
    total: usize,
}

/// Number of index chunks that one batch in key order examines.
const CHUNKS_PER_BATCH: usize = 8;
/// Smallest size of a sorted batch with short keys, in index chunks.
const CHUNKS_PER_SORTED_BATCH_MIN: usize = 128;
/// Most sorted batches of a range. Each needs two walks over the range.
const SORTED_BATCHES_MAX: usize = 16;
/// Approximate memory for each key of a sorted batch without the key itself, in bytes.
const SORTED_KEY_BYTES: usize = 96;

impl RangeCursor {
    /// Creates a cursor at the start of the range with number `index` in the read.
    pub(crate) fn new(read: PinnedRead, index: usize) -> RangeCursor {
        let range = read.range(index);
        RangeCursor {
            batch: VecDeque::new(),
            position: if range.request.count_only {
                Position::End
            } else {
                Position::Start
            },
            left: limit(&range.request),
            read,
            index,
        }
    }

    /// Returns the summary of the range after its last key-value, and `None` before.
    pub fn summary(&self) -> Option<RangeSummary> {
        // A batch may hold more keys than the limit allows. If keys remain at the limit, the range has more.
        let more = !self.batch.is_empty();
        let has_ended = if more {
            self.left == 0
        } else {
            matches!(self.position, Position::End)
        };
        has_ended.then(|| RangeSummary {
            revision: self.read.revision(),
            more,
            count: to_i64(self.read.range(self.index).count),
        })
    }

    /// Returns true if the key index shows that the records of the range, up to the request's limit, have more than
    /// `bytes_max` bytes. Returns false without a check unless the request reads values, in key order, without filters.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if that exceeds the limit of the read.
    pub fn is_larger_than(&self, bytes_max: usize) -> Result<bool, Error> {
        let range = self.read.range(self.index);
        let request = &range.request;
        let has_values = !(request.keys_only || request.count_only);
        if !has_values || !RangeFilters::of(request).is_empty() || sort_target(range).is_some() {
            return Ok(false);
        }
        let mut keys_left = limit(request);
        let mut bytes = 0;
        let visitor = |_: KeyParts<'_>, version: KeyVersion| {
            bytes += version.record_bytes as usize;
            keys_left -= 1;
            if keys_left == 0 || bytes > bytes_max {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        let after_chunk = || Ok(ControlFlow::Continue(()));
        self.read
            .step(|view| view.walk(&range.keys, range.at, visitor, after_chunk))?;
        Ok(bytes > bytes_max)
    }

    /// Returns the next encoded `mvccpb.KeyValue` messages. They exceed `bytes_max` by at most one message. The result may be
    /// empty before the end, if the filters reject many keys.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if a sort exceeds the limit of the read, or the backend fails.
    pub fn next_kvs(&mut self, bytes_max: usize) -> Result<Vec<Bytes>, Error> {
        let read = self.read.clone();
        let kvs = read.step(|view| {
            let count = self.fill(view)?;
            self.load(view, self.count_within(count, bytes_max))
        })?;
        self.advance(kvs.len());
        Ok(kvs)
    }

    /// Skips the next key-values, and returns their lengths in bytes. The result may be empty, as that of
    /// [`next_kvs`](RangeCursor::next_kvs).
    ///
    /// # Errors
    /// Same as [`next_kvs`](RangeCursor::next_kvs).
    pub fn next_lens(&mut self) -> Result<Vec<usize>, Error> {
        let read = self.read.clone();
        if drops_values(read.range(self.index)) {
            // The index has only the lengths with the values, so the records must be read.
            let kvs = self.next_kvs(usize::MAX)?;
            return Ok(kvs.iter().map(Bytes::len).collect());
        }
        let lens: Vec<usize> = read.step(|view| {
            let count = self.fill(view)?;
            Ok(self.batch.iter().take(count).map(Entry::len).collect())
        })?;
        self.advance(lens.len());
        Ok(lens)
    }

    /// Drops the next `count` entries of the batch, and counts them against the request's limit.
    fn advance(&mut self, count: usize) {
        self.batch.drain(..count);
        self.left -= count;
    }

    /// Returns how many of the next `count` entries it takes to reach `bytes_max`, or `count` if they stay below it.
    fn count_within(&self, count: usize, bytes_max: usize) -> usize {
        let mut bytes = 0;
        for (position, entry) in self.batch.iter().take(count).enumerate() {
            bytes += entry.len();
            if bytes >= bytes_max {
                return position + 1;
            }
        }
        count
    }

    /// Returns the revisions among the next `count` entries.
    fn revisions(&self, count: usize) -> Vec<Revision> {
        let revision = |entry: &Entry| match entry {
            Entry::Stored(revision, _) => Some(*revision),
            Entry::Encoded(_) => None,
        };
        self.batch.iter().take(count).filter_map(revision).collect()
    }

    /// Returns the key-values of the next `count` entries.
    fn load(&self, view: &View<'_>, count: usize) -> Result<Vec<Bytes>, ReadError> {
        let drops_values = drops_values(self.read.range(self.index));
        let mut records = view.read_ahead(&self.revisions(count))?.into_iter();
        let mut kvs = Vec::with_capacity(count);
        for entry in self.batch.iter().take(count) {
            let kv = match entry {
                Entry::Encoded(kv) => Bytes::copy_from_slice(kv),
                Entry::Stored(revision, _) => {
                    let record = match records.next().flatten() {
                        Some(record) => record,
                        // The read ahead has left this one out.
                        None => view.load(*revision)?,
                    };
                    if drops_values {
                        without_value(&record, &Record::parse_stored(&record, *revision)?)
                    } else {
                        record
                    }
                }
            };
            kvs.push(kv);
        }
        Ok(kvs)
    }

    /// Fetches the next batch of keys if the last one is used up. Returns the number of entries that may be read now.
    fn fill(&mut self, view: &View<'_>) -> Result<usize, ReadError> {
        if self.batch.is_empty() && !matches!(self.position, Position::End) {
            let range = self.read.range(self.index);
            // One key more than the limit allows shows that there are more.
            let wanted = self.left.saturating_add(1);
            let (batch, position) = match sort_target(range) {
                None => in_key_order(view, range, &self.position, wanted)?,
                Some(SortTarget::Value) => (in_value_order(view, range)?, Position::End),
                Some(_) => in_rank_order(view, range, &self.position, wanted)?,
            };
            self.batch = batch.into();
            self.position = position;
        }
        let allowed = self.batch.len().min(self.left);
        Ok(allowed.min(view.options.records_per_read()))
    }
}

/// Returns the approximate memory in bytes that a cursor needs to sort a range.
pub(crate) fn sort_bytes(range: &PinnedRange, options: &Options) -> usize {
    let fetched = range.count.min(fetch_limit(&range.request));
    let key_count = match sort_target(range) {
        _ if range.request.count_only => 0,
        None => 0,
        Some(SortTarget::Value) => fetched,
        Some(_) => sorted_batch_len(range, options)
            .min(fetched)
            .min(limit(&range.request)),
    };
    let KeyBytes { longest, total } = range.key_bytes;
    let key_bytes = key_count.saturating_mul(longest).min(total);
    key_count
        .saturating_mul(SORTED_KEY_BYTES)
        .saturating_add(key_bytes)
}

/// Returns the longest and the total key length of a sorted keys-only range whose batches hold the keys themselves.
/// Returns zeros for any other range.
pub(crate) fn measure_keys(view: &View<'_>, range: &PinnedRange) -> Result<KeyBytes, ReadError> {
    let mut bytes = KeyBytes::default();
    let keeps_keys = range.request.keys_only && !range.request.count_only && !drops_values(range);
    if keeps_keys && sort_target(range).is_some() {
        visit_ranked(view, range, |_, (prefix, suffix), _| {
            let len = prefix.len() + suffix.len();
            bytes.longest = bytes.longest.max(len);
            bytes.total = bytes.total.saturating_add(len);
        })?;
    }
    Ok(bytes)
}

/// Returns the field by which the result is sorted, or `None` if it is in ascending key order.
fn sort_target(range: &PinnedRange) -> Option<SortTarget> {
    match (target(&range.request), order(&range.request)) {
        (Some(SortTarget::Key) | None, Some(SortOrder::Descend)) => Some(SortTarget::Key),
        (Some(SortTarget::Key) | None, _) | (_, None) => None,
        (target, _) => target,
    }
}

fn is_descending(range: &PinnedRange) -> bool {
    order(&range.request) == Some(SortOrder::Descend)
}

/// Returns true for a keys-only request that sorts by value. Its records are read and their values dropped, so its key-values
/// have a lease, as in etcd.
fn drops_values(range: &PinnedRange) -> bool {
    range.request.keys_only && target(&range.request) == Some(SortTarget::Value)
}

/// Returns the batch entry for a key: its encoded key-value if the index alone provides it, else its revision.
fn entry(range: &PinnedRange, key: KeyParts<'_>, version: &KeyVersion) -> Entry {
    if !range.request.keys_only || drops_values(range) {
        return Entry::Stored(version.revision, version.record_bytes);
    }
    let mut kv = Vec::new();
    encode_without_value(&mut kv, key, version, 0);
    Entry::Encoded(kv.into())
}

/// Returns up to `wanted` keys after `position` in key order that pass the filters, and the position at which the next
/// batch begins. The batch ends early, and may be empty, at a limit of examined keys or of key bytes.
fn in_key_order(
    view: &View<'_>,
    range: &PinnedRange,
    position: &Position,
    wanted: usize,
) -> Result<(Vec<Entry>, Position), ReadError> {
    let keys = position.rest_of(range);
    let mut batch = Vec::new();
    let mut next = Position::End;
    let mut keys_left = view
        .options
        .index_chunk_keys
        .saturating_mul(CHUNKS_PER_BATCH);
    let mut bytes_left = view.options.cursor_batch_bytes();
    let visitor = |key: KeyParts<'_>, version| {
        if RangeFilters::of(&range.request).pass(&version) {
            batch.push(entry(range, key, &version));
            let (prefix, suffix) = key;
            bytes_left = bytes_left.saturating_sub(prefix.len() + suffix.len());
        }
        keys_left -= 1;
        if keys_left > 0 && bytes_left > 0 && batch.len() < wanted {
            return ControlFlow::Continue(());
        }
        next = Position::AfterKey(join_key(key));
        ControlFlow::Break(())
    };
    view.walk(&keys, range.at, visitor, || Ok(ControlFlow::Continue(())))?;
    Ok((batch, next))
}

/// Returns all keys that `visit_ranked` visits, sorted by their values.
fn in_value_order(view: &View<'_>, range: &PinnedRange) -> Result<Vec<Entry>, ReadError> {
    let mut revisions = Vec::new();
    visit_ranked(view, range, |_, _, version| {
        revisions.push((version.revision, version.record_bytes))
    })?;
    let sorted = sort_by_value(view, revisions, is_descending(range))?;
    Ok(sorted
        .map(|(revision, bytes)| Entry::Stored(revision, bytes))
        .collect())
}

/// Returns up to `wanted` keys after `position`, sorted by version, by a revision or by descending key, and the
/// position at which the next batch begins.
fn in_rank_order(
    view: &View<'_>,
    range: &PinnedRange,
    position: &Position,
    wanted: usize,
) -> Result<(Vec<Entry>, Position), ReadError> {
    let after = match position {
        Position::AfterRank(rank) => Some(*rank),
        _ => None,
    };
    let batch_len = sorted_batch_len(range, view.options).min(wanted);
    // A first walk finds the rank at which the batch ends. It is `None` if the batch reaches the end of the range.
    let last_rank = if range.count > batch_len {
        nth_rank(view, range, after, batch_len)?
    } else {
        None
    };
    let mut batch = Vec::with_capacity(batch_len.min(range.count));
    visit_ranked(view, range, |rank, key, version| {
        let is_after_position = after.is_none_or(|after| rank > after);
        if is_after_position && last_rank.is_none_or(|last_rank| rank <= last_rank) {
            batch.push((rank, entry(range, key, version)));
        }
    })?;
    batch.sort_unstable_by_key(|(rank, _)| *rank);
    let batch = batch.into_iter().map(|(_, entry)| entry).collect();
    Ok((batch, last_rank.map_or(Position::End, Position::AfterRank)))
}

/// Returns the number of keys in one batch of a sorted range: enough for at most `SORTED_BATCHES_MAX` batches. Each
/// batch costs walks over the whole range, so a batch also has a minimum size, which is lower for long keys.
fn sorted_batch_len(range: &PinnedRange, options: &Options) -> usize {
    let len_for_short_keys = options
        .index_chunk_keys
        .saturating_mul(CHUNKS_PER_SORTED_BATCH_MIN);
    let len_within_bytes = options.scan_batch_bytes / range.key_bytes.longest.max(1);
    let len_min = len_for_short_keys.min(len_within_bytes).max(1);
    range.count.div_ceil(SORTED_BATCHES_MAX).max(len_min)
}

/// Returns the sort position of the `n`-th key after `after` in the sorted result, counted from 1, or `None` if fewer
/// keys follow.
fn nth_rank(
    view: &View<'_>,
    range: &PinnedRange,
    after: Option<Rank>,
    n: usize,
) -> Result<Option<Rank>, ReadError> {
    // Whenever there are `2 * n` candidates, the higher half is dropped. Later ranks must be below the highest one that stays.
    let mut candidates: Vec<Rank> = Vec::new();
    let mut cutoff = None;
    let keep_lowest = |candidates: &mut Vec<Rank>| {
        let (_, &mut nth, _) = candidates.select_nth_unstable(n - 1);
        candidates.truncate(n);
        nth
    };
    visit_ranked(view, range, |rank, _, _| {
        let is_after_position = after.is_none_or(|after| rank > after);
        if is_after_position && cutoff.is_none_or(|cutoff| rank < cutoff) {
            candidates.push(rank);
            if candidates.len() == 2 * n {
                cutoff = Some(keep_lowest(&mut candidates));
            }
        }
    })?;
    if candidates.len() < n {
        return Ok(None);
    }
    Ok(Some(keep_lowest(&mut candidates)))
}

/// Calls `visit` in key order with each key that a sort considers, and its `Rank`. As in etcd, these are the first
/// `fetch_limit` keys of the range, without those that the filters reject.
fn visit_ranked(
    view: &View<'_>,
    range: &PinnedRange,
    mut visit: impl FnMut(Rank, KeyParts<'_>, &KeyVersion),
) -> Result<(), ReadError> {
    let target = sort_target(range);
    let is_descending = is_descending(range);
    let fetched_max = fetch_limit(&range.request);
    let mut number = 0;
    let visitor = |key: KeyParts<'_>, version: KeyVersion| {
        number += 1;
        let value = match target {
            Some(SortTarget::Version) => version.version,
            Some(SortTarget::Create) => version.create_revision,
            Some(SortTarget::Mod) => version.revision.main,
            Some(SortTarget::Key | SortTarget::Value) | None => to_i64(number),
        };
        if RangeFilters::of(&range.request).pass(&version) {
            // The complement reverses the order and cannot overflow.
            let value = if is_descending { !value } else { value };
            visit((value, number), key, &version);
        }
        if number == fetched_max {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    view.walk(&range.keys, range.at, visitor, || {
        Ok(ControlFlow::Continue(()))
    })
}
