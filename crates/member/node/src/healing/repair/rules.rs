//! The decisions of a repair: when it may begin, and whose state may be copied.
use quorate_core::Condition;
use quorate_proto::MemberId;

/// Returns true if the cluster can do without a member: the `others` that keep up are a majority of all `voters`, and one of them
/// is sound. `others` has the voters that run.
pub(super) fn is_dispensable(others: &[(MemberId, Condition)], voters: usize) -> bool {
    let keeping_up = || others.iter().filter(|(_, condition)| !condition.is_behind);
    keeping_up().count() > voters / 2 && keeping_up().any(|(_, condition)| !condition.is_damaged)
}

/// Returns true if the member `own` may stop for a repair: the cluster can do without it, and no member with a lower id awaits
/// a repair too.
#[must_use]
pub fn can_be_spared(own: MemberId, others: &[(MemberId, Condition)], voters: usize) -> bool {
    let goes_first = |(id, condition): &(MemberId, Condition)| condition.awaits_repair && *id < own;
    is_dispensable(others, voters) && !others.iter().any(goes_first)
}

/// Returns true if a voter with the hash `own` may be the source of a repair: with the voters that have the same hash, it is a
/// majority of all `voters`. `others` are the hashes that the other voters have told, without the member that is repaired.
/// The caller does not count voters that say that they are damaged, since they have no hash. Silent ones count while there is a leader.
#[must_use]
pub fn may_be_source<H: PartialEq>(own: &H, others: &[H], voters: usize) -> bool {
    1 + others.iter().filter(|hash| *hash == own).count() > voters / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_needs_a_majority_of_all_voters() {
        assert!(may_be_source(&7, &[7], 3) && may_be_source(&7, &[7, 8, 7], 5));
        assert!(!may_be_source(&7, &[], 2) && !may_be_source(&7, &[8], 3));
        assert!(!may_be_source(&7, &[7], 4) && !may_be_source(&7, &[8, 8, 8], 5));
    }

    #[test]
    fn members_stop_one_at_a_time_and_only_while_the_others_are_a_majority() {
        let told = |id, awaits_repair, is_behind| {
            let condition = Condition {
                awaits_repair,
                is_behind,
                ..Condition::UNTOLD
            };
            (MemberId(id), condition)
        };
        let spared = |others: &[_]| can_be_spared(MemberId(2), others, 3);
        assert!(spared(&[told(1, false, false), told(3, true, false)]));
        assert!(!spared(&[told(1, true, false), told(3, false, false)]));
        assert!(!spared(&[told(1, false, false), told(3, false, true)]));
        assert!(!spared(&[told(1, false, false)]));
    }
}
