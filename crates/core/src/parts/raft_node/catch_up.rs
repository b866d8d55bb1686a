//! Entries for followers that lag behind the log in memory. The WAL keeps them, and jobs read them from there.
//!
//! | a member that needs the entries after an index | has them kept while |
//! |---|---|
//! | any | they are at most `--snapshot-catchup-entries`, or smaller than a database that is not small |
//! | has been sent a snapshot, and has not caught up since | they are smaller than the database, or than [`Thresholds::held_bytes`] |
//!
//! They leave two thirds of the space that would be free without them, or a quarter after a snapshot. A member beyond these limits needs
//! a snapshot, so nothing is kept for it.
//!
//! Followers keep entries too, because they may lead later. A heartbeat tells them the oldest need that the leader serves, in two
//! fields that Raft does not use there. If the leader tells nothing, as etcd does, they keep nothing.
//!
//! [`Thresholds::held_bytes`]: crate::Thresholds::held_bytes
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_backend::{Applied, Backend};
use quorate_proto::{MemberId, raftpb};
use quorate_wal::{LastCommitted, LogReader};
use raft::Progress;

use super::RaftNode;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::raft_conversion::wal_entry_to_raft;

/// Most unacknowledged messages to a follower that gets its entries from the WAL. They share no memory with the log.
const READ_INFLIGHT_MESSAGES: usize = 32;

/// The entries that other members need.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// True if the driver runs each [`LogReadJob`]. Otherwise the entries are kept in memory.
    reads_wal: bool,
    needs: BTreeMap<u64, Need>,
    /// Index up to which the WAL has been released, or may be damaged.
    lost_until: u64,
    /// The oldest need that is within the limits.
    oldest_served: Option<Need>,
    /// The leader and the need in its last heartbeat, until `needs` are updated with them.
    told: Option<(u64, Need)>,
    is_reading: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Need {
    /// Index of the last entry that the member has, or is getting in a snapshot.
    after: u64,
    /// True from a snapshot until the member has caught up.
    has_snapshot: bool,
}

/// A read of entries for a follower.
#[derive(Debug)]
pub struct LogReadJob {
    /// The follower. Reads are fastest if each follower has a reader of its own.
    pub follower: MemberId,
    indexes: RangeInclusive<u64>,
    bytes_max: usize,
    committed: LastCommitted,
}

/// Result of a [`LogReadJob`].
#[derive(Debug)]
pub struct LogRead {
    follower: MemberId,
    first: u64,
    /// The entries, or the reason why the follower needs a snapshot.
    pub entries: Result<Vec<quorate_wal::Entry>, quorate_wal::Error>,
}

impl LogReadJob {
    /// Reads the entries. The raft loop must not call it.
    pub fn run(self, log: &mut LogReader) -> LogRead {
        LogRead {
            follower: self.follower,
            first: *self.indexes.start(),
            entries: log.read(self.indexes, self.bytes_max, self.committed),
        }
    }
}

impl CatchUp {
    pub(super) fn new(reads_wal: bool) -> Self {
        Self {
            reads_wal,
            ..Self::default()
        }
    }

    /// Returns the index after which the WAL must be kept.
    pub(super) fn wal_kept_after(&self) -> u64 {
        let need = self.oldest_served.filter(|_| self.reads_wal);
        need.map_or(u64::MAX, |need| need.after)
    }

    /// Returns the index after which the log in memory must be kept.
    pub(super) fn memory_kept_after(&self) -> u64 {
        let need = self.oldest_served.filter(|_| !self.reads_wal);
        need.map_or(u64::MAX, |need| need.after)
    }

    /// Records that the entries up to `index` can no longer be read from the WAL.
    pub(super) fn lose_wal_until(&mut self, index: u64) {
        if self.reads_wal {
            self.lost_until = self.lost_until.max(index);
        }
    }

    /// Records that a follower is sent the snapshot at `index`.
    pub(super) fn note_snapshot(&mut self, follower: u64, index: u64) {
        let need = Need {
            after: index,
            has_snapshot: true,
        };
        self.needs.insert(follower, need);
    }

    /// Adds the oldest served need to a heartbeat of this leader. Its index stays 0 if nothing is kept.
    pub(super) fn tell(&self, heartbeat: &mut raft::eraftpb::Message) {
        let need = self.oldest_served.unwrap_or_default();
        heartbeat.index = need.after;
        heartbeat.reject_hint = need.has_snapshot.into();
    }

    /// Takes in the need in a heartbeat of the leader.
    pub(super) fn note_heartbeat(&mut self, heartbeat: &raftpb::Message) {
        let need = Need {
            after: heartbeat.index(),
            has_snapshot: heartbeat.reject_hint() != 0,
        };
        self.told = Some((heartbeat.from(), need));
    }
}

impl RaftNode {
    /// Decides which entries are kept for other members, and gives up the retained ones before them.
    pub(crate) fn update_kept_entries(
        &mut self,
        cx: &mut Context,
        backend: &Backend,
        applied: Applied,
    ) {
        self.update_needs(cx, applied);
        if self.is_leader() {
            self.report_outrun_snapshots(cx, backend, applied);
        }
        let needs = self.catch_up.needs.values().copied();
        let served = needs.filter(|need| self.can_serve(cx, backend, applied, *need));
        self.catch_up.oldest_served = served.min_by_key(|need| (need.after, !need.has_snapshot));
        self.trim_retained_entries(cx);
    }

    /// Gives up the retained entries that are not kept, and the batches that their followers have been sent.
    pub(super) fn trim_retained_entries(&mut self, cx: &Context) {
        let mut next_indexes = BTreeMap::new();
        if self.is_leader() {
            let followers = self.raw.raft.prs().iter();
            next_indexes.extend(followers.map(|(id, progress)| (*id, progress.next_idx)));
        }
        let retained = &mut self.raw.mut_store().retained;
        retained.drop_until(self.catch_up.wal_kept_after());
        retained.drop_batches(|follower| next_indexes.get(&follower).copied());
        for (follower, next_index) in next_indexes {
            let mut messages = cx.settings.thresholds.inflight_messages;
            if self.raw.store().retained.contains(next_index) {
                messages = messages.min(READ_INFLIGHT_MESSAGES);
            }
            self.raw.raft.adjust_max_inflight_msgs(follower, messages);
        }
    }

    /// Reports each member that will get another snapshot, because its need exceeds the limits.
    fn report_outrun_snapshots(&mut self, cx: &mut Context, backend: &Backend, applied: Applied) {
        let needs = self.catch_up.needs.iter();
        let outrun = needs
            .filter(|(_, need)| need.has_snapshot && !self.can_serve(cx, backend, applied, **need));
        for (id, mut need) in Vec::from_iter(outrun.map(|(id, need)| (*id, *need))) {
            cx.log(LogEvent::SnapshotOutrun {
                member: MemberId(id),
                kept_bytes: self.raw.store().stored_bytes_after(need.after),
                free_bytes: cx.status.driver().free_space(),
            });
            need.has_snapshot = false;
            self.catch_up.needs.insert(id, need);
        }
    }

    fn update_needs(&mut self, cx: &Context, applied: Applied) {
        let is_leader = self.is_leader();
        let compact_index = self.default_compact_index(cx, applied);
        let before_log = self.raw.raft.raft_log.first_index() - 1;
        let oldest = before_log.max(self.catch_up.lost_until);
        let kept_after = |index: u64| Need {
            after: index.min(applied.index).max(oldest),
            has_snapshot: false,
        };
        let told = self.catch_up.told.take();
        let members = self.raw.raft.prs();
        let needs = &mut self.catch_up.needs;
        needs.retain(|id, _| members.get(*id).is_some());
        let others = members
            .iter()
            .filter(|(id, _)| **id != cx.settings.member_id.0);
        for (id, progress) in others {
            let need = needs.entry(*id).or_insert(kept_after(oldest));
            match told {
                // A follower is not told whose need it is, so it assumes it for all but the leader.
                Some((leader, told)) if *id != leader && told.after > 0 => {
                    *need = kept_after(told.after);
                    need.has_snapshot = told.has_snapshot;
                }
                Some(_) => *need = kept_after(applied.index),
                None => {}
            }
            if is_leader && progress.matched >= need.after {
                need.after = progress.matched;
                need.has_snapshot &= progress.matched < compact_index;
            }
        }
    }

    /// Returns true if the log has the entries that a member needs, and they are within the limits.
    fn can_serve(&self, cx: &Context, backend: &Backend, applied: Applied, need: Need) -> bool {
        let first_index = self.raw.raft.raft_log.first_index();
        if need.after + 1 < first_index || need.after < self.catch_up.lost_until {
            return false;
        }
        let held_bytes = cx.settings.thresholds.held_bytes as u64;
        let free_bytes = cx.status.driver().free_space();
        let room_bytes = match self.catch_up.reads_wal {
            true if need.has_snapshot => free_bytes.saturating_mul(3),
            true => free_bytes / 2,
            false => held_bytes,
        };
        let database_bytes = backend.sizes().in_use_bytes;
        let worth_bytes = match need.has_snapshot {
            true => database_bytes.max(held_bytes),
            false if database_bytes < cx.settings.thresholds.small_database_bytes => 0,
            false => database_bytes,
        };
        let bytes = self.raw.store().stored_bytes_after(need.after);
        let count = applied.index.saturating_sub(need.after);
        bytes <= room_bytes && (count <= cx.settings.catchup_entries || bytes <= worth_bytes)
    }

    /// Returns the next read for the follower that is nearest to catching up, unless one is under way.
    pub(crate) fn take_log_read(&mut self, cx: &Context, applied: Applied) -> Option<LogReadJob> {
        let log = self.raw.store();
        if log.retained.is_empty() || self.catch_up.is_reading || !self.is_leader() {
            return None;
        }
        let waits = |progress: &Progress| {
            let is_unread = log.retained.batch_from(progress.next_idx).is_none();
            let is_ready = progress.recent_active && !progress.is_paused();
            is_ready && is_unread && log.retained.contains(progress.next_idx)
        };
        let waiting = self
            .raw
            .raft
            .prs()
            .iter()
            .filter(|(_, progress)| waits(progress));
        let (first, follower) = waiting
            .map(|(id, progress)| (progress.next_idx, *id))
            .max()?;
        let last = first + (cx.settings.thresholds.feed_entries as u64 - 1);
        self.catch_up.is_reading = true;
        Some(LogReadJob {
            follower: MemberId(follower),
            indexes: first..=last.min(log.base().index),
            bytes_max: cx.settings.thresholds.feed_bytes,
            committed: LastCommitted {
                index: applied.index,
                term: applied.term,
            },
        })
    }

    /// Sends entries to a follower for as long as it takes them, and they are retained and have been read.
    pub(crate) fn send_read_entries(&mut self, follower: u64) {
        while self.is_leader()
            && let Some(progress) = self.raw.raft.prs().get(follower)
            && !progress.is_paused()
            && let retained = &self.raw.store().retained
            && retained.contains(progress.next_idx)
            && retained.batch_from(progress.next_idx).is_some()
        {
            self.raw.raft.send_append(follower);
        }
    }

    /// Takes in the entries that a [`LogReadJob`] has read, and returns its follower. If the job has failed, gives up the retained entries.
    pub(crate) fn store_read_entries(&mut self, read: LogRead) -> u64 {
        self.catch_up.is_reading = false;
        let follower = read.follower.0;
        let retained = &mut self.raw.mut_store().retained;
        let has_its_term = |entry: &quorate_wal::Entry| {
            let term = retained.term(entry.index);
            term.is_none_or(|term| term == entry.term)
        };
        match read.entries {
            // They have been given up since the request.
            _ if !retained.contains(read.first) => {}
            Ok(entries) if entries.iter().all(has_its_term) => {
                let batch = entries.into_iter().map(wal_entry_to_raft).collect();
                retained.set_batch(follower, batch);
            }
            _ => retained.drop_until(u64::MAX),
        }
        follower
    }
}
