//! Decides when the leader compares the states of the members, and what follows from the result.
//!
//! Different running digests are only a reason to compare the [`StateSummary`] of each member. Only voters that have started count
//! towards a majority.
//!
//! | states | conclusion |
//! |---|---|
//! | all are equal | none; the digests that differed are ignored until their next epoch |
//! | the same, a majority has responded, and there is an alarm `CORRUPT` that names no member | the alarm ends |
//! | a majority agrees, and other members differ | these stop |
//! | voters differ, and no majority agrees, twice in a row | an alarm `CORRUPT` that names no member |
//! | only learners differ, and no majority has responded | none |
use std::collections::BTreeMap;

use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::{self as pb, AlarmType};

use crate::digest::epoch_end;
use crate::driver::corruption_check::{CorruptionMonitor, Verdict, majority_verdict};
use crate::has_started::HasStarted as _;
use crate::state_summary::StateSummary;

/// Shortest and longest pause between comparisons for the same reason, in milliseconds. It doubles each time.
const PAUSE_MS_MIN: u64 = 500;
const PAUSE_MS_MAX: u64 = 16_000;
/// Smallest ratio of the pause to the duration of the comparison before it, since each one reads all keys.
const PAUSE_RATIO_MIN: u64 = 10;

/// Response of a member to a request for its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestResponse {
    /// The member.
    pub id: MemberId,
    /// Index at which its digest differs from the leader's; `None` if they are equal, or one is unknown.
    pub differs_at: Option<u64>,
}

/// Summaries of the members that have captured their state at one entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CapturedStates<'a> {
    /// Index of the entry.
    pub(crate) index: u64,
    /// The leader, which has proposed it.
    pub(crate) leader: MemberId,
    /// All members of the cluster.
    pub(crate) members: &'a [pb::Member],
    /// The summaries, with that of the leader.
    pub(crate) summaries: &'a BTreeMap<MemberId, StateSummary>,
}

/// Action of the leader after a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conclusion {
    /// Members that have diverged.
    pub(crate) verdict: Verdict,
    /// True if a majority and all other compared members agree, so that an alarm which names no member is void.
    pub(crate) ends_alarm: bool,
}

/// State of a member's comparisons.
#[derive(Debug, Default)]
pub(crate) struct StateCheck {
    /// Index up to which a member's digest may differ, because its state was found equal.
    cleared_until: BTreeMap<MemberId, u64>,
    /// True while an alarm from before this member's start needs a comparison.
    has_old_alarm: bool,
    /// True while a comparison is wanted although the digests are equal.
    pub(crate) is_requested: bool,
    /// Members that responded before the last comparison, each with true if it was suspected.
    last_reason: Vec<(MemberId, bool)>,
    started_ms: u64,
    pause_ms: u64,
    next_ms: u64,
    confirmations: CorruptionMonitor,
}

/// Returns true if there is an alarm `CORRUPT` that names no member.
#[must_use]
pub(crate) fn has_unattributed_alarm(alarms: &[pb::AlarmMember]) -> bool {
    let corrupt = i32::from(AlarmType::Corrupt);
    alarms
        .iter()
        .any(|a| a.member_id == 0 && a.alarm == corrupt)
}

impl StateCheck {
    /// Creates the state of a member that starts with these alarms.
    #[must_use]
    pub(crate) fn new(alarms: &[pb::AlarmMember]) -> Self {
        Self {
            has_old_alarm: has_unattributed_alarm(alarms),
            ..Self::default()
        }
    }

    /// Handles the digests of one round and the current alarms. Returns true if the leader must compare the states now:
    /// a digest differs, an alarm from before this member's start needs checking, or a comparison was requested.
    /// Comparisons are separated by growing pauses, and need at least one other member that has responded.
    pub(crate) fn handle_digests(
        &mut self,
        now_ms: u64,
        responses: &[DigestResponse],
        alarms: &[pb::AlarmMember],
    ) -> bool {
        self.has_old_alarm &= has_unattributed_alarm(alarms);
        let reason: Vec<_> = responses
            .iter()
            .map(|response| (response.id, self.is_suspected(response)))
            .collect();
        // The pause grows only while the same members respond and the same ones are suspected.
        if reason != self.last_reason {
            self.pause_ms = 0;
        }
        self.last_reason = reason;
        let has_suspect = self
            .last_reason
            .iter()
            .any(|&(_, is_suspected)| is_suspected);
        let is_wanted = has_suspect || self.has_old_alarm || self.is_requested;
        let is_pausing = now_ms < self.next_ms.max(self.started_ms + self.pause_ms);
        if is_pausing || !is_wanted || responses.is_empty() {
            return false;
        }
        self.started_ms = now_ms;
        self.is_requested = false;
        self.pause_ms = (2 * self.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
        true
    }

    /// Returns true if a member's digest differs at an index that no earlier comparison of states has cleared.
    fn is_suspected(&self, response: &DigestResponse) -> bool {
        let Some(index) = response.differs_at else {
            return false;
        };
        let cleared_until = self.cleared_until.get(&response.id);
        cleared_until.is_none_or(|cleared_index| index > *cleared_index)
    }

    /// Handles the captured states of a comparison, and returns what the leader must do. Also sets the earliest time of
    /// the next comparison, in proportion to the duration of this one.
    pub(crate) fn handle_states(&mut self, now_ms: u64, states: CapturedStates<'_>) -> Conclusion {
        self.next_ms = now_ms + PAUSE_RATIO_MIN * now_ms.saturating_sub(self.started_ms);
        let is_member = |id: &MemberId| states.members.iter().any(|m| m.id == id.0);
        self.cleared_until.retain(|id, _| is_member(id));
        // A suspect whose state is equal has a harmless difference in its digest, which lasts until the epoch ends.
        let was_suspected = |id: &MemberId| self.last_reason.contains(&(*id, true));
        for id in states.equal_ids().filter(was_suspected) {
            self.cleared_until.insert(id, epoch_end(states.index));
        }
        let verdict = states.verdict();
        let confirmed = self.confirmations.confirm(verdict.clone());
        Conclusion {
            ends_alarm: states.has_agreeing_majority() && states.differing_ids().next().is_none(),
            verdict: match verdict {
                // A difference without a majority counts only if the next comparison confirms it, because a member that
                // was behind may still give one side the majority. Until then the verdict is `Agreed`.
                Verdict::Unknown(_) => confirmed.unwrap_or_default(),
                proven => proven,
            },
        }
    }
}

impl CapturedStates<'_> {
    /// Returns true if the member `id` must stop when the leader tells it to: it differs from a majority, or, if it
    /// cannot reach one, from the leader.
    #[must_use]
    pub(crate) fn has_diverged(&self, id: MemberId) -> bool {
        matches!(self.verdict(), Verdict::Others(ids) | Verdict::Unknown(ids) if ids.contains(&id))
    }

    /// Decides which members have diverged. Voters are judged by a majority vote. Other members are judged only if a majority
    /// agrees with the leader. Returns `Agreed` if the leader's own summary is missing.
    fn verdict(&self) -> Verdict {
        if !self.summaries.contains_key(&self.leader) {
            return Verdict::Agreed;
        }
        let mut fingerprints = Vec::new();
        for id in self.voters() {
            if let Some(summary) = self.summaries.get(&id) {
                fingerprints.push((id, summary.fingerprint()));
            }
        }
        let mut diverged = match majority_verdict(self.leader, &fingerprints, self.voters().count())
        {
            Verdict::Agreed => Vec::new(),
            Verdict::Others(voters) => voters,
            verdict => return verdict,
        };
        if self.has_agreeing_majority() {
            diverged.extend(self.differing_ids().filter(|id| !self.is_voter(*id)));
        }
        if diverged.is_empty() {
            Verdict::Agreed
        } else {
            Verdict::Others(diverged)
        }
    }

    fn is_voter(&self, id: MemberId) -> bool {
        self.voters().any(|voter| voter == id)
    }

    /// Returns the voters that have started.
    fn voters(&self) -> impl Iterator<Item = MemberId> {
        let has_started = |m: &pb::Member| m.has_started() || m.id == self.leader.0;
        let voters = self
            .members
            .iter()
            .filter(move |m| !m.is_learner && has_started(m));
        voters.map(|m| MemberId(m.id))
    }

    /// Returns the members whose state is equal to the leader's.
    fn equal_ids(&self) -> impl Iterator<Item = MemberId> {
        let ids = self.summaries.keys().copied();
        ids.filter(|id| self.has_state_of_leader(*id))
    }

    /// Returns the members whose state is not known to be the leader's.
    fn differing_ids(&self) -> impl Iterator<Item = MemberId> {
        let ids = self.summaries.keys().copied();
        ids.filter(|id| !self.has_state_of_leader(*id))
    }

    fn has_state_of_leader(&self, id: MemberId) -> bool {
        let fingerprint = |id| self.summaries.get(&id).map(StateSummary::fingerprint);
        fingerprint(id) == fingerprint(self.leader)
    }

    /// Returns true if a majority of the voters has the leader's state.
    fn has_agreeing_majority(&self) -> bool {
        let agreeing = self.equal_ids().filter(|id| self.is_voter(*id));
        agreeing.count() > self.voters().count() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALARM: [pb::AlarmMember; 1] = [pb::AlarmMember {
        member_id: 0,
        alarm: AlarmType::Corrupt as i32,
    }];

    /// Compares members 1, 2 and so on at index 10; member 1 leads. Each word has a member's role (`v`oter, `l`earner, or
    /// `u`nstarted voter), then its key if it responds, then `+` if it lists another learner.
    fn compare(check: &mut StateCheck, now_ms: u64, cluster: &str) -> Conclusion {
        let mut members = Vec::new();
        let mut summaries = BTreeMap::new();
        for (id, word) in (1..).zip(cluster.split(' ')) {
            members.push(pb::Member {
                id,
                is_learner: word.starts_with('l'),
                client_ur_ls: Vec::from_iter((!word.starts_with('u')).then(String::new)),
                ..pb::Member::default()
            });
            if let Ok(key) = word[1..].trim_end_matches('+').parse() {
                let summary = StateSummary::sample(key, word.ends_with('+').into());
                summaries.insert(MemberId(id), summary);
            }
        }
        let states = CapturedStates {
            index: 10,
            leader: MemberId(1),
            members: &members,
            summaries: &summaries,
        };
        check.handle_states(now_ms, states)
    }

    fn response(differs_at: Option<u64>) -> [DigestResponse; 1] {
        let id = MemberId(2);
        [DigestResponse { id, differs_at }]
    }

    #[test]
    fn only_started_voters_decide_and_only_a_real_difference_counts() {
        let ids = |ids: &[u64]| ids.iter().map(|id| MemberId(*id)).collect();
        for (cluster, verdict, ends_alarm) in [
            ("v7 v7 v7", Verdict::Agreed, true),
            ("v7 v7 v7+", Verdict::Agreed, true),
            ("v7 v7 v", Verdict::Agreed, true),
            ("v7 v v l7", Verdict::Agreed, false),
            ("v7 v7 v8", Verdict::Others(ids(&[3])), false),
            ("v7 v7 v8 l l u", Verdict::Others(ids(&[3])), false),
            ("v7 v7 v8 l8 l8", Verdict::Others(ids(&[3, 4, 5])), false),
            ("v7 l8", Verdict::Others(ids(&[2])), false),
            ("v7 v v l8", Verdict::Agreed, false),
            ("v7 v8 v8 l7 l7", Verdict::Own, false),
            ("v7 v8 v l7", Verdict::Unknown(ids(&[2])), false),
            ("v7 v8 v9", Verdict::Unknown(ids(&[2, 3])), false),
        ] {
            let mut check = StateCheck::default();
            let first = compare(&mut check, 0, cluster);
            let is_unknown = matches!(verdict, Verdict::Unknown(_));
            assert_eq!(first.verdict == verdict, !is_unknown, "{cluster}");
            let expected = Conclusion {
                verdict,
                ends_alarm,
            };
            assert_eq!(compare(&mut check, 0, cluster), expected, "{cluster}");
        }
    }

    #[test]
    fn member_with_equal_state_is_not_compared_again_until_next_epoch() {
        let mut check = StateCheck::default();
        assert!(!check.handle_digests(1_000, &response(None), &[]));
        assert!(check.handle_digests(2_000, &response(Some(9)), &[]));
        compare(&mut check, 2_000, "v7 v7 v7");
        assert!(!check.handle_digests(60_000, &response(Some(epoch_end(10))), &[]));
        assert!(check.handle_digests(61_000, &response(Some(epoch_end(10) + 1)), &[]));
    }

    #[test]
    fn comparison_for_another_member_leaves_an_equal_digest_watched() {
        let mut check = StateCheck::default();
        let id = MemberId(3);
        let differs_at = Some(9);
        let responses = [response(None)[0], DigestResponse { id, differs_at }];
        assert!(check.handle_digests(1_000, &responses, &[]));
        compare(&mut check, 1_000, "v7 v7 v8");
        assert!(check.handle_digests(2_000, &response(Some(20)), &[]));
    }

    #[test]
    fn lasting_difference_is_compared_more_and_more_rarely() {
        let mut check = StateCheck::default();
        let mut is_due = |s: &u64| check.handle_digests(s * 1_000, &response(Some(9)), &[]);
        let seconds: Vec<u64> = (1..60).filter(&mut is_due).collect();
        assert_eq!(seconds, [1, 2, 3, 5, 9, 17, 33, 49]);
        compare(&mut check, 59_000, "v7 v8 v");
        assert!(!check.handle_digests(158_000, &response(Some(9)), &[]));
        assert!(check.handle_digests(159_000, &response(Some(9)), &[]));
    }

    #[test]
    fn only_alarm_from_before_the_start_causes_a_comparison() {
        assert!(!StateCheck::new(&[]).handle_digests(1_000, &response(None), &ALARM));
        assert!(!StateCheck::new(&ALARM).handle_digests(1_000, &response(None), &[]));
        assert!(!StateCheck::new(&ALARM).handle_digests(1_000, &[], &ALARM));
        assert!(StateCheck::new(&ALARM).handle_digests(1_000, &response(None), &ALARM));
    }
}
