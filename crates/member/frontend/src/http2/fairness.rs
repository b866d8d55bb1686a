//! Turns of the busy connections: those that send more than their thread can read at once, or many writes during an overload.
//!
//! The runtime polls tasks in the order in which they wake. If all busy connections were always ready, each step of a light
//! client's call would wait for all of them. So only one of them is ready at a time, and the sockets are polled before its turn.
use std::cell::Cell;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::connection_info::InputBacklog;

/// Time without reaching the end of its input after which a connection has a backlog.
const BACKLOG_TIME: Duration = Duration::from_millis(50);

/// Range of the time for which the queue must have been busy for the whole thread to count as having a backlog. It
/// starts early, because such a backlog only slows writes down. It ends, because writes are not the cause if slowing
/// them has not helped.
const THREAD_BACKLOG_TIME: Range<Duration> = Duration::from_millis(20)..Duration::from_secs(1);

/// Queue of the busy connections of a thread. **Limit:** one entry per connection.
#[derive(Clone, Debug)]
pub(crate) struct TurnQueue {
    semaphore: Arc<Semaphore>,
    /// Time since which the queue has not been found empty, and only connections with input left have joined it.
    busy_since: Rc<Cell<Option<Instant>>>,
}

type NextTurn = Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>>>>;

/// Place of one connection in a [`TurnQueue`].
pub(super) struct Turns {
    queue: TurnQueue,
    waiting: Option<NextTurn>,
    /// End of the first of the turns in a row that have left input.
    busy_since: Option<Instant>,
}

/// Amount that a connection may read now.
pub(super) enum Turn {
    /// A little, because other connections wait for their turns.
    Short,
    /// A full share. The next connection gets its turn when this is dropped.
    Full {
        _permit: Option<OwnedSemaphorePermit>,
        backlog: InputBacklog,
    },
}

impl Turn {
    /// Returns the backlog that was found at the start of the turn.
    pub(super) fn backlog(&self) -> InputBacklog {
        match self {
            Self::Short => InputBacklog::None,
            Self::Full { backlog, .. } => *backlog,
        }
    }
}

impl Default for TurnQueue {
    fn default() -> Self {
        Self {
            semaphore: Arc::new(Semaphore::new(1)),
            busy_since: Rc::default(),
        }
    }
}

impl Turns {
    pub(super) fn new(queue: &TurnQueue) -> Self {
        Self {
            queue: queue.clone(),
            waiting: None,
            busy_since: None,
        }
    }

    /// Becomes ready when the connection may read, with the amount that it may read.
    ///
    /// A connection that is not queued may read at once, but only a little if busy connections are taking turns. A
    /// queued connection waits for a full turn. That turn reports a backlog if this connection has been busy for at least
    /// `BACKLOG_TIME`, or the thread's queue for a time within `THREAD_BACKLOG_TIME`.
    pub(super) fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<Turn> {
        let Some(waiting) = &mut self.waiting else {
            // The connection is not queued, so its last turn has reached the end of its input.
            self.busy_since = None;
            if self.queue.semaphore.available_permits() == 0 {
                return Poll::Ready(Turn::Short);
            }
            self.queue.busy_since.set(None);
            return Poll::Ready(Turn::Full {
                _permit: None,
                backlog: InputBacklog::None,
            });
        };
        let _permit = ready!(waiting.as_mut().poll(cx));
        self.waiting = None;
        let now = Instant::now();
        let busy_for = |since: Option<Instant>| since.map_or(Duration::ZERO, |since| now - since);
        let connection_busy_for = busy_for(self.busy_since);
        let thread_busy_for = busy_for(self.queue.busy_since.get());
        let backlog = if connection_busy_for >= BACKLOG_TIME {
            InputBacklog::ThisConnection
        } else if THREAD_BACKLOG_TIME.contains(&thread_busy_for) {
            InputBacklog::AllConnections
        } else {
            InputBacklog::None
        };
        Poll::Ready(Turn::Full { _permit, backlog })
    }

    /// Queues a connection that has input left behind the other busy connections, and releases the `ended` turn. The
    /// task is woken when it may read again.
    pub(super) fn wait_for_next(&mut self, cx: &mut Context<'_>, ended: Turn) {
        drop(ended);
        let since = *self.busy_since.get_or_insert_with(Instant::now);
        if self.queue.busy_since.get().is_none() {
            self.queue.busy_since.set(Some(since));
        }
        // The first poll takes the place in the queue and registers the waker.
        let is_pending = self.join_queue().as_mut().poll(cx).is_pending();
        assert!(is_pending, "the future yields before it ends");
    }

    /// Returns true if the connection waits for its turn.
    pub(super) fn is_queued(&self) -> bool {
        self.waiting.is_some()
    }

    /// Queues a connection whose last turn has reached the end of its input. [`Turns::poll_turn`] must follow.
    pub(super) fn queue_without_backlog(&mut self) {
        self.busy_since = None;
        self.queue.busy_since.set(None);
        self.join_queue();
    }

    /// Stores and returns the future of the next turn. It yields once after it has the permit, so the sockets are polled first.
    fn join_queue(&mut self) -> &mut NextTurn {
        let semaphore = self.queue.semaphore.clone();
        self.waiting.insert(Box::pin(async move {
            // The semaphore is never closed.
            let permit = semaphore.acquire_owned().await.ok();
            tokio::task::yield_now().await;
            permit
        }))
    }

    /// Leaves the queue of busy connections. A connection that reads no more must call this, or it blocks the queue.
    pub(super) fn leave(&mut self) {
        self.waiting = None;
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Polls often enough to pass the yield, and returns the turn if the connection has one.
    fn turn(turns: &mut Turns) -> Option<Turn> {
        let cx = &mut Context::from_waker(Waker::noop());
        (0..2).find_map(|_| match turns.poll_turn(cx) {
            Poll::Ready(turn) => Some(turn),
            Poll::Pending => None,
        })
    }

    #[test]
    fn backlog_lasts_until_a_turn_reaches_the_end_of_the_input() {
        let cx = &mut Context::from_waker(Waker::noop());
        let mut turns = Turns::new(&TurnQueue::default());
        let first = turn(&mut turns).unwrap();
        turns.wait_for_next(cx, first);
        turns.busy_since = Some(Instant::now() - BACKLOG_TIME);
        let last = turn(&mut turns).unwrap();
        assert_eq!(last.backlog(), InputBacklog::ThisConnection);
        drop(last);
        let next = turn(&mut turns).unwrap();
        assert!(next.backlog() == InputBacklog::None && turns.busy_since.is_none());
    }

    #[test]
    fn thread_has_a_backlog_for_a_limited_time() {
        let cx = &mut Context::from_waker(Waker::noop());
        let queue = TurnQueue::default();
        let mut turns = Turns::new(&queue);
        let first = turn(&mut turns).unwrap();
        turns.wait_for_next(cx, first);
        queue.busy_since.set(Some(Instant::now() - BACKLOG_TIME));
        turns.busy_since = None;
        let last = turn(&mut turns).unwrap();
        assert_eq!(last.backlog(), InputBacklog::AllConnections);
        turns.wait_for_next(cx, last);
        queue
            .busy_since
            .set(Some(Instant::now() - THREAD_BACKLOG_TIME.end));
        turns.busy_since = None;
        let last = turn(&mut turns).unwrap();
        assert_eq!(last.backlog(), InputBacklog::None);
        drop(last);
        let _next = turn(&mut turns);
        assert_eq!(queue.busy_since.get(), None);
    }

    #[test]
    fn connection_without_a_backlog_takes_its_turn_and_reports_none() {
        let cx = &mut Context::from_waker(Waker::noop());
        let queue = TurnQueue::default();
        let [mut busy, mut heavy] = [(); 2].map(|()| Turns::new(&queue));
        let used_up = turn(&mut busy).unwrap();
        busy.wait_for_next(cx, used_up);
        let long_ago = Some(Instant::now() - BACKLOG_TIME);
        heavy.busy_since = long_ago;
        queue.busy_since.set(long_ago);
        heavy.queue_without_backlog();
        assert!(turn(&mut heavy).is_none() && heavy.is_queued());
        drop(turn(&mut busy).unwrap());
        assert_eq!(turn(&mut heavy).unwrap().backlog(), InputBacklog::None);
        assert!(!heavy.is_queued());
    }

    #[test]
    fn busy_connections_read_one_after_the_other_and_a_light_one_at_once() {
        let cx = &mut Context::from_waker(Waker::noop());
        let queue = TurnQueue::default();
        let [mut first, mut second, mut third, mut light] = [(); 4].map(|()| Turns::new(&queue));
        assert!(matches!(turn(&mut light), Some(Turn::Full { .. })));
        for busy in [&mut first, &mut second, &mut third] {
            let used_up = turn(busy).unwrap();
            busy.wait_for_next(cx, used_up);
        }
        assert!(matches!(turn(&mut light), Some(Turn::Short)));
        assert!(turn(&mut second).is_none());

        let used_up = turn(&mut first).unwrap();
        first.wait_for_next(cx, used_up);
        assert!(turn(&mut first).is_none() && turn(&mut third).is_none());
        second.leave();
        assert!(matches!(turn(&mut third), Some(Turn::Full { .. })));
        drop(first);
        assert!(matches!(turn(&mut light), Some(Turn::Full { .. })));
    }
}
