//! Reads that are too large for a connection thread: ranges and read-only transactions.
//!
//! gRPC sends the length of a message first, so the response is measured at a pinned revision. Its key-values are kept
//! meanwhile if there is spare memory. Otherwise they are read again, a piece at a time, as the client takes them.
//!
//! These reads run incrementally on the blocking pool, and their pinned revision delays compaction. The size comes from the record lengths
//! in the index, without I/O. The spare memory is 64 MiB, and a piece is 512 KiB.
mod body;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_frontend::memory_budget::{MemoryPermit, RESPONSE_KIB_MAX, kib};
use quorate_frontend::message::MESSAGE_MAX_BYTES;
use quorate_frontend::{Message, Status};
use quorate_mvcc::{
    Error, LeaseChanges, OpResult, PinnedRead, RangeCursor, RangeResult, ReadLimit, TxnResult,
};

use self::body::PinnedRemainder;
use crate::blocking::{BlockingPool, LARGE_READ};
use crate::encode::{self, Header, MeasuredRange, Outline};

/// Size of a piece, in bytes of memory. It may be larger by one key-value.
const PIECE_BYTES: usize = 512 * 1024;

/// Memory that a read reserves until its response is sent, in bytes: for the piece that is being sent, and the next one.
const RESERVED_BYTES: usize = 2 * PIECE_BYTES;

/// Approximate memory of a key-value without its bytes.
const KV_OVERHEAD_BYTES: usize = 80;

/// Time after which a step on the blocking pool ends, so that other reads get their turn.
const STEP_TIME: Duration = Duration::from_millis(10);

/// A read whose response is measured.
#[derive(Debug)]
pub(crate) struct LargeRead {
    read: PinnedRead,
    pool: BlockingPool,
    permit: MemoryPermit,
    /// Cursors of the ranges that are not measured to their end.
    cursors: VecDeque<RangeCursor>,
    ranges: Vec<MeasuredRange>,
    /// Key-values of each range so far; `None` if there was no memory for them.
    kept: Option<Vec<Vec<Bytes>>>,
    kept_bytes: usize,
    kv_count: usize,
}

impl LargeRead {
    /// Waits for the memory that [`Self::measure`] needs. Thousands of calls may wait here, so the future is small.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(crate) async fn reserve(pool: &BlockingPool) -> Result<MemoryPermit, Status> {
        pool.usage.reserve(kib(RESERVED_BYTES)).await
    }

    /// Pins a revision by calling `pin`, and measures the response at that revision. Waits for more memory if it has much to
    /// sort. Fails if the response is too long for gRPC.
    ///
    /// # Cancel safety
    ///
    /// Safe: the memory and the pin are released after the current step.
    pub(crate) async fn measure(
        pool: &BlockingPool,
        permit: MemoryPermit,
        pin: impl Fn(ReadLimit) -> Result<PinnedRead, Error> + Send + Sync + 'static,
    ) -> Result<Self, Status> {
        let pin = Arc::new(pin);
        let mut large_read = Self::begin(pool, pin.clone(), permit).await?;
        let sort_bytes = large_read.read.sort_bytes();
        if sort_bytes > PIECE_BYTES {
            // Start again with more memory. While it waits, the read must hold neither its permit nor its revision.
            drop(large_read);
            let needed_kib = kib(RESERVED_BYTES.saturating_add(sort_bytes));
            if needed_kib > RESPONSE_KIB_MAX {
                return Err(Status::ANSWER_TOO_LARGE);
            }
            let larger_permit = pool.usage.reserve(needed_kib).await?;
            large_read = Self::begin(pool, pin, larger_permit).await?;
        }
        while !large_read.cursors.is_empty() {
            let step = move || {
                large_read.step()?;
                Ok(large_read)
            };
            large_read = pool.step(step).await?;
            let measured_bytes: usize = large_read.ranges.iter().map(|range| range.kvs_len).sum();
            if measured_bytes > MESSAGE_MAX_BYTES {
                return Err(Status::ANSWER_TOO_LARGE);
            }
        }
        Ok(large_read)
    }

    /// Pins the revision by calling `pin`, and decides whether to try to keep the key-values in memory. Measures
    /// nothing yet.
    async fn begin(
        pool: &BlockingPool,
        pin: Arc<impl Fn(ReadLimit) -> Result<PinnedRead, Error> + Send + Sync + 'static>,
        permit: MemoryPermit,
    ) -> Result<Self, Status> {
        let kept_bytes_max = RESERVED_BYTES + pool.usage.budget().spare_bytes();
        let pin_and_check = move || {
            let read = pin(LARGE_READ)?;
            // Detect early that the values will not fit into memory. Otherwise they would be read twice.
            // Only a read of a single range is checked. For several ranges, `keep` finds out while they are measured.
            let is_too_large = match &read.cursors()[..] {
                [only] => only.is_larger_than(kept_bytes_max)?,
                _ => false,
            };
            Ok((read, is_too_large))
        };
        let (read, is_too_large) = pool.step(pin_and_check).await?;
        let cursors = read.cursors();
        Ok(Self {
            ranges: vec![MeasuredRange::default(); cursors.len()],
            kept: (!is_too_large).then(|| vec![Vec::new(); cursors.len()]),
            kept_bytes: 0,
            kv_count: 0,
            cursors: cursors.into(),
            pool: pool.clone(),
            read,
            permit,
        })
    }

    /// Returns the revision of the store at the time of the read.
    pub(crate) fn revision(&self) -> i64 {
        self.read.revision()
    }

    /// Returns the number of key-values in the response.
    pub(crate) fn kv_count(&self) -> usize {
        self.kv_count
    }

    /// Encodes the response to a range request.
    pub(crate) fn into_range_response(mut self, header: &Header) -> Message {
        if self.kept.is_none() {
            let outline = encode::range_outline(header, &self.ranges[0]);
            return self.into_pieces(outline);
        }
        encode::range(header, &self.take_results()[0]).with_permit(self.permit)
    }

    /// Encodes the response to a transaction. Also returns its result, which lacks the key-values if they did not fit
    /// into memory.
    pub(crate) fn into_txn_response(mut self, header: &Header) -> (Message, TxnResult) {
        let is_kept = self.kept.is_some();
        let result = TxnResult {
            revision: self.revision(),
            succeeded: self.read.succeeded(),
            responses: self
                .take_results()
                .into_iter()
                .map(OpResult::Range)
                .collect(),
            changes: LeaseChanges::default(),
        };
        let message = if is_kept {
            encode::txn(header, &result).with_permit(self.permit)
        } else {
            let outline = encode::txn_outline(header, result.succeeded, &self.ranges);
            self.into_pieces(outline)
        };
        (message, result)
    }

    /// Returns a response that has only its first bytes in memory. Its key-values are read while it is sent.
    fn into_pieces(self, outline: Outline) -> Message {
        let (head, remainder) = self.split(outline);
        head.with_remainder(remainder)
    }

    /// Returns the first bytes of the response, and the source of the others.
    fn split(self, outline: Outline) -> (Message, PinnedRemainder) {
        let Outline {
            head,
            tails,
            rest_len,
        } = outline;
        let remainder = PinnedRemainder::new(self.read, self.pool, tails, rest_len, self.permit);
        (head, remainder)
    }

    /// Returns the result of each range, and moves into it the key-values that are in memory, if any.
    fn take_results(&mut self) -> Vec<RangeResult> {
        let mut kvs_by_range = self.kept.take().unwrap_or_default().into_iter();
        let result = |range: &MeasuredRange| RangeResult {
            revision: self.read.revision(),
            kvs: kvs_by_range.next().unwrap_or_default(),
            more: range.more,
            count: range.count,
        };
        self.ranges.iter().map(result).collect()
    }

    /// Measures more key-values of the response, for about [`STEP_TIME`].
    fn step(&mut self) -> Result<(), Error> {
        let begun = Instant::now();
        while begun.elapsed() < STEP_TIME {
            // The first cursor belongs to the first range that is not finished.
            let range_index = self.ranges.len() - self.cursors.len();
            let Some(cursor) = self.cursors.front_mut() else {
                break;
            };
            if let Some(summary) = cursor.summary() {
                // Only a cursor at the end of its range has a summary.
                self.ranges[range_index].more = summary.more;
                self.ranges[range_index].count = summary.count;
                self.cursors.pop_front();
            } else if self.kept.is_some() {
                let kvs = cursor.next_kvs(PIECE_BYTES)?;
                self.add(range_index, kvs.iter().map(Bytes::len));
                self.keep(range_index, kvs);
            } else {
                let lens = cursor.next_lens()?;
                self.add(range_index, lens.into_iter());
            }
        }
        Ok(())
    }

    /// Adds key-values of these lengths to the measured size of a range.
    fn add(&mut self, range_index: usize, lens: impl ExactSizeIterator<Item = usize>) {
        self.kv_count += lens.len();
        for len in lens {
            self.ranges[range_index].add_kv(len);
        }
    }

    /// Keeps key-values of a range in memory. Drops all kept ones if there is no spare memory.
    fn keep(&mut self, range_index: usize, kvs: Vec<Bytes>) {
        self.kept_bytes += memory_bytes(&kvs);
        let spare_bytes_needed = self.kept_bytes.saturating_sub(RESERVED_BYTES);
        if let Some(kept) = &mut self.kept
            && self.permit.try_grow_spare(spare_bytes_needed)
        {
            kept[range_index].extend(kvs);
        } else {
            self.kept = None;
            self.permit.release_spare();
        }
    }
}

/// Returns the approximate memory of key-values, with their overhead.
fn memory_bytes(kvs: &[Bytes]) -> usize {
    kvs.iter().map(|kv| kv.len() + KV_OVERHEAD_BYTES).sum()
}

#[cfg(test)]
mod tests;
