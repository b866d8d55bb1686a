//! The events that a member has seen, and those of a cluster.
use std::collections::BTreeMap;

use crate::operator::Event;

/// Most events of each kind, so that a flood of one pushes out no other.
const EVENTS_MAX: usize = 128;
/// Most bytes of a text.
const TEXT_BYTES_MAX: usize = 400;

/// Kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The member has started.
    Start,
    /// It has stopped or failed.
    Stop,
    /// There is a new leader, or none.
    Election,
    /// An alarm was raised or has ended.
    Alarm,
    /// The list of the members has changed.
    Member,
    /// The member has replaced its data.
    Repair,
    /// A client has deleted many keys.
    Deletion,
    /// A shadow has copied its source again, has stopped following it, or was promoted.
    Shadow,
}

impl Kind {
    const ALL: [Self; 8] = [
        Self::Start,
        Self::Stop,
        Self::Election,
        Self::Alarm,
        Self::Member,
        Self::Repair,
        Self::Deletion,
        Self::Shadow,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Election => "election",
            Self::Alarm => "alarm",
            Self::Member => "member",
            Self::Repair => "repair",
            Self::Deletion => "deletion",
            Self::Shadow => "shadow",
        }
    }

    /// Creates an event of this kind. `text` must be [escaped](crate::text::escape).
    #[must_use]
    pub fn event(self, unix_ms: u64, mut text: String) -> Event {
        if text.len() > TEXT_BYTES_MAX {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            text.push('…');
        }
        Event {
            unix_ms,
            kind: self.name().to_owned(),
            text,
            ..Event::default()
        }
    }
}

/// Events of one member, in the order in which it has seen them.
#[derive(Debug, Default)]
pub struct EventLog(Vec<Event>);

impl EventLog {
    /// Continues stored events.
    #[must_use]
    pub fn new(stored: Vec<Event>) -> Self {
        let mut log = Self::default();
        let is_known = |event: &Event| Kind::ALL.iter().any(|kind| kind.name() == event.kind);
        for event in stored.into_iter().filter(is_known) {
            log.add(event);
        }
        log
    }

    /// Adds an event unless there is one with its ID, and returns true if it did. If its kind is at the limit, the
    /// oldest event of that kind is removed.
    pub fn add(&mut self, event: Event) -> bool {
        if !event.id.is_empty() && self.0.iter().any(|known| known.id == event.id) {
            return false;
        }
        let is_same_kind = |known: &Event| known.kind == event.kind;
        let count = self.0.iter().filter(|known| is_same_kind(known)).count();
        if count >= EVENTS_MAX
            && let Some(oldest) = self.0.iter().position(is_same_kind)
        {
            self.0.remove(oldest);
        }
        self.0.push(event);
        true
    }

    /// Returns all events.
    #[must_use]
    pub fn all(&self) -> &[Event] {
        &self.0
    }

    /// Returns true if the last start has no stop.
    #[must_use]
    pub fn has_open_run(&self) -> bool {
        let ends = [Kind::Start, Kind::Stop].map(Kind::name);
        let last = self.0.iter().rfind(|event| ends.contains(&&*event.kind));
        last.is_some_and(|event| event.kind == Kind::Start.name())
    }
}

/// Merges the events of all members into one list, the oldest first. `members` has each member's name with its events.
/// An event that several have seen appears once, with its earliest time and all their names.
#[must_use]
pub fn merge(members: impl IntoIterator<Item = (String, Vec<Event>)>) -> Vec<Event> {
    let named = members
        .into_iter()
        .flat_map(|(name, events)| events.into_iter().map(move |event| (name.clone(), event)));
    let mut named = Vec::from_iter(named);
    named.sort_by_key(|(_, event)| event.unix_ms);
    let mut merged = Vec::<Event>::new();
    let mut position_by_id = BTreeMap::new();
    for (name, event) in named {
        let next_position = merged.len();
        // An event without an ID is never the same as another one.
        let position = if event.id.is_empty() {
            next_position
        } else {
            *position_by_id
                .entry(event.id.clone())
                .or_insert(next_position)
        };
        if position == next_position {
            merged.push(event);
        }
        merged[position].members.push(name);
    }
    for event in &mut merged {
        event.members.sort();
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_one_kind_pushes_out_no_other() {
        let mut log = EventLog::default();
        log.add(Kind::Start.event(0, "é".repeat(999)));
        for unix_ms in 1..1_000 {
            log.add(Kind::Deletion.event(unix_ms, String::new()));
        }
        let all = log.all();
        assert_eq!((all.len(), all[1].unix_ms), (129, 872));
        assert!(log.has_open_run() && all[0].text.len() == 403);
    }

    #[test]
    fn shared_event_appears_once_with_its_first_time() {
        let elected = |unix_ms| Event {
            id: "term 2".to_owned(),
            ..Kind::Election.event(unix_ms, String::new())
        };
        let started = Kind::Start.event(5, String::new());
        let all = merge([
            ("late".to_owned(), vec![started.clone(), elected(90)]),
            ("prompt".to_owned(), vec![started, elected(10)]),
        ]);
        let found = Vec::from_iter(all.iter().map(|e| (e.unix_ms, e.members.join(" "))));
        let expected = [(5, "late"), (5, "prompt"), (10, "late prompt")];
        assert_eq!(found, expected.map(|(ms, names)| (ms, names.to_owned())));
    }
}
