//! Shares of the memory limit.

use std::num::NonZeroU64;

const MIB: usize = 1 << 20;

/// Part of the limit that a busy member needs even with little data, in bytes.
const BASE_BYTES: usize = 192 * MIB;

/// Smallest limit from which the budgets are derived, in bytes. A member cannot work with less.
pub(crate) const LIMIT_BYTES_MIN: usize = 64 * MIB;

/// Part of the limit for each call in progress, in bytes. A waiting call takes about a quarter of it. A call in etcd takes more
/// than all of it.
const CALL_BYTES: usize = 8 << 10;

/// Memory that each connection thread counts, in bytes. It has its own stack, buffers and free memory of the allocator.
const THREAD_BYTES: usize = 32 * MIB;

/// Budgets of the whole process, in bytes. Each is a share of the memory limit, but at most the default of the part that it
/// limits.
///
/// The shares leave room for the index of the keys, which has no limit, and for the free memory of the allocator. Every part
/// takes one request or response even if that exceeds its budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudgets {
    /// Limit of the resident memory that the operator has set. The system's limit applies too, and may change.
    pub(crate) fixed_limit: Option<NonZeroU64>,
    /// Largest number of connection threads.
    pub threads: usize,
    /// Largest number of calls in progress.
    pub calls: usize,
    /// Receive windows of clients. Up to three times as much may be unread.
    pub windows: usize,
    /// Large incomplete requests, and large writes until their response. Small ones have half as much, and the reserve is four
    /// times as large.
    pub requests: usize,
    /// Writes that wait for admission, including the large ones of `requests` and its reserve.
    pub waiting_writes: usize,
    /// Responses that clients have not read, from which on senders wait.
    pub unread_responses: usize,
    /// Large responses from before they are read from the store until they are sent.
    pub large_responses: usize,
    /// Entries that are not committed, and those of other members that wait for the raft loop.
    pub uncommitted: usize,
    /// The log in memory while a snapshot is installed.
    pub log: usize,
    /// Applied entries that are kept for followers. Older ones are read from the WAL.
    pub catchup: usize,
    /// Messages on their way to one member, which share their memory with the log.
    pub peer_messages: usize,
    /// Applied data that is not flushed, from which on writes wait.
    pub unflushed: usize,
    /// The cache of pages, and a segment of the archive.
    pub cache: usize,
    /// The cache of values. A [`MemoryGauge`](crate::MemoryGauge) adjusts it while the member runs.
    pub value_cache: usize,
    /// Recent events for watchers.
    pub event_log: usize,
}

impl MemoryBudgets {
    /// Divides the memory limit `limit_bytes` into budgets, for a member that accepts requests of up to
    /// `request_bytes`.
    pub fn new(limit_bytes: u64, request_bytes: usize) -> Self {
        let limit = usize::try_from(limit_bytes)
            .unwrap_or(usize::MAX)
            .max(LIMIT_BYTES_MIN);
        // A budget is the limit divided by `divisor`, but at most `most_mib` MiB.
        let share =
            |divisor: usize, most_mib: usize| (limit / divisor).min(most_mib.saturating_mul(MIB));
        // Data that exceeds one of these budgets is dropped, so each must hold at least four requests of the largest
        // size.
        let for_requests = |bytes: usize| bytes.max(request_bytes.saturating_mul(4));
        Self {
            fixed_limit: NonZeroU64::new(limit_bytes),
            threads: limit / THREAD_BYTES,
            calls: limit / CALL_BYTES,
            windows: share(32, 512),
            requests: share(32, 2_048),
            waiting_writes: share(6, 4_096),
            unread_responses: share(8, 16_384),
            large_responses: share(8, 1_024),
            uncommitted: for_requests(share(8, 256)),
            log: for_requests(share(6, 1_024)),
            catchup: share(32, 16),
            peer_messages: for_requests(share(16, 512)),
            unflushed: share(32, 256),
            cache: share(32, 32),
            value_cache: (limit.saturating_sub(BASE_BYTES) / 4).max(limit / 32),
            event_log: share(64, 16),
        }
    }

    /// Recomputes only the value cache's budget from `limit_bytes`, the limit of resident memory. `fixed_limit` is the
    /// limit that the operator has set, if any.
    pub(crate) fn with_resident_limit(
        self,
        limit_bytes: u64,
        fixed_limit: Option<NonZeroU64>,
    ) -> Self {
        Self {
            fixed_limit,
            value_cache: Self::new(limit_bytes, 0).value_cache,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_request_fits_however_low_the_limit_is() {
        let budgets = MemoryBudgets::new(1, 100 * MIB);
        assert!(budgets.uncommitted >= 100 * MIB && budgets.peer_messages >= 100 * MIB);
        assert_eq!((budgets.threads, budgets.unflushed), (2, 2 * MIB));
    }
}
