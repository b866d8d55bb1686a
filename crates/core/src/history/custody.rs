//! The one answer to the question whether the cluster has all data of a member. A start asks it before it gives up files, and a
//! running member before it records a loss or leaves files that it has lost.
//!
//! Only containment is a yes. A peer that is in line may be behind, and one with a leader may run on an older copy.
use super::{Lineage, LineageSummary, Relation};

/// The data of a member, as far as its lineage describes it.
#[derive(Clone, Copy, Debug)]
pub struct OwnData<'a> {
    /// The entries that are known to be committed.
    pub committed: &'a Lineage,
    /// All entries of its log, any of which may have been acknowledged. `None` if a file cannot be read, and so may have more.
    pub logged: Option<&'a Lineage>,
}

/// The part of a member's data that others are proven to have, from the least to the most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Custody {
    /// They have committed other entries, which Raft cannot reconcile with the member's.
    Apart,
    /// They may lack committed entries.
    #[default]
    Unproven,
    /// They have all entries that are known to be committed, and so all that the database has.
    Committed,
    /// They also have each entry of the log that can ever be committed. Raft would overwrite the others.
    Committable,
    /// They have all that clients have written to the member.
    All,
}

impl OwnData<'_> {
    /// Returns true if no client has written to the member, so that it has nothing to lose.
    #[must_use]
    pub fn is_blank(self) -> bool {
        self.logged.is_some_and(|logged| logged.is_blank)
    }

    /// Returns whether Raft may replicate between the member and a peer with this committed lineage; `None` if too little is known.
    pub(crate) fn is_in_line_with(self, peer: &Lineage) -> Option<bool> {
        match self.logged {
            Some(logged) if logged.collides_with(peer) => Some(false),
            _ => self.committed.is_in_line_with(peer),
        }
    }

    /// Returns the part of this data that the committed lineage of a peer contains.
    #[must_use]
    pub fn custody_of(self, peer: &Lineage) -> Custody {
        let is_contained = |own: &Lineage| own.relation_to(peer) == Relation::Contained;
        match (self.is_in_line_with(peer), self.logged) {
            _ if self.is_blank() => Custody::All,
            (Some(false), _) => Custody::Apart,
            (_, Some(logged)) if is_contained(logged) => Custody::All,
            (Some(true), Some(_)) if is_contained(self.committed) => Custody::Committed,
            _ => Custody::Unproven,
        }
    }

    /// Returns the part of this data that the cluster has. Only `peers` with a leader speak for it, and none of them may be apart.
    #[must_use]
    pub fn custody_in<'s>(self, peers: impl IntoIterator<Item = &'s LineageSummary>) -> Custody {
        if self.is_blank() {
            return Custody::All;
        }
        let mut best = Custody::Unproven;
        for peer in peers.into_iter().filter(|peer| peer.has_leader) {
            match self.custody_of(&peer.history) {
                Custody::Apart => return Custody::Apart,
                _ if self.may_have_mixed_with(peer) => {}
                Custody::Committed if self.is_overtaken_by(peer) => {
                    best = best.max(Custody::Committable);
                }
                custody => best = best.max(custody),
            }
        }
        best
    }

    /// Returns true if `peer` may be forced from a copy that differs before the part that both lineages know. Copies that have lost their
    /// lineages can mix, and no comparison of states repairs the one that goes on alone. Only a peer that lists this member is known not
    /// to be forced.
    fn may_have_mixed_with(self, peer: &LineageSummary) -> bool {
        let know_origins = self.committed.origin.is_some() && peer.history.origin.is_some();
        !peer.lists_asker && !know_origins
    }

    /// Returns true if `peer` has committed an entry of a later term than any in this log, in the same cluster and lineage. The terms of
    /// a log never fall, so each entry of this log that is ever committed precedes that entry, and the peer has it.
    ///
    /// A forced cluster has not followed Raft's rules, and may lack entries that were acknowledged. It no longer lists this member.
    ///
    /// Source: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", section 5.4.
    fn is_overtaken_by(self, peer: &LineageSummary) -> bool {
        let has_later_term = |logged: &Lineage| peer.history.term > logged.term;
        peer.lists_asker
            && self.committed.shares_a_branch(&peer.history)
            && self.logged.is_some_and(has_later_term)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Branch, Origin};
    use super::*;

    /// Returns a lineage with one branch, which has the entries 1 to `last`.
    fn lineage(id: u64, last: u64) -> Lineage {
        let branch = Branch {
            id,
            first: 1,
            last,
            ..Branch::default()
        };
        Lineage {
            branches: vec![branch],
            index: last,
            ..Lineage::default()
        }
    }

    fn peer(history: Lineage, has_leader: bool) -> LineageSummary {
        LineageSummary {
            history,
            has_leader,
            lists_asker: true,
            ..LineageSummary::default()
        }
    }

    #[test]
    fn only_containment_is_a_yes() {
        let own = OwnData {
            committed: &lineage(1, 5),
            logged: Some(&lineage(1, 7)),
        };
        let mut untracked = Lineage::default();
        untracked.skip_to(9, 1);
        for (other, custody) in [
            (lineage(1, 4), Custody::Unproven),
            (lineage(1, 6), Custody::Committed),
            (lineage(1, 7), Custody::All),
            (lineage(2, 9), Custody::Apart),
            (untracked, Custody::Unproven),
        ] {
            assert_eq!(own.custody_of(&other), custody, "{other:?}");
        }
        let unreadable = OwnData {
            logged: None,
            ..own
        };
        assert_eq!(unreadable.custody_of(&lineage(1, 9)), Custody::Unproven);
    }

    #[test]
    fn uncommitted_entries_are_apart_only_if_raft_cannot_tell_them_from_others() {
        let own = OwnData {
            committed: &Lineage::default(),
            logged: Some(&lineage(1, 7)),
        };
        let mut other = lineage(2, 7);
        assert_eq!(own.custody_of(&other), Custody::Apart);
        other.branches[0].term += 1;
        assert_eq!(own.custody_of(&other), Custody::Unproven);
    }

    #[test]
    fn cluster_is_the_peers_with_a_leader() {
        let own = OwnData {
            committed: &lineage(1, 5),
            logged: Some(&lineage(1, 5)),
        };
        let leaderless = peer(lineage(1, 9), false);
        let led = peer(lineage(1, 9), true);
        let behind = peer(lineage(1, 2), true);
        let rival = peer(lineage(2, 9), true);
        assert_eq!(own.custody_in([&leaderless, &behind]), Custody::Unproven);
        assert_eq!(own.custody_in([&led, &behind]), Custody::All);
        assert_eq!(own.custody_in([&led, &rival]), Custody::Apart);
    }

    #[test]
    fn forced_cluster_has_the_data_only_if_both_lineages_know_their_origin() {
        let custody = |has_own_origin, has_other_origin| {
            let known = |has_origin: bool| Lineage {
                origin: has_origin.then(Origin::default),
                ..lineage(1, 5)
            };
            let own = OwnData {
                committed: &known(has_own_origin),
                logged: Some(&known(has_own_origin)),
            };
            let mut forced = peer(known(has_other_origin), true);
            forced.lists_asker = false;
            own.custody_in([&forced])
        };
        assert_eq!(custody(true, true), Custody::All);
        assert_eq!(custody(true, false), Custody::Unproven);
        assert_eq!(custody(false, true), Custody::Unproven);
    }
}
