//! Memory budget for requests that arrive in several pieces.
//!
//! A request reserves its whole size before more than its beginning is read. Until it has the memory it is not read, so flow
//! control holds its client back. A request that has its memory needs no more, so requests cannot block each other.
//!
//! | rule | reason |
//! |---|---|
//! | a connection gets at most a quarter of the budget | one client does not hold back the others |
//! | small requests have a budget of their own | they do not wait behind large ones |
//! | a request that exceeds a budget takes all of it | any request that is allowed passes |
//! | a request that arrives slowly moves to a second budget if others wait | slow links do not hold back fast ones |
//! | a request whose client has stopped sending is refused if others wait | otherwise they would wait forever |
use std::cell::Cell;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep};

use crate::metrics::{RefusedCall, ThreadMetrics};
use crate::service_api::LocalBoxFuture;
use crate::status::Status;

/// Reason in the metrics for a call that is refused because its thread has too many.
pub(crate) const TOO_MANY_CALLS: &str = "open-calls";

/// Size up to which a request needs no reservation, in bytes. Its call needs as much anyway.
const FREE_BYTES: usize = 1024;

/// Size up to which a request is small, in bytes.
const SMALL_BYTES: usize = 16 * 1024;

/// Divisor of the budget for large requests. The quotient is the budget for small ones.
const SMALL_DIVISOR: usize = 8;

/// Part of a budget that one connection gets, and its most bytes. The raft loop takes no more at a time.
const CONNECTION_DIVISOR: usize = 4;
const CONNECTION_BYTES_MAX: usize = 64 << 20;

/// Interval at which a request checks whether its client still sends. Checks are counted instead of time, so that a pause of
/// this process is not taken for the client's.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Number of checks without data after which a request is refused: if the requests that wait for the memory of the process
/// have got none of it either, and if any request waits.
const BLOCKING_CHECKS_MAX: u32 = 6;
const SILENT_CHECKS_MAX: u32 = 60;

/// Size of the budget for requests that arrive slowly, as a multiple of that for large ones.
const SLOW_FACTOR: usize = 4;

/// Memory that requests get in the order in which they ask.
#[derive(Debug)]
struct Pool {
    free_kib: Arc<Semaphore>,
    kib: u32,
    /// Each request that waits has a clone.
    waiters: Arc<()>,
    /// Number of requests that have got memory after a wait; wraps around.
    served: AtomicU64,
}

impl Pool {
    fn new(bytes: usize) -> Self {
        let kib = u32::try_from(bytes / 1024).unwrap_or(u32::MAX).max(1);
        Self {
            free_kib: Arc::new(Semaphore::new(kib as usize)),
            kib,
            waiters: Arc::default(),
            served: AtomicU64::new(0),
        }
    }

    /// Waits for `bytes`, or for the whole pool if it is smaller.
    async fn take(&self, bytes: usize) -> OwnedSemaphorePermit {
        let kib = u32::try_from(bytes.div_ceil(1024)).map_or(self.kib, |kib| kib.min(self.kib));
        if let Ok(permit) = self.free_kib.clone().try_acquire_many_owned(kib) {
            return permit;
        }
        let _waiter = self.waiters.clone();
        let permit = self.free_kib.clone().acquire_many_owned(kib).await;
        self.served.fetch_add(1, Ordering::Relaxed);
        permit.expect("the semaphore is never closed")
    }

    fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }
}

/// Memory for the requests of the process, or of one connection.
#[derive(Debug)]
pub(crate) struct RequestBudget {
    small: Pool,
    large: Pool,
    slow: Pool,
}

impl RequestBudget {
    /// Creates a budget with `bytes` for large requests, and an eighth more for small ones.
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            small: Pool::new(bytes / SMALL_DIVISOR),
            large: Pool::new(bytes),
            slow: Pool::new(bytes.saturating_mul(SLOW_FACTOR)),
        }
    }

    fn pool(&self, bytes: usize) -> &Pool {
        if bytes <= SMALL_BYTES {
            &self.small
        } else {
            &self.large
        }
    }
}

/// Part of the budget that one connection may use.
#[derive(Debug)]
pub struct RequestQuota {
    own: RequestBudget,
    process: Arc<RequestBudget>,
    /// Number of pieces that requests with a reservation have received; wraps around. Those of a connection share its
    /// bandwidth, so one of them may get nothing for long.
    pieces: Cell<u64>,
    remote: SocketAddr,
    metrics: Arc<ThreadMetrics>,
}

impl RequestQuota {
    pub(crate) fn new(
        process: Arc<RequestBudget>,
        remote: SocketAddr,
        metrics: Arc<ThreadMetrics>,
    ) -> Rc<Self> {
        let bytes = process.large.kib as usize * 1024 / CONNECTION_DIVISOR;
        Rc::new(Self {
            own: RequestBudget::new(bytes.min(CONNECTION_BYTES_MAX)),
            process,
            pieces: Cell::new(0),
            remote,
            metrics,
        })
    }

    /// Returns a permit for the requests of one stream, which has no memory yet.
    pub fn new_permit(self: &Rc<Self>) -> RequestPermit {
        RequestPermit {
            quota: self.clone(),
            reservation: None,
        }
    }

    /// Counts a call that is refused for this reason in the metrics, and returns its status.
    pub(crate) fn refuse(&self, reason: &'static str) -> Status {
        self.metrics.refused(&RefusedCall {
            reason,
            remote: self.remote,
            user: "",
            prefix: b"",
        });
        Status::UNFINISHED_REQUESTS
    }
}

/// Memory of one request, released when dropped.
pub struct Reservation {
    bytes: usize,
    waiting: Option<LocalBoxFuture<[OwnedSemaphorePermit; 2]>>,
    permits: Option<[OwnedSemaphorePermit; 2]>,
    next_check: Option<Pin<Box<Sleep>>>,
    pieces: Standstill,
    served: Standstill,
}

/// Watches a counter.
#[derive(Default)]
struct Standstill {
    count: u64,
    checks: u32,
}

impl Standstill {
    /// Returns the number of checks in a row at which the counter was unchanged.
    fn check(&mut self, count: u64) -> u32 {
        let is_unchanged = std::mem::replace(&mut self.count, count) == count;
        self.checks = self.checks.saturating_add(1) * u32::from(is_unchanged);
        self.checks
    }
}

impl Reservation {
    /// Exchanges the memory of the process for that of slow requests, if others wait and there is room.
    fn give_way(&mut self, process: &RequestBudget) {
        let (pool, slow) = (process.pool(self.bytes), &process.slow.free_kib);
        if let Some([_, permit]) = &mut self.permits
            && pool.has_waiters()
            && Arc::ptr_eq(permit.semaphore(), &pool.free_kib)
            && let Ok(kib) = u32::try_from(permit.num_permits())
            && let Ok(other) = slow.clone().try_acquire_many_owned(kib)
        {
            *permit = other;
        }
    }

    /// Counts a check. Returns true if the client has sent nothing for too many of them, and others wait for the memory.
    fn check_is_in_the_way(&mut self, quota: &RequestQuota) -> bool {
        let (own, process) = (quota.own.pool(self.bytes), quota.process.pool(self.bytes));
        let silent = self.pieces.check(quota.pieces.get());
        let blocked = self.served.check(process.served.load(Ordering::Relaxed));
        silent.min(blocked) >= BLOCKING_CHECKS_MAX && process.has_waiters()
            || silent >= SILENT_CHECKS_MAX && (process.has_waiters() || own.has_waiters())
    }
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Reservation({})", self.bytes)
    }
}

/// Reserves memory for the requests of one stream, one at a time.
#[derive(Debug)]
pub struct RequestPermit {
    quota: Rc<RequestQuota>,
    reservation: Option<Box<Reservation>>,
}

impl RequestPermit {
    /// Becomes ready when the request has memory for `bytes`. A smaller reservation is released first.
    pub(crate) fn poll_reserve(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        if bytes <= FREE_BYTES {
            return Poll::Ready(());
        }
        self.reservation.take_if(|old| old.bytes < bytes);
        let reservation = self.reservation.get_or_insert_with(|| {
            let quota = self.quota.clone();
            let waiting = async move {
                let own = quota.own.pool(bytes).take(bytes).await;
                [own, quota.process.pool(bytes).take(bytes).await]
            };
            Box::new(Reservation {
                bytes,
                waiting: Some(Box::pin(waiting)),
                permits: None,
                next_check: None,
                pieces: Standstill::default(),
                served: Standstill::default(),
            })
        });
        if let Some(waiting) = &mut reservation.waiting {
            reservation.permits = Some(ready!(waiting.as_mut().poll(cx)));
            reservation.waiting = None;
        }
        Poll::Ready(())
    }

    /// Does the same for a request of unknown size, of which `received_bytes` have arrived and which may have `bytes_max`.
    pub(crate) fn poll_reserve_up_to(
        &mut self,
        cx: &mut Context<'_>,
        received_bytes: usize,
        bytes_max: usize,
    ) -> Poll<()> {
        let mut steps = [FREE_BYTES, SMALL_BYTES].into_iter();
        let step = steps.find(|step| received_bytes <= *step);
        self.poll_reserve(cx, step.unwrap_or(bytes_max).min(bytes_max))
    }

    /// Records that a piece of the request has arrived.
    pub(crate) fn count_piece(&self) {
        if self.reservation.is_some() {
            let pieces = &self.quota.pieces;
            pieces.set(pieces.get().wrapping_add(1));
        }
    }

    /// Becomes ready, with the status of the refusal, if the client has stopped sending and others wait for the memory. Call it
    /// while the request waits for data.
    pub(crate) fn poll_refusal(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        while let Some(reservation) = self.reservation.as_deref_mut() {
            let next_check = &mut reservation.next_check;
            let next_check = next_check.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
            ready!(next_check.as_mut().poll(cx));
            next_check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
            reservation.give_way(&self.quota.process);
            if reservation.check_is_in_the_way(&self.quota) {
                return Poll::Ready(self.quota.refuse("incomplete"));
            }
        }
        Poll::Pending
    }

    /// Returns true if the request has memory or waits for it.
    pub(crate) fn has_reservation(&self) -> bool {
        self.reservation.is_some()
    }

    /// Ends a request. Returns the memory of a large one, which its call may keep for as long as it keeps the request.
    pub fn finish(&mut self) -> Option<Box<Reservation>> {
        let mut reservation = self.reservation.take()?;
        reservation.next_check = None;
        (reservation.bytes > SMALL_BYTES).then_some(reservation)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const MIB: usize = 1 << 20;

    fn connections<const N: usize>(bytes: usize) -> [Rc<RequestQuota>; N] {
        let process = Arc::new(RequestBudget::new(bytes));
        let remote = SocketAddr::from(([127, 0, 0, 1], 1));
        [(); N].map(|()| RequestQuota::new(process.clone(), remote, Arc::default()))
    }

    fn has_memory(permit: &mut RequestPermit, bytes: usize) -> bool {
        let cx = &mut Context::from_waker(Waker::noop());
        permit.poll_reserve(cx, bytes).is_ready()
    }

    #[test]
    fn full_quota_holds_back_only_large_requests_of_its_connection() {
        let [loader, other] = connections(4 * MIB);
        let [mut first, mut second] = [(); 2].map(|()| loader.new_permit());
        assert!(has_memory(&mut first, MIB));
        assert!(!has_memory(&mut second, MIB));
        assert!(has_memory(&mut loader.new_permit(), SMALL_BYTES));
        assert!(has_memory(&mut other.new_permit(), MIB));
        let kept = first.finish();
        assert!(!has_memory(&mut second, MIB));
        drop(kept);
        assert!(has_memory(&mut second, MIB));
    }

    #[test]
    fn request_that_exceeds_the_budget_passes_alone() {
        let [mut first, mut second] = connections(MIB).map(|quota| quota.new_permit());
        assert!(has_memory(&mut first, 100 * MIB));
        assert!(!has_memory(&mut second, 100 * MIB));
        drop(first);
        assert!(has_memory(&mut second, 100 * MIB));
    }

    #[test]
    fn request_is_refused_only_if_its_client_is_silent_and_others_wait() {
        let [mut first, mut second] = connections(MIB).map(|quota| quota.new_permit());
        let is_refused_within = |permit: &mut RequestPermit, checks| {
            let reservation = permit.reservation.as_mut().unwrap();
            (0..checks).any(|_| reservation.check_is_in_the_way(&permit.quota))
        };
        assert!(has_memory(&mut first, MIB));
        assert!(!is_refused_within(&mut first, 100));
        assert!(!has_memory(&mut second, MIB));
        for _ in 0..10 {
            first.count_piece();
            assert!(!is_refused_within(&mut first, BLOCKING_CHECKS_MAX));
        }
        assert!(is_refused_within(&mut first, 1));
    }

    #[test]
    fn silent_client_gets_more_time_while_the_others_are_served() {
        let [mut silent, mut served, mut waiting] = connections(2 * MIB).map(|q| q.new_permit());
        assert!(has_memory(&mut silent, MIB) && has_memory(&mut served, MIB));
        for check in 1..=SILENT_CHECKS_MAX {
            assert!(!has_memory(&mut waiting, MIB));
            let reservation = silent.reservation.as_mut().unwrap();
            let is_refused = reservation.check_is_in_the_way(&silent.quota);
            assert_eq!(is_refused, check == SILENT_CHECKS_MAX);
            served.finish();
            assert!(has_memory(&mut waiting, MIB));
            std::mem::swap(&mut served, &mut waiting);
        }
    }

    #[tokio::test]
    async fn slow_upload_gives_its_memory_to_a_request_that_waits() {
        let [mut slow, mut fast] = connections(MIB).map(|quota| quota.new_permit());
        assert!(has_memory(&mut slow, MIB) && !has_memory(&mut fast, MIB));
        let served = std::future::poll_fn(|cx| {
            slow.count_piece();
            assert!(slow.poll_refusal(cx).is_pending());
            fast.poll_reserve(cx, MIB)
        });
        let limit = Duration::from_secs(30);
        tokio::time::timeout(limit, served).await.unwrap();
        assert!(has_memory(&mut slow, MIB));
    }

    #[test]
    fn slow_uploads_give_way_only_while_their_own_budget_has_room() {
        let mut permits = connections::<{ SLOW_FACTOR + 2 }>(MIB).map(|quota| quota.new_permit());
        for count in 1..permits.len() {
            let [slow, next] = permits.get_disjoint_mut([count - 1, count]).unwrap();
            assert!(has_memory(slow, MIB) && !has_memory(next, MIB));
            let reservation = slow.reservation.as_mut().unwrap();
            reservation.give_way(&slow.quota.process);
            assert_eq!(has_memory(next, MIB), count <= SLOW_FACTOR);
        }
    }
}
