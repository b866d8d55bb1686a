//! The handing of the work that has arisen to the driver.
use super::Member;
use crate::Output;

impl Member {
    /// Returns the work that has arisen since the last call. Call it after each input.
    pub fn take_output(&mut self) -> Output {
        let mut output = self.take_queued_output();
        (output.own_revisions, output.skipped_revisions) = self.proposals.take_own_revisions();
        output.revision_users = self.proposals.take_revision_users();
        output.key_index = output
            .install
            .and_then(|install| self.node.take_key_index(install));
        output.long_write = self.applying.take_long_write();
        output.list_job = self.leases.start_list_job(&self.stores);
        output.log_read = self.node.take_log_read(&self.cx, self.applying.applied());
        output.introductions = self.guard.take_introductions();
        output.unstored_history = self.guard.take_unstored_lineage();
        output.feed_replies = std::iter::from_fn(|| self.take_feed_reply()).collect();
        output
    }

    /// Returns the work that the parts have put into the context. Of the files to delete, it keeps back those that raft, an open feed or a
    /// follower needs.
    pub(super) fn take_queued_output(&mut self) -> Output {
        let mut output = std::mem::take(&mut self.cx.output);
        // The same snapshot may have arrived again, and raft may have accepted it. Its files are then still needed.
        let unused = &mut output.unused_images;
        unused.retain(|index| !self.node.is_snapshot_wanted(*index));
        if output.release_log.is_some() {
            self.node.update_kept_entries(
                &mut self.cx,
                &self.stores.backend,
                self.applying.applied(),
            );
        }
        let kept_after = self.node.wal_kept_after();
        output.release_log = self.feeds().hold_back(output.release_log, kept_after);
        self.node.lose_wal_until(output.release_log.unwrap_or(0));
        output
    }
}
