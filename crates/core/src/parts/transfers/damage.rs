//! A leader whose database is damaged, or whose disk is full, passes on its leadership.
use quorate_backend::Backend;
use quorate_proto::MemberId;

use super::Transfers;
use crate::condition::Condition;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;

/// Milliseconds between two attempts to pass on leadership.
const TRANSFER_INTERVAL_MS: u64 = 5_000;
/// The same for a member that tells no condition. If it is unfit too, leadership changes hands this often.
const BLIND_TRANSFER_INTERVAL_MS: u64 = 60_000;

impl Transfers {
    /// Transfers leadership while this member is unfit to lead, if the best other voter is fit and has all committed
    /// entries. Attempts are spaced out, and more so if that voter reports no condition and may be unfit too.
    pub(super) fn transfer_when_damaged(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        backend: &Backend,
        peers: &Peers,
    ) {
        if !node.is_leader()
            || cx.now_ms < self.next_damage_transfer_ms
            || node.is_transferring()
            || !is_unfit_to_lead(cx, backend)
        {
            return;
        }
        let Some(to) = peers.best_transferee(cx, node) else {
            return;
        };
        let raft = node.raft();
        let is_up_to_date = raft.prs().get(to).is_some_and(|progress| {
            progress.recent_active && progress.matched >= raft.raft_log.committed
        });
        if !is_up_to_date || !peers.is_fit_to_lead(cx, MemberId(to)) {
            return;
        }
        let interval_ms = match peers.condition_of(cx, MemberId(to)) {
            Some(condition) if *condition != Condition::UNTOLD => TRANSFER_INTERVAL_MS,
            _ => BLIND_TRANSFER_INTERVAL_MS,
        };
        self.next_damage_transfer_ms = cx.now_ms + interval_ms;
        cx.log(LogEvent::UnfitLeader { to });
        node.transfer_leader(to);
    }
}

/// Returns true while the database is damaged, because this member can then send no snapshot, and while its disk is full.
pub(super) fn is_unfit_to_lead(cx: &Context, backend: &Backend) -> bool {
    backend.known_damage().is_some() || cx.status.driver().disk_room() == 0
}
