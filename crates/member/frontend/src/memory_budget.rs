//! Memory budget for large responses: one limit for the whole API server, and one for each connection.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::status::Status;

/// Most memory for all large responses of a server, in KiB. A response counts from before it is read until it is sent.
pub const BUDGET_KIB: u32 = 1024 * 1024;

/// Maximum memory for one response, in KiB.
pub const RESPONSE_KIB_MAX: u32 = BUDGET_KIB / 4 * 3;

/// Part of the budget that the responses of one connection may use. One response may exceed it if the others use less than
/// half of it.
const CONNECTION_DIVISOR: u32 = 4;

/// Maximum size of a reservation that waits in the semaphore's queue, in KiB. Larger ones poll instead, since small
/// ones behind them would have to wait as long.
const QUEUED_KIB_MAX: u32 = 128 * 1024;

/// Interval at which waiting reservations poll for free memory.
const BUDGET_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Memory of a server, in KiB, in which large reads keep their whole responses. Nothing waits for it: without it, a
/// response is read again in pieces.
const SPARE_KIB: u32 = 64 * 1024;

/// Time that a response waits for memory before slow readers lose their responses.
const SLOW_READER_GRACE: Duration = Duration::from_millis(500);

/// Time that a reader may be slow: limit when a wait for memory begins, and limit at its end. The longest slow readers
/// thus lose their responses first.
const SLOW_READER_LIMIT_MAX: Duration = Duration::from_secs(10);
pub(crate) const SLOW_READER_LIMIT_MIN: Duration = Duration::from_secs(2);

/// Minimum size of responses that reserve memory, in bytes. Smaller ones count only towards their connection's unread
/// bytes.
pub(crate) const BUDGETED_BYTES_MIN: usize = 1024 * 1024;

/// Memory for the large responses of an API server.
#[derive(Debug)]
pub struct MemoryBudget {
    /// One permit for each free KiB.
    free: Arc<Semaphore>,
    kib: u32,
    /// One permit for each free KiB of the memory for whole responses.
    spare: Arc<Semaphore>,
    /// Start times of the reservations that wait for memory. **Limit:** one for each call.
    waiting: Mutex<BTreeMap<u64, Instant>>,
    next_wait_id: AtomicU64,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

impl MemoryBudget {
    /// Creates a budget of `bytes`, plus a quarter of that as spare memory for whole responses. The two are capped at
    /// `BUDGET_KIB` and `SPARE_KIB`.
    pub(crate) fn new(bytes: usize) -> Self {
        let spare_kib = kib(bytes / 4).clamp(1, SPARE_KIB);
        let kib = kib(bytes).max(1);
        Self {
            free: Arc::new(Semaphore::new(kib as usize)),
            kib,
            spare: Arc::new(Semaphore::new(spare_kib as usize)),
            waiting: Mutex::default(),
            next_wait_id: AtomicU64::new(0),
        }
    }

    /// Returns the free memory, in KiB.
    pub fn free_kib(&self) -> usize {
        self.free.available_permits()
    }

    /// Returns the free memory for whole responses, in bytes.
    pub fn spare_bytes(&self) -> usize {
        self.spare.available_permits() * 1024
    }

    /// Returns true if less than a quarter of the budget is free.
    pub(crate) fn is_low(&self) -> bool {
        self.free_kib() < self.kib as usize / 4
    }

    /// Returns how long a client may read slowly before it loses its responses. Returns `None`, no limit, unless a reservation
    /// has waited for memory for [`SLOW_READER_GRACE`].
    pub(crate) fn slow_reader_limit(&self) -> Option<Duration> {
        let waiting = self.waiting.lock();
        let waited = waiting.values().min()?.elapsed();
        (waited >= SLOW_READER_GRACE).then(|| slow_reader_limit_after(waited))
    }
}

/// Memory used by the large responses of one connection.
#[derive(Debug)]
pub struct ConnectionUsage {
    budget: Arc<MemoryBudget>,
    reserved_kib: AtomicU32,
    /// Total number of their bytes sent so far; wraps around.
    sent: AtomicU64,
    /// Queue of the reservations that wait for the connection's share.
    turn: tokio::sync::Mutex<()>,
}

impl ConnectionUsage {
    /// Creates an empty share of `budget`.
    pub fn new(budget: Arc<MemoryBudget>) -> Arc<Self> {
        Arc::new(Self {
            budget,
            reserved_kib: AtomicU32::new(0),
            sent: AtomicU64::new(0),
            turn: tokio::sync::Mutex::new(()),
        })
    }

    /// Returns the budget that the connection shares with the others.
    pub fn budget(&self) -> &Arc<MemoryBudget> {
        &self.budget
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns the total number of bytes of large responses that the connection has sent; wraps around.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Returns true if the connection has reserved memory, or is in the server's queue for it.
    pub(crate) fn has_memory(&self) -> bool {
        self.reserved_kib.load(Ordering::Relaxed) > 0
    }

    /// Returns true if a reservation waits for other responses of the connection.
    pub(crate) fn has_waiters(&self) -> bool {
        self.turn.try_lock().is_err()
    }

    /// Returns true if the connection may reserve `kib` more: it stays within its limit, or uses less than half of it so far.
    fn allows(&self, kib: u32) -> bool {
        let taken = self.reserved_kib.load(Ordering::Relaxed);
        let kib_max = self.budget.kib / CONNECTION_DIVISOR;
        taken.saturating_add(kib) <= kib_max || taken <= kib_max.saturating_sub(1) / 2
    }

    /// Reserves memory for a response that exists already, or returns `None` if too little is free in the server. The
    /// connection's limit is not checked.
    pub fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<MemoryPermit> {
        let permit = self.budget.free.clone().try_acquire_many_owned(kib(bytes));
        Some(MemoryPermit::new(permit.ok()?, self.clone()))
    }

    /// Reserves `kib` for a response. First waits until the connection is within its share of the budget, that is,
    /// until its client has read other responses. Then waits for free memory in the server; slow readers lose their
    /// responses meanwhile.
    ///
    /// # Errors
    /// The status with which the call fails, if it cannot get the memory.
    pub async fn reserve(self: &Arc<Self>, kib: u32) -> Result<MemoryPermit, Status> {
        let budget = &*self.budget;
        // A response takes at most three quarters of the budget. With all of it, it would wait for every slow reader, and every
        // other read would wait for it.
        let response_kib_max = (budget.kib / 4 * 3).max(1);
        let kib = kib.min(response_kib_max);
        // While this guard exists, slow readers may lose their responses.
        let mut waiting = None;
        loop {
            let turn = self.turn.lock().await;
            while !self.allows(kib) {
                // Ending the responses of other connections would not help this call.
                waiting = None;
                tokio::time::sleep(BUDGET_POLL_INTERVAL).await;
            }
            drop(turn);
            waiting.get_or_insert_with(|| Waiting::begin(budget));
            if kib <= QUEUED_KIB_MAX {
                let _queued = QueuedReservation::new(kib, self);
                let permit = budget.free.clone().acquire_many_owned(kib).await;
                let permit = permit.map_err(|_| Status::STOPPED)?;
                return Ok(MemoryPermit::new(permit, self.clone()));
            }
            // A large reservation polls, because it would hold up the small ones behind it in the queue.
            if let Ok(permit) = budget.free.clone().try_acquire_many_owned(kib) {
                return Ok(MemoryPermit::new(permit, self.clone()));
            }
            tokio::time::sleep(BUDGET_POLL_INTERVAL).await;
        }
    }
}

/// Reserved part of the memory budget, released when dropped.
#[derive(Debug)]
pub struct MemoryPermit {
    permit: OwnedSemaphorePermit,
    spare: Option<OwnedSemaphorePermit>,
    usage: Arc<ConnectionUsage>,
    guard: std::sync::OnceLock<Box<dyn std::any::Any + Send + Sync>>,
}

impl MemoryPermit {
    /// Keeps `guard` alive until the permit is released. If the permit already holds a guard, the new one is dropped.
    pub fn hold(&self, guard: impl std::any::Any + Send + Sync) {
        drop(self.guard.set(Box::new(guard)));
    }

    /// Wraps a permit of the server's budget, and counts its memory in the connection's `usage`.
    fn new(permit: OwnedSemaphorePermit, usage: Arc<ConnectionUsage>) -> Self {
        let taken_kib = u32::try_from(permit.num_permits()).unwrap_or(BUDGET_KIB);
        usage.reserved_kib.fetch_add(taken_kib, Ordering::Relaxed);
        Self {
            permit,
            spare: None,
            usage,
            guard: Default::default(),
        }
    }

    /// Increases this permit's share of the spare memory, in which large reads keep whole responses, to `bytes`.
    /// Returns false if too little is free.
    pub fn try_grow_spare(&mut self, bytes: usize) -> bool {
        let taken_kib = self
            .spare
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits);
        let missing_kib = kib(bytes.saturating_sub(taken_kib * 1024));
        let spare = self.usage.budget.spare.clone();
        let Ok(more) = spare.try_acquire_many_owned(missing_kib) else {
            return false;
        };
        match &mut self.spare {
            Some(spare) => spare.merge(more),
            None => self.spare = Some(more),
        }
        true
    }

    /// Releases the spare memory.
    pub fn release_spare(&mut self) {
        self.spare = None;
    }

    /// Releases the memory beyond `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        let Some(excess_kib) = self.permit.num_permits().checked_sub(kib(bytes) as usize) else {
            return;
        };
        if let Some(excess) = self.permit.split(excess_kib) {
            // Dropping it as a `MemoryPermit` also subtracts it from the connection's usage.
            drop(Self {
                guard: Default::default(),
                permit: excess,
                spare: None,
                usage: self.usage.clone(),
            });
        }
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        let taken_kib = u32::try_from(self.permit.num_permits()).unwrap_or(BUDGET_KIB);
        self.usage
            .reserved_kib
            .fetch_sub(taken_kib, Ordering::Relaxed);
    }
}

/// Returns how long a client may read slowly when a reservation has waited for memory for `waited`.
fn slow_reader_limit_after(waited: Duration) -> Duration {
    SLOW_READER_LIMIT_MAX
        .saturating_sub(waited * 2)
        .max(SLOW_READER_LIMIT_MIN)
}

/// Converts bytes to KiB, rounded up and capped at the whole budget.
pub fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1024)).map_or(BUDGET_KIB, |kib| kib.min(BUDGET_KIB))
}

/// Counts a reservation towards its connection while it waits in the semaphore's queue. Otherwise any number of a
/// connection's calls could enter the queue, since none of them has memory yet.
struct QueuedReservation<'a> {
    kib: u32,
    usage: &'a ConnectionUsage,
}

impl<'a> QueuedReservation<'a> {
    fn new(kib: u32, usage: &'a ConnectionUsage) -> Self {
        usage.reserved_kib.fetch_add(kib, Ordering::Relaxed);
        Self { kib, usage }
    }
}

impl Drop for QueuedReservation<'_> {
    fn drop(&mut self) {
        self.usage
            .reserved_kib
            .fetch_sub(self.kib, Ordering::Relaxed);
    }
}

/// Registers a waiting reservation in its budget while it exists.
struct Waiting<'a> {
    budget: &'a MemoryBudget,
    id: u64,
}

impl<'a> Waiting<'a> {
    fn begin(budget: &'a MemoryBudget) -> Self {
        let id = budget.next_wait_id.fetch_add(1, Ordering::Relaxed);
        budget.waiting.lock().insert(id, Instant::now());
        Self { budget, id }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.budget.waiting.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const ALL_BYTES: usize = BUDGET_KIB as usize * 1024;

    /// Returns a budget with two connections.
    fn connections() -> (Arc<MemoryBudget>, [Arc<ConnectionUsage>; 2]) {
        let budget = Arc::<MemoryBudget>::default();
        let usages = [(); 2].map(|()| ConnectionUsage::new(budget.clone()));
        (budget, usages)
    }

    #[tokio::test]
    async fn reservation_waits_for_memory_of_its_own_server_only() {
        let (budget, [own, other]) = connections();
        assert_eq!(budget.slow_reader_limit(), None);
        let taken = other.try_reserve(ALL_BYTES).unwrap();
        assert!(budget.is_low() && own.try_reserve(BUDGETED_BYTES_MIN).is_none());
        let (_, [of_other_server, _]) = connections();
        assert!(of_other_server.try_reserve(ALL_BYTES).is_some());
        let mut waiting = Box::pin(own.reserve(1024));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert_eq!(budget.waiting.lock().len(), 1);
        drop(taken);
        assert!(waiting.await.is_ok(), "a read waits and is not rejected");
        assert!(budget.waiting.lock().is_empty() && !budget.is_low());
    }

    #[tokio::test]
    async fn connection_that_has_used_up_its_share_waits_for_its_own_client() {
        let (_, [own, other]) = connections();
        let unread = own.try_reserve(ALL_BYTES / CONNECTION_DIVISOR as usize);
        assert!(own.reserve(1024).now_or_never().is_none());
        assert!(other.reserve(1024).await.is_ok(), "others have room");
        drop(unread);
        assert_eq!(own.reserved_kib.load(Ordering::Relaxed), 0);
        assert!(own.reserve(1024).await.is_ok());
    }

    #[tokio::test]
    async fn calls_that_waited_for_the_process_keep_to_the_limit_of_their_connection() {
        for (kib, granted) in [
            ((BUDGET_KIB / CONNECTION_DIVISOR) / 4, 4),
            (QUEUED_KIB_MAX + 1, 1),
        ] {
            let (_, [own, other]) = connections();
            let others = other.try_reserve(ALL_BYTES).unwrap();
            let mut calls: Vec<_> = (0..6).map(|_| Box::pin(own.reserve(kib))).collect();
            let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
            let mut permits = Vec::new();
            let mut poll_all = || {
                calls.retain_mut(|call| {
                    let polled = call.as_mut().poll(&mut cx);
                    polled
                        .map(|permit| permits.push(permit.unwrap()))
                        .is_pending()
                });
            };
            poll_all();
            drop(others);
            tokio::time::sleep(BUDGET_POLL_INTERVAL * 2).await;
            poll_all();
            assert_eq!(permits.len(), granted, "{kib} KiB");
            drop((calls, permits));
            assert_eq!(own.reserved_kib.load(Ordering::Relaxed), 0);
        }
    }

    #[tokio::test]
    async fn response_that_exceeds_the_budget_leaves_room_for_other_reads() {
        let (budget, [slow, own]) = connections();
        let limit = Duration::from_secs(30);
        let _unread = slow.reserve(1024).await.unwrap();
        let largest = tokio::time::timeout(limit, own.reserve(BUDGET_KIB)).await;
        assert!(largest.is_ok(), "it waits for no slow reader");
        let other = ConnectionUsage::new(budget);
        let read = tokio::time::timeout(limit, other.reserve(1024)).await;
        assert!(read.is_ok(), "no read waits for it");
    }

    #[test]
    fn slow_reader_timeout_decreases_while_requests_wait_for_memory() {
        let limits = [500, 1_000, 2_000, 4_000, 9_000]
            .map(|ms| slow_reader_limit_after(Duration::from_millis(ms)).as_secs());
        assert_eq!(limits, [9, 8, 6, 2, 2]);
    }
}
