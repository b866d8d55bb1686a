//! A feed reader on each member, which uses its feeds as the continuous backup does.
//!
//! One feed delivers the entries. Another one keeps the WAL from the first entry that the reader has not stored, where it resumes after a
//! restart. The reader stalls at times, so that it holds back segments across snapshots and crashes.
use std::sync::Arc;

use quorate_core::{FeedError, FeedId, FeedReply};
use quorate_proto::MemberId;
use quorate_wal::{Batch, LogReader};

use super::{CommittedEntry, Event, World};
use crate::Machine;
use crate::check::Violation;

/// Longest usual time from a reply to its read, and the longest stall, in milliseconds.
const READ_MS_MAX: u64 = 50;
const STALL_MS_MAX: u64 = 6_000;
/// One read in this many stalls.
const STALL_ONE_IN: u64 = 10;
/// The reader stores its entries after one read in this many.
const STORE_ONE_IN: u64 = 3;
/// Upper limit of the lag that an entry causes beyond the size of its data, in bytes.
const ENTRY_OVERHEAD_BYTES_MAX: u64 = 100;

type Reply = Result<FeedReply, FeedError>;

/// Reader of one member's entries.
pub(super) struct FeedReader {
    position: Position,
    reading: FeedId,
    keeping: FeedId,
    /// Applied index when the feeds were opened.
    opened_at: u64,
    /// Index of the next entry to read.
    next: u64,
    reply: Option<Reply>,
    log: LogReader,
}

/// State of a reader that survives a restart.
#[derive(Clone, Copy, Debug)]
struct Position {
    member_id: MemberId,
    /// Index of the first entry that is not stored.
    needed: u64,
    /// Index of the newest snapshot that the member has received.
    received: u64,
    /// True if the lag may have exceeded its limit since the last image.
    has_lagged: bool,
}

impl World {
    /// Opens the feeds of a member that has started.
    pub(super) fn start_feed(&mut self, number: u64) {
        let machine = &self.machines[&number];
        let is_same_log =
            |p: &Position| p.member_id == machine.member_id && machine.damage.is_none();
        let before = self.feeds.remove(&number).map(|reader| reader.position);
        let position = before
            .filter(is_same_log)
            .unwrap_or_else(|| after_image(machine, 0));
        // A second cluster has another log.
        if !self.has_empty_disk(number) {
            self.open_feeds(number, position);
        }
    }

    fn open_feeds(&mut self, number: u64, position: Position) {
        let disk = Arc::new(self.machines[&number].disk.clone());
        let (Some(lag_bytes), Some(running)) = (self.plan.feed_lag_bytes, self.running(number))
        else {
            return;
        };
        let member = &mut running.member;
        let next = position.needed;
        match [(); 2].map(|()| member.open_feed(next, lag_bytes)) {
            [Ok(reading), Ok(keeping)] => {
                member.request_feed(reading, next);
                let reader = FeedReader {
                    position,
                    reading,
                    keeping,
                    opened_at: member.status().applied(),
                    next,
                    reply: None,
                    log: LogReader::new(disk, &Machine::wal_dir()),
                };
                self.feeds.insert(number, reader);
            }
            [Err(FeedError::Stopped), _] => {}
            other => self.fail_feed(number, &format!("cannot be opened: {other:?}")),
        }
    }

    /// Schedules the read of a member's replies, and notes the received snapshots among its new WAL batches.
    pub(super) fn pass_to_feed(
        &mut self,
        number: u64,
        batches: &[Batch],
        replies: Vec<(FeedId, Reply)>,
    ) {
        let (Some(reader), Some(member)) =
            (self.feeds.get_mut(&number), self.machines[&number].member())
        else {
            return;
        };
        for mark in batches.iter().filter_map(|batch| batch.snapshot.as_ref()) {
            if mark.index > member.status().applied() {
                reader.position.received = reader.position.received.max(mark.index);
            }
        }
        if replies.is_empty() {
            return;
        }
        for (id, reply) in replies {
            if id != reader.reading || reader.reply.replace(reply).is_some() {
                return self.fail_feed(number, "replies without a request");
            }
        }
        let ms = if self.nemesis.is_over() {
            1
        } else if self.feed_random.one_in(STALL_ONE_IN) {
            self.feed_random.below(STALL_MS_MAX)
        } else {
            self.feed_random.below(READ_MS_MAX)
        };
        self.after(ms, number, Event::ReadFeed);
    }

    /// Reads and checks the entries of a reply, and requests the next ones.
    pub(super) fn read_feed(&mut self, number: u64) {
        let mut reader = self.feeds.remove(&number).expect("it has got a reply");
        let reply = reader.reply.take().expect("each reply is read once");
        reader.position.has_lagged |= self.may_lag(reader.position.needed);
        let entries = match reply.and_then(|reply| reply.into_entries(&mut reader.log)) {
            Ok(entries) => entries,
            Err(error) => return self.handle_feed_error(number, &reader, &error),
        };
        if let Err(why) = self.check_feed_entries(&reader, &entries) {
            return self.fail_feed(number, &why);
        }
        let first = reader.next;
        let stores = self.feed_random.one_in(STORE_ONE_IN) || self.nemesis.is_over();
        reader.next += entries.len() as u64;
        let running = self.running(number).expect("it handles an event");
        running.member.request_feed(reader.reading, reader.next);
        if stores {
            reader.position.needed = reader.next;
            running.member.keep_feed_from(reader.keeping, reader.next);
        }
        let name = if first <= running.snapshot_at_start {
            "feed read entries from before a restart"
        } else if first <= running.saved_snapshot {
            "feed read entries from before a snapshot"
        } else {
            "feed entries were compared"
        };
        self.hit(name);
        self.feeds.insert(number, reader);
    }

    /// Compares entries and their digests with the committed log.
    fn check_feed_entries(
        &self,
        reader: &FeedReader,
        entries: &[quorate_core::CommittedEntry],
    ) -> Result<(), String> {
        if entries.is_empty() {
            return Err("replies without entries".to_owned());
        }
        for (index, found) in (reader.next..).zip(entries) {
            let expected = self.committed_from(index).first();
            if expected != Some(&CommittedEntry::of(&found.entry).1) {
                return Err(format!("has {found:?} where {expected:?} is committed"));
            }
            let is_right = match found.digest {
                Some(digest) => self.has_diverged || !self.invariants.contradicts(index, digest),
                None => index <= reader.opened_at,
            };
            if !is_right {
                return Err(format!(
                    "has the digest {:?} after entry {index}",
                    found.digest
                ));
            }
        }
        Ok(())
    }

    /// Checks that a feed has ended for a valid reason, and continues after a new image.
    fn handle_feed_error(&mut self, number: u64, reader: &FeedReader, error: &FeedError) {
        let position = reader.position;
        match error {
            FeedError::Unavailable { .. } if reader.next <= position.received => {
                self.hit("feed was overtaken by a snapshot")
            }
            _ if error.needs_image() && position.has_lagged => {
                self.hit("feed reader was too far behind")
            }
            FeedError::Unavailable { .. } | FeedError::Log(_) if self.may_fail(number) => {}
            _ => return self.fail_feed(number, &format!("ends at {position:?}: {error}")),
        }
        self.write_trace(|| format!("m{number}'s feed ends: {error}"));
        let running = self.running(number).expect("it handles an event");
        running.member.close_feed(reader.reading);
        running.member.close_feed(reader.keeping);
        self.open_feeds(
            number,
            after_image(&self.machines[&number], position.received),
        );
    }

    /// Returns true if the reader of a member lacks an entry up to `applied`.
    pub(super) fn is_feed_behind(&self, number: u64, applied: u64) -> bool {
        self.feeds
            .get(&number)
            .is_some_and(|reader| reader.next <= applied)
    }

    /// Returns true if the committed entries from `first` on may exceed the limit of a feed.
    fn may_lag(&self, first: u64) -> bool {
        let entries = self.committed_from(first).iter();
        let bytes = entries.map(|entry| entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES_MAX);
        Some(bytes.sum()) > self.plan.feed_lag_bytes
    }

    fn committed_from(&self, first: u64) -> &[CommittedEntry] {
        let at = usize::try_from(first - 1).unwrap_or(usize::MAX);
        self.committed.get(at..).unwrap_or_default()
    }

    fn fail_feed(&mut self, number: u64, what: &str) {
        let text = format!("the feed of m{number} {what}");
        self.fail(Violation::new("feeds deliver the log", text));
    }
}

/// Returns the position of a reader that has an image of a member's current state.
fn after_image(machine: &Machine, received: u64) -> Position {
    Position {
        member_id: machine.member_id,
        needed: machine.member().map_or(0, |m| m.status().applied()) + 1,
        received,
        has_lagged: false,
    }
}
