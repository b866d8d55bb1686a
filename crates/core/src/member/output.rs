//! Work for the driver beyond [`Actions`], which is exhaustive and cannot gain fields.
use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::MemberId;

use super::Member;
use crate::parts::leases::ListJob;
use crate::parts::proposals::{OwnRevision, SkippedRevisions};
use crate::parts::raft_node::LogReadJob;
use crate::{Actions, FeedError, FeedId, FeedReply, Lineage, LongWriteJob};

/// Everything that a member hands to its driver after an input.
///
/// The server and the simulator destructure it without `..`, so that neither can miss a new field.
pub struct Output {
    /// The actions that every driver executes.
    pub actions: Actions,
    /// Key index that was built while the snapshot in [`Actions::install`] arrived.
    pub key_index: Option<KeyIndexBuilder>,
    /// Job to run on another thread. Report its result with [`Member::handle_long_write`].
    pub long_write: Option<LongWriteJob>,
    /// Job to run on another thread. Report its result with [`Member::handle_listed`].
    pub list_job: Option<ListJob>,
    /// Job to run on another thread. Report its result with [`Member::handle_log_read`].
    pub log_read: Option<LogReadJob>,
    /// Peers to send [`Member::history_summary`] to. Report each result with [`Member::handle_introduction`].
    pub introductions: Vec<MemberId>,
    /// True if the member must exit, because it believes a claim that was passed to [`Member::handle_rejection`].
    pub is_rejected: bool,
    /// Lineage to store for the next start. It need not be durable at once.
    pub unstored_history: Option<Lineage>,
    /// New revisions of this member's requests, in ascending order.
    pub own_revisions: Vec<OwnRevision>,
    /// Revisions that came in a snapshot, and so are missing from `own_revisions`.
    pub skipped_revisions: Option<SkippedRevisions>,
    /// Replies to [`Member::request_feed`].
    pub feed_replies: Vec<(FeedId, Result<FeedReply, FeedError>)>,
    /// Time since which the cluster may have had entries that this member has only just heard of.
    ///
    /// A leader sends only heartbeats to a follower whose responses it does not get, and these look like those of a quiet cluster.
    pub missed_since_ms: Option<u64>,
}

impl Member {
    /// Returns the output since the last call. It includes [`Self::take_actions`] and [`Self::take_list_job`].
    #[doc(hidden)]
    pub fn take_output(&mut self) -> Output {
        let actions = self.take_actions();
        let (own_revisions, skipped_revisions) = self.proposals.take_own_revisions();
        Output {
            key_index: actions
                .install
                .and_then(|install| self.node.take_key_index(install)),
            actions,
            long_write: self.applying.take_long_write(),
            list_job: self.leases.start_list_job(&self.stores),
            log_read: self.node.take_log_read(&self.cx, self.applying.applied()),
            introductions: self.guard.take_introductions(),
            is_rejected: self.guard.take_rejection(),
            unstored_history: self.guard.take_unstored_lineage(),
            own_revisions,
            skipped_revisions,
            feed_replies: std::iter::from_fn(|| self.take_feed_reply()).collect(),
            missed_since_ms: self.elections.take_missed_since_ms(),
        }
    }

    /// Returns the actions that arose since the last call. The release of WAL segments is limited to those that no open
    /// feed and no follower needs any more.
    pub fn take_actions(&mut self) -> Actions {
        let mut actions = std::mem::take(&mut self.cx.actions);
        // The same snapshot may have arrived again, and raft may have accepted it. Its files are then still needed.
        let unused = &mut actions.unused_images;
        unused.retain(|index| !self.node.is_snapshot_wanted(*index));
        if actions.release_log.is_some() {
            self.node.update_kept_entries(
                &mut self.cx,
                &self.stores.backend,
                self.applying.applied(),
            );
        }
        let kept_after = self.node.wal_kept_after();
        actions.release_log = self.feeds().hold_back(actions.release_log, kept_after);
        self.node.lose_wal_until(actions.release_log.unwrap_or(0));
        actions
    }
}
