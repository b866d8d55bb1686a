//! Work for the driver beyond [`Actions`], which is exhaustive and cannot gain fields.
use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::MemberId;

use super::{ListJob, LogReadJob, Member, OwnRevision, SkippedRevisions};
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
        let (own_revisions, skipped_revisions) = self.take_own_revisions();
        Output {
            key_index: actions
                .install
                .and_then(|install| self.take_key_index(install)),
            actions,
            long_write: self.take_long_write(),
            list_job: self.callers.list_jobs.start_next(&self.stores.lessor),
            log_read: self.take_log_read(),
            introductions: self.take_introductions(),
            is_rejected: std::mem::take(&mut self.pending_removals.is_rejected),
            unstored_history: self.take_unstored_lineage(),
            own_revisions,
            skipped_revisions,
            feed_replies: std::iter::from_fn(|| self.take_feed_reply()).collect(),
            missed_since_ms: self.failover.missed_since_ms.take(),
        }
    }
}
