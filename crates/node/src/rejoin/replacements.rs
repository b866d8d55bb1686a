//! The places at which one id has lately followed another. A second one soon after hints at a faulty rollout, not at two bad disks.
use std::collections::BTreeMap;

use quorate_proto::etcdserverpb::Member;

/// Largest number of peer URLs that are remembered.
const PLACES_MAX: usize = 256;

/// The last id at each peer URL, with the time at which it has replaced another one.
#[derive(Debug, Default)]
pub(crate) struct Replacements(BTreeMap<String, (u64, Option<u64>)>);

impl Replacements {
    /// Takes in the current members.
    pub(crate) fn observe(&mut self, members: &[Member], now_ms: u64) {
        if self.0.len() > PLACES_MAX {
            (self.0).retain(|url, _| members.iter().any(|m| m.peer_ur_ls.contains(url)));
        }
        for member in members {
            for url in &member.peer_ur_ls {
                let place = self.0.entry(url.clone()).or_insert((member.id, None));
                if place.0 != member.id {
                    *place = (member.id, Some(now_ms));
                }
            }
        }
    }

    /// Returns true if a member other than `id` has replaced one within the last `interval_ms`.
    pub(crate) fn has_other(&self, id: u64, now_ms: u64, interval_ms: u64) -> bool {
        let mut others = self.0.values().filter(|(other, _)| *other != id);
        others.any(|(_, at_ms)| at_ms.is_some_and(|ms| now_ms < ms.saturating_add(interval_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rejoin::applicant::tests::members;

    #[test]
    fn replacement_holds_back_the_other_members_for_a_while() {
        let (mut replacements, mut list) = (Replacements::default(), members("ABC"));
        replacements.observe(&list, 0);
        replacements.observe(&list[..2], 5);
        assert!(!replacements.has_other(1, 5, 100));
        list[2].id = 9;
        replacements.observe(&list, 10);
        assert!(replacements.has_other(1, 109, 100));
        assert!(!replacements.has_other(1, 110, 100) && !replacements.has_other(9, 10, 100));
    }
}
