//! The member, which passes each input to its parts. The files in `member/` have the inputs, and `parts.rs` lists the parts.
use std::sync::Arc;

use crate::feed::Subscriptions;
use crate::handles::{CurrentStores, StoreHandles};
use crate::output::FailureKind;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::parts::elections::Elections;
use crate::parts::guard::{DataGuard, View};
use crate::parts::leases::Leases;
use crate::parts::membership::Membership;
use crate::parts::peers::Peers;
use crate::parts::proposals::Proposals;
use crate::parts::quota_monitor::QuotaMonitor;
use crate::parts::raft_node::RaftNode;
use crate::parts::reads::Reads;
use crate::parts::replay::Replay;
use crate::parts::storage::{self, Storage};
use crate::parts::transfers::Transfers;
use crate::quota::Quota;
use crate::status::MemberStatus;
use crate::stores::Stores;

mod apply;
mod callers;
mod feeds;
mod guard_inputs;
mod jobs;
mod leadership;
mod messages;
mod output;
mod peer_reports;
mod ready;
mod requests;
mod snapshots;
mod start;
mod submissions;
mod ticks;

/// One cluster member. The crate page shows how to drive it.
pub struct Member {
    cx: Context,
    stores: Stores,
    node: RaftNode,
    applying: Applying,
    peers: Peers,
    guard: DataGuard,
    elections: Elections,
    transfers: Transfers,
    storage: Storage,
    replay: Replay,
    proposals: Proposals,
    reads: Reads,
    leases: Leases,
    membership: Membership,
    quota_monitor: QuotaMonitor,
    feeds: Subscriptions,
}

impl Member {
    /// Returns the handles with which other threads read the stores.
    pub fn current_stores(&self) -> CurrentStores {
        self.cx.current_stores.clone()
    }

    /// Returns the status of this member, for other threads.
    pub fn status(&self) -> Arc<MemberStatus> {
        self.cx.status.clone()
    }

    /// Returns the quota, for checks before a proposal.
    pub fn quota(&self) -> Quota {
        self.quota_monitor.quota().clone()
    }

    /// Returns the stores.
    pub fn stores(&self) -> &Stores {
        &self.stores
    }

    /// Returns the cause of the first fatal error, or `None` if there was none.
    pub fn failure_kind(&self) -> Option<FailureKind> {
        self.cx.failure()
    }

    /// Stops the member. Every waiting caller gets a result. Afterwards, only [`Self::take_output`] may be called.
    pub fn stop(&mut self) {
        self.cx.status.set_stopping();
        self.cx.status.set_linearizable_reads(false);
        self.stop_callers();
        self.feeds.stop();
    }

    /// Returns the running digest after an entry. Members with different digests at one index may have diverged.
    ///
    /// Returns `None` if the entry is too old or not applied yet, or if the digest is unknown. It is unknown for some
    /// time after this member installed an image without a digest.
    pub fn digest_at(&self, index: u64) -> Option<u64> {
        self.applying.digest_at(index)
    }

    /// Returns true if the cluster has only this member, and no learners.
    pub fn is_single_member(&self) -> bool {
        self.node.is_single_member()
    }

    /// Returns true if the unflushed data is twice the amount at which this member's own writes wait. It then takes no
    /// entries from other members either: they would be applied faster than they are flushed, and fill its memory.
    pub fn is_flush_far_behind(&self) -> bool {
        storage::is_flush_far_behind(&self.cx, &self.stores.backend)
    }

    /// Returns the guard, with the arguments that it judges by.
    fn split_guard(&mut self) -> (&mut DataGuard, &mut Context, View<'_>) {
        let view = View {
            node: &self.node,
            stores: &self.stores,
            applying: &self.applying,
            peers: &self.peers,
        };
        (&mut self.guard, &mut self.cx, view)
    }

    /// Copies the members and versions to the status that other threads read.
    fn update_cluster_status(&self) {
        self.cx.status.set_cluster(&self.stores.cluster);
    }
}

/// Returns the handles with which other threads read the stores.
fn store_handles(stores: &Stores, quota: &Quota) -> StoreHandles {
    StoreHandles {
        reader: stores.kv.reader(),
        backend: stores.backend.clone(),
        quota: quota.clone(),
    }
}
