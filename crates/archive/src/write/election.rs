//! Chooses the member that writes. Members exchange their reports in rounds. A wrong choice only costs time or requests.
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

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
    /// Id of its leader; 0 if it has none, or lags far behind it.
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

/// The choice of one member.
#[derive(Debug, Default)]
pub struct Election {
    /// The last report of each other member, with the time of its arrival.
    others: BTreeMap<u64, (u64, Report)>,
    candidate_since_ms: Option<u64>,
    /// Applied index at which this member had caught up with the writer; 0 if there was none. Its WAL may lack earlier entries.
    caught_up_index: Option<u64>,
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

    /// Returns true if the member with the report `own` rehearses. That is preferably not the writer, whose keys and state it tests.
    pub fn may_rehearse(&self, own: &Report) -> bool {
        let is_able = |report: &Report| report.rehearses && report.leader != 0;
        let rank = |report: &Report| (report.is_writing, report.rank());
        is_able(own)
            && self
                .peers(own)
                .all(|other| !is_able(other) || rank(own) < rank(other))
    }

    /// Returns the duty of the member with the report `own`. `is_alone` is true if its cluster has no other member.
    pub fn decide(&mut self, now_ms: u64, own: &Report, is_alone: bool) -> Duty {
        (self.others).retain(|_, (at_ms, _)| now_ms.saturating_sub(*at_ms) < SILENCE_MS);
        let others = self.others.values().map(|(_, report)| report);
        let others: Vec<_> = others
            .filter(|other| other.archive == own.archive && other.leader != 0)
            .collect();
        let writers = || others.iter().filter(|other| other.is_writing);
        let is_better = |other: &&Report| other.fitness() < own.fitness();
        let writes = if own.is_writing {
            let ranks_higher = |other: &&Report| other.rank() < own.rank();
            // A base is not given up only to spare the leader.
            let may_yield = own.has_failed || own.leader == 0 || !own.is_busy;
            !(writers().any(ranks_higher) || may_yield && others.iter().any(is_better))
        } else {
            let is_needed = writers().all(|writer| writer.has_failed && !own.has_failed);
            let is_best = others.iter().all(|other| own.rank() < other.rank());
            let is_candidate = own.leader != 0 && is_needed && is_best;
            let since_ms = self.candidate_since_ms.take().unwrap_or(now_ms);
            let has_won = is_candidate && (is_alone || now_ms >= since_ms + CANDIDACY_MS);
            self.candidate_since_ms = (is_candidate && !has_won).then_some(since_ms);
            has_won
        };
        if writes {
            return Duty::Write;
        }
        // A member with another leader may belong to another history with the same ids.
        let peers = writers().filter(|writer| writer.leader == own.leader);
        let ends = peers.filter_map(|writer| writer.archived);
        Duty::StandBy(ends.max_by_key(|archived| archived.end.position.index))
    }

    /// Returns the report that the other members get. A member that has caught up, perhaps by a snapshot, counts as lagging until a
    /// healthy writer has archived all earlier entries. Otherwise that writer would yield to it, and leave a gap.
    pub fn report_for_peers(&mut self, own: &Report, applied: u64) -> Report {
        let is_writer =
            |other: &&Report| other.is_writing && other.leader != 0 && !other.has_failed;
        let writer = self.peers(own).find(is_writer).copied();
        let end = writer
            .and_then(|writer| writer.archived)
            .map(|archived| archived.end.position.index);
        if own.leader == 0 || applied == 0 {
            self.caught_up_index = None;
        } else if writer.is_none() {
            self.caught_up_index = Some(0);
        } else if end.is_some_and(|end| applied >= end) {
            self.caught_up_index.get_or_insert(applied);
        }
        let can_continue = self
            .caught_up_index
            .is_some_and(|index| end.unwrap_or(0) >= index);
        match writer.is_none() || own.is_writing || can_continue {
            true => *own,
            false => Report { leader: 0, ..*own },
        }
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

    /// Runs rounds in which all members hear each other, and returns the ids of the writers.
    fn settle(members: &mut [(Election, Report)], from_s: u64) -> Vec<u64> {
        for now_ms in (from_s..from_s + 7).map(|s| s * 1_000) {
            let reports: Vec<_> = members.iter().map(|(_, report)| *report).collect();
            for (election, own) in members.iter_mut() {
                for other in reports.iter().filter(|r| r.member_id != own.member_id) {
                    election.handle_report(now_ms, *other);
                }
                own.is_writing = election.decide(now_ms, own, false) == Duty::Write;
            }
        }
        let writers = members.iter().filter(|(_, report)| report.is_writing);
        writers.map(|(_, report)| report.member_id).collect()
    }

    #[test]
    fn leader_yields_to_a_new_follower_only_after_its_snapshot_is_archived() {
        let follower = Report {
            member_id: 2,
            leader: 1,
            ..Report::default()
        };
        let (mut of_leader, mut of_follower) = (Election::default(), Election::default());
        let leader_writes = |(archived_index, applied)| {
            let mut end = crate::Checkpoint::default();
            end.position.index = archived_index;
            let archived = Some(Archived {
                timeline: crate::TimelineId(1),
                end,
                base_time_ms: 0,
            });
            let leader = Report {
                member_id: 1,
                is_writing: true,
                archived,
                ..follower
            };
            of_follower.handle_report(0, leader);
            of_leader.handle_report(0, of_follower.report_for_peers(&follower, applied));
            of_leader.decide(0, &leader, false) == Duty::Write
        };
        let rounds = [(10, 0), (10, 20), (19, 25), (20, 30)];
        assert_eq!(rounds.map(leader_writes), [true, true, true, false]);
    }

    #[test]
    fn one_sound_member_writes_and_preferably_a_follower() {
        let mut members = [1, 2, 3].map(|member_id| {
            let report = Report {
                member_id,
                leader: 1,
                ..Report::default()
            };
            (Election::default(), report)
        });
        assert_eq!(settle(&mut members, 0), [2]);
        members.iter_mut().for_each(|(_, own)| own.leader = 2);
        assert_eq!(settle(&mut members, 10), [1]);
        members[0].1.has_failed = true;
        assert_eq!(settle(&mut members, 20), [3]);
        members[0].1.has_failed = false;
        assert_eq!(settle(&mut members, 30), [3]);
        assert_eq!(settle(&mut members[..2], 40), [1]);
        members
            .iter_mut()
            .for_each(|(_, own)| own.has_failed = true);
        assert_eq!(settle(&mut members, 50), [1]);
        members[2].1.archive = 7;
        assert_eq!(settle(&mut members, 60), [1, 3]);
    }
}
