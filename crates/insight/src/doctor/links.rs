//! The check of the links between the members.

use super::{Examined, Report};

const REMEDY: &str = "check the links between their peer URLs, in both directions";

impl Report {
    /// Returns false if a member or its leader reports that they are not connected. A member names a leader for as long as it
    /// hears it, even if its own messages do not arrive.
    pub(super) fn check_link_to_leader(
        &mut self,
        examined: &Examined,
        members: &[Examined],
    ) -> bool {
        let leader_id = examined.status.as_ref().map_or(0, |status| status.leader);
        let Some(leader) = members.iter().find(|other| other.member.id == leader_id) else {
            return true;
        };
        let is_cut = misses(examined, leader) || misses(leader, examined);
        if is_cut {
            let problem = format!("it is not connected to its leader {}", leader.label());
            self.add("link", Some(examined), problem, REMEDY);
        }
        !is_cut
    }

    /// Finds followers that both hear the leader, and not each other. Neither could replace it.
    pub(super) fn check_links_of_followers(&mut self, members: &[Examined]) {
        let follows = |m: &&Examined| {
            (m.status.as_ref()).is_ok_and(|s| ![0, m.member.id].contains(&s.leader))
        };
        let followers = Vec::from_iter(members.iter().filter(follows));
        for (at, one) in followers.iter().enumerate() {
            for other in followers[at + 1..]
                .iter()
                .filter(|other| misses(one, other) || misses(other, one))
            {
                let problem = format!("it is not connected to {}", other.label());
                self.add("link", Some(one), problem, REMEDY);
            }
        }
    }
}

/// Returns true if a member reports that its connection to a peer is down.
fn misses(member: &Examined, peer: &Examined) -> bool {
    member.reaches(peer.member.id) == Some(false)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{NOW_S, member};
    use super::*;

    #[test]
    fn member_without_a_link_to_its_leader_is_found_from_either_side() {
        let link = |remote, active| {
            format!("etcd_network_active_peers{{Local=\"x\",Remote=\"{remote}\"}} {active}")
        };
        let found = |of_leader: &str, of_other: &str| {
            let members = [member(1, of_leader), member(2, ""), member(0xa, of_other)];
            let report = Report::of(&members, NOW_S);
            let findings = report.findings.into_iter().map(|finding| finding.member);
            (report.healthy_voters, Vec::from_iter(findings))
        };
        let cut = (2, vec!["(a)".to_owned()]);
        assert_eq!(found(&link("a", 0), &link("1", 1)), cut);
        assert_eq!(found(&link("a", 1), &link("1", 0)), cut);
        // A cut between followers is reported, and both stay healthy.
        assert_eq!(
            found(&link("a", 1), &link("2", 0)),
            (3, vec!["(2)".to_owned()])
        );
        assert_eq!(found(&link("a", 1), &link("2", 1)), (3, Vec::new()));
    }
}
