//! Outgoing bytes: messages as lists of chunks that are sent without copying, and budgets that count the bytes until
//! they are sent.
mod frames;
mod payload;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll, Waker};

pub use self::payload::SendBuf;
use crate::memory_budget::{ConnectionUsage, MemoryBudget};
use crate::shared_count::SharedCount;

/// Limits for the bytes that a slow reader leaves unread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BudgetLimits {
    /// Number of bytes from which on senders wait, if they can.
    pub(crate) soft_limit_bytes: usize,
    /// Number of bytes that even the senders which may pass the soft limit stay below. Bytes with reserved memory do not count.
    pub(crate) hard_limit_bytes: usize,
}

impl BudgetLimits {
    const NONE: Self = Self {
        soft_limit_bytes: usize::MAX,
        hard_limit_bytes: usize::MAX,
    };
}

/// Senders of a connection that wait until its client reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    None,
    Streams,
    StreamsAndCalls,
}

/// Counts bytes that wait for a reader. The parent counts them too.
#[derive(Debug)]
pub struct ByteBudget {
    bytes: Cell<usize>,
    /// Number of `bytes` without reserved memory.
    unreserved: Cell<usize>,
    /// Number of `bytes` that children count.
    of_children: Cell<usize>,
    /// Size of the responses that the running writes of a connection expect.
    expected: Cell<usize>,
    /// True if a call has had to wait since [`ByteBudget::wake_if_resumed`] last woke the tasks.
    has_held_calls: Cell<bool>,
    /// Total number of bytes sent so far, by which a stalled reader is detected.
    sent: Cell<u64>,
    limits: BudgetLimits,
    is_over_hard_limit: Cell<bool>,
    parent: Option<Rc<ByteBudget>>,
    waker: RefCell<Option<Waker>>,
    /// Children that wait until this budget is no longer paused. **Limit:** one for each call of the connection.
    paused_children: RefCell<Vec<Rc<ByteBudget>>>,
    /// True if this budget is in its parent's `paused_children`.
    is_queued: Cell<bool>,
    /// Memory used by large responses of the connection to which this budget belongs.
    usage: Arc<ConnectionUsage>,
    /// In the budget of a thread: its part of `bytes` and of `unreserved` in the server, to which the limits apply.
    shared: Option<Box<[SharedCount; 2]>>,
}

impl ByteBudget {
    /// Creates a budget without limits of its own.
    pub fn new(parent: Option<Rc<ByteBudget>>) -> Rc<Self> {
        Self::with_limits(parent, BudgetLimits::NONE)
    }

    pub(crate) fn with_limits(parent: Option<Rc<ByteBudget>>, limits: BudgetLimits) -> Rc<Self> {
        let memory = parent.as_ref().map(|parent| parent.usage.budget().clone());
        let usage = ConnectionUsage::new(memory.unwrap_or_default());
        Rc::new(Self::with_usage(parent, limits, usage))
    }

    /// Creates the budget of a thread. Its limits apply to `sums`, in which the budgets of the other threads count too:
    /// the first has all unsent bytes, the second those without reserved memory. The large responses of its connections
    /// reserve their memory in `memory`.
    pub(crate) fn for_thread(
        limits: BudgetLimits,
        sums: [Arc<AtomicUsize>; 2],
        memory: Arc<MemoryBudget>,
    ) -> Rc<Self> {
        Rc::new(Self {
            shared: Some(Box::new(sums.map(SharedCount::new))),
            ..Self::with_usage(None, limits, ConnectionUsage::new(memory))
        })
    }

    /// Creates the budget of a stream. Its large responses count towards the memory of its connection.
    pub(crate) fn for_stream(connection: &Rc<ByteBudget>) -> Rc<Self> {
        let usage = connection.usage.clone();
        Rc::new(Self::with_usage(
            Some(connection.clone()),
            BudgetLimits::NONE,
            usage,
        ))
    }

    /// Creates an empty budget whose large responses count in `usage`.
    fn with_usage(
        parent: Option<Rc<ByteBudget>>,
        limits: BudgetLimits,
        usage: Arc<ConnectionUsage>,
    ) -> Self {
        Self {
            usage,
            shared: None,
            bytes: Cell::new(0),
            unreserved: Cell::new(0),
            of_children: Cell::new(0),
            expected: Cell::new(0),
            has_held_calls: Cell::new(false),
            sent: Cell::new(0),
            limits,
            is_over_hard_limit: Cell::new(false),
            parent,
            waker: RefCell::new(None),
            paused_children: RefCell::default(),
            is_queued: Cell::new(false),
        }
    }

    /// Returns the number of bytes to which the soft limit applies.
    pub(crate) fn total_bytes(&self) -> usize {
        self.bytes.get() + self.shared.as_ref().map_or(0, |all| all[0].of_others())
    }

    /// Returns the number of bytes to which the hard limit applies.
    fn total_unreserved(&self) -> usize {
        self.unreserved.get() + self.shared.as_ref().map_or(0, |all| all[1].of_others())
    }

    /// Tells the other threads of the counts, if this is the budget of a thread.
    fn publish(&self) {
        if let Some([bytes, unreserved]) = self.shared.as_deref() {
            bytes.set(self.bytes.get());
            unreserved.set(self.unreserved.get());
        }
    }

    /// Returns the number of bytes that are counted now.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Returns the number of counted bytes that belong to large responses with reserved memory.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.bytes.get() - self.unreserved.get()
    }

    /// Returns the memory usage of the connection's large responses.
    pub(crate) fn connection_usage(&self) -> &Arc<ConnectionUsage> {
        &self.usage
    }

    /// Returns the total number of bytes sent so far; wraps around.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.get()
    }

    /// Adds to the total of sent bytes, here and in all parents. Does not release them.
    fn count_sent(&self, bytes: usize) {
        self.sent.set(self.sent.get().wrapping_add(bytes as u64));
        if let Some(parent) = &self.parent {
            parent.count_sent(bytes);
        }
    }

    /// Returns true if one stream of this connection has ever exceeded the hard limit alone, and gone on sending.
    pub(crate) fn has_exceeded_hard_limit(&self) -> bool {
        self.is_over_hard_limit.get()
    }

    /// Marks the connection if this stream alone exceeds the connection's hard limit. Only a sender that never waits
    /// gets so far.
    pub(crate) fn check_hard_limit(&self) {
        if let Some(connection) = &self.parent
            && self.unreserved.get() > connection.limits.hard_limit_bytes
        {
            connection.is_over_hard_limit.set(true);
        }
    }

    /// Returns true if senders must wait until the client reads: this budget or its parent has reached its soft limit.
    ///
    /// A reader that has read everything is never paused because of others.
    pub(crate) fn is_paused(&self) -> bool {
        let bytes = self.bytes.get();
        let is_over = |budget: &Self| budget.total_bytes() >= budget.limits.soft_limit_bytes;
        is_over(self) || (bytes > 0 && self.parent.as_deref().is_some_and(is_over))
    }

    /// Returns which senders must wait on this connection.
    ///
    /// A pause holds back new calls as well as streams, except if all unread bytes belong to streams and are below
    /// three quarters of the hard limit. Unread streams stop sending at half of that limit, so on their own they never
    /// hold back calls.
    fn pause(&self) -> Pause {
        if !self.is_paused() {
            return Pause::None;
        }
        let is_only_streams = self.bytes.get() <= self.of_children.get();
        let is_near_hard_limit = self.unreserved.get() >= self.limits.hard_limit_bytes / 4 * 3;
        if is_only_streams && !is_near_hard_limit {
            Pause::Streams
        } else {
            Pause::StreamsAndCalls
        }
    }

    /// Returns true if a call or a stream that has nothing unread waits for the other responses of this connection.
    pub(crate) fn has_waiting_sender(&self) -> bool {
        self.paused_children.borrow().iter().any(|child| {
            // If only this list refers to the child, its call has ended.
            let is_alive = Rc::strong_count(child) > 1;
            is_alive && child.bytes.get() == 0 && child.waker.borrow().is_some()
        })
    }

    /// Becomes ready when a call of this connection may go on. `waiter` keeps the call's place among the waiting children.
    pub(crate) fn poll_calls_resumed(
        self: &Rc<Self>,
        cx: &mut Context<'_>,
        waiter: &mut Option<Rc<Self>>,
    ) -> Poll<()> {
        if self.pause() != Pause::StreamsAndCalls {
            return Poll::Ready(());
        }
        self.has_held_calls.set(true);
        // An empty budget of its own lets the call wait for the end of the pause as a stream does.
        let waiter = waiter.get_or_insert_with(|| Self::for_stream(self));
        waiter.poll_below(cx, usize::MAX)
    }

    /// Becomes ready when fewer than `max` bytes are counted here and the parent is not paused. Only one task may wait.
    pub(crate) fn poll_below(self: &Rc<Self>, cx: &mut Context<'_>, max: usize) -> Poll<()> {
        if self.bytes.get() >= max {
            self.wake_on_release(cx.waker());
            return Poll::Pending;
        }
        if let Some(parent) = &self.parent
            && parent.is_paused()
        {
            self.wake_on_release(cx.waker());
            if !self.is_queued.get() {
                self.is_queued.set(true);
                parent.add_paused_child(self.clone());
            }
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Adds a child to those that are woken when the pause ends.
    fn add_paused_child(&self, child: Rc<Self>) {
        let mut paused = self.paused_children.borrow_mut();
        if paused.len() == paused.capacity() {
            // Calls may come and go for as long as the pause lasts, so the ended ones are removed before the list grows.
            paused.retain(|child| Rc::strong_count(child) > 1);
            // Room for as many again keeps these passes rare.
            let len = paused.len();
            paused.reserve(len);
        }
        paused.push(child);
    }

    /// Returns true if no bytes are counted here, and each parent is less than halfway to its hard limit.
    pub(crate) fn is_empty_within_limits(&self) -> bool {
        self.bytes.get() == 0 && !self.is_halfway_to_hard_limit()
    }

    /// Returns true if this budget or one of its parents is halfway to its hard limit.
    pub(crate) fn is_halfway_to_hard_limit(&self) -> bool {
        std::iter::successors(Some(self), |budget| budget.parent.as_deref())
            .any(|budget| budget.total_unreserved() >= budget.limits.hard_limit_bytes / 2)
    }

    /// Returns false if the unread and expected responses of this connection fill its soft limit, or those of all connections
    /// take much memory.
    pub(crate) fn has_room(&self) -> bool {
        let taken = self.bytes.get() + self.expected.get();
        taken < self.limits.soft_limit_bytes && !self.is_halfway_to_hard_limit()
    }

    /// Returns the responses that this connection may make without reserved memory.
    pub(crate) fn room(&self) -> Room {
        if self.has_room() {
            Room::Enough
        } else if self.bytes.get() < TINY_RESPONSE_BYTES {
            Room::OneTinyResponse
        } else {
            Room::None
        }
    }

    /// Sets `bytes` aside for a future response, in this connection and its thread, until the result is dropped.
    /// Returns `None` if the connection has no room.
    pub(crate) fn expect_response(self: &Rc<Self>, bytes: usize) -> Option<ExpectedResponse> {
        if !self.has_room() {
            return None;
        }
        self.expected.set(self.expected.get() + bytes);
        Some(ExpectedResponse {
            _of_thread: self.parent.as_ref().map(|thread| thread.hold(bytes)),
            connection: Some(self.clone()),
            bytes,
        })
    }

    /// Registers the task to wake when bytes are released.
    pub(crate) fn wake_on_release(&self, waker: &Waker) {
        let mut slot = self.waker.borrow_mut();
        if !slot.as_ref().is_some_and(|old| old.will_wake(waker)) {
            *slot = Some(waker.clone());
        }
    }

    /// Counts `bytes` until the permit is dropped.
    pub fn hold(self: &Rc<Self>, bytes: usize) -> BudgetPermit {
        self.hold_as(bytes, false)
    }

    /// Counts `bytes`, with or without reserved memory, until the permit is dropped.
    pub(crate) fn hold_as(self: &Rc<Self>, bytes: usize, is_reserved: bool) -> BudgetPermit {
        self.add(bytes, is_reserved);
        BudgetPermit {
            budget: self.clone(),
            bytes,
            is_reserved,
        }
    }

    /// Counts more bytes here and in all parents. `is_reserved` is true for bytes of a large response with reserved
    /// memory, which do not count towards the hard limit.
    fn add(&self, bytes: usize, is_reserved: bool) {
        self.bytes.set(self.bytes.get() + bytes);
        if !is_reserved {
            self.unreserved.set(self.unreserved.get() + bytes);
        }
        self.publish();
        if let Some(parent) = &self.parent {
            parent.of_children.set(parent.of_children.get() + bytes);
            parent.add(bytes, is_reserved);
        }
    }

    /// Stops counting bytes here and in all parents, and wakes the tasks that wait for room. `is_reserved` must be the
    /// same as when they were added.
    fn sub(&self, bytes: usize, is_reserved: bool) {
        let decrease = |cell: &Cell<usize>| {
            let remaining = cell.get().checked_sub(bytes);
            cell.set(remaining.expect("a permit gives back what it took"));
        };
        decrease(&self.bytes);
        if !is_reserved {
            decrease(&self.unreserved);
        }
        self.publish();
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
        if let Some(parent) = &self.parent {
            decrease(&parent.of_children);
            parent.sub(bytes, is_reserved);
        }
        self.wake_paused_children();
    }

    /// Wakes the waiting children if this budget is empty, or is not paused and at most half full. With the full soft limit
    /// as the threshold, all children would be woken again and again in vain.
    fn wake_paused_children(&self) {
        if self.paused_children.borrow().is_empty() {
            return;
        }
        let bytes = self.bytes.get();
        if bytes == 0 || (bytes <= self.limits.soft_limit_bytes / 2 && !self.is_paused()) {
            self.wake_children();
        }
    }

    /// Wakes all paused children, and empties their list.
    fn wake_children(&self) {
        let paused = std::mem::take(&mut *self.paused_children.borrow_mut());
        for child in paused {
            child.is_queued.set(false);
            let waker = child.waker.borrow_mut().take();
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Wakes all tasks that wait for this budget if its pause has ended, or no longer applies to the calls that it held
    /// back. This must be called periodically: a pause also ends when the parent's bytes decrease, and the parent wakes
    /// nobody here.
    pub(crate) fn wake_if_resumed(&self) {
        let has_resumed = match self.pause() {
            Pause::None => true,
            Pause::Streams => self.has_held_calls.get(),
            Pause::StreamsAndCalls => false,
        };
        if has_resumed {
            self.has_held_calls.set(false);
            let waker = self.waker.borrow_mut().take();
            if let Some(waker) = waker {
                waker.wake();
            }
            self.wake_children();
        }
    }
}

/// Largest response that needs no reserved memory while memory is short, in bytes.
pub const TINY_RESPONSE_BYTES: usize = 16 * 1024;

/// Room of a connection for responses without reserved memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// It is within all limits.
    Enough,
    /// Memory is short, but it has less than one such response unread, and so does not wait for others.
    OneTinyResponse,
    /// Memory is short, and it has more unread responses.
    None,
}

/// Room for a response that does not exist yet. It does not pause its connection, since the client has nothing to read.
#[derive(Debug, Default)]
pub struct ExpectedResponse {
    connection: Option<Rc<ByteBudget>>,
    bytes: usize,
    _of_thread: Option<BudgetPermit>,
}

impl Drop for ExpectedResponse {
    fn drop(&mut self) {
        if let Some(connection) = &self.connection {
            connection
                .expected
                .set(connection.expected.get() - self.bytes);
        }
    }
}

/// Counts bytes in a [`ByteBudget`] while it exists.
#[derive(Debug)]
pub struct BudgetPermit {
    budget: Rc<ByteBudget>,
    bytes: usize,
    is_reserved: bool,
}

impl BudgetPermit {
    /// Changes the number of counted bytes.
    pub(crate) fn resize(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.budget.add(bytes - self.bytes, self.is_reserved);
        } else if bytes < self.bytes {
            self.budget.sub(self.bytes - bytes, self.is_reserved);
        }
        self.bytes = bytes;
    }
}

impl Drop for BudgetPermit {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.sub(self.bytes, self.is_reserved);
        }
    }
}

#[cfg(test)]
mod tests;
