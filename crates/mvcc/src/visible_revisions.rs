//! The published current and compact revisions, and the pins that delay compaction.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

/// Range of revisions that readers may see: from the compact revision to the current one. Only the writer moves them.
///
/// Readers begin without a pin. They check the compact revision each time they acquire the index lock, and a compaction changes
/// the index only after it has moved that revision. If a compaction overtakes a reader, the reader starts again with a pin. A pin
/// blocks all compactions above the compact revision at the time of the pin.
///
/// **Invariant:** `compact <= current`; neither ever decreases.
#[derive(Debug)]
pub(crate) struct VisibleRevisions {
    current: AtomicI64,
    compact: AtomicI64,
    /// Number of pins by the oldest revision that they protect.
    pins: Mutex<BTreeMap<i64, usize>>,
}

/// Blocks compactions above `compact` as long as it lives.
#[derive(Debug)]
pub(crate) struct RevisionPin<'a> {
    revisions: &'a VisibleRevisions,
    /// Current revision at the time of the pin.
    pub(crate) current: i64,
    /// Compact revision at the time of the pin.
    pub(crate) compact: i64,
}

impl VisibleRevisions {
    pub(crate) fn new(current: i64, compact: i64) -> VisibleRevisions {
        assert!(
            compact <= current,
            "compact revision {compact} lies above {current}"
        );
        VisibleRevisions {
            current: AtomicI64::new(current),
            compact: AtomicI64::new(compact),
            pins: Mutex::default(),
        }
    }

    /// Returns the newest revision that readers may see.
    pub(crate) fn current(&self) -> i64 {
        self.current.load(Ordering::Acquire)
    }

    /// Returns the compact revision; -1 if the store was never compacted.
    pub(crate) fn compact(&self) -> i64 {
        self.compact.load(Ordering::Acquire)
    }

    /// Makes a new current and a new compact revision visible to readers. Neither may decrease.
    pub(crate) fn publish(&self, current: i64, compact: i64) {
        if compact != self.compact() {
            assert!(
                self.compact() <= compact && compact <= current,
                "compact revision goes back or too far"
            );
            // The pins are locked, so that a later pin cannot get the old compact revision.
            let _pins = self.pins.lock();
            self.current.store(current, Ordering::Release);
            self.compact.store(compact, Ordering::Release);
        } else {
            assert!(self.current() <= current, "current revision goes back");
            self.current.store(current, Ordering::Release);
        }
    }

    /// Keeps later compactions from removing any revision that is readable now, until the result is dropped.
    pub(crate) fn pin(&self) -> RevisionPin<'_> {
        let mut pins = self.pins.lock();
        let current = self.current();
        let compact = self.compact();
        *pins.entry(compact).or_default() += 1;
        RevisionPin {
            revisions: self,
            current,
            compact,
        }
    }

    /// Removes one pin of a revision.
    pub(crate) fn release(&self, revision: i64) {
        let mut pins = self.pins.lock();
        let count = pins
            .get_mut(&revision)
            .expect("a pin is counted until it is dropped");
        *count -= 1;
        if *count == 0 {
            pins.remove(&revision);
        }
    }

    /// Returns true if a reader has pinned a revision below this one, so that a compaction at this revision must wait.
    pub(crate) fn is_pinned_below(&self, revision: i64) -> bool {
        self.pins
            .lock()
            .keys()
            .next()
            .is_some_and(|oldest| *oldest < revision)
    }
}

impl RevisionPin<'_> {
    /// Adds a pin at `revision` that outlives this one: it blocks compactions above `revision` until
    /// [`VisibleRevisions::release`] is called with it. The revision must not be below `self.compact`.
    pub(crate) fn keep(&self, revision: i64) {
        assert!(revision >= self.compact, "the revision is not protected");
        *self.revisions.pins.lock().entry(revision).or_default() += 1;
    }
}

impl Drop for RevisionPin<'_> {
    fn drop(&mut self) {
        self.revisions.release(self.compact);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pin_blocks_compactions_above_its_compact_revision() {
        let revisions = VisibleRevisions::new(9, 3);
        let first = revisions.pin();
        let second = revisions.pin();
        assert_eq!((first.current, first.compact), (9, 3));
        revisions.publish(10, 5);
        assert!(revisions.is_pinned_below(5));
        drop(first);
        assert!(revisions.is_pinned_below(5));
        let third = revisions.pin();
        drop(second);
        assert!(!revisions.is_pinned_below(5));
        assert!(revisions.is_pinned_below(6));
        drop(third);
        assert!(!revisions.is_pinned_below(6));
    }
}
