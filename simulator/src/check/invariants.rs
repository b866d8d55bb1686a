//! Invariants that must hold after every step of every member.
use std::collections::BTreeMap;

use super::Violation;
use crate::node::RunningMember;

/// Observed leaders and digests.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    /// Leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// Digest after each entry, starting with entry 1. 0 means unknown.
    digests: Vec<u64>,
    /// True once a wrong digest may have spread with snapshots.
    may_digests_differ: bool,
}

impl Invariants {
    /// Checks the member on machine `number` after an event: one leader per term, a valid applied index, and the same
    /// digests as other members. `differs` skips the digests, for a state that was corrupted on purpose.
    pub(crate) fn check_step(
        &mut self,
        number: u64,
        running: &mut RunningMember,
        differs: bool,
    ) -> Option<Violation> {
        let member = &running.member;
        let status = member.status();
        if member.leads() {
            let term = status.term();
            let before = *self.leaders.entry(term).or_insert(number);
            if before != number {
                let text = format!("m{before} and m{number} both lead term {term}");
                return Some(Violation::new("one leader each term", text));
            }
        }
        let applied = status.applied();
        let committed = status.committed();
        if applied < running.compared_index {
            let text = format!(
                "m{number} goes back from entry {} to {applied}",
                running.compared_index
            );
            return Some(Violation::new("applied never back", text));
        }
        if applied > committed {
            let text = format!("m{number} has applied {applied} of {committed}");
            return Some(Violation::new("only what is committed is applied", text));
        }
        let differs = differs || self.may_digests_differ;
        let compared = running.compared_index..=applied;
        for index in compared.filter(|_| !differs) {
            let Some(digest) = member.digest_at(index) else {
                continue;
            };
            if let Some(violation) = self.check_digest(number, index, digest) {
                return Some(violation);
            }
        }
        running.compared_index = applied;
        None
    }

    /// Returns true if members have shown another digest after an entry, and none of them may be wrong.
    pub(crate) fn contradicts(&self, index: u64, digest: u64) -> bool {
        let known = usize::try_from(index)
            .ok()
            .and_then(|at| self.digests.get(at));
        !self.may_digests_differ && known.is_some_and(|known| ![0, digest].contains(known))
    }

    /// Ends the comparison of digests for the rest of the run.
    pub(crate) fn allow_different_digests(&mut self) {
        self.may_digests_differ = true;
    }

    /// Returns true if no leader of a later term is known.
    pub(crate) fn is_newest_term(&self, term: u64) -> bool {
        let newest = self.leaders.last_key_value();
        newest.is_none_or(|(newest, _)| term >= *newest)
    }

    /// Returns true if no leader of `term - 1` is known, although some earlier term had one.
    pub(crate) fn is_previous_term_leaderless(&self, term: u64) -> bool {
        let before = self.leaders.range(..term).next_back();
        before.is_some_and(|(before, _)| before + 1 < term)
    }

    /// Returns true if a machine's member has led this term or a later one.
    pub(crate) fn has_led(&self, number: u64, term: u64) -> bool {
        self.leaders
            .range(term..)
            .any(|(_, leader)| *leader == number)
    }

    /// Records a member's digest after entry `index`. Returns a violation if another digest was recorded there before.
    fn check_digest(&mut self, number: u64, index: u64, digest: u64) -> Option<Violation> {
        let at = usize::try_from(index).ok()?;
        if self.digests.len() <= at {
            self.digests.resize(at + 1, 0);
        }
        let before = self.digests.get_mut(at)?;
        if *before == 0 {
            *before = digest;
        }
        (*before != digest).then(|| {
            let text = format!(
                "m{number} holds another state after entry {index} than a member before it"
            );
            Violation::new("equal digests", text)
        })
    }
}
