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
        majority_verdict(MemberId(1), &known, digests.len())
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
}
