//! Checks how events are grouped into responses.

use std::collections::BTreeMap;

use super::evaluate::has_changes;
use super::linearizability::{Rule, Violation, Violations};
use super::record::{KeyRange, Message, Recording, Watch};

/// Longest time from the begin of a write to its event, for a watcher that keeps up, in microseconds. The load has too few writes in
/// this time to make etcd merge responses.
const FRESH_US: u64 = 50_000;
/// Time in microseconds for which a watcher must have kept up. One that has just caught up may get several revisions at once.
const SETTLED_US: u64 = 1_000_000;

/// Checks the watches on the given members for [`Rule::Header`] and [`Rule::Merged`].
#[must_use]
pub fn check_watch_responses(recording: &Recording, members: &[usize]) -> Vec<Violation> {
    let writes = recording.calls.iter().filter_map(|call| {
        let answer = call.reply.answer()?;
        has_changes(&answer.results).then_some((answer.revision, call.begun_us))
    });
    let begun_us = BTreeMap::from_iter(writes);
    let mut violations = Violations::default();
    let watches = recording.watches.iter();
    for watch in watches.filter(|watch| members.contains(&watch.member)) {
        let who = format!("client {} on member {}", watch.client, watch.member);
        if let Some((header, next)) = header_ahead(watch) {
            let text = format!("{who}: a header has {header} before the event of {next} is sent");
            violations.add(Rule::Header, text);
        }
        // Watchers of all keys also get the bursts of an operator.
        if let Some((first, last)) =
            merged(watch, &begun_us).filter(|_| watch.range != KeyRange::all())
        {
            let text = format!("{who} keeps up, and gets {first} to {last} in one response");
            violations.add(Rule::Merged, text);
        }
    }
    violations.kept
}

/// Returns the revisions of the first and the last event of a response.
fn revisions(message: &Message) -> Option<(i64, i64)> {
    let first = message.events.first()?;
    let last = message.events.last()?;
    Some((first.kv.modified, last.kv.modified))
}

/// Returns the revision of a header, and that of a later event which a resumption after it would miss.
fn header_ahead(watch: &Watch) -> Option<(i64, i64)> {
    let mut header = 0;
    for message in &watch.messages {
        match revisions(message) {
            Some((first, _)) if first <= header => return Some((header, first)),
            Some(_) => header = message.revision,
            None => {}
        }
    }
    None
}

/// Returns the revisions of a response that has several, although the watcher keeps up.
fn merged(watch: &Watch, begun_us: &BTreeMap<i64, u64>) -> Option<(i64, i64)> {
    let mut keeps_up_since_us = None;
    for message in &watch.messages {
        let Some((first, last)) = revisions(message) else {
            continue;
        };
        if begun_us
            .get(&first)
            .is_none_or(|begun| begun + FRESH_US < message.at_us)
        {
            keeps_up_since_us = None;
            continue;
        }
        let since_us = *keeps_up_since_us.get_or_insert(message.at_us);
        if first != last && since_us + SETTLED_US < message.at_us {
            return Some((first, last));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{Answer, Call, Event, Kv, OpResult, Reply, Request};

    /// Checks responses, each with its time in milliseconds, its header and its revisions. Revision N is written at N * 10 ms.
    fn broken_rules(responses: &[(u64, i64, &[i64])]) -> Vec<Rule> {
        let event = |revision: &i64| Event {
            is_put: true,
            kv: Kv {
                key: "k".into(),
                value: "v".into(),
                created: 2,
                modified: *revision,
                version: 1,
                lease: 0,
            },
            previous: None,
        };
        let message = |&(at_ms, revision, events): &(u64, i64, &[i64])| Message {
            at_us: at_ms * 1_000,
            revision,
            events: events.iter().map(event).collect(),
            ..Message::default()
        };
        let call = |revision: i64| Call {
            client: 1,
            member: 0,
            life: None,
            begun_us: revision.cast_unsigned() * 10_000,
            ended_us: u64::MAX,
            request: Request::put(b"k", b"v", 0),
            reply: Reply::Done(Answer {
                revision,
                results: vec![OpResult::Put(None)],
                ..Answer::default()
            }),
        };
        let watch = Watch {
            client: 0,
            member: 0,
            range: KeyRange::single(b"k"),
            from: 0,
            previous: false,
            may_lack_previous: false,
            messages: responses.iter().map(message).collect(),
        };
        let recording = Recording {
            calls: (2..300).map(call).collect(),
            watches: vec![watch],
            ..Recording::default()
        };
        assert_eq!(check_watch_responses(&recording, &[1]), []);
        let violations = check_watch_responses(&recording, &[0]);
        violations.iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn header_may_be_ahead_of_its_events_but_not_of_later_ones() {
        assert_eq!(broken_rules(&[(900, 5, &[2, 3]), (900, 6, &[6])]), []);
        assert_eq!(
            broken_rules(&[(900, 6, &[2, 3]), (900, 6, &[6])]),
            [Rule::Header]
        );
    }

    #[test]
    fn only_a_watcher_that_is_or_was_just_behind_may_get_several_revisions_at_once() {
        let first = (25, 2, &[2][..]);
        assert_eq!(
            broken_rules(&[first, (2_020, 201, &[200, 201])]),
            [Rule::Merged]
        );
        assert_eq!(broken_rules(&[first, (2_100, 201, &[200, 201])]), []);
        assert_eq!(
            broken_rules(&[first, (1_900, 9, &[9]), (2_020, 201, &[200, 201])]),
            []
        );
    }
}
