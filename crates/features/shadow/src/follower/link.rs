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
const FIRST_RETRY_MS: u64 = 100;
const RETRY_MS_MAX: u64 = 5_000;
/// First and longest pause before a further snapshot of the data, in milliseconds.
const FIRST_COPY_PAUSE_MS: u64 = 5_000;
const COPY_PAUSE_MS_MAX: u64 = 3_600_000;
/// First and longest time for which a watch may send nothing while the source has later revisions, in milliseconds.
const FIRST_SILENCE_MS: u64 = 30_000;
const SILENCE_MS_MAX: u64 = 1_800_000;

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

    /// Returns the key that the current probe must find, or `None` if the copy has no keys.
    fn newest_key(&self) -> Option<&KeyValue> {
        let (_, key) = &self.newest;
        key.as_ref()
    }

    /// Returns true if the watch has sent nothing for too long although the source has later revisions.
    fn is_silent_too_long(&self, now_ms: u64) -> bool {
        let silence_ms = backoff(FIRST_SILENCE_MS, self.silences, SILENCE_MS_MAX);
        self.silent_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + silence_ms)
    }

    pub(super) fn retry_pause_ms(&self) -> u64 {
        backoff(FIRST_RETRY_MS, self.failures, RETRY_MS_MAX)
    }
}

impl Follower {
    /// Takes the next step of the connection that is due: a probe, a watch, giving up a silent watch, or a new
    /// snapshot. Before that, if the copy has reached the revision of another poll, records that it is current and
    /// resets the backoffs.
    pub(super) fn advance_link(&mut self, copy: &Reader) {
        let has_caught_up = self.polls.reach(copy.current_revision());
        if has_caught_up {
            self.record.complete_unix_ms = self.polls.reached.sent.unix_ms;
            self.record.attempts = 0;
            self.link.failures = 0;
            // Fragments are costly for the source, so the watch is reopened without them.
            let had_fragments = std::mem::take(&mut self.link.has_fragments);
            if had_fragments && self.link.phase == Phase::Watching {
                self.close_watch();
            }
        }
        // Without a connection, queued revisions that wait for leases or permissions stay until the source can send them again.
        let is_waiting = self.link.is_verified && self.queue.front().is_some();
        let is_all_written = self.local == Local::Idle && !is_waiting && !self.is_forced();
        let link = &mut self.link;
        let now_ms = self.now.ms;
        match link.phase {
            Phase::Closed { due_ms } if is_all_written && now_ms >= due_ms => self.probe(copy),
            Phase::Probed => self.begin_watch(),
            Phase::Watching if link.is_silent_too_long(now_ms) => {
                link.silences += 1;
                self.fail(
                    "the watch on the source is not delivering the latest revisions".to_owned(),
                );
            }
            Phase::Behind if is_all_written => {
                let take_if_due = || {
                    link.copy_due_ms
                        .take_if(|due_ms| now_ms >= *due_ms)
                        .is_some()
                };
                if self.scheduler.begin(now_ms, CostlyRead::Copy, take_if_due) {
                    self.record.attempts += 1;
                    self.actions.push(Action::Download(Purpose::Data));
                }
            }
            _ => {}
        }
    }

    /// Asks the source for the copy's newest key at the copy's revision, to verify that both have the same history.
    /// Also asks for a revision that the copy has compacted, which the source must not have any more.
    fn probe(&mut self, copy: &Reader) {
        let revision = copy.current_revision();
        // The key is cached, because the search reads the whole index, and the source may be down for days.
        let (cached_revision, _) = self.link.newest;
        if cached_revision != revision {
            match newest_key(copy) {
                Ok(newest) => self.link.newest = (revision, newest),
                Err(error) => return self.fail(error.to_string()),
            }
        }
        let key = self.link.newest_key().map(|kv| kv.key.clone());
        self.link.phase = Phase::Probing;
        let last_compacted = copy.compact_revision() - 1;
        self.call(Call::Probe {
            // An empty copy has no newest key, so the smallest possible key is read instead.
            key: key.unwrap_or(Bytes::from_static(&[0])),
            revision,
            compacted: (last_compacted > 0).then_some(last_compacted),
        });
    }

    /// Handles the result of a probe: follows the source if it has the history of the copy, halts if it has another one, and needs
    /// a new snapshot if the source has compacted too far to tell.
    pub(super) fn handle_probe(&mut self, probe: Probe) {
        let (revision, _) = self.link.newest;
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
            Found::Key(found) if found.as_ref() == self.link.newest_key() => {
                self.queue.restart_after(revision);
                // The first probe after a snapshot shows how far behind a snapshot leaves the copy.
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

    /// Stops following and schedules a new snapshot, if that costs a source with `source_bytes` in use less than a replay.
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

    /// Opens the watch after the last received revision. If it must replay revisions, it first waits for the scheduler.
    fn begin_watch(&mut self) {
        let needs_replay = self.gap() > 0;
        if needs_replay
            && !self
                .scheduler
                .begin(self.now.ms, CostlyRead::Replay, || true)
        {
            return;
        }
        let link = &mut self.link;
        link.phase = Phase::Watching;
        link.silent_since_ms = None;
        link.replay_end = self.source.revision;
        self.actions.push(Action::Watch {
            revision: self.queue.received().saturating_add(1),
            has_fragments: link.has_fragments,
        });
    }

    /// Records the revision of a linearizable read, and returns true, if it is from the source and not below the
    /// `known` revision. Otherwise returns false: a response of another cluster ends the connection, and a lower
    /// revision stops following for good.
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

    /// Returns true if a response is from the source cluster. Otherwise disconnects and retries, because the address may only be
    /// wrong for a while.
    pub(super) fn check_cluster(&mut self, header: ResponseHeader) -> bool {
        let expected = self.record.cluster_id;
        let found = header.cluster_id;
        if expected != found {
            self.fail(format!("the shadow is a copy of cluster {expected:x}, but the source endpoint now belongs to cluster {found:x}"));
        }
        expected == found
    }

    /// Handles the response to a poll of the source's revision: records it, starts the timer for a silent watch if the
    /// source has revisions that have not arrived, and checks that the source has not advanced during a planned
    /// promotion.
    pub(super) fn handle_revision(&mut self, header: ResponseHeader) {
        // Even an open watch can fall so far behind that a snapshot is cheaper, when the link or this process stalls.
        // The gap is measured against the previous poll, so that the watch has had time to reach it.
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

    /// Queues the events of a watch response, and requests the TTLs of the leases that they use. Closes the watch or
    /// the connection if the watch has ended or cannot continue.
    pub(super) fn handle_watched(&mut self, message: WatchMessage) {
        if message.compact_revision != 0 {
            return self.fail(format!(
                "the source canceled the watch after compacting at revision {}",
                message.compact_revision
            ));
        }
        if message.canceled {
            return self.fail(format!(
                "the source canceled the watch: {}",
                message.cancel_reason
            ));
        }
        if message.events.is_empty() || !self.check_cluster(message.header.unwrap_or_default()) {
            return;
        }
        self.link.silent_since_ms = None;
        self.link.silences = 0;
        let request_lease = |id| {
            self.leases.want(id);
        };
        match self.queue.push(message, request_lease) {
            Ok(()) => {
                // Once the watch has caught up with the source, other costly reads may run.
                if self.queue.received() >= self.link.replay_end {
                    self.scheduler.end(self.now.ms, CostlyRead::Replay);
                }
            }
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

    /// Handles a watch response that was too large: reopens the watch with fragments, or gives up if it already had them.
    pub(super) fn handle_oversized(&mut self) {
        if self.link.has_fragments {
            self.give_up_revision();
        } else {
            self.link.has_fragments = true;
            self.close_watch();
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

    /// Disconnects, and schedules a new snapshot of the data: at once the first time, and then with growing pauses.
    pub(super) fn fall_behind(&mut self, mut reason: String) {
        if let Some(error) = self.link.copy_failure.take() {
            reason += &format!("; the last attempt failed: {error}");
        }
        self.disconnect(Phase::Behind, reason);
        let pause_ms = match self.record.attempts {
            0 => 0,
            attempts => backoff(FIRST_COPY_PAUSE_MS, attempts - 1, COPY_PAUSE_MS_MAX),
        };
        self.link.copy_due_ms = Some(self.now.ms + pause_ms);
    }

    /// Handles a downloaded snapshot of the data, or the error of the download. If the snapshot continues the copy's
    /// history, the follower ends so that the snapshot can replace the copy. If it has another history, following stops
    /// for good.
    pub(super) fn handle_copy(&mut self, verdict: Result<Verdict, String>) {
        if self.link.phase != Phase::Behind {
            return;
        }
        match verdict {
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

    /// Ends the connection and all work that depends on it, and enters `phase`.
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
