//! The events that a member has seen, and those of a cluster.
use std::collections::BTreeMap;

use crate::acts::{self, Act};
use crate::operator::Event;

/// Most events of each kind, so that a flood of one pushes out no other.
const EVENTS_MAX: usize = 128;
/// Most bytes of a text.
const TEXT_BYTES_MAX: usize = 400;
/// Most bytes of the prefixes of a deletion, and of its command.
const PREFIXES_BYTES_MAX: usize = 1_024;
const COMMAND_BYTES_MAX: usize = 1_024;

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
    /// The cluster has begun with the data of a backup.
    Restore,
    /// Many keys were deleted, or a namespace or a definition of Kubernetes.
    Deletion,
    /// Many workloads of Kubernetes were changed.
    Change,
    /// A shadow has copied its source again, has stopped following it, or was promoted.
    Shadow,
}

impl Kind {
    const ALL: [Self; 10] = [
        Self::Start,
        Self::Stop,
        Self::Election,
        Self::Alarm,
        Self::Member,
        Self::Repair,
        Self::Restore,
        Self::Deletion,
        Self::Change,
        Self::Shadow,
    ];

    /// Returns its name in an event.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Election => "election",
            Self::Alarm => "alarm",
            Self::Member => "member",
            Self::Repair => "repair",
            Self::Restore => "restore",
            Self::Deletion => "deletion",
            Self::Change => "change",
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

/// Returns the event of an act, without its ID and its author. Its text lacks the subject, which [`merge`] adds.
#[must_use]
pub fn of_act(act: &Act, now_ms: u64) -> Event {
    let mut text = format!("{} in {}", act.describe(), act.revisions());
    if act.container.is_none() {
        text += &format!(": {}", act.selection.describe());
    }
    let command = act.undo_command();
    let command = command.filter(|command| command.len() <= COMMAND_BYTES_MAX);
    // The keys of a change have one prefix or namespace, which the text names.
    let (kind, prefixes_bytes) = match act.kind {
        acts::Kind::Deletion => (Kind::Deletion, PREFIXES_BYTES_MAX),
        acts::Kind::Change => (Kind::Change, 0),
    };
    Event {
        deletion: Some(act.extent(prefixes_bytes)),
        command: command.unwrap_or_default(),
        ..kind.event(act.unix_ms.unwrap_or(now_ms), text)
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

    /// Returns the event with an ID.
    pub fn find(&mut self, id: &str) -> Option<&mut Event> {
        self.0.iter_mut().rfind(|event| event.id == id)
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
/// An event that several have seen appears once, with its earliest time and all their names. A deletion appears as far as any member
/// has seen it, with the author that one of them knows.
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
        } else {
            merged[position].extend_to(event);
        }
        merged[position].members.push(name);
    }
    drop_partial_deletions(&mut merged);
    for event in &mut merged {
        event.members.sort();
        if let Some(deletion) = &event.deletion {
            let author = Some(&*deletion.author).filter(|author| !author.is_empty());
            event.text = format!("{} {}", author.unwrap_or("a client"), event.text);
        }
    }
    merged
}

/// Drops each deletion that is the end of an earlier one, as a member sees it that has restarted meanwhile.
fn drop_partial_deletions(events: &mut Vec<Event>) {
    let mut first_by_last = BTreeMap::new();
    for deletion in events.iter().filter_map(|event| event.deletion.as_ref()) {
        let first = first_by_last
            .entry(deletion.last_revision)
            .or_insert(i64::MAX);
        *first = deletion.first_revision.min(*first);
    }
    events.retain(|event| {
        let deletion = event.deletion.as_ref();
        deletion.is_none_or(|own| first_by_last[&own.last_revision] == own.first_revision)
    });
}

impl Event {
    /// Takes over the extent of its deletion from another record of it, if that reaches further, and its author.
    pub fn extend_to(&mut self, other: Self) {
        let (Some(known), Some(mut told)) = (&mut self.deletion, other.deletion) else {
            return;
        };
        if known.author.is_empty() {
            known.author = std::mem::take(&mut told.author);
        }
        if told.last_revision > known.last_revision {
            told.author = std::mem::take(&mut known.author);
            *known = told;
            self.text = other.text;
            self.command = other.command;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::DeletionExtent;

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
    fn deletion_has_the_author_of_one_member_and_the_extent_of_another() {
        let seen = |author: &str, revision| Event {
            id: "deletion 5".to_owned(),
            deletion: Some(DeletionExtent {
                author: author.to_owned(),
                last_revision: revision,
                ..DeletionExtent::default()
            }),
            command: format!("until {revision}"),
            ..Kind::Deletion.event(7, format!("deleted up to {revision}"))
        };
        let views = [seen("", 8), seen("alice", 6), seen("", 9)];
        let all = merge(views.map(|event| (String::new(), vec![event])));
        let found = Vec::from_iter(all.iter().map(|e| (&*e.text, &*e.command)));
        assert_eq!(found, [("alice deleted up to 9", "until 9")]);
    }

    #[test]
    fn end_of_a_deletion_is_no_further_event() {
        let seen = |first_revision: i64| Event {
            id: first_revision.to_string(),
            deletion: Some(DeletionExtent {
                first_revision,
                last_revision: 450,
                ..DeletionExtent::default()
            }),
            ..Event::default()
        };
        let all = merge([(String::new(), vec![seen(300), seen(5)])]);
        assert_eq!(Vec::from_iter(all.iter().map(|event| &*event.id)), ["5"]);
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
