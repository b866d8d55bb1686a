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
//! | a request that arrives slowly moves to the reserve if others wait | slow links do not hold back fast ones |
//! | a request whose client has stopped sending is refused if others wait | otherwise they would wait forever |
//! | if a peer sends nothing while requests wait, these use the reserve or are refused | a proxy may forward streams in any order |
use std::cell::Cell;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep};

use crate::method::Method;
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
const SMALL_DIVISOR: usize = 2;

/// Part of a budget that one connection gets, and its most bytes. The raft loop takes no more at a time.
const CONNECTION_DIVISOR: usize = 4;
const CONNECTION_BYTES_MAX: usize = 64 << 20;

/// Interval at which a request checks whether its client still sends. Checks are counted instead of time, so that a pause of
/// this process is not taken for the client's.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Number of checks without data from a connection after which its request is refused, if requests wait for the memory
/// of the process and none of them has been served meanwhile.
const BLOCKING_CHECKS_MAX: u32 = 6;
/// Number of checks without data from a connection after which its request is refused if any request waits.
const SILENT_CHECKS_MAX: u32 = 60;

/// Size of the reserve, as a multiple of the budget for large requests.
const RESERVE_FACTOR: usize = 4;

/// Memory for decoded requests, as a multiple of the budget for large requests.
const DECODED_FACTOR: usize = 8;

/// Returns true if a large request keeps its memory until its response. Other calls, such as a campaign, may wait for as long as
/// their clients like.
pub(crate) fn keeps_reservation(method: Method) -> bool {
    matches!(method, Method::KvRange | Method::KvPut | Method::KvTxn)
}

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
    /// Creates a pool of `bytes`, counted in whole KiB and at least 1 KiB.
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
        let wanted_kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX);
        let kib = wanted_kib.min(self.kib);
        if let Ok(permit) = self.free_kib.clone().try_acquire_many_owned(kib) {
            return permit;
        }
        // While this clone exists, `has_waiters` returns true.
        let _waiter = self.waiters.clone();
        let permit = self.free_kib.clone().acquire_many_owned(kib).await;
        self.served.fetch_add(1, Ordering::Relaxed);
        permit.expect("the semaphore is never closed")
    }

    fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }

    fn is_half_used(&self) -> bool {
        self.free_kib.available_permits() <= self.kib as usize / 2
    }
}

/// Memory for the requests of the process, or of one connection.
#[derive(Debug)]
pub(crate) struct RequestBudget {
    small: Pool,
    large: Pool,
    /// For requests that depend on their clients for long.
    reserve: Pool,
    /// For the lists in decoded requests, until their responses.
    decoded: Pool,
}

impl RequestBudget {
    /// Creates a budget with `bytes` for large requests, half as much for small ones, the reserve, and memory to decode them.
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            small: Pool::new(bytes / SMALL_DIVISOR),
            large: Pool::new(bytes),
            reserve: Pool::new(bytes.saturating_mul(RESERVE_FACTOR)),
            decoded: Pool::new(bytes.saturating_mul(DECODED_FACTOR)),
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

/// Treatment of the requests of a connection for which its share or the budget has no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WaitPolicy {
    /// They wait.
    Wait,
    /// They take memory from the reserve, or wait.
    UseReserve,
    /// They take memory from the reserve, or are refused.
    Refuse,
}

/// Memory that a request has.
struct Memory {
    /// Part of the connection's share, if it counts there.
    share: Option<OwnedSemaphorePermit>,
    process: OwnedSemaphorePermit,
}

/// Part of the budget that one connection may use.
#[derive(Debug)]
pub struct RequestQuota {
    own: RequestBudget,
    process: Arc<RequestBudget>,
    /// Number of pieces that requests with a reservation have received; wraps around. Those of a connection share its
    /// bandwidth, so one of them may get nothing for long.
    pieces: Cell<u64>,
    /// Each request that waits for memory has a clone.
    waiters: Rc<()>,
    /// Each request that has memory and has not ended has a clone.
    incomplete: Rc<()>,
    policy: Cell<WaitPolicy>,
    escalated: Notify,
    remote: SocketAddr,
    metrics: Arc<ThreadMetrics>,
}

impl RequestQuota {
    /// Creates the quota of a connection, whose share is a quarter of the `process` budget, up to [`CONNECTION_BYTES_MAX`].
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
            waiters: Rc::default(),
            incomplete: Rc::default(),
            policy: Cell::new(WaitPolicy::Wait),
            escalated: Notify::new(),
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

    pub(crate) fn pieces(&self) -> u64 {
        self.pieces.get()
    }

    pub(crate) fn has_waiters(&self) -> bool {
        Rc::strong_count(&self.waiters) > 1
    }

    /// Returns true if a request has its memory, and waits for its client.
    pub(crate) fn has_incomplete(&self) -> bool {
        Rc::strong_count(&self.incomplete) > 1
    }

    /// Applies `policy` to the requests that wait and to later ones, unless a stricter one applies.
    pub(crate) fn escalate(&self, policy: WaitPolicy) {
        if policy > self.policy.get() {
            self.policy.set(policy);
            self.escalated.notify_waiters();
        }
    }

    /// Ends the refusals once the requests that had memory are complete. The peer still needs the reserve for its next burst.
    pub(crate) fn relax(&self) {
        if !self.has_incomplete() && !self.has_waiters() {
            let policy = self.policy.get().min(WaitPolicy::UseReserve);
            self.policy.set(policy);
        }
    }

    /// Waits for the memory of a request: from the connection's share and the process, or from the reserve once the policy allows
    /// that. Returns `None` if the request is refused.
    async fn take(self: Rc<Self>, bytes: usize) -> Option<Memory> {
        let _waiter = self.waiters.clone();
        let from_budget = async {
            let share = Some(self.own.pool(bytes).take(bytes).await);
            let process = self.process.pool(bytes).take(bytes).await;
            Memory { share, process }
        };
        let from_reserve = async {
            self.wait_for(WaitPolicy::UseReserve).await;
            self.process.reserve.take(bytes).await
        };
        tokio::select! {
            biased;
            memory = from_budget => Some(memory),
            process = from_reserve => Some(Memory { share: None, process }),
            () = self.wait_for(WaitPolicy::Refuse) => None,
        }
    }

    /// Waits for the memory of a decoded request, and returns the permits of the connection and of the process. A
    /// request that needs more than the whole pool takes all of it, and so runs alone.
    ///
    /// # Errors
    /// It needs more than twice the pool of the process.
    pub async fn take_decoded(&self, bytes: usize) -> Result<[OwnedSemaphorePermit; 2], Status> {
        if bytes / 1024 > 2 * self.process.decoded.kib as usize {
            return Err(Status::REQUEST_TOO_LARGE);
        }
        let share = self.own.decoded.take(bytes).await;
        Ok([share, self.process.decoded.take(bytes).await])
    }

    async fn wait_for(&self, policy: WaitPolicy) {
        while self.policy.get() < policy {
            self.escalated.notified().await;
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
    waiting: Option<LocalBoxFuture<Option<Memory>>>,
    memory: Option<Memory>,
    /// Counts the request in its quota until it ends.
    incomplete: Option<Rc<()>>,
    /// Number of checks since the request last got data.
    silent_checks: u32,
    next_check: Option<Pin<Box<Sleep>>>,
    /// Watches the number of pieces that the requests of the connection have received.
    pieces: Standstill,
    /// Watches the number of requests that have got memory of the process after a wait.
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
        if count == self.count {
            self.checks = self.checks.saturating_add(1);
        } else {
            self.count = count;
            self.checks = 0;
        }
        self.checks
    }
}

impl Reservation {
    /// Exchanges the request's memory in the process's pool for memory of the reserve, if other requests wait for it
    /// and the reserve has room.
    ///
    /// The request also releases its part of the connection's share if it gets no data while other requests of the
    /// connection do, and some wait for that share. Behind a proxy, these may come from different clients.
    fn move_to_reserve(&mut self, quota: &RequestQuota) {
        let Some(Memory { share, process }) = &mut self.memory else {
            return;
        };
        let pool = quota.process.pool(self.bytes);
        let reserve = &quota.process.reserve.free_kib;
        let is_silent = self.silent_checks >= BLOCKING_CHECKS_MAX;
        let is_connection_receiving = self.pieces.checks < BLOCKING_CHECKS_MAX / 2;
        let blocks_share =
            is_silent && is_connection_receiving && quota.own.pool(self.bytes).has_waiters();
        let blocks_others = pool.has_waiters() || blocks_share;
        let mut is_in_reserve = Arc::ptr_eq(process.semaphore(), reserve);
        if blocks_others
            && !is_in_reserve
            && let Ok(kib) = u32::try_from(process.num_permits())
            && let Ok(of_reserve) = reserve.clone().try_acquire_many_owned(kib)
        {
            *process = of_reserve;
            is_in_reserve = true;
        }
        if blocks_share && is_in_reserve {
            *share = None;
        }
    }

    /// Counts a periodic check. Returns true if the client has sent nothing for too many checks, and others need the
    /// memory.
    fn check_should_refuse(&mut self, quota: &RequestQuota) -> bool {
        let own = quota.own.pool(self.bytes);
        let process = quota.process.pool(self.bytes);
        let connection_silent_checks = self.pieces.check(quota.pieces.get());
        let unserved_checks = self.served.check(process.served.load(Ordering::Relaxed));
        self.silent_checks = self.silent_checks.saturating_add(1);
        // The connection sends nothing, and no waiting request of the process has got memory meanwhile.
        let is_pool_stalled = connection_silent_checks.min(unserved_checks) >= BLOCKING_CHECKS_MAX;
        if is_pool_stalled && process.has_waiters() {
            return true;
        }
        let is_connection_long_silent = connection_silent_checks >= SILENT_CHECKS_MAX;
        if is_connection_long_silent && (process.has_waiters() || own.has_waiters()) {
            return true;
        }
        // A single silent request on an active connection is tolerated until the reserve runs low.
        let is_request_long_silent = self.silent_checks > SILENT_CHECKS_MAX;
        is_request_long_silent && quota.process.reserve.is_half_used()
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
    /// Becomes ready when the request has memory for `bytes`. A smaller reservation is released first. Fails under
    /// `WaitPolicy::Refuse`: the peer sends nothing until this request is read, so waiting would block the requests
    /// that already have their memory.
    pub(crate) fn poll_reserve(
        &mut self,
        cx: &mut Context<'_>,
        bytes: usize,
    ) -> Poll<Result<(), Status>> {
        if bytes <= FREE_BYTES {
            return Poll::Ready(Ok(()));
        }
        if self
            .reservation
            .as_ref()
            .is_some_and(|old| old.bytes < bytes)
        {
            self.reservation = None;
        }
        let reservation = self.reservation.get_or_insert_with(|| {
            Box::new(Reservation {
                bytes,
                waiting: Some(Box::pin(self.quota.clone().take(bytes))),
                memory: None,
                incomplete: None,
                silent_checks: 0,
                next_check: None,
                pieces: Standstill::default(),
                served: Standstill::default(),
            })
        });
        if let Some(waiting) = &mut reservation.waiting {
            reservation.memory = ready!(waiting.as_mut().poll(cx));
            reservation.waiting = None;
            if reservation.memory.is_none() {
                self.reservation = None;
                return Poll::Ready(Err(self.quota.refuse("interleaved")));
            }
            reservation.incomplete = Some(self.quota.incomplete.clone());
        }
        Poll::Ready(Ok(()))
    }

    /// Reserves memory for a request of unknown size, of which `received_bytes` have arrived and which may have `bytes_max`.
    /// The reservation grows in steps: none, that of a small request, and `bytes_max`.
    pub(crate) fn poll_reserve_up_to(
        &mut self,
        cx: &mut Context<'_>,
        received_bytes: usize,
        bytes_max: usize,
    ) -> Poll<Result<(), Status>> {
        let step_bytes = if received_bytes <= FREE_BYTES {
            FREE_BYTES
        } else if received_bytes <= SMALL_BYTES {
            SMALL_BYTES
        } else {
            bytes_max
        };
        self.poll_reserve(cx, step_bytes.min(bytes_max))
    }

    /// Records that a piece of the request has arrived.
    pub(crate) fn count_piece(&mut self) {
        if let Some(reservation) = &mut self.reservation {
            reservation.silent_checks = 0;
            let pieces = &self.quota.pieces;
            pieces.set(pieces.get().wrapping_add(1));
        }
    }

    /// Becomes ready, with the status of the refusal, if the client has stopped sending and others wait for the memory. Call it
    /// while the request waits for its client. Each of its periodic checks may also move a slow request to the reserve.
    pub(crate) fn poll_refusal(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        while let Some(reservation) = self.reservation.as_deref_mut() {
            let next_check = &mut reservation.next_check;
            let next_check = next_check.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
            ready!(next_check.as_mut().poll(cx));
            next_check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
            reservation.move_to_reserve(&self.quota);
            if reservation.check_should_refuse(&self.quota) {
                return Poll::Ready(self.quota.refuse("incomplete"));
            }
        }
        Poll::Pending
    }

    pub(crate) fn quota(&self) -> &Rc<RequestQuota> {
        &self.quota
    }

    /// Returns true if the request has memory or waits for it.
    pub(crate) fn has_reservation(&self) -> bool {
        self.reservation.is_some()
    }

    /// Ends a request. Returns the memory of a large one, which its call may keep for as long as it keeps the request.
    pub fn finish(&mut self) -> Option<Box<Reservation>> {
        let mut reservation = self.reservation.take()?;
        reservation.next_check = None;
        reservation.incomplete = None;
        (reservation.bytes > SMALL_BYTES).then_some(reservation)
    }
}

#[cfg(test)]
mod tests;
