//! Executes the member's output: sends messages, delivers replies, and passes jobs to other threads.
use quorate_core::{Output, ReplySink, SubmitResult, Token};
use quorate_wal::Synced;

use super::RaftLoop;
use crate::error::{ExitReason, Failure};
use crate::queue::Event;
use crate::storage::disk_threads::{BackendCommand, BackgroundJob};
use crate::storage::wal_thread::{InlineAppend, WalCommand};

impl<O: ReplySink> RaftLoop<O> {
    /// Hands each part of the member's `Output` to the thread or component that executes it. If the WAL was synced on this
    /// thread, the member has new output, so this repeats.
    ///
    /// Returns a fatal reason if the member or the log has failed. `is_own_thread` is true on the raft thread.
    pub(super) fn perform_all(&mut self, is_own_thread: bool) -> Option<ExitReason> {
        // A feed reader looks up the times of its entries, so these are recorded before it gets a reply.
        let mut undelivered = Vec::new();
        loop {
            let mut output = self.member.take_output();
            if let Some(job) = output.list_job.take() {
                let _ = self.disk_threads.lists.send(job);
            }
            if let Some(job) = output.log_read.take() {
                let _ = self.disk_threads.log_reads.send(job);
            }
            match output.long_write.take() {
                // A pause has no work. It only passes through the queue, so that other input is handled first.
                Some(job) if job.is_pause() => {
                    self.queue.push(Event::LongWrite(Box::new(job.run())))
                }
                Some(job) => _ = self.disk_threads.long_writes.send(job),
                None => {}
            }
            if let Some(install) = output.install {
                self.snapshot_receiver
                    .install(install.index, output.key_index.take());
            }
            self.peers
                .handshakes
                .send(&self.member, std::mem::take(&mut output.introductions));
            if output.is_rejected && self.rejected_at_ms.is_none() {
                tracing::error!("the member has been permanently removed from the cluster");
                self.rejected_at_ms = Some(self.clock.now_ms());
            }
            if let Some(lineage) = output.unstored_history.take() {
                self.peers.handshakes.store_later(lineage);
            }
            let own_revisions = std::mem::take(&mut output.own_revisions);
            self.revision_log
                .record_users(&self.member, &output.revision_users);
            let begins_flush = output.flush.is_some();
            self.revision_log.record(
                &self.member,
                own_revisions,
                output.skipped_revisions.take(),
                begins_flush,
            );
            self.times.note_missed(output.missed_since_ms);
            undelivered.append(&mut output.feed_replies);
            if let Some(why) = output.fatal.take() {
                self.perform(output);
                let kind = self.member.failure_kind().expect("it has failed");
                return self.handle_failure(Failure::Member(kind, why));
            }
            match self.perform_and_append(output, is_own_thread) {
                Err(failure) => return self.handle_failure(failure),
                Ok(Some(synced)) => self.member.handle_synced(&synced),
                Ok(None) => {
                    // The member is ready once `on_ready` is taken. Until then, it applies entries from before its
                    // start, which must not be recorded with the current time.
                    if self.on_ready.is_none() {
                        self.times
                            .record(&self.member, &self.peers.cluster, &self.clock);
                    }
                    self.feeds.deliver_replies(undelivered);
                    return None;
                }
            }
        }
    }

    /// Does the rest of the work, and may append to the WAL on this thread instead of handing that to the WAL thread.
    /// Returns the completed sync in that case, and `None` otherwise.
    ///
    /// An inline append blocks the loop, so it happens only on the raft thread (`is_own_thread`) of a single-member
    /// cluster that has no other work. A member with peers must keep responding to them even if its disk is slow.
    fn perform_and_append(
        &mut self,
        mut output: Output,
        is_own_thread: bool,
    ) -> Result<Option<Synced>, Failure> {
        if self.has_failed_append {
            output.persist.clear();
        }
        let is_inline_append = is_own_thread
            && !output.persist.is_empty()
            && self.member.status().reads_are_linearizable()
            && self.member.is_single_member()
            && !self.member.status().has_long_write()
            && self.queue.is_empty();
        if !is_inline_append {
            self.perform(output);
            return Ok(None);
        }
        let batches = std::mem::take(&mut output.persist);
        self.perform(output);
        match self.disk_threads.wal.try_append_inline(batches)? {
            InlineAppend::Synced(synced) => Ok(Some(synced)),
            InlineAppend::NotAppended(batches) => {
                self.disk_threads.wal.send(WalCommand::Append(batches));
                Ok(None)
            }
        }
    }

    /// Sends messages, delivers replies, logs events, and hands disk work to the other threads.
    fn perform(&mut self, mut output: Output) {
        // If no message carries entries, the replies to clients go first, because they have waited longest.
        if output.send.iter().all(|message| message.entries.is_empty()) {
            self.deliver(std::mem::take(&mut output.replies));
        }
        self.peers.perform(&mut output);
        // The pattern names every field, so that a new one cannot be overlooked.
        let Output {
            persist,
            replies,
            published,
            flush,
            compact,
            save_snapshots,
            release_log,
            unused_images,
            notices,
            removed,
            ready,
            // `perform_all` and the peers have done this work.
            send: _,
            images: _,
            peers: _,
            install: _,
            ask_versions: _,
            fatal: _,
            key_index: _,
            long_write: _,
            list_job: _,
            log_read: _,
            introductions: _,
            is_rejected: _,
            unstored_history: _,
            own_revisions: _,
            revision_users: _,
            skipped_revisions: _,
            feed_replies: _,
            missed_since_ms: _,
        } = output;
        // A thread that is gone has reported the reason in a fatal event, which ends the loop in its next iteration.
        if !persist.is_empty() {
            self.disk_threads.wal.send(WalCommand::Append(persist));
        }
        self.deliver(replies);
        if published {
            self.reply_sink.published();
        }
        if let Some(job) = flush {
            let _ = self.disk_threads.backend.send(BackendCommand::Flush(job));
        }
        if let Some(job) = compact {
            let _ = self.disk_threads.backend.send(BackendCommand::Compact(job));
        }
        for snapshot in save_snapshots {
            let _ = self
                .disk_threads
                .background_jobs
                .send(BackgroundJob::Save(snapshot));
        }
        if let Some(index) = release_log {
            self.disk_threads.wal.send(WalCommand::Release(index));
        }
        for index in unused_images {
            self.snapshot_receiver.discard_received(index);
        }
        for notice in &notices {
            self.operator_log
                .log(notice, &self.member.status().ignored_peers());
            let is_ready = self.on_ready.is_none();
            self.insight.note(&self.member, notice, is_ready);
        }
        if removed {
            self.removed_ms = self.removed_ms.or(Some(self.clock.now_ms()));
        }
        if ready && let Some(on_ready) = self.on_ready.take() {
            on_ready();
        }
    }

    /// Delivers the results of requests to their callers.
    fn deliver(&mut self, replies: Vec<(Token, SubmitResult)>) {
        if !replies.is_empty() {
            self.reply_sink.deliver(replies);
        }
    }
}
