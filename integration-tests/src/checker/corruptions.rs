//! Corruptions of valid recordings. The checker must detect each of them.

use bytes::Bytes;

use super::evaluate::has_changes;
use super::record::{Message, OpResult, ReadMode, Recording, Reply, Request, Watch};

/// Kind of a corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Corruption {
    /// An acknowledged write never took effect.
    LostWrite,
    /// A linearizable read returns an older state, with the revision of that state.
    StaleRead,
    /// A serializable read returns a value that never existed.
    InventedRead,
    /// Two acknowledged writes have their revisions swapped.
    SwappedWrites,
    /// Two acknowledged writes have the same revision.
    SameRevision,
    /// A failed comparison is reported as successful.
    FalseSuccess,
    /// A watch misses an event.
    WatchGap,
    /// A watch delivers a revision twice.
    WatchTwice,
    /// A watch delivers two revisions in the wrong order.
    WatchOrder,
    /// A lease expired earlier than its TTL allows.
    EarlyEnd,
    /// The hash of one member differs.
    OtherHash,
}

impl Corruption {
    /// All corruptions.
    pub const ALL: [Corruption; 11] = [
        Corruption::LostWrite,
        Corruption::StaleRead,
        Corruption::InventedRead,
        Corruption::SwappedWrites,
        Corruption::SameRevision,
        Corruption::FalseSuccess,
        Corruption::WatchGap,
        Corruption::WatchTwice,
        Corruption::WatchOrder,
        Corruption::EarlyEnd,
        Corruption::OtherHash,
    ];

    /// Corrupts a recording. Returns `false` if the recording has nothing suitable.
    #[must_use]
    pub fn apply(self, recording: &mut Recording) -> bool {
        let applied = match self {
            Corruption::LostWrite => lose_write(recording),
            Corruption::StaleRead => make_read_stale(recording),
            Corruption::InventedRead => invent_value(recording),
            Corruption::SwappedWrites => swap_writes(recording),
            Corruption::SameRevision => repeat_revision(recording),
            Corruption::FalseSuccess => mark_failed_txn_successful(recording),
            Corruption::WatchGap => corrupt_watch(recording, |messages| {
                let wide = messages.iter_mut().filter(|m| !m.events.is_empty());
                wide.rev().nth(1).map(|message| message.events.clear())
            }),
            Corruption::WatchTwice => corrupt_watch(recording, |messages| {
                let again = messages
                    .iter()
                    .rev()
                    .find(|m| !m.events.is_empty())?
                    .clone();
                messages.push(again);
                Some(())
            }),
            Corruption::WatchOrder => corrupt_watch(recording, |messages| {
                let full = |message: &&mut Message| !message.events.is_empty();
                let mut last = messages.iter_mut().rev().filter(full);
                let one = last.next()?;
                let other = last.next()?;
                std::mem::swap(&mut one.events, &mut other.events);
                Some(())
            }),
            Corruption::EarlyEnd => extend_granted_ttl(recording),
            Corruption::OtherHash => change_hash(recording),
        };
        applied.is_some()
    }
}

/// Returns the numbers of the acknowledged writes, ordered by revision.
fn acknowledged_writes(recording: &Recording) -> Vec<usize> {
    let mut found: Vec<(i64, usize)> = Vec::new();
    for (number, call) in recording.calls.iter().enumerate() {
        if let (Request::Keys(_), Some(answer)) = (&call.request, call.reply.answer())
            && has_changes(&answer.results)
        {
            found.push((answer.revision, number));
        }
    }
    found.sort_unstable();
    found.into_iter().map(|(_, number)| number).collect()
}

fn lose_write(recording: &mut Recording) -> Option<()> {
    let middle = acknowledged_writes(recording);
    let mut lost = recording.calls[*middle.get(middle.len() / 2)?].clone();
    lost.request = Request::put(b"lost", b"a value that no member ever saw", 0);
    if let Reply::Done(answer) = &mut lost.reply {
        answer.results = vec![OpResult::Put(None)];
        answer.succeeded = true;
        // This revision is after the end of the history.
        answer.revision += 1_000_000_000;
    }
    recording.calls.push(lost);
    Some(())
}

fn make_read_stale(recording: &mut Recording) -> Option<()> {
    let answer_of =
        |recording: &Recording, number: usize| recording.calls[number].reply.answer().cloned();
    let reads: Vec<usize> = (0..recording.calls.len())
        .filter(|number| {
            let call = &recording.calls[*number];
            let is_range = matches!(&call.request, Request::Keys(txn) if txn.reading == ReadMode::Linearizable && txn.at == 0);
            let is_read = call.reply.answer().is_some_and(|a| matches!(a.results[..], [OpResult::Range(_)]));
            is_range && is_read
        })
        .collect();
    for later in &reads {
        for earlier in &reads {
            let old = &recording.calls[*earlier];
            let new = &recording.calls[*later];
            let from = answer_of(recording, *earlier)?;
            let to = answer_of(recording, *later)?;
            if old.request == new.request
                && old.ended_us < new.begun_us
                && from.revision < to.revision
            {
                recording.calls[*later].reply = Reply::Done(from);
                return Some(());
            }
        }
    }
    None
}

fn invent_value(recording: &mut Recording) -> Option<()> {
    let is_local = |request: &Request| matches!(request, Request::Keys(txn) if txn.reading == ReadMode::Serializable);
    let calls = recording.calls.iter_mut();
    for call in calls.filter(|call| is_local(&call.request)) {
        if let Reply::Done(answer) = &mut call.reply
            && let Some(OpResult::Range(kvs)) = answer.results.first_mut()
            && let Some(kv) = kvs.first_mut()
        {
            kv.value = Bytes::from_static(b"nobody wrote this");
            return Some(());
        }
    }
    None
}

fn swap_writes(recording: &mut Recording) -> Option<()> {
    let writes = acknowledged_writes(recording);
    let one = *writes.first()?;
    let other = *writes.last()?;
    let revision = |number: usize| recording.calls[number].reply.answer().map(|a| a.revision);
    let first = revision(one)?;
    let last = revision(other)?;
    for (number, revision) in [(one, last), (other, first)] {
        if let Reply::Done(answer) = &mut recording.calls[number].reply {
            answer.revision = revision;
        }
    }
    (first != last).then_some(())
}

fn repeat_revision(recording: &mut Recording) -> Option<()> {
    let writes = acknowledged_writes(recording);
    let one = *writes.first()?;
    let other = *writes.last()?;
    let revision = recording.calls[one].reply.answer()?.revision;
    if let Reply::Done(answer) = &mut recording.calls[other].reply {
        answer.revision = revision;
    }
    (one != other).then_some(())
}

fn mark_failed_txn_successful(recording: &mut Recording) -> Option<()> {
    for call in &mut recording.calls {
        let Request::Keys(txn) = &call.request else {
            continue;
        };
        let puts = txn.then.len();
        let Reply::Done(answer) = &mut call.reply else {
            continue;
        };
        if !answer.succeeded && txn.otherwise.is_empty() {
            answer.succeeded = true;
            answer.results = vec![OpResult::Put(None); puts];
            return Some(());
        }
    }
    None
}

/// Changes the messages of the watch with the most events.
fn corrupt_watch(
    recording: &mut Recording,
    change: impl Fn(&mut Vec<Message>) -> Option<()>,
) -> Option<()> {
    let events = |watch: &Watch| watch.messages.iter().map(|m| m.events.len()).sum::<usize>();
    // Another watch of all keys still has the right events.
    let watch = recording
        .watches
        .iter_mut()
        .max_by_key(|watch| events(watch))?;
    change(&mut watch.messages)
}

fn extend_granted_ttl(recording: &mut Recording) -> Option<()> {
    const HOUR_S: i64 = 3_600;
    let revoked: Vec<i64> = recording
        .calls
        .iter()
        .filter_map(|call| match call.request {
            Request::Revoke(lease) => Some(lease),
            _ => None,
        })
        .collect();
    let gone = recording
        .calls
        .iter()
        .find_map(|call| match (&call.request, &call.reply) {
            (Request::Renew(lease), Reply::Done(answer))
                if answer.ttl <= 0 && !revoked.contains(lease) =>
            {
                Some(*lease)
            }
            _ => None,
        })?;
    for call in &mut recording.calls {
        if let (Request::Grant { lease, .. }, Reply::Done(answer)) =
            (&call.request, &mut call.reply)
            && *lease == gone
        {
            answer.ttl += HOUR_S;
            return Some(());
        }
    }
    None
}

fn change_hash(recording: &mut Recording) -> Option<()> {
    let last = recording.hashes.last_mut()?;
    last.hash = !last.hash;
    (recording.hashes.len() > 1).then_some(())
}
