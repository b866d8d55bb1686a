//! Catch-up of watchers of few keys. They read only their own events, which the key index names.
//!
//! A watcher that the index cannot serve joins the scan of `catch_up.rs`, which also deals with compactions and damage.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{EventRange, History};
use super::hub::WatchHub;
use super::interval_tree::Ranges as _;
use super::range_changes::RangeChanges;
use super::watcher::Watcher;
use crate::Error;
use crate::event_log::approximate_bytes;

/// Most changes in the lists that are kept between steps.
const KEPT_CHANGES_MAX: usize = 128 << 10;
/// Work after which a step begins no further turn, in events.
const STEP_WORK_MAX: usize = 256;
/// Work of a turn without its events.
const TURN_WORK: usize = 4;
/// Bytes of events that count as the work of one more event.
const BYTES_PER_WORK: usize = 1 << 10;

/// Watchers with the same subject read the same events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    group: u32,
    no_put: bool,
}

impl Subject {
    pub(super) fn of(watcher: &Watcher) -> Subject {
        Subject {
            group: watcher.group,
            no_put: watcher.filter.no_put,
        }
    }
}

/// The unsynced watchers that use the key index.
#[derive(Debug, Default)]
pub(super) struct NarrowWatchers {
    /// Subject, next revision and number of each.
    pub(super) unsynced: BTreeSet<(Subject, i64, u32)>,
    /// Place in `unsynced` at which the next turn begins.
    turn: (Subject, i64, u32),
    /// Lists that are not read to their end. The number of a group may have passed to another range.
    lists: BTreeMap<Subject, RangeChanges>,
    kept_changes: usize,
}

impl NarrowWatchers {
    pub(super) fn forget_lists(&mut self) {
        self.lists.clear();
        self.kept_changes = 0;
    }
}

impl<H: History> WatchHub<H> {
    /// Returns true if a watcher that needs revision `next` should try the key index. One that has only fallen behind shares the
    /// event log with the others.
    pub(super) fn may_use_index(&self, watcher: u32, next: i64) -> bool {
        let watcher = &self.watchers[watcher];
        let is_history = next <= watcher.live_revision || next < self.log_first;
        is_history && !watcher.needs_scan && self.source.as_reader().is_some()
    }

    /// Sends the next events to some groups of watchers, which take turns. Returns true if it has passed watchers to the scan, and
    /// more may follow.
    pub(super) fn step_narrow_catch_up(&mut self) -> Result<bool, Error> {
        let (mut work, mut has_passed_on) = (0, false);
        if self
            .narrow
            .unsynced
            .range(self.narrow.turn..)
            .next()
            .is_none()
        {
            self.narrow.turn = Default::default();
        }
        while work < STEP_WORK_MAX
            && let Some(&(subject, from, first)) =
                self.narrow.unsynced.range(self.narrow.turn..).next()
        {
            if self.join_victims(first, from) {
                work += 1;
                continue;
            }
            let events = self.read_own_events(subject, from, &mut work);
            let to = events.as_ref().map_or(from + 1, |events| events.to);
            let watchers = self
                .narrow
                .unsynced
                .range((subject, from, 0)..(subject, to, 0));
            let watchers = watchers.take(self.options.watchers_per_step);
            let watchers = Vec::from_iter(watchers.map(|&(_, next, watcher)| (next, watcher)));
            work += TURN_WORK + watchers.len();
            let Some(events) = events else {
                has_passed_on = true;
                for (next, watcher) in watchers {
                    self.leave_state(watcher);
                    self.watchers[watcher].needs_scan = true;
                    self.enter_state(watcher, next);
                }
                continue;
            };
            for revision in &events.revisions {
                work += revision.events.len() + approximate_bytes(revision) / BYTES_PER_WORK;
            }
            self.send_event_range(&watchers, &events)?;
            self.narrow.turn = (subject, to + 1, 0);
        }
        Ok(has_passed_on && !self.narrow.unsynced.is_empty())
    }

    /// Reads the next events of a group from revision `from` on. Returns `None` if it needs the scan.
    fn read_own_events(
        &mut self,
        subject: Subject,
        from: i64,
        work: &mut usize,
    ) -> Option<EventRange> {
        let (reader, range) = (self.source.as_reader()?, self.groups.range(subject.group));
        let narrow = &mut self.narrow;
        let kept = narrow.lists.remove(&subject);
        narrow.kept_changes -= kept.as_ref().map_or(0, RangeChanges::len);
        let list = kept
            .filter(|list| list.range == *range && list.revisions.contains(&from))
            .or_else(|| {
                RangeChanges::list(
                    reader,
                    range,
                    subject.no_put,
                    from..self.synced_revision + 1,
                    work,
                )
            })?;
        let events = list.read(reader, from, &self.options)?;
        if events.to < list.revisions.end {
            // With so many changes, one scan for all is cheaper than a new list for each turn.
            if narrow.kept_changes + list.len() > KEPT_CHANGES_MAX {
                return None;
            }
            narrow.kept_changes += list.len();
            narrow.lists.insert(subject, list);
        }
        Some(events)
    }
}
