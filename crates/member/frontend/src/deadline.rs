//! Deadlines of calls. The thread's tick checks all of them, so that calls need no timers.
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Waker;

/// Deadlines of the calls of one thread.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    slots: RefCell<Vec<Slot>>,
    free: RefCell<Vec<usize>>,
    /// **Invariant:** not later than the earliest deadline.
    next_ms: Cell<u64>,
}

#[derive(Debug)]
struct Slot {
    /// `u64::MAX` if the slot is free or its deadline has passed.
    at_ms: u64,
    waker: Option<Waker>,
}

impl Deadlines {
    /// Adds a deadline, in a free slot if there is one. Dropping the result removes it.
    pub(crate) fn add(self: &Rc<Self>, at_ms: u64) -> Deadline {
        let mut slots = self.slots.borrow_mut();
        let slot = Slot { at_ms, waker: None };
        let key = match self.free.borrow_mut().pop() {
            Some(key) => {
                slots[key] = slot;
                key
            }
            None => {
                slots.push(slot);
                slots.len() - 1
            }
        };
        // Before the first deadline, `next_ms` still has its default of 0.
        if slots.len() == 1 || at_ms < self.next_ms.get() {
            self.next_ms.set(at_ms);
        }
        Deadline {
            deadlines: self.clone(),
            key,
            at_ms,
        }
    }

    /// Returns a time that is not later than the earliest deadline.
    pub(crate) fn next_ms(&self) -> u64 {
        self.next_ms.get()
    }

    /// Wakes the calls whose deadline has passed.
    pub(crate) fn sweep(&self, now_ms: u64) {
        if now_ms < self.next_ms.get() {
            return;
        }
        let mut due = Vec::new();
        let mut next_ms = u64::MAX;
        for slot in self.slots.borrow_mut().iter_mut() {
            if slot.at_ms <= now_ms {
                slot.at_ms = u64::MAX;
                due.extend(slot.waker.take());
            } else {
                next_ms = next_ms.min(slot.at_ms);
            }
        }
        self.next_ms.set(next_ms);
        due.into_iter().for_each(Waker::wake);
    }
}

/// Deadline of one call, removed when dropped.
#[derive(Debug)]
pub(crate) struct Deadline {
    deadlines: Rc<Deadlines>,
    key: usize,
    at_ms: u64,
}

impl Deadline {
    /// Returns true if the deadline has passed. Otherwise registers the task to wake when it does.
    pub(crate) fn check_expired(&self, now_ms: u64, waker: &Waker) -> bool {
        if now_ms >= self.at_ms {
            return true;
        }
        let slot = &mut self.deadlines.slots.borrow_mut()[self.key];
        let is_registered = slot.waker.as_ref().is_some_and(|old| old.will_wake(waker));
        if !is_registered {
            slot.waker = Some(waker.clone());
        }
        false
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        self.deadlines.slots.borrow_mut()[self.key] = Slot {
            at_ms: u64::MAX,
            waker: None,
        };
        self.deadlines.free.borrow_mut().push(self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn due_deadlines_wake_once_and_free_slots_are_reused() {
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let waker = Waker::from(count.clone());
        let deadlines = Rc::new(Deadlines::default());
        let late = deadlines.add(500);
        let soon = deadlines.add(100);
        let gone = deadlines.add(50);
        for deadline in [&late, &soon, &gone] {
            assert!(!deadline.check_expired(0, &waker));
        }
        drop(gone);
        deadlines.sweep(99);
        assert_eq!(count.0.load(Ordering::Relaxed), 0);
        deadlines.sweep(100);
        deadlines.sweep(101);
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert!(soon.check_expired(100, &waker));
        let again = deadlines.add(10);
        assert_eq!(again.key, 2);
        deadlines.sweep(1_000);
        assert_eq!(
            count.0.load(Ordering::Relaxed),
            2,
            "the late one; the newest has no waker yet"
        );
        assert!(late.check_expired(1_000, &waker));
    }
}
