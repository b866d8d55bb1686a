//! The replay of history by a member that has missed it.
//!
//! Such a member applies hours of writes in seconds. Its compactions lag behind them, so its database can grow far beyond any size
//! that the other members have had. It also passes through states that the cluster has long left.
//!
//! | state of the member | limits judge its size | entries wait for the scheduled compactions |
//! |---|---|---|
//! | it replays | no | once the database has grown by an eighth, or half of the way to the quota's warning |
//! | it keeps up, and a compaction is under way | the limits by prefix do | once the database has reached the quota |
//! | it keeps up otherwise | yes | no |
//!
//! Differs from etcd, which sends a snapshot after fewer entries, and whose quota counts the space that compactions free.
use quorate_proto::etcdserverpb::AlarmType;

use crate::Stores;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;
use crate::quota::{Quota, nearly_full_bytes};

/// Divisor of the database's size by which it may grow while replayed compactions are under way.
const GROWTH_DIVISOR: u64 = 8;

pub(crate) struct Replay {
    /// Last index that was committed before this member got it, or that its log had at the start.
    missed_index: u64,
    /// Size in use beyond which entries wait, in bytes; `None` unless replayed compactions are under way.
    limit_bytes: Option<u64>,
}

impl Replay {
    pub(crate) fn new(node: &RaftNode) -> Self {
        Self {
            missed_index: node.last_index(),
            limit_bytes: None,
        }
    }

    /// Takes in the commit index of an append, before raft gets that. A follower that keeps up has each entry before it is committed.
    pub(crate) fn note_append(&mut self, node: &RaftNode, commit: u64) {
        if commit > node.last_index() || commit < self.missed_index {
            self.missed_index = commit;
        }
    }

    /// Limits the growth of the database, if the compactions that were just scheduled are replayed ones.
    pub(crate) fn note_compactions(&mut self, cx: &Context, quota: &Quota) {
        // An earlier limit stays, because the present size includes what the earlier compactions will remove.
        if !cx.status.is_replaying() || self.limit_bytes.is_some() {
            return;
        }
        let in_use_bytes = quota.in_use_bytes();
        let small_bytes = cx.settings.thresholds.small_database_bytes;
        let growth_bytes = (in_use_bytes / GROWTH_DIVISOR).max(small_bytes);
        let warning_bytes = quota.limit_bytes().map_or(u64::MAX, nearly_full_bytes);
        let room_bytes = warning_bytes.saturating_sub(in_use_bytes);
        self.limit_bytes = Some(in_use_bytes + growth_bytes.min(room_bytes / 2));
    }

    /// Publishes whether this member replays, and decides whether the next entries must wait for compactions.
    pub(crate) fn pace(
        &mut self,
        cx: &Context,
        applying: &mut Applying,
        stores: &Stores,
        quota: &Quota,
    ) {
        let is_compacting = cx.status.is_compacting();
        if !is_compacting {
            self.limit_bytes = None;
        }
        let is_behind = applying.applied().index < self.missed_index;
        cx.status
            .set_replaying(is_behind || self.limit_bytes.is_some());
        // During an alarm the database cannot grow, and the entries that end it must not wait.
        let may_grow = !stores.alarms.is_active(AlarmType::Nospace);
        applying.set_awaits_compaction(is_compacting && may_grow && self.is_too_large(quota));
    }

    fn is_too_large(&self, quota: &Quota) -> bool {
        let quota_bytes = quota.limit_bytes().map(i64::unsigned_abs);
        let limit_bytes = self.limit_bytes.or(quota_bytes);
        limit_bytes.is_some_and(|limit_bytes| quota.in_use_bytes() > limit_bytes)
    }
}
