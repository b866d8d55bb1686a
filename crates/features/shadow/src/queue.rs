//! Revisions that the watch has brought, and that are not written yet.
use std::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

use crate::WatchMessage;

/// Memory that an event counts beside its bytes. Most of it is needed when the event becomes an operation.
const EVENT_OVERHEAD_BYTES: usize = 96;

/// The events of one revision.
#[derive(Debug, Default)]
pub(crate) struct Revision {
    pub(crate) main: i64,
    /// **Invariant:** each can be decoded.
    pub(crate) events: Vec<Bytes>,
    /// Leases of its puts.
    pub(crate) leases: Vec<i64>,
    pub(crate) bytes: usize,
}

/// Reason why a watch must be closed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Break {
    /// Its next revision fits only once the queue is shorter.
    Full,
    /// Its next revision will never fit.
    TooLarge,
    /// It has not sent the next revision.
    Disorder { expected: i64, found: i64 },
    /// An event cannot be decoded.
    Malformed,
}

/// Whole revisions without a gap.
#[derive(Debug)]
pub(crate) struct Queue {
    whole: VecDeque<Revision>,
    /// The revision after them, as far as it has arrived.
    partial: Revision,
    /// Size of the whole ones.
    bytes: usize,
    bytes_max: usize,
}

impl Queue {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            whole: VecDeque::new(),
            partial: Revision::default(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Drops all, and goes on after a revision.
    pub(crate) fn restart_after(&mut self, revision: i64) {
        *self = Self::new(self.bytes_max);
        self.partial.main = revision.saturating_add(1);
    }

    /// Returns the last revision that has arrived whole.
    pub(crate) fn received(&self) -> i64 {
        self.partial.main - 1
    }

    pub(crate) fn front(&self) -> Option<&Revision> {
        self.whole.front()
    }

    pub(crate) fn pop(&mut self) -> Option<Revision> {
        let revision = self.whole.pop_front()?;
        self.bytes -= revision.bytes;
        Some(revision)
    }

    /// Adds the events of a response, and passes their leases to `on_lease`. After an error the queue must be restarted before
    /// it gets further events.
    pub(crate) fn push(
        &mut self,
        message: WatchMessage,
        mut on_lease: impl FnMut(i64),
    ) -> Result<(), Break> {
        for event in message.events {
            let (_, kv) = decode(&event).ok_or(Break::Malformed)?;
            // A revision is complete when the first event of a later one arrives, or a response ends that is no
            // fragment.
            if kv.mod_revision > self.partial.main {
                self.finish_revision();
            }
            let partial = &mut self.partial;
            if kv.mod_revision != partial.main {
                return Err(Break::Disorder {
                    expected: partial.main,
                    found: kv.mod_revision,
                });
            }
            partial.bytes += event.len() + EVENT_OVERHEAD_BYTES;
            if partial.bytes > self.bytes_max {
                return Err(Break::TooLarge);
            } else if self.bytes + partial.bytes > self.bytes_max {
                return Err(Break::Full);
            }
            if kv.lease != 0 && partial.leases.last() != Some(&kv.lease) {
                partial.leases.push(kv.lease);
                on_lease(kv.lease);
            }
            partial.events.push(event);
        }
        if !message.fragment {
            self.finish_revision();
        }
        Ok(())
    }

    /// Queues the partial revision as a whole one, unless it has no events, and begins the next.
    fn finish_revision(&mut self) {
        if !self.partial.events.is_empty() {
            let next = Revision {
                main: self.partial.main.saturating_add(1),
                ..Revision::default()
            };
            self.bytes += self.partial.bytes;
            self.whole
                .push_back(std::mem::replace(&mut self.partial, next));
        }
    }
}

/// Returns the type and the key of an event, unless it is malformed.
pub(crate) fn decode(event: &Bytes) -> Option<(EventType, KeyValue)> {
    let event = <Event as prost::Message>::decode(event.clone()).ok()?;
    let kind = EventType::try_from(event.r#type).ok()?;
    let kv = event.kv.filter(|kv| !kv.key.is_empty())?;
    Some((kind, kv))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn push(queue: &mut Queue, revisions: &[i64], fragment: bool) -> Result<(), Break> {
        let event = |mod_revision: &i64| {
            let kv = KeyValue {
                key: "k".into(),
                mod_revision: *mod_revision,
                ..KeyValue::default()
            };
            Event {
                kv: Some(kv),
                ..Event::default()
            }
            .encode_to_vec()
            .into()
        };
        let events = revisions.iter().map(event).collect();
        queue.push(
            WatchMessage {
                events,
                fragment,
                ..WatchMessage::default()
            },
            drop,
        )
    }

    fn after_4(events_max: usize) -> Queue {
        let mut queue = Queue::new(events_max * (EVENT_OVERHEAD_BYTES + 7));
        queue.restart_after(4);
        queue
    }

    #[test]
    fn revision_is_whole_only_after_its_last_fragment() {
        let mut queue = after_4(10);
        push(&mut queue, &[5, 6], true).unwrap();
        assert_eq!(queue.received(), 5);
        push(&mut queue, &[6], false).unwrap();
        let lengths = std::iter::from_fn(|| queue.pop()).map(|revision| revision.events.len());
        assert_eq!(Vec::from_iter(lengths), [1, 2]);
    }

    #[test]
    fn watch_breaks_at_a_gap_a_repetition_garbage_and_the_limit() {
        let disorder = |expected, found| Err(Break::Disorder { expected, found });
        assert_eq!(push(&mut after_4(9), &[5, 7], false), disorder(6, 7));
        assert_eq!(push(&mut after_4(9), &[4], false), disorder(5, 4));
        assert_eq!(push(&mut after_4(2), &[5, 6, 6], false), Err(Break::Full));
        assert_eq!(
            push(&mut after_4(2), &[5, 5, 5], false),
            Err(Break::TooLarge)
        );
        let garbage = WatchMessage {
            events: vec!["\x12\x7f".into()],
            ..WatchMessage::default()
        };
        assert_eq!(after_4(9).push(garbage, drop), Err(Break::Malformed));
    }
}
