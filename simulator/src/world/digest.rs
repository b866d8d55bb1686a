//! Digest of a run. Two runs with the same digest had the same events, in the same order, with the same results.
use std::fmt::{self, Debug, Write as _};

use quorate_proto::raftpb::Message;

use super::{CommittedEntry, Event, QueuedEvent, World};

/// Running digest.
#[derive(Clone, Debug)]
pub(super) struct Digest(u64);

impl Digest {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) fn value(&self) -> u64 {
        self.0
    }

    pub(super) fn add_number(&mut self, number: u64) {
        self.0 = (self.0 ^ number)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(23);
    }

    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.add_number(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.add_number(u64::from_le_bytes(word));
        }
    }
}

impl fmt::Write for Digest {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.add_bytes(text.as_bytes());
        Ok(())
    }
}

impl World {
    /// Adds a response or another result.
    pub fn add_to_digest(&mut self, what: &dyn Debug) {
        // Writing to a digest never fails.
        let _ = write!(self.digest, "{what:?}");
    }

    /// Adds an event to the digest of the run, with its time, machine, kind and content.
    pub(super) fn fold_event(&mut self, item: &QueuedEvent) {
        self.digest.add_number(item.at_ms ^ item.sequence << 24);
        self.digest.add_number(item.machine ^ item.epoch << 32);
        let (code, target, outcome) = event_code(&item.event);
        self.digest.add_number(code ^ target << 8 ^ outcome << 56);
        if let Event::Fatal(why) = &item.event {
            self.digest.add_bytes(why.as_bytes());
        }
        if let Event::Deliver(delivery) | Event::SnapshotChunk { delivery, .. } = &item.event {
            self.fold_message(&delivery.message);
        }
    }

    /// Adds a raft message to the digest of the run. The data of its entries is added only when they are committed.
    pub(super) fn fold_message(&mut self, message: &Message) {
        let kind = u64::try_from(message.r#type.unwrap_or(0)).unwrap_or(0);
        let entries = message.entries.len() as u64;
        let refused = u64::from(message.reject == Some(true));
        for number in [
            kind ^ entries << 8 ^ refused << 56,
            message.from.unwrap_or(0) ^ message.to.unwrap_or(0).rotate_left(32),
            message.index.unwrap_or(0) ^ message.term.unwrap_or(0).rotate_left(32),
            message.log_term.unwrap_or(0) ^ message.commit.unwrap_or(0).rotate_left(32),
            message.snapshot_index() ^ message.reject_hint.unwrap_or(0).rotate_left(32),
        ] {
            self.digest.add_number(number);
        }
    }

    /// Adds a machine's number of disk operations, and its member's term, leader and indexes, to the digest of the run.
    pub(super) fn fold_machine(&mut self, number: u64) {
        let Some(machine) = self.machines.get(&number) else {
            return;
        };
        self.digest.add_number(machine.disk.operations());
        let Some(member) = machine.member() else {
            return;
        };
        let status = member.status();
        self.digest
            .add_number(status.term() ^ status.leader().0.rotate_left(32));
        self.digest
            .add_number(status.applied() ^ status.committed().rotate_left(32));
    }

    /// Adds a committed entry to the digest of the run.
    pub(super) fn fold_entry(&mut self, entry: &CommittedEntry) {
        self.digest
            .add_number(entry.index ^ entry.term << 40 ^ u64::from(entry.kind) << 32);
        self.digest.add_bytes(&entry.data);
    }
}

/// Returns the number of an event's kind, its target and its result.
fn event_code(event: &Event) -> (u64, u64, u64) {
    match event {
        Event::Tick => (1, 0, 0),
        Event::Inbox => (2, 0, 0),
        Event::Deliver(delivery) => (3, delivery.from, u64::from(delivery.image.is_some())),
        Event::SnapshotChunk { number, delivery } => (4, *number ^ delivery.from << 32, 0),
        Event::SnapshotSent { to, ok } => (5, to.0, u64::from(*ok)),
        Event::Unreachable(id) => (6, id.0, 0),
        Event::Gone(id) => (32, id.0, 0),
        Event::Fatal(_) => (7, 0, 0),
        Event::Compare(_) => (8, 0, 0),
        Event::MemberQuotas(ids) => (30, ids.len() as u64, 0),
        Event::Inquire(_) => (31, 0, 0),
        Event::Rejoin(_) => (33, 0, 0),
        Event::Decide(_) => (34, 0, 0),
        Event::Introduce(id) => (35, id.0, 0),
        Event::WriteLog => (9, 0, 0),
        Event::Flush => (10, 0, 0),
        Event::Compact => (11, 0, 0),
        Event::LongWrite => (36, 0, 0),
        Event::List => (37, 0, 0),
        Event::ReadLog => (39, 0, 0),
        Event::ReadFeed => (38, 0, 0),
        Event::Defragment => (12, 0, 0),
        Event::SaveSnapshot => (13, 0, 0),
        Event::PrepareSegment => (14, 0, 0),
        Event::InstallSnapshot => (15, 0, 0),
        Event::Watch => (16, 0, 0),
        Event::MemberVersions => (17, 0, 0),
        Event::RemovalNotice => (18, 0, 0),
        Event::Start => (19, 0, 0),
        Event::ReplaceWithOlder => (20, 0, 0),
        Event::Kill => (21, 0, 0),
        Event::Fault(kind) => (22, *kind as u64, 0),
        Event::Operator => (23, 0, 0),
        Event::Alarm(alarm) => (24, *alarm, 0),
        Event::MemberList(list) => (25, list.from.0, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;
    use crate::{Trace, World};

    fn digest_after(fold: impl FnOnce(&mut World)) -> u64 {
        let mut world = World::new(Plan::quiet(1, 3), Trace::Off);
        fold(&mut world);
        world.digest()
    }

    fn item(machine: u64, event: Event) -> QueuedEvent {
        QueuedEvent {
            at_ms: 5,
            sequence: 6,
            machine,
            epoch: 1,
            event,
            is_postponed: false,
        }
    }

    #[test]
    fn kind_target_and_result_of_event_change_digest() {
        let to = quorate_proto::MemberId(1);
        let sent = |to, ok| Event::SnapshotSent { to, ok };
        let digest = |machine, event| digest_after(|world| world.fold_event(&item(machine, event)));
        let all = [
            digest_after(|_| {}),
            digest(1, Event::Flush),
            digest(2, Event::Flush),
            digest(1, Event::WriteLog),
            digest(1, sent(to, true)),
            digest(1, sent(to, false)),
            digest(1, sent(quorate_proto::MemberId(2), false)),
            digest(1, Event::Alarm(1)),
            digest(1, Event::Alarm(2)),
            digest(1, Event::Fatal("a".to_owned())),
            digest(1, Event::Fatal("b".to_owned())),
        ];
        let different: std::collections::BTreeSet<_> = all.into_iter().collect();
        assert_eq!(different.len(), all.len());
        assert_eq!(digest(1, Event::Flush), digest(1, Event::Flush));
    }

    #[test]
    fn responses_and_entry_data_change_digest() {
        let told = |what: &str| digest_after(|world| world.add_to_digest(&what));
        assert_ne!(told("put at 5"), told("put at 6"));
        let entry = |data: &'static [u8]| CommittedEntry {
            index: 1,
            term: 1,
            kind: 0,
            data: data.into(),
        };
        let held = |data| digest_after(|world| world.fold_entry(&entry(data)));
        assert_ne!(held(b"abcdefgh1"), held(b"abcdefgh2"));
    }
}
