//! The backup of one member: decides when it stores a segment or a base, and what follows a failure.
use serde::{Deserialize, Serialize};

use super::check::{Check, Doubts, Finding};
use super::descent::{note_descent, note_stop};
use super::retention::{Expiry, Window};
use super::session::Session;
use super::takeover::{Start, Tail, checkpoint_at, find_start, first_needed};
use crate::{
    Archive, BaseJob, BaseName, BaseOutcome, Checkpoint, Duty, Error, Note, Notice, Report,
    Snapshot, Source, SourceError, Timeline, TimelineId, WriterOptions,
};

/// Pause after a failed request, and longest pause after a failed base, in milliseconds.
const RETRY_MS: u64 = 1_000;
const BASE_RETRY_MS_MAX: u64 = 60_000;
/// Time after which a member that does not write tries a failed store again, in milliseconds.
const PROBE_MS: u64 = 30_000;
/// Factor by which checks are rarer while nothing is written. Only as often does a check look at the other timelines.
const IDLE_FACTOR: u64 = 5;

/// The newest moment that can be restored. Its entry has the index 0 if there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archived {
    /// Timeline that has it.
    pub timeline: TimelineId,
    /// Its entry.
    pub end: Checkpoint,
    /// Time of the newest base, in milliseconds since 1970.
    pub base_time_ms: u64,
}

/// The backup of one member.
pub struct Writer {
    archive: Archive,
    options: WriterOptions,
    session: Option<Session>,
    archived: Option<Archived>,
    /// Timeline that the cluster has written last, or has begun.
    known: Option<TimelineId>,
    /// True if the writer may look for a timeline to continue among the other timelines of its cluster.
    may_search: bool,
    /// State for the next base, while the segments up to it are stored.
    next_base: Option<Snapshot>,
    /// Reason for a base that is not stored yet, and true once its job has begun.
    finding: Option<(Finding, bool)>,
    doubts: Doubts,
    is_base_running: bool,
    base_failures: u32,
    has_failed: bool,
    cannot_delete: bool,
    due: Due,
    notices: Vec<Notice>,
}

/// Earliest times of the next actions, in milliseconds of a monotonic clock.
#[derive(Default)]
struct Due {
    request: u64,
    segment: u64,
    base: u64,
    check: u64,
    /// The check that is made although nothing was stored.
    idle_check: u64,
    expiry: u64,
    /// `None` once the store has responded.
    probe: Option<u64>,
}

impl Writer {
    /// Creates the writer of a member. Its first step checks that the store responds, even if another member writes.
    pub fn new(archive: Archive, options: WriterOptions) -> Self {
        Self {
            archive,
            options,
            session: None,
            archived: None,
            known: None,
            may_search: !options.is_new_history,
            next_base: None,
            finding: None,
            doubts: Doubts::default(),
            is_base_running: false,
            base_failures: 0,
            has_failed: false,
            cannot_delete: false,
            due: Due {
                probe: Some(0),
                ..Due::default()
            },
            notices: Vec::new(),
        }
    }

    /// Does the next piece of work, with at most one segment. `now_ms` is the time of a monotonic clock. The caller
    /// runs a returned job, and passes its outcome to [`Self::finish_base`]. A failed request is reported as a notice
    /// and retried later.
    pub fn step(&mut self, now_ms: u64, duty: Duty, source: &mut dyn Source) -> Option<BaseJob> {
        let result = match duty {
            Duty::StandBy(archived) => self.stand_by(now_ms, archived, source).map(|()| None),
            Duty::Write if now_ms < self.due.request => Ok(None),
            Duty::Write => self.write(now_ms, source),
        };
        let error = match result {
            Ok(job) => return job,
            Err(error) => error,
        };
        self.next_base = None;
        if let Error::Source(SourceError::Gone) = error {
            // The log has a gap, so the next step must take over again.
            self.session = None;
        } else {
            self.has_failed = true;
            self.due.request = now_ms + RETRY_MS;
            self.due.probe = Some(now_ms + PROBE_MS);
            self.notices.push(Notice::Failed(error));
        }
        None
    }

    /// Makes the next step store the entries so far, without waiting for the interval.
    pub fn hurry(&mut self) {
        self.due.segment = 0;
    }

    /// Handles the report of a member with this archive, which may be this one. A newly reported divergence or failed
    /// rehearsal makes a full check due at once.
    pub fn hear(&mut self, report: &Report) {
        let has_new_doubts = self.doubts.hear(report);
        if has_new_doubts {
            self.due.idle_check = 0;
        }
        // A second writer may extend another timeline, so the next check must examine the other timelines again.
        let is_rival = report.is_writing && report.member_id != self.options.member_id;
        if is_rival && let Some(session) = &mut self.session {
            session.checks.unsettle();
        }
    }

    /// Ends the session at shutdown. If the member writes and has stored all that it has read, it notes the clean stop
    /// in the archive.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn close(&mut self, source: &mut dyn Source) -> Result<(), Error> {
        let Some(session) = self.session.take() else {
            return Ok(());
        };
        if session.base.is_none() || session.has_entries() {
            return Ok(());
        }
        note_stop(
            &self.archive,
            source,
            session.timeline,
            session.end.position.index,
        )
    }

    /// Handles the outcome of a base job. After a failure it schedules a retry with exponential backoff. After a
    /// success it adopts the base, and reports the deletion of expired objects. Ignores a job for a timeline that it no
    /// longer writes.
    pub fn finish_base(&mut self, now_ms: u64, outcome: BaseOutcome) {
        let timeline = outcome.timeline;
        let name = outcome.name;
        self.is_base_running = false;
        let Some(session) = self.session.as_mut().filter(|s| s.timeline == timeline) else {
            return;
        };
        if let Err(error) = outcome.stored {
            let backoff_ms = RETRY_MS << self.base_failures.min(u32::BITS);
            self.base_failures = self.base_failures.saturating_add(1);
            self.due.base = now_ms + backoff_ms.min(BASE_RETRY_MS_MAX);
            self.due.probe = Some(now_ms + PROBE_MS);
            // A session whose first base has failed has nothing to build on.
            if session.base.is_none() {
                self.session = None;
            }
            self.notices.push(Notice::Failed(error));
            return;
        }
        session.base = Some(name);
        self.base_failures = 0;
        // This base resolves a finding only if its job began after that finding.
        self.finding.take_if(|(_, has_begun)| *has_begun);
        self.notices.push(Notice::Base(timeline, name));
        self.update_archived();
        let Some(expiry) = outcome.expiry else {
            return;
        };
        self.cannot_delete = expiry.is_err();
        match expiry {
            Ok(Expiry::Deleted(0)) => {}
            Ok(Expiry::Deleted(count)) => self.notices.push(Notice::Deleted(count)),
            Ok(Expiry::Forked) => self.leave(timeline, "another cluster is writing to it"),
            Err(error) => self.notices.push(Notice::NotDeleted(error)),
        }
    }

    /// Returns the newest moment that can be restored, as far as this member knows.
    pub fn archived(&self) -> Option<Archived> {
        self.archived
    }

    /// Returns true if the last request or the last base has failed.
    pub fn has_failed(&self) -> bool {
        self.has_failed || self.base_failures > 0
    }

    /// Returns true if this member writes, and its last attempt to delete expired objects has failed.
    pub fn cannot_delete(&self) -> bool {
        self.cannot_delete
    }

    /// Returns the timeline that this member writes, if a restore does not choose it by itself.
    pub fn timeline_to_name(&self) -> Option<TimelineId> {
        let session = self.session.as_ref()?;
        session.checks.needs_name.then_some(session.timeline.id)
    }

    /// Returns true if a job runs.
    pub fn is_base_running(&self) -> bool {
        self.is_base_running
    }

    /// Returns the events since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Does one step of a member that does not write. It keeps the log after the `archived` end, and probes the store if that is due.
    fn stand_by(
        &mut self,
        now_ms: u64,
        archived: Option<Archived>,
        source: &mut dyn Source,
    ) -> Result<(), Error> {
        self.session = None;
        self.next_base = None;
        self.finding = None;
        self.cannot_delete = false;
        if let Some(archived) = archived {
            self.archived = Some(archived);
            self.known = Some(archived.timeline);
            keep_after(source, archived.end);
        }
        if self.due.probe.is_some_and(|due_ms| now_ms >= due_ms) {
            // The listing only tests whether the store responds.
            self.archive.timelines_of(self.options.cluster_id)?;
            self.has_failed = false;
            self.base_failures = 0;
            self.due.probe = None;
        }
        Ok(())
    }

    /// Does one step of the writing member. Without a session it takes over. Otherwise it fills the segment, stores it if that is due,
    /// and checks the archive. Returns the job for a base, if one can begin.
    fn write(&mut self, now_ms: u64, source: &mut dyn Source) -> Result<Option<BaseJob>, Error> {
        let may_begin_base = !self.is_base_running && now_ms >= self.due.base;
        let Some(session) = &mut self.session else {
            return match may_begin_base {
                true => self.take_over(now_ms, source),
                false => Ok(None),
            };
        };
        // A base is also needed after a failed upload, or after a check has found a problem.
        let must_replace_base =
            session.base.is_some() && (self.base_failures > 0 || self.finding.is_some());
        let wants_base = must_replace_base || is_base_due(session, &self.options, source);
        if may_begin_base && wants_base && self.next_base.is_none() {
            self.next_base = Some(source.snapshot()?);
        }
        // A segment must end exactly at the next base.
        let next_base_index = self.next_base.as_ref().map(Snapshot::index);
        let is_full = session.fill(source, next_base_index, self.options.segment_bytes)?;
        if session.has_wrong_time(source.time_ms()) {
            let timeline = session.timeline;
            self.leave(timeline, "its times are out of order or in the future");
            return Ok(None);
        }
        // With nothing left to store, no request is failing any more.
        if !session.has_entries() {
            self.has_failed = false;
        }
        // Nothing can be restored before the first base exists, so until then only full segments are stored, which lets
        // the member release its log.
        let is_due =
            session.base.is_some() && (next_base_index.is_some() || now_ms >= self.due.segment);
        if session.has_entries() && (is_full || is_due) {
            session.store(&self.archive)?;
            session.note_put(&self.archive, source)?;
            keep_after(source, session.end);
            self.has_failed = false;
            self.due.segment = now_ms + self.options.interval_ms;
            self.update_archived();
        }
        self.check(now_ms, source)?;
        self.update_archived();
        Ok(self.begin_next_base(now_ms, source))
    }

    /// Begins a session. It appends to a timeline if it can. Otherwise it returns the job for the base with which the session begins.
    fn take_over(
        &mut self,
        now_ms: u64,
        source: &mut dyn Source,
    ) -> Result<Option<BaseJob>, Error> {
        let archive = &self.archive;
        let start = find_start(
            archive,
            source,
            &self.options,
            self.known,
            self.may_search,
            &mut self.notices,
        )?;
        // A new session makes a full check as soon as it has a base.
        self.due.idle_check = 0;
        let (timeline, tail) = match start {
            Start::Base(timeline, tail) => (timeline, tail),
            Start::Append(timeline, tail) => {
                self.known = Some(timeline.id);
                self.session = Some(Session::after(timeline, tail, source));
                self.notices.push(Notice::Continued(timeline, tail.end));
                self.has_failed = false;
                keep_after(source, tail.end);
                self.check(now_ms, source)?;
                self.update_archived();
                return Ok(None);
            }
        };
        self.known = Some(timeline.id);
        source.catch_up()?;
        let snapshot = source.snapshot()?;
        let end = checkpoint_at(archive, source, snapshot.index())?;
        let name = self.name_of(&snapshot, end, tail, source.time_ms());
        let mut session = Session::new(timeline, name.end, None);
        let is_new_timeline = tail.is_none();
        if is_new_timeline {
            // The notes of a new timeline record its source cluster, its ancestry and the first put of a client.
            if let Some(id) = self.options.source_id {
                archive.put_note(timeline, Note::Shadows(id))?;
            }
            let descent = note_descent(archive, source, timeline, &snapshot)?;
            session.descent = Some(descent);
            session.awaits_put = Some((descent.origin_revision, 0));
            session.note_put(archive, source)?;
        }
        self.session = Some(session);
        self.has_failed = false;
        keep_after(source, end);
        Ok(Some(self.job(now_ms, timeline, name, snapshot)))
    }

    /// Returns the job for the snapshot in `next_base`, once the stored segments end exactly at its index.
    fn begin_next_base(&mut self, now_ms: u64, source: &dyn Source) -> Option<BaseJob> {
        let session = self.session.as_mut()?;
        let timeline = session.timeline;
        let end = session.end;
        let snapshot = self
            .next_base
            .take_if(|next| next.index() == end.position.index)?;
        let tail = Tail {
            base: session.base?,
            end,
            log_bytes: std::mem::take(&mut session.log_bytes),
        };
        let name = self.name_of(&snapshot, end, Some(tail), source.time_ms());
        Some(self.job(now_ms, timeline, name, snapshot))
    }

    /// Returns the name for a base of `snapshot` at `end`. `tail` is the end of the timeline so far, and `None` if that is empty.
    fn name_of(
        &self,
        snapshot: &Snapshot,
        end: Checkpoint,
        tail: Option<Tail>,
        time_ms: u64,
    ) -> BaseName {
        BaseName {
            end: Checkpoint {
                revision: snapshot.revision,
                time_ms: tail.map_or(0, |tail| tail.end.time_ms).max(time_ms),
                ..end
            },
            previous: tail.map_or(0, |tail| tail.base.end.position.index),
            log_end: tail.map_or(0, |tail| tail.end.position.index),
            is_encrypted: self.archive.is_encrypted(),
        }
    }

    /// Creates the job for a base, and records that it runs. The job also deletes expired objects if that is due.
    fn job(
        &mut self,
        now_ms: u64,
        timeline: Timeline,
        name: BaseName,
        snapshot: Snapshot,
    ) -> BaseJob {
        // Expiry lists the whole timeline, so it does not follow every base.
        let is_expiry_due = name.previous > 0 && now_ms >= self.due.expiry;
        let mut window = None;
        if is_expiry_due {
            self.due.expiry = now_ms + self.options.base_period_ms() / 4;
            window = self.options.retention_ms.map(|retention_ms| Window {
                retention_ms,
                proof_ms: self.options.base_period_ms(),
            });
        }
        self.is_base_running = true;
        if let Some((_, has_begun)) = &mut self.finding {
            *has_begun = true;
        }
        BaseJob {
            archive: self.archive.clone(),
            timeline,
            name,
            snapshot,
            settings: self.options.settings,
            member_id: self.options.member_id,
            window,
        }
    }

    /// Checks the archive if that is due, and records any finding, which causes a new base. If the newest moment cannot
    /// be restored, it also moves `archived` back and adds a notice.
    ///
    /// No check is made while an unusable object is already known, because the next base replaces it.
    fn check(&mut self, now_ms: u64, source: &mut dyn Source) -> Result<(), Error> {
        if self.is_unusable() {
            return Ok(());
        }
        let Some(session) = &mut self.session else {
            return Ok(());
        };
        let Some(base) = session.base else {
            return Ok(());
        };
        let timeline = session.timeline;
        // The rarer, full check also examines the other timelines.
        let looks_around = now_ms >= self.due.idle_check;
        let has_new_segments = !session.checks.has_reached(session.end);
        let is_due = looks_around || (has_new_segments && now_ms >= self.due.check);
        if !is_due {
            return Ok(());
        }
        let check = Check {
            archive: &self.archive,
            options: &self.options,
            doubts: &self.doubts,
            session,
        };
        let finding = check.run(base, source, looks_around)?;
        self.due.check = now_ms + self.options.check_ms();
        if looks_around {
            self.due.idle_check = now_ms + IDLE_FACTOR * self.options.check_ms();
        }
        let (restorable_end, reason) = match &finding {
            None => return Ok(()),
            Some(Finding::Outdated) => {
                self.finding.get_or_insert((Finding::Outdated, false));
                return Ok(());
            }
            Some(Finding::Missing(end)) => {
                // The next takeover stores again the entries that the log still has.
                self.session = None;
                self.next_base = None;
                let reason = "its newest base snapshot or a later segment is missing or truncated";
                (*end, reason.to_owned())
            }
            Some(Finding::Unusable(reason)) => (Checkpoint::default(), reason.clone()),
        };
        self.archived = Some(Archived {
            timeline: timeline.id,
            end: restorable_end,
            base_time_ms: base.end.time_ms,
        });
        self.finding = finding.map(|finding| (finding, false));
        self.notices.push(Notice::Broken(timeline, reason));
        Ok(())
    }

    fn is_unusable(&self) -> bool {
        matches!(self.finding, Some((Finding::Unusable(_), _)))
    }

    /// Abandons a timeline. The next takeover begins a new one, unless another writer has reported its timeline meanwhile.
    fn leave(&mut self, timeline: Timeline, reason: &'static str) {
        self.session = None;
        self.next_base = None;
        self.known = None;
        self.may_search = false;
        self.notices.push(Notice::Left(timeline, reason));
    }

    /// Publishes the end of the session as the newest restorable moment, provided that the session has a usable base.
    fn update_archived(&mut self) {
        if !self.is_unusable()
            && let Some(session) = &self.session
            && let Some(base) = session.base
        {
            self.archived = Some(Archived {
                timeline: session.timeline.id,
                end: session.end,
                base_time_ms: base.end.time_ms,
            });
        }
    }
}

/// Returns true if there are entries after the newest base, and it is old or they are larger than the database.
fn is_base_due(session: &Session, options: &WriterOptions, source: &dyn Source) -> bool {
    session.base.is_some_and(|base| {
        let is_old = source.time_ms().abs_diff(base.end.time_ms) >= options.base_period_ms();
        let is_long = session.log_bytes >= source.database_bytes().max(options.base_log_bytes_min);
        session.filled_index() > base.end.position.index && (is_old || is_long)
    })
}

/// Keeps the entries with which a writer proves `end`, and all later ones.
fn keep_after(source: &mut dyn Source, end: Checkpoint) {
    source.keep_from(first_needed(end));
}
