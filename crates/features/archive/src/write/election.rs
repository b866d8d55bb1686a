//! Chooses the member that writes. Members exchange their reports in rounds. A wrong choice only costs time or requests.
use std::collections::BTreeMap;

use quorate_core::LogBeginning;
use serde::{Deserialize, Serialize};

use super::takeover::first_needed;
use crate::Archived;

/// Time after which the report of a silent member no longer counts, in milliseconds.
const SILENCE_MS: u64 = 3_000;
/// Time for which a member must be the best candidate before it writes, in milliseconds. The others hear of it meanwhile.
const CANDIDACY_MS: u64 = 1_500;

/// State of a member's backup, for the other members.
///
/// **Shape** on the wire: a JSON object with these fields. Unknown fields are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Hash of the archive's address. Members with different archives ignore each other.
    pub archive: u64,
    /// Id of the member.
    pub member_id: u64,
    /// Id of its leader; 0 if it has none, lags far behind it, or lacks the entries that continue the archive.
    pub leader: u64,
    /// True if it has the duty to write.
    pub is_writing: bool,
    /// True if its last request to the store has failed, or hangs.
    pub has_failed: bool,
    /// True if it stores a base.
    pub is_busy: bool,
    /// End of the archive, as far as it knows.
    pub archived: Option<Archived>,
    /// Id of the key with which it encrypts; 0 if it has none, or does not say.
    pub key_id: u64,
    /// Id of the last member that it knows to have differed from the others, with the index at which that was found.
    pub diverged: Option<(u64, u64)>,
    /// True if it is set to rehearse restores.
    pub rehearses: bool,
    /// Time of the base with which its last rehearsal has failed.
    pub failed_base_ms: Option<u64>,
}

/// Task of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// It writes.
    Write,
    /// It keeps its log after the end of the archive, which another member may have reported.
    StandBy(Option<Archived>),
}

/// The entries that a member has in its log.
#[derive(Clone, Copy, Debug)]
pub struct LogSpan {
    /// Place from which it has them.
    pub start: LogBeginning,
    /// Index of the last applied one.
    pub applied: u64,
}

/// The choice of one member.
#[derive(Debug, Default)]
pub struct Election {
    /// The last report of each other member, with the time of its arrival.
    others: BTreeMap<u64, (u64, Report)>,
    candidate_since_ms: Option<u64>,
    /// True if this member leaves the duty to others, because it would leave a gap.
    defers: bool,
}

impl Election {
    /// Takes in the report of another member. `now_ms` is the time of a monotonic clock.
    pub fn handle_report(&mut self, now_ms: u64, report: Report) {
        self.others.insert(report.member_id, (now_ms, report));
    }

    /// Returns the reports of the other members with the same archive, as of the last decision.
    pub fn peers<'a>(&'a self, own: &'a Report) -> impl Iterator<Item = &'a Report> {
        let others = self.others.values().map(|(_, report)| report);
        others.filter(|other| other.archive == own.archive)
    }

    /// Returns true if the member with the report `own` is the one to rehearse restores. A member that does not write
    /// is preferred, so that the rehearsal is an independent test of the writer's keys and state.
    pub fn may_rehearse(&self, own: &Report) -> bool {
        let is_able = |report: &Report| report.rehearses && report.leader != 0;
        let rank = |report: &Report| (report.is_writing, report.rank());
        let yields_to = |other: &Report| is_able(other) && rank(other) <= rank(own);
        is_able(own) && !self.peers(own).any(yields_to)
    }

    /// Returns the duty of the member with the report `own`. `is_alone` is true if its cluster has no other member.
    ///
    /// A writer continues until a better member is available. Any other member is a candidate if it has the best rank, has
    /// a leader, does not defer, and no healthy writer exists. It takes over after `CANDIDACY_MS`, or at once if it is
    /// alone. This also drops the reports of silent members, and updates `defers`.
    pub fn decide(&mut self, now_ms: u64, own: &Report, log: LogSpan, is_alone: bool) -> Duty {
        self.others
            .retain(|_, (at_ms, _)| now_ms.saturating_sub(*at_ms) < SILENCE_MS);
        self.defers = self.must_defer(own, log);
        let others = self.others.values().map(|(_, report)| report);
        let others: Vec<_> = others
            .filter(|other| other.archive == own.archive && other.leader != 0)
            .collect();
        let writers = || others.iter().filter(|other| other.is_writing);
        let writes = if own.is_writing {
            let has_better_writer = writers().any(|writer| writer.rank() < own.rank());
            let has_fitter_member = others.iter().any(|other| other.fitness() < own.fitness());
            // A writer does not abandon a running base upload merely because it is the Raft leader.
            let may_yield = own.has_failed || own.leader == 0 || !own.is_busy;
            let steps_down = has_better_writer || (may_yield && has_fitter_member);
            !steps_down
        } else {
            let is_needed = writers().all(|writer| writer.has_failed && !own.has_failed);
            let is_best = others.iter().all(|other| own.rank() < other.rank());
            let is_candidate = own.leader != 0 && !self.defers && is_needed && is_best;
            // A candidate wins once it has been one without interruption for `CANDIDACY_MS`.
            let since_ms = self.candidate_since_ms.take().unwrap_or(now_ms);
            let has_won = is_candidate && (is_alone || now_ms >= since_ms + CANDIDACY_MS);
            if is_candidate && !has_won {
                self.candidate_since_ms = Some(since_ms);
            }
            has_won
        };
        if writes {
            return Duty::Write;
        }
        // Only writers with the same leader count: any other may belong to a different history with the same ids.
        let peers = writers().filter(|writer| writer.leader == own.leader);
        let ends = peers.filter_map(|writer| writer.archived);
        Duty::StandBy(ends.max_by_key(|archived| archived.end.position.index))
    }

    /// Returns the report that the other members get, as of the last decision. A member that defers counts as lagging, which members of
    /// all releases understand.
    pub fn report_for_peers(&self, own: &Report) -> Report {
        let leader = if self.defers { 0 } else { own.leader };
        Report { leader, ..*own }
    }

    /// Returns true if the member may lack entries that continue the archive, and a healthy one that it outranks can write instead.
    /// The last in rank never defers, so the archive always has a writer.
    fn must_defer(&self, own: &Report, log: LogSpan) -> bool {
        let same_history = self.peers(own).filter(|other| other.leader == own.leader);
        let archive_end = same_history
            .chain([own])
            .filter_map(|report| report.archived)
            .map(|archived| archived.end)
            .max_by_key(|end| end.position.index);
        let has_entries = match archive_end {
            Some(end) if end.position.index > 0 => {
                log.start.index <= first_needed(end) && end.position.index <= log.applied
            }
            // The end of the archive is unknown. A log that begins with a received snapshot may have skipped it.
            _ => !log.start.is_received,
        };
        let can_stand_in =
            |other: &Report| other.leader != 0 && !other.has_failed && own.rank() < other.rank();
        !own.is_writing && !has_entries && self.peers(own).any(can_stand_in)
    }
}

impl Report {
    /// Returns the reasons against the member, the weightiest first. Less is better.
    fn fitness(&self) -> (bool, bool, bool) {
        let is_leader = self.leader == self.member_id;
        (self.leader == 0, self.has_failed, is_leader)
    }

    fn rank(&self) -> impl Ord + use<> {
        (self.fitness(), self.member_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Member = (Election, Report, LogSpan);

    /// Runs rounds in which all members hear each other, and returns the ids of the writers.
    fn settle(members: &mut [Member], from_s: u64) -> Vec<u64> {
        for now_ms in (from_s..from_s + 7).map(|s| s * 1_000) {
            let reports = Vec::from_iter(members.iter().map(|m| m.0.report_for_peers(&m.1)));
            for (election, own, log) in members.iter_mut() {
                for other in reports.iter().filter(|r| r.member_id != own.member_id) {
                    election.handle_report(now_ms, *other);
                }
                own.is_writing = election.decide(now_ms, own, *log, false) == Duty::Write;
            }
        }
        let writers = members.iter().filter(|(_, report, _)| report.is_writing);
        writers.map(|(_, report, _)| report.member_id).collect()
    }

    /// Returns members with these ids, of which the first leads.
    fn cluster<const N: usize>(ids: [u64; N]) -> [Member; N] {
        ids.map(|member_id| {
            let report = Report {
                member_id,
                leader: ids[0],
                ..Report::default()
            };
            (Election::default(), report, log(1, false, 30))
        })
    }

    fn log(index: u64, is_received: bool, applied: u64) -> LogSpan {
        let start = LogBeginning { index, is_received };
        LogSpan { start, applied }
    }

    fn archived(index: u64) -> Option<Archived> {
        let mut end = crate::Checkpoint::default();
        end.position.index = index;
        end.anchor = index;
        Some(Archived {
            timeline: crate::TimelineId(1),
            end,
            base_time_ms: 0,
        })
    }

    #[test]
    fn leader_writes_until_the_follower_has_the_end_of_the_archive() {
        let mut members = cluster([1, 2]);
        let rounds = [
            (10, log(1, false, 0), 1),
            (10, log(21, true, 20), 1),
            (20, log(21, true, 25), 1),
            // The follower has restarted.
            (20, log(21, false, 25), 1),
            (21, log(21, false, 25), 2),
        ];
        for (from_s, (index, log, writer)) in (0..).step_by(10).zip(rounds) {
            members[0].1.archived = archived(index);
            members[1].2 = log;
            assert_eq!(settle(&mut members, from_s), [writer], "{index} {log:?}");
        }
    }

    #[test]
    fn successor_of_a_lost_writer_is_a_member_that_has_the_entries() {
        // No member knows the end after all have restarted.
        for end in [archived(10), None] {
            for (lacking, writer) in [(&[2][..], 3), (&[2, 3], 1), (&[1, 2], 3), (&[1, 2, 3], 1)] {
                let mut members = cluster([1, 2, 3]);
                members[0].1.archived = end;
                for id in lacking {
                    members[id - 1].2 = log(21, true, 30);
                }
                assert_eq!(settle(&mut members, 0), [writer], "{lacking:?}");
            }
        }
    }

    #[test]
    fn member_without_the_entries_writes_if_no_other_one_can() {
        let mut members = cluster([1, 2]);
        members[0].1.archived = archived(10);
        members[0].1.has_failed = true;
        members[1].2 = log(21, true, 30);
        assert_eq!(settle(&mut members, 0), [2]);
    }

    #[test]
    fn one_sound_member_writes_and_preferably_a_follower() {
        let mut members = cluster([1, 2, 3]);
        assert_eq!(settle(&mut members, 0), [2]);
        members.iter_mut().for_each(|(_, own, _)| own.leader = 2);
        assert_eq!(settle(&mut members, 10), [1]);
        members[0].1.has_failed = true;
        assert_eq!(settle(&mut members, 20), [3]);
        members[0].1.has_failed = false;
        assert_eq!(settle(&mut members, 30), [3]);
        assert_eq!(settle(&mut members[..2], 40), [1]);
        members
            .iter_mut()
            .for_each(|(_, own, _)| own.has_failed = true);
        assert_eq!(settle(&mut members, 50), [1]);
        members[2].1.archive = 7;
        assert_eq!(settle(&mut members, 60), [1, 3]);
    }
}
