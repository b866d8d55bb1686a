//! Memory budget for large responses: one limit for the whole process, and one for each connection.
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::status::Status;

/// Most memory for all large responses of the process, in KiB. A response counts from before it is read until it is sent.
pub(crate) const BUDGET_KIB: u32 = 1024 * 1024;

/// Maximum memory for one response, in KiB.
pub(crate) const RESPONSE_KIB_MAX: u32 = BUDGET_KIB / 4 * 3;

/// Part of the budget that the responses of one connection may use. One response may exceed it if the others use less than
/// half of it.
const CONNECTION_DIVISOR: u32 = 4;

/// Maximum size of a reservation that waits in the semaphore's queue, in KiB. Larger ones poll instead, since small
/// ones behind them would have to wait as long.
const QUEUED_KIB_MAX: u32 = 128 * 1024;

/// Interval at which waiting reservations poll for free memory.
const BUDGET_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Memory of the process, in KiB, in which large reads keep their whole responses. Nothing waits for it: without it, a
/// response is read again in pieces.
const SPARE_KIB: u32 = 64 * 1024;

/// Time that a response waits for memory before slow readers are disconnected.
const SLOW_READER_GRACE: Duration = Duration::from_millis(500);

/// Time that a reader may be slow: limit when a wait for memory begins, and limit at its end. The longest slow readers
/// are thus disconnected first.
const SLOW_READER_LIMIT_MAX: Duration = Duration::from_secs(10);
pub(crate) const SLOW_READER_LIMIT_MIN: Duration = Duration::from_secs(2);

/// Minimum size of responses that reserve memory, in bytes. Smaller ones count only towards their connection's unread
/// bytes.
pub(crate) const BUDGETED_BYTES_MIN: usize = 1024 * 1024;

static BUDGET: Pool = Pool::new(BUDGET_KIB);

static SPARE: Pool = Pool::new(SPARE_KIB);

/// Start times of the reservations that wait for memory. **Limit:** one for each call.
static WAITING: Mutex<BTreeMap<u64, Instant>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// Connection whose call is being polled.
    static CURRENT: RefCell<Option<Arc<ConnectionUsage>>> = const { RefCell::new(None) };
}

/// Memory with one permit for each KiB.
struct Pool {
    free: Semaphore,
    kib: AtomicU32,
}

impl Pool {
    const fn new(kib: u32) -> Self {
        Self {
            free: Semaphore::const_new(kib as usize),
            kib: AtomicU32::new(kib),
        }
    }

    fn kib(&self) -> u32 {
        self.kib.load(Ordering::Relaxed)
    }

    /// Lowers the size to `kib`, as far as the memory is free.
    fn shrink(&self, kib: u32) {
        let excess = self.kib().saturating_sub(kib.max(1));
        let removed = self.free.forget_permits(excess as usize);
        let removed = u32::try_from(removed).unwrap_or(excess);
        self.kib.fetch_sub(removed, Ordering::Relaxed);
    }
}

/// Lowers the memory for the large responses of the process to `bytes`, and a quarter more for whole responses. Call it before
/// an API server runs. A response that needs more counts as three quarters of it.
pub fn limit_large_responses(bytes: usize) {
    BUDGET.shrink(kib(bytes));
    SPARE.shrink(kib(bytes / 4));
}

/// Memory used by the large responses of one connection.
#[derive(Debug, Default)]
pub(crate) struct ConnectionUsage {
    reserved_kib: AtomicU32,
    /// Total number of their bytes sent so far; wraps around.
    sent: AtomicU64,
}

impl ConnectionUsage {
    pub(crate) fn count_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns the total number of bytes of large responses that the connection has sent; wraps around.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Returns true if the connection may reserve `kib` more: it stays within its limit, or uses less than half of it so far.
    fn allows(&self, kib: u32) -> bool {
        let taken = self.reserved_kib.load(Ordering::Relaxed);
        let kib_max = BUDGET.kib() / CONNECTION_DIVISOR;
        taken.saturating_add(kib) <= kib_max || taken <= kib_max.saturating_sub(1) / 2
    }
}

/// Runs `poll`, which polls a call, so that memory which the call reserves counts towards `usage`.
pub(crate) fn with_connection_usage<T>(
    usage: &Arc<ConnectionUsage>,
    poll: impl FnOnce() -> T,
) -> T {
    let before = CURRENT.replace(Some(usage.clone()));
    let result = poll();
    CURRENT.set(before);
    result
}

/// Reserved part of the memory budget, released when dropped.
#[derive(Debug)]
pub(crate) struct MemoryPermit {
    permit: SemaphorePermit<'static>,
    spare: Option<SemaphorePermit<'static>>,
    usage: Arc<ConnectionUsage>,
}

impl MemoryPermit {
    /// Wraps a permit of the process's budget, and counts its memory in the connection's `usage`.
    fn new(permit: SemaphorePermit<'static>, usage: Arc<ConnectionUsage>) -> Self {
        let taken_kib = u32::try_from(permit.num_permits()).unwrap_or(BUDGET_KIB);
        usage.reserved_kib.fetch_add(taken_kib, Ordering::Relaxed);
        Self {
            permit,
            spare: None,
            usage,
        }
    }

    /// Increases this permit's share of the spare memory, in which large reads keep whole responses, to `bytes`.
    /// Returns false if too little is free.
    pub(crate) fn try_grow_spare(&mut self, bytes: usize) -> bool {
        let taken_kib = self.spare.as_ref().map_or(0, SemaphorePermit::num_permits);
        let missing_kib = kib(bytes.saturating_sub(taken_kib * 1024));
        let Ok(more) = SPARE.free.try_acquire_many(missing_kib) else {
            return false;
        };
        match &mut self.spare {
            Some(spare) => spare.merge(more),
            None => self.spare = Some(more),
        }
        true
    }

    /// Releases the spare memory.
    pub(crate) fn release_spare(&mut self) {
        self.spare = None;
    }

    /// Releases the memory beyond `bytes`.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        let excess = self.permit.num_permits().checked_sub(kib(bytes) as usize);
        if let Some(permit) = excess.and_then(|excess| self.permit.split(excess)) {
            drop(Self {
                permit,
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

/// Reserves memory for a response that exists already, or returns `None` if too little is free in the process. It counts in
/// `usage`, but the connection's limit is not checked.
pub(crate) fn try_reserve(bytes: usize, usage: &Arc<ConnectionUsage>) -> Option<MemoryPermit> {
    let permit = BUDGET.free.try_acquire_many(kib(bytes)).ok()?;
    Some(MemoryPermit::new(permit, usage.clone()))
}

/// Returns true if less than a quarter of the budget is free.
pub(crate) fn is_memory_low() -> bool {
    BUDGET.free.available_permits() < BUDGET.kib() as usize / 4
}

/// Returns how long a client may read slowly before it is disconnected. Returns `None`, no limit, unless a reservation
/// has waited for memory for [`SLOW_READER_GRACE`].
pub(crate) fn slow_reader_limit() -> Option<Duration> {
    let waiting = WAITING.lock();
    let waited = waiting.values().min()?.elapsed();
    (waited >= SLOW_READER_GRACE).then(|| slow_reader_limit_after(waited))
}

/// Returns how long a client may read slowly when a reservation has waited for memory for `waited`.
fn slow_reader_limit_after(waited: Duration) -> Duration {
    SLOW_READER_LIMIT_MAX
        .saturating_sub(waited * 2)
        .max(SLOW_READER_LIMIT_MIN)
}

/// Converts bytes to KiB, rounded up and capped at the whole budget.
pub(crate) fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1024)).map_or(BUDGET_KIB, |kib| kib.min(BUDGET_KIB))
}

/// Reserves memory for a response of the call that is being polled. First waits for the client to read other responses
/// of its connection. Then waits for free memory in the process; slow readers are disconnected meanwhile.
pub(crate) async fn reserve(kib: u32) -> Result<MemoryPermit, Status> {
    let usage = CURRENT.with_borrow(Clone::clone).unwrap_or_default();
    // With all of the budget, it would wait for every slow reader, and every other read would wait for it.
    let kib = kib.min((BUDGET.kib() / 4 * 3).max(1));
    let mut waiting = None;
    loop {
        if usage.allows(kib) {
            waiting.get_or_insert_with(Waiting::begin);
            if kib <= QUEUED_KIB_MAX {
                let _queued = QueuedReservation::new(kib, &usage);
                let permit = BUDGET
                    .free
                    .acquire_many(kib)
                    .await
                    .map_err(|_| Status::STOPPED)?;
                return Ok(MemoryPermit::new(permit, usage.clone()));
            }
            if let Ok(permit) = BUDGET.free.try_acquire_many(kib) {
                return Ok(MemoryPermit::new(permit, usage));
            }
        } else {
            // Disconnecting the readers of other connections would not help this call.
            waiting = None;
        }
        tokio::time::sleep(BUDGET_POLL_INTERVAL).await;
    }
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

/// Registers a waiting reservation in [`WAITING`] while it exists.
struct Waiting(u64);

impl Waiting {
    fn begin() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let id = NEXT.fetch_add(1, Ordering::Relaxed);
        WAITING.lock().insert(id, Instant::now());
        Self(id)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        WAITING.lock().remove(&self.0);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::AtomicUsize;

    use quorate_mvcc::Error;
    use quorate_proto::etcdserverpb::PutResponse;

    use super::*;
    use crate::blocking::read_on_pool;
    use crate::message::Message;

    /// Lock for the tests that use the budget, which the whole process shares.
    pub(crate) static BUDGET_TESTS: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    fn run<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(test)
    }

    fn new_usage() -> Arc<ConnectionUsage> {
        Arc::default()
    }

    /// Reads a response that needs `needed_mib` MiB. Also returns the number of attempts.
    async fn read(needed_mib: usize) -> (Result<(Message, ()), Status>, usize) {
        let attempts = Arc::new(AtomicUsize::new(0));
        let counted = attempts.clone();
        let read = read_on_pool(move |limit| {
            counted.fetch_add(1, Ordering::SeqCst);
            if limit.bytes_max < needed_mib << 20 {
                return Err(Error::TooLarge);
            }
            Ok((Message::encode(&PutResponse::default()), ()))
        });
        (read.await, attempts.load(Ordering::SeqCst))
    }

    #[test]
    fn reserved_memory_grows_per_attempt_and_is_freed_with_response() {
        run(async {
            let _turn = BUDGET_TESTS.lock().await;
            let all = BUDGET_KIB as usize;
            // The last pieces of another test may still exist.
            drop(BUDGET.free.acquire_many(BUDGET_KIB).await);
            let (answer, attempts) = read(20).await;
            let (message, ()) = answer.unwrap();
            assert_eq!((attempts, BUDGET.free.available_permits()), (2, all - 1));
            let copy = message.clone();
            drop(message);
            assert_eq!(BUDGET.free.available_permits(), all - 1);
            drop(copy);
            assert_eq!(BUDGET.free.available_permits(), all);

            // No read reserves more than the limit for one response, however large its response would be.
            let (refused, attempts) = read(RESPONSE_KIB_MAX as usize / 1024 + 1).await;
            assert_eq!(
                (refused.unwrap_err(), attempts),
                (Status::ANSWER_TOO_LARGE, 4)
            );
            assert_eq!(BUDGET.free.available_permits(), all);

            // Unread responses of other connections block neither large nor small reads.
            let unread = try_reserve(all * 1024 / 8, &new_usage()).unwrap();
            let (large, attempts) = read(600).await;
            assert!(large.is_ok() && attempts == 4);
            drop((unread, large));

            assert_eq!(slow_reader_limit(), None);
            let taken = try_reserve(all * 1024, &new_usage()).unwrap();
            assert!(is_memory_low() && try_reserve(BUDGETED_BYTES_MIN, &new_usage()).is_none());
            let mut waiting = Box::pin(read(1));
            assert!(futures_util::FutureExt::now_or_never(waiting.as_mut()).is_none());
            assert_eq!(WAITING.lock().len(), 1);
            drop(taken);
            assert!(waiting.await.0.is_ok(), "a read waits and is not rejected");
            assert!(WAITING.lock().is_empty());
            assert!(!is_memory_low());

            // A connection that has used up its share waits for its own client, and takes no memory from others.
            let own = new_usage();
            let unread =
                try_reserve((BUDGET_KIB / CONNECTION_DIVISOR) as usize * 1024, &own).unwrap();
            let mut next = Box::pin(read(1));
            let mut poll = || {
                let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
                with_connection_usage(&own, || next.as_mut().poll(&mut cx)).is_ready()
            };
            assert!(!poll());
            assert!(read(1).await.0.is_ok(), "others have room");
            drop(unread);
            assert_eq!(own.reserved_kib.load(Ordering::Relaxed), 0);
            assert!(read(1).await.0.is_ok());
        });
    }

    #[test]
    fn calls_that_waited_for_the_process_keep_to_the_limit_of_their_connection() {
        run(async {
            let _turn = BUDGET_TESTS.lock().await;
            for (kib, granted) in [
                ((BUDGET_KIB / CONNECTION_DIVISOR) / 4, 4),
                (QUEUED_KIB_MAX + 1, 1),
            ] {
                let others = BUDGET.free.acquire_many(BUDGET_KIB).await.unwrap();
                let own = new_usage();
                let mut calls: Vec<_> = (0..6).map(|_| Box::pin(reserve(kib))).collect();
                let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
                let mut permits = Vec::new();
                let mut poll_all = || {
                    calls.retain_mut(|call| {
                        let polled = with_connection_usage(&own, || call.as_mut().poll(&mut cx));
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
        });
    }

    #[test]
    fn slow_reader_timeout_decreases_while_requests_wait_for_memory() {
        let limits = [500, 1_000, 2_000, 4_000, 9_000]
            .map(|ms| slow_reader_limit_after(Duration::from_millis(ms)).as_secs());
        assert_eq!(limits, [9, 8, 6, 2, 2]);
    }
}
