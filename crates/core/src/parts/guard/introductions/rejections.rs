//! Peers that reject this member because they have removed its id.
//!
//! A stale volume of an earlier cluster may have removed the same ids. So the peer is asked for its lineage summary first. A
//! *stranger* has another lineage, and no branch in common with this one. A forced member is no stranger, and stops its former peers
//! as it does in etcd.
//!
//! | the peer | is believed |
//! |---|---|
//! | is a stranger | never. It is a peer with another lineage like any other |
//! | is none | if this member has no leader, or the peer has one or sends no lineage summary |
use quorate_proto::MemberId;

use super::Introduction;
use crate::Cluster;
use crate::history::LineageSummary;
use crate::parts::context::Context;
use crate::parts::guard::{DataGuard, View};

impl DataGuard {
    /// See [`Member::handle_rejection`](crate::Member::handle_rejection).
    pub(crate) fn handle_rejection(&mut self, cx: &mut Context, cluster: &Cluster, from: MemberId) {
        if !cluster.is_removed(cx.settings.member_id.0)
            && let Some(state) = &mut self.introductions
            && let Some(peer) = state.peer(from.0, cluster.members().count())
        {
            peer.has_rejected = true;
            state.ask(from.0, cx.now_ms, cx.settings.tick_ms);
        } else {
            cx.output.is_rejected = true;
        }
    }

    /// Judges the rejection by the peer `id`, which has responded with `introduction`.
    pub(super) fn judge_rejection(
        &mut self,
        cx: &mut Context,
        view: View<'_>,
        id: u64,
        introduction: &Introduction,
    ) {
        let may_have_leader = match introduction {
            Introduction::Told(summary) if self.is_stranger(summary) => {
                // The summary of the expected member has been handled already.
                if summary.member_id != id {
                    self.note_foreign_peer(cx, id, summary);
                }
                return;
            }
            Introduction::Told(summary) => summary.has_leader,
            Introduction::Untold => true,
            Introduction::Failed => false,
        };
        if may_have_leader || !self.has_live_leader(cx, view) {
            cx.output.is_rejected = true;
        }
    }

    fn is_stranger(&self, summary: &LineageSummary) -> bool {
        self.introductions.as_ref().is_some_and(|state| {
            let is_apart = state.lineage.is_in_line_with(&summary.history) == Some(false);
            is_apart && !state.lineage.shares_a_branch(&summary.history)
        })
    }
}
