//! The connection to the source: its proof, its watch, and what follows when either breaks.
use bytes::Bytes;
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb::ResponseHeader;
use quorate_proto::mvccpb::KeyValue;

use super::{Follower, Local};
use crate::cost::is_snapshot_cheaper;
use crate::pace::backoff;
use crate::proof::{newest_key, other_data};
use crate::queue::Break;
use crate::scheduler::CostlyRead;
use crate::{Action, Call, End, Found, Probe, Purpose, Record, Verdict, WatchMessage};

/// First and longest pause after a failure, in milliseconds.
const RETRY_MS: (u64, u64) = (100, 5_000);
/// First and longest pause before a further snapshot of the data, in milliseconds.
const COPY_PAUSE_MS: (u64, u64) = (5_000, 3_600_000);
/// First and longest time for which a watch may send nothing while the source has later revisions, in milliseconds.
const SILENCE_MS: (u64, u64) = (30_000, 1_800_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// There is no watch. The source is probed from this time on, once all is written.
    Closed {
        due_ms: u64,
    },
    /// The source is asked for the newest key of the copy.
    Probing,
    /// The watch waits for the scheduler.
    Probed,
    Watching,
    /// A watch cannot bring the next revision.
    Behind,
    Halted,
    Ended,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) phase: Phase,
    pub(super) failure: String,
    /// True from a successful probe until its connection ends.
    is_verified: bool,
    /// Number of failures since the copy was last complete.
    failures: u32,
    /// A revision of the copy, and the key that a probe must find there.
    newest: (i64, Option<KeyValue>),
    /// True if the watch asks for fragments. It does only when it must, because etcd needs quadratic time to cut a response with
    /// many events: minutes for a million deletions.
    has_fragments: bool,
    /// Time since which the source is known to have revisions that the watch has not sent.
    silent_since_ms: Option<u64>,
    /// Number of watches in a row that were given up for that.
    silences: u32,
    /// Revision that the source had at the start of the watch.
    replay_end: i64,
    /// Time of the next snapshot while the copy is behind; `None` while one is downloaded.
    copy_due_ms: Option<u64>,
    /// Failure of the last such snapshot, which the next reason repeats.
    copy_failure: Option<String>,
}

impl Link {
    pub(super) fn new(record: &Record) -> Self {
        Self {
            phase: if record.halt.is_some() {
                Phase::Halted
            } else {
                Phase::Closed { due_ms: 0 }
            },
            failure: String::new(),
            is_verified: false,
            failures: 0,
            newest: (0, None),
            has_fragments: false,
            silent_since_ms: None,
            silences: 0,
            replay_end: 0,
            copy_due_ms: None,
            copy_failure: None,
        }
    }

    pub(super) fn is_verified(&self) -> bool {
        self.is_verified
    }

    pub(super) fn retry_pause_ms(&self) -> u64 {
        backoff(RETRY_MS.0, self.failures, RETRY_MS.1)
    }
}

impl Follower {
    pub(super) fn advance_link(&mut self, copy: &Reader) {
        if self.polls.reach(copy.current_revision()) {
            self.record.complete_unix_ms = self.polls.reached.sent.unix_ms;
            self.record.attempts = 0;
            self.link.failures = 0;
            if std::mem::take(&mut self.link.has_fragments) && self.link.phase == Phase::Watching {
                self.close_watch();
            }
        }
        let link = &mut self.link;
        let now_ms = self.now.ms;
        let is_written = self.local == Local::Idle && self.queue.front().is_none();
        let silence_ms = backoff(SILENCE_MS.0, link.silences, SILENCE_MS.1);
        match link.phase {
            Phase::Closed { due_ms } if is_written && now_ms >= due_ms => self.probe(copy),
            Phase::Probed => self.begin_watch(),
            Phase::Watching
                if link
                    .silent_since_ms
                    .is_some_and(|ms| now_ms >= ms + silence_ms) =>
            {
                link.silences += 1;
                self.fail(
                    "the watch on the source is not delivering the latest revisions".to_owned(),
                );
            }
            Phase::Behind
                if is_written
                    && self.scheduler.begin(now_ms, CostlyRead::Copy, || {
                        link.copy_due_ms.take_if(|ms| now_ms >= *ms).is_some()
                    }) =>
            {
                self.record.attempts += 1;
                self.actions.push(Action::Download(Purpose::Data));
            }
            _ => {}
        }
    }

    fn probe(&mut self, copy: &Reader) {
        let revision = copy.current_revision();
        // The search reads the whole index, and the source may be down for days.
        if self.link.newest.0 != revision {
            match newest_key(copy) {
                Ok(newest) => self.link.newest = (revision, newest),
                Err(error) => return self.fail(error.to_string()),
            }
        }
        let key = self.link.newest.1.as_ref().map(|kv| kv.key.clone());
        self.queue.restart_after(revision);
        self.link.phase = Phase::Probing;
        self.call(Call::Probe {
            key: key.unwrap_or(Bytes::from_static(&[0])),
            revision,
            compacted: Some(copy.compact_revision() - 1).filter(|revision| *revision > 0),
        });
    }

    pub(super) fn handle_probe(&mut self, probe: Probe) {
        let revision = self.queue.received();
        if !self.check_header(probe.header, revision) || !self.check_status(&probe.status) {
            return;
        }
        match probe.found {
            _ if probe.has_compacted_revision => {
                self.halt(
                    "compacted history has reappeared on the source; it was probably restored"
                        .to_owned(),
                );
            }
            Found::Key(found) if found == self.link.newest.1 => {
                if self.record.is_fresh(self.now) {
                    self.record.copy_gap = Some(self.gap());
                }
                self.link.phase = Phase::Probed;
                self.link.is_verified = true;
                self.copy_if_cheaper(probe.status.db_size_in_use);
            }
            Found::Key(_) | Found::Future => self.halt(other_data(revision)),
            Found::Compacted => self.fall_behind(format!(
                "the source has compacted revision {revision}, the shadow's latest revision"
            )),
        }
    }

    /// Returns the number of revisions that the source is known to have, and has not sent.
    fn gap(&self) -> i64 {
        self.source.revision.saturating_sub(self.queue.received())
    }

    /// Gives the history up for a new snapshot, if that costs a source of this size less.
    fn copy_if_cheaper(&mut self, source_bytes: i64) {
        let gap = self.gap();
        if is_snapshot_cheaper(
            &self.record,
            gap,
            self.options.replay_revisions_max,
            source_bytes,
        ) {
            self.fall_behind(format!("the shadow is {gap} revisions behind, and replaying them would block the source; its backup archive, if any, will have a gap"));
        }
    }

    fn begin_watch(&mut self) {
        if self.gap() <= 0
            || self
                .scheduler
                .begin(self.now.ms, CostlyRead::Replay, || true)
        {
            let link = &mut self.link;
            link.phase = Phase::Watching;
            link.silent_since_ms = None;
            link.replay_end = self.source.revision;
            let revision = self.queue.received().saturating_add(1);
            let has_fragments = link.has_fragments;
            self.actions.push(Action::Watch {
                revision,
                has_fragments,
            });
        }
    }

    /// Returns true if a linearizable read is from the source, and has the revision that is `known` of it. Otherwise disconnects.
    fn check_header(&mut self, header: ResponseHeader, known: i64) -> bool {
        let revision = header.revision;
        if !self.check_cluster(header) {
            return false;
        } else if revision < known {
            self.halt(format!(
                "the source's revision dropped from {known} to {revision}; it was probably restored"
            ));
            return false;
        }
        self.source.revision = revision;
        true
    }

    /// Returns true if a response is from the source. Another cluster may be only a wrong address, so that is tried again.
    pub(super) fn check_cluster(&mut self, header: ResponseHeader) -> bool {
        let own = self.record.cluster_id;
        let other = header.cluster_id;
        if own != other {
            self.fail(format!("the shadow is a copy of cluster {own:x}, but the source endpoint now belongs to cluster {other:x}"));
        }
        own == other
    }

    pub(super) fn handle_revision(&mut self, header: ResponseHeader) {
        // An open watch falls behind too, when the link or this process stalls. It has had a whole poll to reach the known revision.
        self.copy_if_cheaper(self.record.source_bytes);
        if let Some(poll) = self.polls.running()
            && self.check_header(header, poll.revision)
        {
            self.polls.finish(header.revision);
            if header.revision > self.queue.received() {
                self.link.silent_since_ms.get_or_insert(self.now.ms);
            }
            self.check_at_rest(poll.number, header.revision);
        }
    }

    pub(super) fn handle_watched(&mut self, message: WatchMessage) {
        if message.compact_revision != 0 {
            return self.fail(format!(
                "the source canceled the watch after compacting at revision {}",
                message.compact_revision
            ));
        } else if message.canceled {
            return self.fail(format!(
                "the source canceled the watch: {}",
                message.cancel_reason
            ));
        } else if message.events.is_empty()
            || !self.check_cluster(message.header.unwrap_or_default())
        {
            return;
        }
        self.link.silent_since_ms = None;
        self.link.silences = 0;
        match self.queue.push(message, |id| _ = self.leases.want(id)) {
            Ok(()) if self.queue.received() < self.link.replay_end => {}
            Ok(()) => self.scheduler.end(self.now.ms, CostlyRead::Replay),
            Err(Break::Full) => self.close_watch(),
            Err(Break::TooLarge) => self.give_up_revision(),
            Err(Break::Malformed) => {
                self.fail("the source sent a malformed watch event".to_owned())
            }
            Err(Break::Disorder { expected, found }) => {
                self.fail(format!(
                    "the source sent revision {found} instead of {expected}"
                ));
            }
        }
    }

    pub(super) fn handle_oversized(&mut self) {
        match std::mem::replace(&mut self.link.has_fragments, true) {
            false => self.close_watch(),
            true => self.give_up_revision(),
        }
    }

    fn give_up_revision(&mut self) {
        let revision = self.queue.received().saturating_add(1);
        self.fall_behind(format!(
            "revision {revision} is too large for the shadow's memory"
        ));
    }

    /// Closes the watch, so that the source keeps nothing for it. It is opened again when all is written.
    fn close_watch(&mut self) {
        self.link.phase = Phase::Closed { due_ms: 0 };
        self.scheduler.end(self.now.ms, CostlyRead::Replay);
        self.actions.push(Action::CloseWatch);
    }

    pub(super) fn fall_behind(&mut self, reason: String) {
        let failure = self
            .link
            .copy_failure
            .take()
            .map(|error| format!("; the last attempt failed: {error}"));
        self.disconnect(Phase::Behind, reason + &failure.unwrap_or_default());
        let pause_ms = self.record.attempts.checked_sub(1).map_or(0, |failures| {
            backoff(COPY_PAUSE_MS.0, failures, COPY_PAUSE_MS.1)
        });
        self.link.copy_due_ms = Some(self.now.ms + pause_ms);
    }

    pub(super) fn handle_copy(&mut self, verdict: Result<Verdict, String>) {
        match verdict {
            _ if self.link.phase != Phase::Behind => {}
            Ok(Verdict::Continues) => self.end(End::Replace),
            Ok(Verdict::Differs(reason)) => self.halt(reason),
            // The next probe finds out whether the source is still the same.
            Err(error) => {
                self.link.copy_failure = Some(error.clone());
                self.disconnect(Phase::Closed { due_ms: 0 }, error);
            }
        }
    }

    /// Ends the connection, and tries another one after a pause.
    pub(super) fn fail(&mut self, error: String) {
        let phase = match self.link.phase {
            phase @ (Phase::Halted | Phase::Ended) => phase,
            _ => Phase::Closed {
                due_ms: self.now.ms + self.link.retry_pause_ms(),
            },
        };
        self.link.failures = self.link.failures.saturating_add(1);
        self.disconnect(phase, error);
    }

    /// Stops following for good.
    pub(super) fn halt(&mut self, reason: String) {
        self.record.halt = Some(reason.clone());
        self.disconnect(Phase::Halted, reason);
    }

    pub(super) fn end(&mut self, end: End) {
        self.link.phase = Phase::Ended;
        self.link.is_verified = false;
        self.actions.extend([Action::Disconnect, Action::End(end)]);
    }

    pub(super) fn disconnect(&mut self, phase: Phase, reason: String) {
        self.refuse_planned(|| format!("the shadow is not following its source: {reason}"));
        self.link.phase = phase;
        self.link.is_verified = false;
        self.link.failure = reason;
        self.polls.abort();
        self.leases.abort();
        self.maintenance.abort(self.now.ms);
        self.auth.abort(self.now.ms);
        self.scheduler.abort(self.now.ms);
        self.actions.push(Action::Disconnect);
    }

    pub(super) fn call(&mut self, call: Call) {
        self.actions.push(Action::Call(call));
    }
}
