//! Majority votes on which members have diverged, given one number for the state of each. `state_check.rs` decides when a vote
//! is needed, and who takes part.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

/// Message with which a diverged member stops.
pub const DIVERGED_MESSAGE: &str = "this member holds another state than a majority of the cluster at the same Raft index, so it has diverged; move its data aside and replace it with `quoratectl member replace`";

/// Number of consecutive comparisons that must have the same result before the member acts, so that one response is never enough.
const CONFIRMATIONS: u32 = 2;

/// Result of a comparison: the members that diverged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// No member diverged, as far as they could be compared.
    #[default]
    Agreed,
    /// These other members diverged.
    Others(Vec<MemberId>),
    /// This member diverged.
    Own,
    /// These members differ, but without a majority it is unknown which are right.
    Unknown(Vec<MemberId>),
}

/// A comparison of this leader with the other members, each at its own applied index. Only if one differs, all members
/// are compared at one index: the lowest with a known difference.
#[derive(Clone, Debug)]
pub struct DigestComparison {
    own: MemberId,
    members: usize,
    /// Number of members that could be compared at their own index.
    compared: usize,
    /// Lowest index at which a member differs.
    first_mismatch: Option<u64>,
}

impl DigestComparison {
    /// Creates a comparison for a cluster with this number of members.
    #[must_use]
    pub fn new(own: MemberId, members: usize) -> Self {
        Self {
            own,
            members,
            compared: 0,
            first_mismatch: None,
        }
    }

    /// Compares the digests of this member (`own`) and of another one (`theirs`) at `index`, which the other one has
    /// applied. Remembers the lowest index with a difference.
    pub fn add_digest(&mut self, index: u64, own: u64, theirs: u64) {
        self.compared += 1;
        if own != theirs {
            let lowest = self.first_mismatch.unwrap_or(index);
            self.first_mismatch = Some(lowest.min(index));
        }
    }

    /// Returns the index at which all members must be compared, or `None` if none differs.
    #[must_use]
    pub fn compare_index(&self) -> Option<u64> {
        self.first_mismatch
    }

    /// Decides which members have diverged. `own` and `others` are the digests at [`Self::compare_index`] of this
    /// member and of the members that responded. Without a majority, returns `Agreed` if fewer members responded than
    /// were compared before.
    pub fn verdict(&self, own: u64, others: impl IntoIterator<Item = (MemberId, u64)>) -> Verdict {
        let mut digests = vec![(self.own, own)];
        digests.extend(others);
        match majority_verdict(self.own, &digests, self.members) {
            // A member that has not responded yet may give one side the majority.
            Verdict::Unknown(_) if digests.len() <= self.compared => Verdict::Agreed,
            verdict => verdict,
        }
    }
}

/// Results of the last comparisons.
#[derive(Debug, Default)]
pub struct CorruptionMonitor {
    verdict: Verdict,
    /// Number of consecutive comparisons with this result.
    times_in_a_row: u32,
}

impl CorruptionMonitor {
    /// Records the result of a comparison. Returns it, and restarts the count, if `CONFIRMATIONS` consecutive
    /// comparisons found the same divergence: the member must act then. Never returns `Agreed`.
    pub fn confirm(&mut self, verdict: Verdict) -> Option<Verdict> {
        if verdict == self.verdict {
            self.times_in_a_row += 1;
        } else {
            *self = Self {
                verdict,
                times_in_a_row: 1,
            };
        }
        if self.verdict == Verdict::Agreed || self.times_in_a_row < CONFIRMATIONS {
            return None;
        }
        Some(std::mem::take(self).verdict)
    }
}

/// Evaluates the digests of members at one index. A majority of the cluster with equal digests is right, and the other
/// members have diverged. Without a majority, returns `Unknown` with the members that differ from `own`, which is the
/// id of this member. `members` is the size of the cluster.
pub(crate) fn majority_verdict(
    own: MemberId,
    digests: &[(MemberId, u64)],
    members: usize,
) -> Verdict {
    let mut by_digest: BTreeMap<u64, Vec<MemberId>> = BTreeMap::new();
    for (id, digest) in digests {
        by_digest.entry(*digest).or_default().push(*id);
    }
    if by_digest.len() <= 1 {
        return Verdict::Agreed;
    }
    let quorum = members / 2 + 1;
    let majority = by_digest.values().find(|ids| ids.len() >= quorum);
    let majority_or_own = majority.or_else(|| by_digest.values().find(|ids| ids.contains(&own)));
    let all = digests.iter().map(|(id, _)| *id);
    let different = all
        .filter(|id| majority_or_own.is_none_or(|ids| !ids.contains(id)))
        .collect();
    match majority {
        None => Verdict::Unknown(different),
        // The next leader finds the other diverged members.
        Some(right) if !right.contains(&own) => Verdict::Own,
        Some(_) => Verdict::Others(different),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict of member 1 for the digests of members 1, 2 and so on; 0 stands for no response.
    fn verdict_of(digests: &[u64]) -> Verdict {
        let ids = (1..).map(MemberId);
        let known: Vec<_> = ids.zip(digests.iter().copied()).collect();
        let known: Vec<_> = known.into_iter().filter(|(_, d)| *d != 0).collect();
        let mut comparison = DigestComparison::new(MemberId(1), digests.len());
        comparison.add_digest(5, digests[0], 0);
        let others = known.into_iter().skip(1);
        comparison.verdict(digests[0], others)
    }

    #[test]
    fn differing_minority_is_corrupt_only_if_majority_agrees() {
        let ids = |ids: &[u64]| ids.iter().map(|id| MemberId(*id)).collect::<Vec<_>>();
        assert_eq!(verdict_of(&[7, 7, 7]), Verdict::Agreed);
        assert_eq!(verdict_of(&[7, 0, 0]), Verdict::Agreed);
        assert_eq!(verdict_of(&[7, 8, 7]), Verdict::Others(ids(&[2])));
        assert_eq!(verdict_of(&[7, 8, 8]), Verdict::Own);
        assert_eq!(verdict_of(&[7, 7, 7, 8, 9]), Verdict::Others(ids(&[4, 5])));
        assert_eq!(verdict_of(&[9, 7, 7, 7, 8]), Verdict::Own);
        // One of three differs, and the third is an etcd member or down, so it is unknown which one is right.
        assert_eq!(verdict_of(&[7, 8, 0]), Verdict::Unknown(ids(&[2])));
        assert_eq!(verdict_of(&[7, 8]), Verdict::Unknown(ids(&[2])));
    }

    #[test]
    fn verdict_is_unknown_without_agreeing_majority() {
        let unknown = |ids: &[u64]| Verdict::Unknown(ids.iter().map(|id| MemberId(*id)).collect());
        assert_eq!(verdict_of(&[7, 8, 9]), unknown(&[2, 3]));
        assert_eq!(verdict_of(&[7, 8, 9, 10, 11]), unknown(&[2, 3, 4, 5]));
        // Two against two, and the fifth is silent or differs from both.
        assert_eq!(verdict_of(&[7, 8, 8, 7, 9]), unknown(&[2, 3, 5]));
        assert_eq!(verdict_of(&[7, 8, 8, 7, 0]), unknown(&[2, 3]));
    }

    #[test]
    fn verdict_is_confirmed_only_when_repeated() {
        let others = |id| Verdict::Others(vec![MemberId(id)]);
        let mut monitor = CorruptionMonitor::default();
        assert_eq!(monitor.confirm(Verdict::Agreed), None);
        assert_eq!(monitor.confirm(others(2)), None);
        assert_eq!(monitor.confirm(others(3)), None);
        assert_eq!(monitor.confirm(Verdict::Own), None);
        assert_eq!(monitor.confirm(Verdict::Agreed), None);
        assert_eq!(monitor.confirm(Verdict::Agreed), None);
        assert_eq!(monitor.confirm(others(2)), None);
        assert_eq!(monitor.confirm(others(2)), Some(others(2)));
        // A persistent difference is reported again, but not after every comparison.
        assert_eq!(monitor.confirm(others(2)), None);
        assert_eq!(monitor.confirm(others(2)), Some(others(2)));
    }

    #[test]
    fn members_are_compared_at_first_index_with_difference() {
        let mut comparison = DigestComparison::new(MemberId(1), 3);
        assert_eq!(comparison.compare_index(), None);
        comparison.add_digest(9, 5, 6);
        comparison.add_digest(8, 4, 4);
        assert_eq!(comparison.compare_index(), Some(9));
        comparison.add_digest(7, 3, 4);
        assert_eq!(comparison.compare_index(), Some(7));
    }

    #[test]
    fn no_difference_is_reported_until_all_members_respond() {
        let mut comparison = DigestComparison::new(MemberId(1), 3);
        comparison.add_digest(9, 7, 8);
        comparison.add_digest(9, 7, 7);
        let two = (MemberId(2), 8);
        let three = (MemberId(3), 7);
        assert_eq!(comparison.verdict(7, [two]), Verdict::Agreed);
        let found = comparison.verdict(7, [two, three]);
        assert_eq!(found, Verdict::Others(vec![MemberId(2)]));
    }
}
