//! The replay of history by a member that has missed it.
//!
//! Such a member applies hours of writes in seconds. Its compactions lag behind them, so its database can grow far beyond any size
//! that the other members have had. It also passes through states that the cluster has long left.
//!
//! A member *replays* until it has applied the missed entries, and has finished the compactions among them. Meanwhile:
//!
//! - No limit judges its state.
//! - Its compactions run without pauses.
//! - Unless it leads, missed entries wait for those compactions once the database has grown by an eighth, or half of the way to the
//!   quota's warning. They do not wait while a read holds the compactions up, because its client decides how long that takes.
//!
//! | an entry counts as missed if it | because |
//! |---|---|
//! | was in the log at the start | it may have been applied before |
//! | was committed before this member got it | a follower that keeps up has each entry before it is committed |
//! | is reported as committed soon after a silence of the leader | messages that have waited on their way have an old commit index |
//!
//! Differs from etcd, which sends a snapshot after fewer entries.
use raft::eraftpb::{Message, MessageType};

use crate::Stores;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;
use crate::quota::{Quota, nearly_full_bytes};

/// Divisor of the database's size by which it may grow while replayed compactions are under way.
const GROWTH_DIVISOR: u64 = 8;

pub(crate) struct Replay {
    /// Index of the last missed entry.
    missed_index: u64,
    /// Last time at which a leader was heard. No message can have waited for this process before the first.
    heard_ms: Option<u64>,
    /// Time until which the leader's messages may have waited on their way.
    delayed_until_ms: u64,
    compactions: Option<ReplayedCompactions>,
}

/// Replayed compactions that have not finished.
struct ReplayedCompactions {
    /// Revision of the last one.
    revision: i64,
    /// Size in use beyond which entries wait, in bytes.
    limit_bytes: u64,
}

impl Replay {
    pub(crate) fn new(node: &RaftNode) -> Self {
        Self {
            missed_index: node.last_index(),
            heard_ms: None,
            delayed_until_ms: 0,
            compactions: None,
        }
    }

    /// Takes note of a message before raft gets it.
    pub(crate) fn observe_message(&mut self, cx: &Context, node: &RaftNode, message: &Message) {
        let is_append = message.get_msg_type() == MessageType::MsgAppend;
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        if !(is_append || is_heartbeat) || message.term < node.term() {
            return;
        }
        let heard_ms = self.heard_ms.replace(cx.now_ms);
        if heard_ms.is_some_and(|heard_ms| cx.now_ms - heard_ms >= cx.settings.silence_ms()) {
            self.delayed_until_ms = cx.now_ms + cx.settings.election_timeout_ms();
        }
        let commit = message.commit;
        let is_missed = commit > node.last_index() || cx.now_ms < self.delayed_until_ms;
        // The log may have had entries at the start that are never committed.
        if is_append && (is_missed || commit < self.missed_index) {
            self.missed_index = commit;
        }
    }

    /// Limits the growth of the database, if a batch has scheduled compactions, and the first of them, at `index`, is a missed entry.
    pub(crate) fn note_compactions(
        &mut self,
        cx: &Context,
        stores: &Stores,
        quota: &Quota,
        index: u64,
    ) {
        if index > self.missed_index {
            return;
        }
        // An earlier limit stays, because the present size includes what the earlier compactions will remove.
        let limit_bytes = match &self.compactions {
            Some(earlier) => earlier.limit_bytes,
            None => size_limit_bytes(cx, quota),
        };
        self.compactions = Some(ReplayedCompactions {
            revision: stores.kv.reader().compact_revision(),
            limit_bytes,
        });
    }

    /// Publishes whether this member replays, and decides whether the next entries must wait for compactions.
    pub(crate) fn pace(
        &mut self,
        cx: &Context,
        node: &RaftNode,
        applying: &mut Applying,
        stores: &Stores,
    ) {
        self.compactions.take_if(|replayed| {
            !cx.status.is_compacting()
                || stores.kv.reader().finished_compact_revision() >= replayed.revision
        });
        let is_behind = applying.applied().index < self.missed_index;
        cx.status
            .set_replaying(is_behind || self.compactions.is_some());
        let helps_to_wait = |replayed: &ReplayedCompactions| {
            stores.backend.sizes().in_use_bytes > replayed.limit_bytes
                && !stores.kv.reader().is_pinned_below(replayed.revision)
        };
        let may_wait = is_behind && !node.is_leader();
        let must_wait = may_wait && self.compactions.as_ref().is_some_and(helps_to_wait);
        applying.set_awaits_compaction(must_wait);
    }
}

/// Returns the size in use to which the database may grow from now on.
fn size_limit_bytes(cx: &Context, quota: &Quota) -> u64 {
    let in_use_bytes = quota.in_use_bytes();
    let small_bytes = cx.settings.thresholds.small_database_bytes;
    let growth_bytes = (in_use_bytes / GROWTH_DIVISOR).max(small_bytes);
    let warning_bytes = quota.limit_bytes().map_or(u64::MAX, nearly_full_bytes);
    let room_bytes = warning_bytes.saturating_sub(in_use_bytes);
    in_use_bytes + growth_bytes.min(room_bytes / 2)
}
