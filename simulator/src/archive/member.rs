//! A member with the production election, writer and timekeeper. It has its own part of the log, clock and keys.
use std::ops::RangeInclusive;

use quorate_archive::{
    Archive, BaseJob, Duty, Election, LogSpan, Report, Snapshot, Source, SourceError, TimelineId,
    Writer, WriterOptions,
};
use quorate_core::{
    AppliedTimes, CommittedEntry, Contact, DatedMark, LogBeginning, Observation, TimeMark,
    Timekeeper,
};

use super::history::ClusterLog;

/// Everything of a member that outlasts a restart.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) id: u64,
    pub(super) archive: Archive,
    /// Index of the first entry that its log has.
    pub(super) first: u64,
    /// True if its state differs from that of the others.
    pub(super) is_wrong: bool,
    /// Index up to which it has differed before its last repair.
    pub(super) diverged: Option<u64>,
    /// Error of its clock, and the time at which that is right again.
    pub(super) clock_error: (i64, u64),
}

pub(super) struct Member {
    pub(super) machine: Machine,
    pub(super) report: Report,
    /// The report that the other members get, from its first step on.
    pub(super) sent: Option<Report>,
    /// Time until which its process stands still.
    pub(super) stalled_until_ms: u64,
    election: Election,
    writer: Writer,
    job: Option<BaseJob>,
    keeper: Timekeeper,
    times: AppliedTimes,
    is_reading: bool,
    /// Index of the first entry that the writer wants it to keep.
    kept: u64,
}

struct MemberSource<'a> {
    history: &'a ClusterLog,
    machine: &'a Machine,
    times: &'a AppliedTimes,
    kept: &'a mut u64,
}

impl Member {
    pub(super) fn start(machine: Machine, options: WriterOptions) -> Self {
        let options = WriterOptions {
            member_id: machine.id,
            ..options
        };
        Self {
            report: Report {
                member_id: machine.id,
                diverged: machine.diverged.map(|index| (machine.id, index)),
                ..Report::default()
            },
            sent: None,
            stalled_until_ms: 0,
            election: Election::default(),
            writer: Writer::new(machine.archive.clone(), options),
            job: None,
            keeper: Timekeeper::new(100, 1_000),
            times: AppliedTimes::default(),
            is_reading: false,
            kept: 1,
            machine,
        }
    }

    /// Applies all entries. After a stall, an old heartbeat comes before them.
    pub(super) fn apply(&mut self, history: &ClusterLog, now_ms: u64) {
        let (error_ms, until_ms) = self.machine.clock_error;
        let time_ms = now_ms.saturating_add_signed(if now_ms < until_ms { error_ms } else { 0 });
        if std::mem::take(&mut self.is_reading) {
            self.keeper.handle_read(true);
        }
        let old = self.times.newest().map(|mark| mark.index);
        for index in old.into_iter().chain([history.last_index()]) {
            let seen = Observation {
                now_ms,
                applied: TimeMark {
                    index,
                    revision: history.step(index).map_or(1, |step| step.state.revision),
                    // Members never apply an entry in the same millisecond.
                    time_ms: time_ms + self.machine.id % 100,
                },
                contact: Contact::Follows(index, now_ms),
            };
            self.is_reading |= self.keeper.observe(&mut self.times, seen);
        }
    }

    /// Returns the revision that it tells a client for a time, if it is sure of one.
    pub(super) fn revision_at(&self, time_ms: u64, now_ms: u64) -> Option<i64> {
        let has_same_clock = self.times.now_ms().abs_diff(now_ms) < 5_000;
        let mark = self.times.revision_at(time_ms).filter(|_| has_same_clock);
        mark.map(|mark| mark.revision)
    }

    pub(super) fn timeline_to_name(&self) -> Option<TimelineId> {
        self.writer.timeline_to_name()
    }

    /// Hears the reports of the `others`, and takes a step. Its job ends first if `ends_job`.
    pub(super) fn step(
        &mut self,
        history: &ClusterLog,
        others: &[Report],
        is_alone: bool,
        now_ms: u64,
        ends_job: bool,
    ) {
        let own = &mut self.report;
        for report in others.iter().filter(|r| r.member_id != own.member_id) {
            self.election.handle_report(now_ms, *report);
        }
        let start = LogBeginning {
            index: self.machine.first,
            is_received: false,
        };
        let applied = history.last_index();
        let duty = self
            .election
            .decide(now_ms, own, LogSpan { start, applied }, is_alone);
        let reports = self.election.peers(own).chain([&*own]);
        reports.for_each(|report| self.writer.hear(report));
        if let Some(job) = self.job.take_if(|_| ends_job) {
            let outcome = job.run(&mut || duty == Duty::Write);
            self.writer.finish_base(now_ms, outcome);
        }
        let mut source = MemberSource {
            history,
            machine: &self.machine,
            times: &self.times,
            kept: &mut self.kept,
        };
        if let Some(job) = self.writer.step(now_ms, duty, &mut source) {
            assert!(self.job.replace(job).is_none(), "one job at a time");
        }
        drop(self.writer.take_notices());
        let released = self.kept.min(history.last_index().saturating_sub(5));
        self.machine.first = self.machine.first.max(released);
        own.is_writing = duty == Duty::Write;
        own.has_failed = self.writer.has_failed();
        own.is_busy = self.writer.is_base_running();
        own.archived = self.writer.archived();
        self.sent = Some(self.election.report_for_peers(own));
    }
}

impl Source for MemberSource<'_> {
    fn catch_up(&mut self) -> Result<u64, SourceError> {
        Ok(self.history.last_index())
    }

    fn read(&mut self, indexes: RangeInclusive<u64>) -> Result<Vec<CommittedEntry>, SourceError> {
        if *indexes.start() < self.machine.first {
            return Err(SourceError::Gone);
        }
        let step = |index| self.history.step(index).expect("the entry is applied");
        let entries = indexes.take(4).map(|index| step(index).entry.clone());
        Ok(entries.collect())
    }

    fn marks_after(&self, index: u64) -> Vec<DatedMark> {
        self.times.dated_after(index).collect()
    }

    fn history(&self) -> quorate_core::Lineage {
        self.history.identity()
    }

    fn keep_from(&mut self, index: u64) {
        *self.kept = index;
    }

    fn snapshot(&mut self) -> Result<Snapshot, SourceError> {
        match self.machine.is_wrong {
            true => self.history.with_wrong_state().snapshot(),
            false => self.history.snapshot(),
        }
    }

    fn database_bytes(&self) -> u64 {
        0
    }

    fn time_ms(&self) -> u64 {
        self.times.now_ms()
    }
}

#[cfg(test)]
mod tests {
    use quorate_archive::Notice;

    use super::super::Run;
    use super::*;

    /// Lets the writer of a member take a step, and returns its notices.
    fn write(member: &mut Member, history: &ClusterLog, now_ms: u64) -> Vec<Notice> {
        member.apply(history, now_ms);
        let mut source = MemberSource {
            history,
            machine: &member.machine,
            times: &member.times,
            kept: &mut member.kept,
        };
        assert!(
            member
                .writer
                .step(now_ms, Duty::Write, &mut source)
                .is_none()
        );
        member.writer.take_notices()
    }

    #[test]
    fn idle_writer_reports_the_end_once_its_first_check_succeeds() {
        let mut run = Run::new(1);
        run.add_cluster(ClusterLog::after(&[]));
        (0..60).try_for_each(|_| run.step(false, 0)).unwrap();
        let cluster = &run.clusters[0];
        let store = &run.store;
        let history = &cluster.history;
        store.faults().one_in = 4;
        let take_over = |_| {
            let mut member = Member::start(cluster.members[0].machine.clone(), run.options);
            let notices = write(&mut member, history, run.now_ms);
            matches!(notices[..], [Notice::Continued(..), Notice::Failed(_)]).then_some(member)
        };
        let mut member = (0..1_000).find_map(take_over).expect("a first check fails");
        assert_eq!(member.writer.archived(), None);
        store.faults().one_in = 0;
        write(&mut member, history, run.now_ms + 2_000);
        let end = member
            .writer
            .archived()
            .map(|archived| archived.end.position.index);
        assert_eq!(end, Some(history.last_index()));
    }
}
