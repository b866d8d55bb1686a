//! Changes of one request while it runs.
use std::collections::BTreeMap;

use quorate_backend::Revision;

use crate::record::Record;
use crate::response_limit::ResponseBudget;
use crate::{EventKind, EventRecord, LeaseChanges};

/// Changes of one request. They share a main revision.
pub(crate) struct WriteSet {
    pub(crate) main: i64,
    pub(crate) next_sub: i64,
    pub(crate) events: Vec<EventRecord>,
    pub(crate) changes: LeaseChanges,
    pub(crate) response_budget: ResponseBudget,
}

impl WriteSet {
    /// Allocates the revision for the next change: the same main revision, with the next sub revision.
    pub(crate) fn next_revision(&mut self) -> Revision {
        let revision = Revision {
            main: self.main,
            sub: self.next_sub,
        };
        self.next_sub += 1;
        revision
    }

    /// Makes room for the deletion of many keys, so that the lists do not grow by doubling.
    pub(crate) fn reserve_deletions(&mut self, count: usize) {
        self.events.reserve(count);
        self.changes.deleted.reserve(count);
    }

    /// Returns the revision that reads of this request see: its own once it has changed something, and until then
    /// `before`, the store's revision before the request.
    pub(crate) fn read_revision(&self, before: i64) -> i64 {
        if self.next_sub > 0 { self.main } else { before }
    }

    /// Keeps only the last lease change of each key, if some keys were put and some deleted. The two lists do not show
    /// which change came last, so no key may be in both.
    pub(crate) fn dedup_lease_changes(&mut self) {
        if self.changes.attached.is_empty() || self.changes.deleted.is_empty() {
            return;
        }
        let last_sub_by_key: BTreeMap<&[u8], i64> = self
            .events
            .iter()
            .map(|event| (&event.key[..], event.revision.sub))
            .collect();
        self.changes.attached.clear();
        self.changes.deleted.clear();
        for event in &self.events {
            if last_sub_by_key.get(&event.key[..]) != Some(&event.revision.sub) {
                continue;
            }
            let key = event.key.clone();
            match event.kind {
                EventKind::Put => {
                    let record = Record::parse(&event.record).expect("the record was encoded here");
                    self.changes.attached.push((key, record.lease));
                }
                EventKind::Delete => self.changes.deleted.push(key),
            }
        }
    }
}
