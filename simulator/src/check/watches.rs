//! Checks watchers. Events must be ordered, unique and complete, whole revisions must stay together, and progress notifications
//! and the headers of events must be true. All this also holds after a watcher resumes on another member.
//!
//! A compaction at a revision removes all but the last change of each key within that revision. The member may still deliver the
//! removed events or not, and they may look like events that must be delivered. So the checker follows all possible positions
//! within the revision.
use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;
use quorate_mvcc::{WatchCreate, WatchResponse};
use quorate_proto::mvccpb::{Event, KeyValue};

use super::Violation;
use crate::model::{Change, KeyRange, Model};

/// `Event.EventType.DELETE`.
const DELETE: i32 = 1;

/// A watcher as its client sees it, across all members that served it.
#[derive(Clone, Debug)]
pub struct ClientWatcher {
    request: WatchCreate,
    span: KeyRange,
    /// First revision that was not delivered completely.
    ///
    /// **Invariant:** all requested events below it were delivered, each exactly once.
    next_revision: i64,
    /// Possible numbers of changes of `next_revision` that were delivered. Empty before the first event of that revision.
    possible_positions: BTreeSet<usize>,
    /// True if the current stream has confirmed the creation of the watcher.
    is_created: bool,
    is_fragmented: bool,
    /// True if the member that serves it may have a damaged value.
    may_meet_damage: bool,
}

/// Kind of a watch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchResponseKind {
    /// The watcher was created.
    Created,
    /// This many events.
    Events(usize),
    /// Progress notification: no new events up to a revision.
    Progress,
    /// The watcher was canceled.
    Canceled,
    /// The watcher was canceled because revisions that it needs were compacted.
    Compacted,
}

impl ClientWatcher {
    /// Creates the checker of a new watcher.
    pub fn new(request: WatchCreate) -> Self {
        let key = if request.key.is_empty() {
            Bytes::from_static(&[0])
        } else {
            request.key.clone()
        };
        Self {
            span: KeyRange::new(&key, &request.range_end),
            next_revision: request.start_revision,
            request,
            possible_positions: BTreeSet::new(),
            is_created: false,
            is_fragmented: false,
            may_meet_damage: false,
        }
    }

    /// Returns the first revision that was not delivered completely, or 0 before the watcher was first created.
    pub fn next_revision(&self) -> i64 {
        self.next_revision
    }

    /// Returns true if the current stream has confirmed the creation of the watcher.
    pub fn is_created(&self) -> bool {
        self.is_created
    }

    /// Sets whether the member that serves the watcher may have a damaged value. It may then leave out a previous value, or
    /// cancel the watcher as compacted.
    pub fn set_may_meet_damage(&mut self, may_meet_damage: bool) {
        self.may_meet_damage = may_meet_damage;
    }

    /// Returns the create request that resumes the watcher on another stream.
    pub fn resume(&mut self) -> WatchCreate {
        self.is_created = false;
        self.is_fragmented = false;
        // If only a part of a revision was delivered, the whole revision is requested again.
        self.possible_positions.clear();
        self.request.start_revision = self.next_revision;
        self.request.clone()
    }

    /// Checks a watch response against the model, advances the watcher past its events, and returns the kind of the
    /// response.
    ///
    /// # Errors
    /// The response breaks a guarantee of the watch API.
    pub fn handle_response(
        &mut self,
        model: &Model,
        response: &WatchResponse,
    ) -> Result<WatchResponseKind, Violation> {
        self.check_response(model, response).map_err(|why| {
            let text = format!(
                "{} {why}; it is at {}+{:?}: {response:?}",
                self.describe(),
                self.next_revision,
                self.possible_positions
            );
            Violation::new("watch promises", text)
        })
    }

    fn describe(&self) -> String {
        format!(
            "the watcher of {}..{}",
            self.request.key.escape_ascii(),
            self.request.range_end.escape_ascii()
        )
    }

    fn check_response(
        &mut self,
        model: &Model,
        response: &WatchResponse,
    ) -> Result<WatchResponseKind, String> {
        let newest = model.keys().revision();
        if response.revision > newest {
            return Err(format!(
                "is told revision {}, ahead of {newest}",
                response.revision
            ));
        }
        if response.created {
            return self.handle_created(response);
        }
        if response.canceled && response.compact_revision == 0 {
            return Ok(WatchResponseKind::Canceled);
        }
        if !self.is_created {
            return Err("hears before it was created".to_owned());
        }
        if response.canceled {
            return self.handle_compacted(model, response);
        }
        if response.events.is_empty() {
            return self.handle_progress(model, response.revision);
        }
        self.handle_events(model, response)
    }

    fn handle_created(&mut self, response: &WatchResponse) -> Result<WatchResponseKind, String> {
        if self.is_created {
            return Err("is created twice".to_owned());
        }
        if response.canceled {
            return Ok(WatchResponseKind::Canceled);
        }
        self.is_created = true;
        if self.next_revision == 0 {
            self.next_revision = response.revision + 1;
        }
        Ok(WatchResponseKind::Created)
    }

    fn handle_compacted(
        &self,
        model: &Model,
        response: &WatchResponse,
    ) -> Result<WatchResponseKind, String> {
        let at = response.compact_revision;
        if !model.was_compacted_at(at) && !self.may_meet_damage {
            return Err(format!("is told of a compaction at {at} that never was"));
        }
        if self.next_revision >= at {
            return Err("is ended, although nothing it needs is compacted".to_owned());
        }
        if response.revision != 0 || !response.cancel_reason.is_empty() {
            return Err("is ended with more than a compact revision".to_owned());
        }
        Ok(WatchResponseKind::Compacted)
    }

    /// Checks a notification that all events up to a revision were delivered.
    ///
    /// # Errors
    /// An event is missing.
    pub fn handle_progress(
        &mut self,
        model: &Model,
        revision: i64,
    ) -> Result<WatchResponseKind, String> {
        if self.is_fragmented {
            return Err("hears of progress between fragments".to_owned());
        }
        if let Some(missing) = self.next_expected(model).filter(|due| *due <= revision) {
            return Err(format!(
                "is told of progress to {revision} without what {missing} brought"
            ));
        }
        if revision + 1 < self.request.start_revision {
            return Err(format!(
                "is told of progress to {revision}, before its start"
            ));
        }
        self.next_revision = self.next_revision.max(revision + 1);
        Ok(WatchResponseKind::Progress)
    }

    fn handle_events(
        &mut self,
        model: &Model,
        response: &WatchResponse,
    ) -> Result<WatchResponseKind, String> {
        let compact = model.compact_at(model.index());
        for event in response.events.iter() {
            let event = Event::decode(event).map_err(|e| e.to_string())?;
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            if revision > response.revision {
                return Err(format!("is told of {revision} under {}", response.revision));
            }
            if self.possible_positions.is_empty() || revision != self.next_revision {
                self.end_revision(model)?;
                self.begin_revision(model, revision)?;
            }
            self.handle_event(model, compact, &event)?;
        }
        self.is_fragmented = response.fragment;
        if response.fragment && !self.request.fragment {
            return Err("gets fragments it did not ask for".to_owned());
        }
        if !response.fragment {
            self.end_revision(model)?;
            // Some clients resume after the revision of the header.
            if let Some(due) = self
                .next_expected(model)
                .filter(|due| *due <= response.revision)
            {
                return Err(format!(
                    "is told revision {} when {due} is due",
                    response.revision
                ));
            }
        }
        Ok(WatchResponseKind::Events(response.events.len()))
    }

    /// Sets `next_revision` to the revision of a received event. Fails if that skips an expected event or goes back.
    fn begin_revision(&mut self, model: &Model, revision: i64) -> Result<(), String> {
        let is_early = |due: &i64| *due < revision;
        if let Some(due) = self.next_expected(model).filter(is_early) {
            return Err(format!("is told of {revision} when {due} is due"));
        }
        if revision < self.next_revision {
            return Err(format!("is told of {revision} again"));
        }
        self.next_revision = revision;
        self.possible_positions.insert(0);
        Ok(())
    }

    /// Checks one event of `next_revision`.
    fn handle_event(&mut self, model: &Model, compact: i64, event: &Event) -> Result<(), String> {
        let changes = self.changes(model);
        let mut parts = BTreeSet::new();
        let mut why = None;
        for part in &self.possible_positions {
            for (at, change) in changes.iter().enumerate().skip(*part) {
                match self.check_event(model, compact, change, event) {
                    Ok(()) => _ = parts.insert(at + 1),
                    Err(other) => _ = why.get_or_insert(other),
                }
                if !is_superseded(model, change) {
                    break;
                }
            }
        }
        if parts.is_empty() {
            let nothing = || format!("is told {event:?}, which nothing brought for it");
            return Err(why.unwrap_or_else(nothing));
        }
        self.possible_positions = parts;
        Ok(())
    }

    /// If events of `next_revision` were delivered, checks that none is missing and advances to the following revision.
    fn end_revision(&mut self, model: &Model) -> Result<(), String> {
        let changes = self.changes(model);
        let is_whole = |part: &usize| changes[*part..].iter().all(|c| is_superseded(model, c));
        if !self.possible_positions.is_empty() {
            if !self.possible_positions.iter().any(is_whole) {
                return Err(format!("gets only a part of {}", self.next_revision));
            }
            self.next_revision += 1;
            self.possible_positions.clear();
        }
        Ok(())
    }

    /// Returns the changes of `next_revision` that the watcher must receive.
    fn changes<'a>(&self, model: &'a Model) -> Vec<&'a Change> {
        let changes = model.changes_of(self.next_revision).iter();
        changes.filter(|c| self.matches(c)).collect()
    }

    fn matches(&self, change: &Change) -> bool {
        let left_out = match change.pair {
            Some(_) => self.request.no_put,
            None => self.request.no_delete,
        };
        self.span.contains(&change.key) && !left_out
    }

    /// Returns the next revision with an event that must be delivered.
    fn next_expected(&self, model: &Model) -> Option<i64> {
        let wanted = |change: &Change| self.matches(change) && !is_superseded(model, change);
        model.keys().next_change(self.next_revision, wanted)
    }

    /// Returns true if all events so far were delivered.
    pub fn is_complete(&self, model: &Model) -> bool {
        self.is_complete_at(model, i64::MAX)
    }

    /// Returns true if all events up to a revision were delivered.
    pub fn is_complete_at(&self, model: &Model, revision: i64) -> bool {
        self.is_created && self.next_expected(model).is_none_or(|due| due > revision)
    }

    /// Checks that `event` reports `change`, with the right previous value. That value may be missing if it is below
    /// the compact revision `compact`.
    fn check_event(
        &self,
        model: &Model,
        compact: i64,
        change: &Change,
        event: &Event,
    ) -> Result<(), String> {
        let is_delete = change.pair.is_none();
        let expected = change.pair.clone().unwrap_or_else(|| KeyValue {
            key: change.key.clone(),
            mod_revision: change.revision,
            ..KeyValue::default()
        });
        if (event.r#type == DELETE) != is_delete || event.kv.as_ref() != Some(&expected) {
            return Err(format!("is told {event:?} where {expected:?} is due"));
        }
        let is_creation = !is_delete && expected.create_revision == expected.mod_revision;
        let before = change.revision - 1;
        let prev = (self.request.prev_kv && !is_creation)
            .then(|| model.keys().at(&change.key, before))
            .flatten();
        let may_miss = before < compact || self.may_meet_damage;
        if event.prev_kv.as_ref() == prev || (event.prev_kv.is_none() && may_miss) {
            return Ok(());
        }
        Err(format!(
            "is told of {:?} before revision {}, where {prev:?} was",
            event.prev_kv, change.revision
        ))
    }
}

/// Returns true if a compaction at the revision of a change has removed the change, because the same revision changed the key
/// again.
fn is_superseded(model: &Model, change: &Change) -> bool {
    let changes = model.changes_of(change.revision);
    let is_later = |c: &Change| c.key == change.key && c.sub > change.sub;
    changes.iter().any(is_later) && model.was_compacted_at(change.revision)
}

#[cfg(test)]
mod tests;
