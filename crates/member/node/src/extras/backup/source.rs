//! The node as the source of the archive's writer.
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_archive::{Snapshot, Source, SourceError};
use quorate_core::{
    CommittedEntry, DatedMark, FeedError, Handles, Lineage, Submission, SubmitResult,
};
use quorate_etcd_data::salvage_mark;

use super::StartArgs;
use crate::peers::{ClusterClient, ClusterClock, Handshakes};
use crate::storage::feed::{Feed, Feeds};

/// Longest time for a response of the raft loop.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct MemberSource {
    handles: Handles,
    feeds: Feeds,
    cluster: ClusterClient,
    cluster_clock: ClusterClock,
    handshakes: Handshakes,
    kept_bytes_max: u64,
    /// Feed that nobody reads. It keeps the log; `None` if the member has stopped already.
    kept: Option<Feed>,
    /// Feed from which entries are read, and the index of its next one.
    reader: Option<(Feed, u64)>,
    /// Entries that the feed has returned beyond those that were requested.
    ahead: VecDeque<CommittedEntry>,
}

impl MemberSource {
    /// Creates the source. It keeps the whole log until the end of the archive is known.
    pub(super) fn new(args: &StartArgs<'_>, kept_bytes_max: u64) -> Self {
        Self {
            handles: args.handles.clone(),
            feeds: args.feeds.clone(),
            cluster: args.cluster.clone(),
            cluster_clock: args.cluster_clock.clone(),
            handshakes: args.handshakes.clone(),
            kept_bytes_max,
            kept: args.feeds.open(1, kept_bytes_max).ok(),
            reader: None,
            ahead: VecDeque::new(),
        }
    }

    /// Fills `ahead` with entries from index `first` on. Reuses the open feed if that is its next index.
    fn read_ahead(&mut self, first: u64) -> Result<(), FeedError> {
        let mut feed = match self.reader.take() {
            Some((feed, next)) if next == first => feed,
            _ => self.feeds.open(first, self.kept_bytes_max)?,
        };
        self.ahead = feed.read(TIMEOUT)?.into();
        self.reader = Some((feed, first + self.ahead.len() as u64));
        Ok(())
    }
}

impl Source for MemberSource {
    /// Waits for a linearizable read, so that this member has applied all committed entries, and returns its applied
    /// index.
    fn catch_up(&mut self) -> Result<u64, SourceError> {
        let (sender, result) = std::sync::mpsc::sync_channel(1);
        let client = self.cluster.local_client.clone();
        let handshakes = self.handshakes.clone();
        let read = async move {
            // A new cluster's lineage is identified by its first branch. Without it, a later timeline could not
            // recognize this one as its predecessor.
            let _ = tokio::time::timeout(TIMEOUT / 2, handshakes.wait_for_first_branch()).await;
            let result = client
                .request(|token| Submission::ReadIndex { token })
                .await;
            sender.send(result)
        };
        let task = self.cluster.runtime.spawn(read);
        let result = result.recv_timeout(TIMEOUT);
        task.abort();
        match result {
            Ok(SubmitResult::ReadReady) => Ok(self.handles.view.applied()),
            _ => Err(failed("the member cannot reach a quorum")),
        }
    }

    /// Returns the first entries of `indexes`: at least one, but not necessarily all. Fails with `SourceError::Gone` if
    /// the log no longer has them.
    fn read(&mut self, indexes: RangeInclusive<u64>) -> Result<Vec<CommittedEntry>, SourceError> {
        let first = *indexes.start();
        let has_first = self
            .ahead
            .front()
            .is_some_and(|next| next.entry.index == first);
        if !has_first {
            self.read_ahead(first).map_err(|error| match error {
                // If the WAL is damaged, only a new base helps, as if the entries were gone.
                FeedError::Log(_) => SourceError::Gone,
                error if error.needs_image() => SourceError::Gone,
                error => failed(&error.to_string()),
            })?;
        }
        let is_requested = |e: &CommittedEntry| indexes.contains(&e.entry.index);
        match self.ahead.partition_point(is_requested) {
            0 => Err(failed("the member returned no committed entries")),
            count => Ok(self.ahead.drain(..count).collect()),
        }
    }

    fn marks_after(&self, index: u64) -> Vec<DatedMark> {
        self.handles
            .view
            .driver()
            .applied_times()
            .dated_after(index)
            .collect()
    }

    fn history(&self) -> Lineage {
        self.handshakes.lineage()
    }

    /// Makes the member keep its log from `index` on, and allows it to discard earlier entries.
    fn keep_from(&mut self, index: u64) {
        if let Some(kept) = &mut self.kept {
            kept.keep_from(index);
        }
        // Opening a reader searches all WAL files, so the current one is dropped only if it is behind `index`.
        if self.reader.as_ref().is_some_and(|(_, next)| *next < index) {
            self.reader = None;
            self.ahead.clear();
        }
    }

    fn snapshot(&mut self) -> Result<Snapshot, SourceError> {
        let stores = self.handles.live.current();
        let mut snapshot = Snapshot::of(&stores)?;
        snapshot.salvage_mark =
            salvage_mark(&stores.backend).map_err(|error| failed(&error.to_string()))?;
        Ok(snapshot)
    }

    fn database_bytes(&self) -> u64 {
        self.handles.live.backend().sizes().in_use_bytes
    }

    fn time_ms(&self) -> u64 {
        self.cluster_clock.now_ms()
    }
}

fn failed(text: &str) -> SourceError {
    SourceError::Failed(text.to_owned())
}
