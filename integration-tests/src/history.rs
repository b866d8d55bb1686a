//! Model of the writes, to compare with the data of a server.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};

use crate::client::Client;
use crate::failure::{Failure, Outcome};
use crate::requests::{range_between, watch_request, watcher_between};

/// Value, and the lease of its key, or 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredValue {
    pub(crate) value: Bytes,
    pub(crate) lease: i64,
}

/// Changes of a revision by key. `None` means a deletion.
pub(crate) type Changes = BTreeMap<Bytes, Option<StoredValue>>;

/// All keys with their values.
pub(crate) type State = BTreeMap<Bytes, StoredValue>;

/// Applies `changes` to `state`.
pub(crate) fn apply(state: &mut State, changes: &Changes) {
    for (key, held) in changes {
        match held {
            Some(held) => state.insert(key.clone(), held.clone()),
            None => state.remove(key),
        };
    }
}

/// Describes changes briefly.
pub(crate) fn describe(changes: &Changes) -> String {
    let one = |(key, held): (&Bytes, &Option<StoredValue>)| match held {
        Some(held) => format!(
            "{}={} bytes, lease {}",
            String::from_utf8_lossy(key),
            held.value.len(),
            held.lease
        ),
        None => format!("{} deleted", String::from_utf8_lossy(key)),
    };
    changes.iter().map(one).collect::<Vec<_>>().join("; ")
}

/// Revisions in order, as a watch delivers them.
#[derive(Debug, Default)]
pub(crate) struct RevisionLog {
    revisions: Vec<(i64, Changes)>,
}

impl RevisionLog {
    /// Returns the last revision, or 0 if there is none.
    pub(crate) fn last(&self) -> i64 {
        self.revisions.last().map_or(0, |(revision, _)| *revision)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(i64, Changes)> {
        self.revisions.iter()
    }

    /// Adds the events of a watch response.
    ///
    /// # Errors
    /// The events go back, are duplicated or split a revision.
    pub(crate) fn add(&mut self, events: Vec<Event>) -> Outcome {
        let before = self.last();
        for event in events {
            let is_put = event.r#type() == EventType::Put;
            let kv = event.kv.unwrap_or_default();
            let revision = kv.mod_revision;
            if revision <= before || revision < self.last() {
                let text = format!(
                    "the watch shows revision {revision} after {}",
                    self.last().max(before)
                );
                return Err(Failure::new(text));
            }
            if revision > self.last() {
                self.revisions.push((revision, Changes::new()));
            }
            let held = is_put.then(|| stored_value(&kv));
            let changes = &mut self.revisions.last_mut().expect("just pushed").1;
            if changes.insert(kv.key.clone(), held).is_some() {
                let key = String::from_utf8_lossy(&kv.key).into_owned();
                return Err(Failure::new(format!(
                    "the watch shows {key} twice in revision {revision}"
                )));
            }
        }
        Ok(())
    }
}

fn stored_value(kv: &KeyValue) -> StoredValue {
    StoredValue {
        value: kv.value.clone(),
        lease: kv.lease,
    }
}

/// Returns the request to watch all keys from `revision` on.
pub(crate) fn watch_all(revision: i64) -> WatchRequest {
    watch_request(WatchCreateRequest {
        start_revision: revision,
        ..watcher_between("\0", "\0")
    })
}

/// Reads the events after the end of `log` up to revision `to`.
pub(crate) async fn read_log(
    client: &Client,
    log: &mut RevisionLog,
    from: i64,
    to: i64,
) -> Outcome {
    if log.last().max(from - 1) >= to {
        return Ok(());
    }
    let start = from.max(log.last() + 1);
    let (_requests, mut answers) = client.stream("Watch/Watch", watch_all(start)).await?;
    while log.last() < to {
        let answer: WatchResponse = answers
            .message()
            .await?
            .ok_or_else(|| Failure::new("the watch ended"))?;
        if answer.canceled {
            return Err(Failure::new(format!("the watch was cancelled: {answer:?}")));
        }
        log.add(answer.events)?;
    }
    Ok(())
}

/// Returns the current revision and all keys of the server.
pub(crate) async fn read_state(client: &Client) -> Outcome<(i64, State)> {
    let all = range_between("\0", "\0");
    let answer: RangeResponse = client.call("KV/Range", all).await?;
    let revision = answer.header.unwrap_or_default().revision;
    let state = answer
        .kvs
        .iter()
        .map(|kv| (kv.key.clone(), stored_value(kv)))
        .collect();
    Ok((revision, state))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(key: &'static str, revision: i64) -> Event {
        let kv = KeyValue {
            key: key.into(),
            mod_revision: revision,
            ..KeyValue::default()
        };
        Event {
            kv: Some(kv),
            ..Event::default()
        }
    }

    #[test]
    fn revision_log_rejects_split_repeated_and_reordered_events() {
        let mut log = RevisionLog::default();
        log.add(vec![event("a", 2), event("b", 2), event("a", 3)])
            .unwrap();
        assert_eq!((log.last(), log.iter().count()), (3, 2));
        assert!(log.add(vec![event("c", 3)]).is_err(), "a revision is split");
        assert!(log.add(vec![event("a", 2)]).is_err(), "the watch goes back");
        assert!(
            RevisionLog::default()
                .add(vec![event("a", 4), event("a", 4)])
                .is_err(),
            "an event comes twice"
        );
        assert!(
            RevisionLog::default()
                .add(vec![event("a", 5), event("a", 4)])
                .is_err(),
            "events are out of order"
        );
    }
}
