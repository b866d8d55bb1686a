//! Outgoing bytes: messages as lists of chunks that are sent without copying, and budgets that count the bytes until
//! they are sent.
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes, BytesMut};

use crate::memory_budget::{BUDGETED_BYTES_MIN, ConnectionUsage, MemoryBudget, MemoryPermit};
use crate::message::{Message, MessageChunk};
use crate::shared_count::SharedCount;

/// Limits for the bytes that a slow reader leaves unread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BudgetLimits {
    /// Number of bytes from which on senders wait, if they can.
    pub(crate) soft_limit_bytes: usize,
    /// Number of bytes above which the connection is closed, since responses that cannot wait pile up. Bytes with
    /// reserved memory do not count.
    pub(crate) hard_limit_bytes: usize,
}

impl BudgetLimits {
    const NONE: Self = Self {
        soft_limit_bytes: usize::MAX,
        hard_limit_bytes: usize::MAX,
    };
}

/// Number of unsent bytes up to which a connection stays open although its thread exceeds the hard limit.
const FAIR_SHARE_BYTES: usize = 256 * 1024;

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

    /// Creates the budget of a thread. Its limits apply to `sums`, in which the budgets of the other threads count too.
    /// The large responses of its connections reserve their memory in `memory`.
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

    /// Returns true if the bytes without reserved memory have ever exceeded the hard limit, or `FAIR_SHARE_BYTES` while the
    /// parent was above its hard limit.
    pub(crate) fn has_exceeded_hard_limit(&self) -> bool {
        self.is_over_hard_limit.get()
    }

    /// Returns true if senders must wait until the client reads: this budget or its parent has reached its soft limit.
    ///
    /// A reader that has read everything is never paused because of others.
    pub(crate) fn is_paused(&self) -> bool {
        let bytes = self.bytes.get();
        let is_over = |budget: &Self| budget.total_bytes() >= budget.limits.soft_limit_bytes;
        is_over(self) || (bytes > 0 && self.parent.as_deref().is_some_and(is_over))
    }

    /// Returns the senders that must wait on this connection. A pause stops its calls too, unless only its streams have unread
    /// bytes, and these are below three quarters of the hard limit. Streams that are not read stop at half of that limit, so
    /// they alone never stop the calls.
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

    /// Becomes ready when the task of this connection may start calls.
    pub(crate) fn poll_may_start_calls(&self, cx: &Context<'_>) -> Poll<()> {
        if self.pause() != Pause::StreamsAndCalls {
            return Poll::Ready(());
        }
        self.has_held_calls.set(true);
        self.wake_on_release(cx.waker());
        Poll::Pending
    }

    /// Becomes ready when a started call of this connection may go on. `waiter` keeps the call's place among the waiting children.
    pub(crate) fn poll_calls_resumed(
        self: &Rc<Self>,
        cx: &mut Context<'_>,
        waiter: &mut Option<Rc<Self>>,
    ) -> Poll<()> {
        if self.pause() != Pause::StreamsAndCalls {
            return Poll::Ready(());
        }
        self.has_held_calls.set(true);
        let waiter = waiter.get_or_insert_with(|| Self::for_stream(self));
        waiter.poll_below(cx, usize::MAX)
    }

    /// Becomes ready when fewer than `max` bytes are counted here and the parent is not paused. Only one task may wait.
    pub(crate) fn poll_below(self: &Rc<Self>, cx: &mut Context<'_>, max: usize) -> Poll<()> {
        if self.bytes.get() >= max {
            self.wake_on_release(cx.waker());
            return Poll::Pending;
        }
        if let Some(parent) = self.parent.as_deref().filter(|parent| parent.is_paused()) {
            self.wake_on_release(cx.waker());
            if !self.is_queued.replace(true) {
                parent.paused_children.borrow_mut().push(self.clone());
            }
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Returns true if no bytes are counted here, and each parent is less than halfway to its hard limit.
    pub(crate) fn is_empty_within_limits(&self) -> bool {
        let mut parents = std::iter::successors(self.parent.as_deref(), |p| p.parent.as_deref());
        self.bytes.get() == 0
            && parents.all(|parent| parent.total_unreserved() < parent.limits.hard_limit_bytes / 2)
    }

    /// Registers the task to wake when bytes are released.
    pub(crate) fn wake_on_release(&self, waker: &Waker) {
        let mut slot = self.waker.borrow_mut();
        if !slot.as_ref().is_some_and(|w| w.will_wake(waker)) {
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

    /// Counts more bytes here and in all parents, and records if the hard limit is exceeded.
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
        if self.exceeds(self.limits.hard_limit_bytes) {
            self.is_over_hard_limit.set(true);
        }
    }

    /// Returns true if the bytes without reserved memory exceed `hard_limit_bytes`, or exceed `FAIR_SHARE_BYTES` while
    /// the parent is above its own hard limit.
    fn exceeds(&self, hard_limit_bytes: usize) -> bool {
        let is_parent_beyond =
            |parent: &Self| parent.total_unreserved() > parent.limits.hard_limit_bytes;
        self.unreserved.get() > hard_limit_bytes
            || (self.unreserved.get() > FAIR_SHARE_BYTES
                && self.parent.as_deref().is_some_and(is_parent_beyond))
    }

    /// Stops counting bytes here and in all parents, and wakes the tasks that wait for room.
    fn sub(&self, bytes: usize, is_reserved: bool) {
        let decrease = |cell: &Cell<usize>| {
            let now = cell.get().checked_sub(bytes);
            cell.set(now.expect("a permit gives back what it took"));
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

    fn wake_children(&self) {
        let paused = std::mem::take(&mut *self.paused_children.borrow_mut());
        for child in paused {
            child.is_queued.set(false);
            let waker = child.waker.borrow_mut().take();
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Wakes all tasks that wait for this budget, unless it is paused and has no calls to let go. This is needed because a pause can also end
    /// through the parent, which does not wake them.
    pub(crate) fn wake_if_resumed(&self) {
        let has_resumed = match self.pause() {
            Pause::None => true,
            Pause::Streams => self.has_held_calls.get(),
            Pause::StreamsAndCalls => false,
        };
        if has_resumed {
            self.has_held_calls.set(false);
            let waker = self.waker.borrow_mut().take();
            waker.into_iter().for_each(Waker::wake);
            self.wake_children();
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

/// Payload of data frames: the chunks of a message, counted until the connection has written or dropped them.
#[derive(Debug)]
pub struct SendBuf {
    chunks: VecDeque<MessageChunk>,
    /// **Invariant:** the sum of the chunks' lengths; no chunk is empty.
    remaining: usize,
    permit: BudgetPermit,
    _memory_permit: Option<Arc<MemoryPermit>>,
}

impl SendBuf {
    /// Creates the payload for a message, counted in `budget`. Reserves memory for a large one if that is possible.
    pub fn new(message: Message, budget: &Rc<ByteBudget>) -> Self {
        let remaining = message.wire_len();
        let (pieces, room) = message.into_parts();
        let room = room.or_else(|| {
            let is_large = remaining >= BUDGETED_BYTES_MIN;
            is_large
                .then(|| budget.usage.try_reserve(remaining))
                .flatten()
                .map(Arc::new)
        });
        let chunks: VecDeque<MessageChunk> = pieces.into();
        debug_assert_eq!(
            chunks.iter().map(MessageChunk::len).sum::<usize>(),
            remaining,
            "a message knows its length"
        );
        Self {
            chunks,
            remaining,
            permit: budget.hold_as(remaining, room.is_some()),
            _memory_permit: room,
        }
    }
}

impl Buf for SendBuf {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        match self.chunks.front().map(MessageChunk::parts) {
            None => &[],
            Some(([], shared)) => shared,
            Some((own, _)) => own,
        }
    }

    fn chunks_vectored<'a>(&'a self, dst: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for chunk in &self.chunks {
            let (own, shared) = chunk.parts();
            for part in [own, shared] {
                let Some(slot) = dst.get_mut(filled) else {
                    return filled;
                };
                if !part.is_empty() {
                    *slot = IoSlice::new(part);
                    filled += 1;
                }
            }
        }
        filled
    }

    /// Returns the next bytes, without copying them if they are in one chunk.
    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        let shared = self.chunks.front().and_then(|chunk| chunk.slice(len));
        let bytes = shared.unwrap_or_else(|| {
            let mut copied = BytesMut::with_capacity(len);
            let parts = self.chunks.iter().flat_map(|chunk| {
                let (own, shared) = chunk.parts();
                [own, shared]
            });
            for part in parts {
                let rest = len - copied.len();
                copied.extend_from_slice(&part[..part.len().min(rest)]);
            }
            copied.freeze()
        });
        self.advance(len);
        bytes
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining, "cannot advance past the end");
        self.remaining -= count;
        self.permit.budget.count_sent(count);
        if self.permit.is_reserved {
            self.permit.budget.usage.count_sent(count);
        }
        while count > 0 {
            let front = self.chunks.front_mut().expect("pieces hold what remains");
            if count < front.len() {
                front.advance(count);
                return;
            }
            count -= front.len();
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::message::MessageBuilder;

    #[test]
    fn payload_counts_against_budget_until_it_is_dropped() {
        let root = ByteBudget::new(None);
        let budget = ByteBudget::new(Some(root.clone()));
        let mut builder = MessageBuilder::with_capacity(0);
        builder.begin(10_000);
        builder.append_shared(&Bytes::from(vec![1_u8; 10_000]));
        let mut buf = SendBuf::new(builder.finish(), &budget);
        assert_eq!((budget.bytes(), root.bytes()), (10_005, 10_005));
        buf.advance(7_000);
        assert_eq!(buf.remaining(), 3_005);
        assert_eq!((budget.sent(), root.sent()), (7_000, 7_000));
        drop(buf);
        assert_eq!((budget.bytes(), root.bytes()), (0, 0));
    }

    /// Creates the budgets of a thread, one of its connections, and two streams of that connection.
    fn tree() -> (Rc<ByteBudget>, Rc<ByteBudget>, [Rc<ByteBudget>; 2]) {
        let limits = |pause_bytes, cut_bytes| BudgetLimits {
            soft_limit_bytes: pause_bytes,
            hard_limit_bytes: cut_bytes,
        };
        let thread = ByteBudget::with_limits(None, limits(2_000_000, 4_000_000));
        let connection = ByteBudget::with_limits(Some(thread.clone()), limits(1_000, 3_000_000));
        let stream = || ByteBudget::new(Some(connection.clone()));
        let streams = [stream(), stream()];
        (thread, connection, streams)
    }

    fn is_ready(budget: &Rc<ByteBudget>, wakes: &Arc<Wakes>) -> bool {
        let waker = Waker::from(wakes.clone());
        budget
            .poll_below(&mut Context::from_waker(&waker), 500)
            .is_ready()
    }

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl std::task::Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn stream_waits_while_its_connection_is_over_limit() {
        let (_, connection, [one, two]) = tree();
        let wakes = Arc::new(Wakes::default());
        let first = one.hold(400);
        assert!(is_ready(&two, &wakes));
        let second = two.hold(300);
        let third = connection.hold(300);
        assert!(connection.is_paused());
        for _ in 0..3 {
            assert!(!is_ready(&one, &wakes) && !is_ready(&two, &wakes));
        }
        assert_eq!(connection.paused_children.borrow().len(), 2, "once each");
        drop(third);
        assert_eq!(wakes.0.load(Ordering::SeqCst), 0, "the pause is not over");
        drop(first);
        assert_eq!(wakes.0.load(Ordering::SeqCst), 2);
        assert!(is_ready(&one, &wakes) && is_ready(&two, &wakes));
        drop(second);
    }

    #[test]
    fn unread_streams_stop_calls_only_near_the_hard_limit() {
        let (_, connection, [stream, _]) = tree();
        let mut unread = stream.hold(1_500_000);
        assert_eq!(connection.pause(), Pause::Streams);
        let response = connection.hold(1);
        let wakes = Arc::new(Wakes::default());
        let (waker, mut waiter) = (Waker::from(wakes.clone()), None);
        let mut poll =
            || connection.poll_calls_resumed(&mut Context::from_waker(&waker), &mut waiter);
        assert!(poll().is_pending());
        drop(response);
        connection.wake_if_resumed();
        assert!(wakes.0.load(Ordering::SeqCst) == 1 && poll().is_ready());
        unread.resize(2_250_000);
        assert_eq!(connection.pause(), Pause::StreamsAndCalls);
    }

    #[test]
    fn empty_stream_may_pass_unread_ones_until_halfway_to_hard_limit() {
        let (_, connection, [unread, other]) = tree();
        let mut held = unread.hold(1_000_000);
        assert!(connection.is_paused());
        assert!(other.is_empty_within_limits() && !unread.is_empty_within_limits());
        held.resize(1_500_000);
        assert!(!other.is_empty_within_limits());
    }

    #[test]
    fn thread_over_limit_pauses_only_connections_with_unsent_bytes() {
        let (thread, connection, [one, _]) = tree();
        let wakes = Arc::new(Wakes::default());
        let others = thread.hold(2_000_000);
        assert!(is_ready(&one, &wakes) && !connection.is_paused());
        let held = one.hold(1);
        assert!(!is_ready(&one, &wakes) && connection.is_paused());
        drop(held);
        assert_eq!(wakes.0.load(Ordering::SeqCst), 1);
        assert!(is_ready(&one, &wakes));
        drop(others);
    }

    #[test]
    fn unread_responses_push_connection_over_hard_limit() {
        let (thread, connection, [one, two]) = tree();
        let held: Vec<_> = (0..3).map(|_| one.hold(1_000_000)).collect();
        assert!(!connection.has_exceeded_hard_limit());
        let reserved = two.hold_as(50_000_000, true);
        assert!(!connection.has_exceeded_hard_limit() && !thread.has_exceeded_hard_limit());
        let more = two.hold(1);
        assert!(connection.has_exceeded_hard_limit());
        drop((held, reserved, more));

        let (thread, connection, [one, _]) = tree();
        let others = thread.hold(4_000_000);
        let fair = one.hold(FAIR_SHARE_BYTES);
        assert!(
            !connection.has_exceeded_hard_limit(),
            "what is fair may wait"
        );
        let more = one.hold(1);
        assert!(connection.has_exceeded_hard_limit());
        drop((others, fair, more));
    }

    #[test]
    fn payload_bytes_are_equal_in_chunked_and_vectored_reads() {
        let budget = ByteBudget::new(None);
        let value = Bytes::from((0..=255).cycle().take(5_000).collect::<Vec<u8>>());
        let build = || {
            let mut builder = MessageBuilder::with_capacity(4);
            builder.begin(2 * value.len() + 7);
            builder.put_slice(b"ab");
            builder.append_shared(&value);
            builder.append_shared_field(8, &value);
            builder.put_slice(b"yz");
            SendBuf::new(builder.finish(), &budget)
        };
        let mut slow = build();
        let mut bytes = Vec::new();
        while slow.has_remaining() {
            let take = slow.chunk().len().min(7);
            bytes.extend_from_slice(&slow.chunk()[..take]);
            slow.advance(take);
        }
        let mut fast = build();
        let parts = [3, 4, 5_000, 3, 5_000, 2].map(|len| fast.copy_to_bytes(len));
        assert!(bytes == parts.concat() && !fast.has_remaining());
        assert_eq!(parts[2].as_ptr(), value.as_ptr(), "it is not copied");
        let mut slices = [IoSlice::new(&[]); 8];
        let fast = build();
        let filled = fast.chunks_vectored(&mut slices);
        let gathered: Vec<u8> = slices[..filled].iter().flat_map(|s| s.to_vec()).collect();
        assert_eq!(bytes, gathered);
        assert_eq!(bytes.len(), 10_012);
        assert_eq!(bytes[5_007..5_010], [8, 0x88, 0x27]);
    }

    #[test]
    fn waiting_stream_is_woken_after_thread_is_no_longer_paused() {
        let (thread, connection, [stalled, waiting]) = tree();
        let _unread = stalled.hold(100);
        let others = thread.hold(3_000_000);
        let wakes = Arc::<Wakes>::default();
        assert!(!is_ready(&waiting, &wakes));
        connection.wake_if_resumed();
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
        drop(others);
        connection.wake_if_resumed();
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        assert!(is_ready(&waiting, &wakes));
    }
}
