//! A cluster whose members run the production election and writer. They share one history, and each has its own part of the log.
use std::ops::RangeInclusive;

use quorate_archive::{
    Archive, BaseJob, Duty, Election, Report, Snapshot, Source, SourceError, Writer, WriterOptions,
};
use quorate_core::{CommittedEntry, TimeMark};

use super::history::History;
use crate::Random;

pub(super) struct Cluster {
    pub(super) history: History,
    members: Vec<Member>,
    leader: u64,
    /// Time until which the members do not hear each other's reports, so that several write.
    deaf_until_ms: u64,
    archive: Archive,
    options: WriterOptions,
}

struct Member {
    election: Election,
    report: Report,
    duty: Duty,
    writer: Writer,
    job: Option<BaseJob>,
    /// Index of the first entry that its log has, and of the first that the writer wants it to keep.
    first: u64,
    kept: u64,
    /// Index before which it knows no times, because it has started since.
    started: u64,
}

struct MemberSource<'a> {
    history: &'a History,
    first: u64,
    kept: &'a mut u64,
    started: u64,
    time_ms: u64,
}

impl Cluster {
    pub(super) fn new(
        history: History,
        members: u64,
        archive: Archive,
        options: WriterOptions,
    ) -> Self {
        let mut cluster = Self {
            history,
            members: Vec::new(),
            leader: 1,
            deaf_until_ms: 0,
            archive,
            options,
        };
        cluster.members = (1..=members)
            .map(|id| cluster.start_member(id, 1))
            .collect();
        cluster
    }

    /// Restarts a member, takes its log, changes the leader, or makes all deaf for a while.
    pub(super) fn inject_fault(&mut self, random: &mut Random, now_ms: u64) {
        let id = random.between(1, self.members.len() as u64);
        let at = usize::try_from(id - 1).unwrap_or(0);
        match random.below(4) {
            0 => self.members[at] = self.start_member(id, self.members[at].first),
            1 => self.members[at].first = self.history.last_index() + random.below(2),
            2 => self.leader = id,
            _ => self.deaf_until_ms = now_ms + random.below(15_000),
        }
    }

    /// Lets each member hear the reports and take a step. Its job may end.
    pub(super) fn step(&mut self, random: &mut Random, now_ms: u64) {
        let reports: Vec<_> = self.members.iter().map(|member| member.report).collect();
        for member in &mut self.members {
            let own = &mut member.report;
            let is_heard =
                |other: &&Report| other.member_id != own.member_id && now_ms >= self.deaf_until_ms;
            for report in reports.iter().filter(is_heard) {
                member.election.handle_report(now_ms, *report);
            }
            own.leader = self.leader;
            member.duty = member.election.decide(now_ms, own, reports.len() == 1);
            if let Some(job) = member.job.take_if(|_| random.one_in(3)) {
                let writes = member.duty == Duty::Write;
                member.writer.finish_base(now_ms, job.run(&mut || writes));
            }
            let mut source = MemberSource {
                history: &self.history,
                first: member.first,
                kept: &mut member.kept,
                started: member.started,
                time_ms: now_ms,
            };
            if let Some(job) = member.writer.step(now_ms, member.duty, &mut source) {
                assert!(member.job.replace(job).is_none(), "one job at a time");
            }
            drop(member.writer.take_notices());
            member.first = member
                .first
                .max(member.kept.min(self.history.last_index().saturating_sub(5)));
            own.is_writing = member.duty == Duty::Write;
            own.has_failed = member.writer.has_failed();
            own.is_busy = member.writer.is_base_running();
            own.archived = member.writer.archived();
        }
    }

    /// Returns the reports of the members that write.
    pub(super) fn writers(&self) -> Vec<Report> {
        let reports = self.members.iter().map(|member| member.report);
        reports.filter(|report| report.is_writing).collect()
    }

    fn start_member(&self, member_id: u64, first: u64) -> Member {
        Member {
            election: Election::default(),
            report: Report {
                member_id,
                ..Report::default()
            },
            duty: Duty::StandBy(None),
            writer: Writer::new(self.archive.clone(), self.options),
            job: None,
            first,
            kept: 1,
            started: self.history.last_index(),
        }
    }
}

impl Source for MemberSource<'_> {
    fn catch_up(&mut self) -> Result<u64, SourceError> {
        Ok(self.history.last_index())
    }

    fn read(&mut self, indexes: RangeInclusive<u64>) -> Result<Vec<CommittedEntry>, SourceError> {
        if *indexes.start() < self.first {
            return Err(SourceError::Gone);
        }
        let step = |index| self.history.step(index).expect("the entry is applied");
        Ok(indexes
            .take(4)
            .map(|index| step(index).entry.clone())
            .collect())
    }

    fn marks_after(&self, index: u64) -> Vec<TimeMark> {
        let mark = |index| {
            let step = self.history.step(index)?;
            let is_last_of_batch = self
                .history
                .step(index + 1)
                .is_none_or(|next| next.time_ms > step.time_ms);
            let (revision, time_ms) = (step.state.revision, step.time_ms);
            is_last_of_batch.then_some(TimeMark {
                index,
                revision,
                time_ms,
            })
        };
        (self.started.max(index + 1)..=self.history.last_index())
            .filter_map(mark)
            .collect()
    }

    fn first_mark_index(&self) -> Option<u64> {
        Some(self.started)
    }

    fn keep_from(&mut self, index: u64) {
        *self.kept = index;
    }

    fn snapshot(&mut self) -> Result<Snapshot, SourceError> {
        self.history.snapshot()
    }

    fn database_bytes(&self) -> u64 {
        0
    }

    fn time_ms(&self) -> u64 {
        self.time_ms
    }
}
