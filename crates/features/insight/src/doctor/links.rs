//! The check of the links between the members.

use super::{Examined, Report};

const REMEDY: &str = "check the network between their peer URLs in both directions";

impl Report {
    /// Checks the link between a member and its leader. Returns false if the member fails reads, or if the link is down
    /// and the cause may lie with this member.
    ///
    /// The status alone does not show this: a member names a leader for as long as it hears from it, even if its own
    /// messages do not arrive.
    pub(super) fn check_link_to_leader(
        &mut self,
        examined: &Examined,
        members: &[Examined],
    ) -> bool {
        // A shadow's linearizable reads depend on its source cluster, not on a link to a leader.
        if examined.shadow_state().is_some() {
            return true;
        }
        let leader_id = examined.status.as_ref().map_or(0, |status| status.leader);
        let leader = members.iter().find(|other| other.member.id == leader_id);
        // Each pair is a member that reports the link as down, and the peer that it misses.
        let mut outages = Vec::new();
        if let Some(leader) = leader {
            for (reporter, peer) in [(examined, leader), (leader, examined)] {
                if misses(reporter, peer) {
                    outages.push((reporter, peer));
                }
            }
        }
        // etcd may report a link as down long after it works again. So a report needs a failed read as proof, unless it
        // comes from a Quorate member and no read was tried.
        let is_disconnected = outages.iter().any(|(reporter, _)| {
            let is_quorate = reporter.release.is_some();
            examined.fails_reads || (is_quorate && !examined.was_read)
        });
        let label = examined.label();
        if is_disconnected {
            let problem = format!(
                "{label} is disconnected from the leader. Its clients get errors or stale data."
            );
            let remedy = "check the network between this member and the leader in both directions";
            self.add("link", Some(examined), problem, remedy).critical();
        } else if examined.fails_reads {
            let problem = format!("Reads time out on {label}, although it reports a leader.");
            let remedy = "check that this member can reach the leader's peer URL";
            self.add("quorum", Some(examined), problem, remedy)
                .critical();
        } else if let Some((dialer, missed)) = outages.last() {
            // If both ends report it, the leader's report is the last one.
            let urls = missed.member.peer_ur_ls.join(",");
            let problem = format!("unreachable from {} at {urls}", dialer.label());
            let remedy = format!(
                "{REMEDY}; if its address has changed, run: quoratectl member update {:x} --peer-urls URL",
                missed.member.id,
            );
            self.add("link", Some(missed), problem, &remedy);
            // The member still counts as healthy if it has served a read and it is the leader that cannot be dialed.
            return examined.was_read && missed.member.id == leader_id;
        }
        !examined.fails_reads && outages.is_empty()
    }

    /// Warns of each pair of followers that are not connected to each other. If both are voters, that lowers the
    /// failure tolerance, since they could not vote for each other after the leader fails.
    pub(super) fn check_links_of_followers(&mut self, members: &[Examined]) {
        let is_follower = |examined: &&Examined| match &examined.status {
            Ok(status) => status.leader != 0 && status.leader != examined.member.id,
            Err(_) => false,
        };
        let followers = Vec::from_iter(members.iter().filter(is_follower));
        for (at, one) in followers.iter().enumerate() {
            for other in &followers[at + 1..] {
                if !misses(one, other) && !misses(other, one) {
                    continue;
                }
                let problem = format!("not connected to {}", other.label());
                self.add("link", Some(one), problem, REMEDY);
                if !one.member.is_learner && !other.member.is_learner {
                    self.unlinked_voters += 1;
                }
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
        assert_eq!(
            found(&link("a", 1), &link("1", 0)),
            (2, vec!["(1)".to_owned()])
        );
        // A cut between followers is reported, and both stay healthy.
        assert_eq!(
            found(&link("a", 1), &link("2", 0)),
            (3, vec!["(2)".to_owned()])
        );
        assert_eq!(found(&link("a", 1), &link("2", 1)), (3, Vec::new()));
    }

    #[test]
    fn member_that_serves_at_an_unlisted_address_is_named_with_its_listed_url() {
        let mut leader = member(1, "etcd_network_active_peers{Local=\"1\",Remote=\"2\"} 0");
        let mut moved = member(2, "");
        leader.release = Some(String::new());
        moved.was_read = true;
        moved.member.peer_ur_ls.push("http://old:2380".to_owned());
        let report = Report::of(&[leader, moved], NOW_S);
        assert_eq!(report.verdict().text, "The cluster is serving requests.");
        assert!(report.findings[0].problem.ends_with("http://old:2380"));
    }

    #[test]
    fn leader_at_an_unlisted_address_is_named_instead_of_its_followers() {
        let cut = "etcd_network_active_peers{Local=\"x\",Remote=\"1\"} 0";
        let mut members = [member(1, ""), member(2, cut), member(3, cut)];
        members.iter_mut().for_each(|member| member.was_read = true);
        let report = Report::of(&members, NOW_S);
        let named = Vec::from_iter(report.findings.iter().map(|finding| &finding.member));
        assert_eq!(named, ["(1)", "(1)"]);
        assert_eq!(report.healthy_voters, 3);
    }

    #[test]
    fn followers_without_a_link_leave_no_voter_to_spare() {
        let cut = "etcd_network_active_peers{Local=\"x\",Remote=\"2\"} 0";
        let report = Report::of(&[member(1, ""), member(2, ""), member(3, cut)], NOW_S);
        assert_eq!(report.tolerated_failures(), Some(0));
    }

    #[test]
    fn member_that_only_hears_its_leader_is_cut_off() {
        let cut = "etcd_network_active_peers{Local=\"x\",Remote=\"1\"} 0";
        let mut of_quorate = member(3, cut);
        let mut unready = member(3, "");
        of_quorate.release = Some(String::new());
        unready.fails_reads = true;
        for (third, start) in [
            (of_quorate, "(3) is disconnected from the leader"),
            (unready, "Reads time out on (3)"),
        ] {
            let report = Report::of(&[member(1, ""), member(2, ""), third], NOW_S);
            assert!(report.verdict().text.starts_with(start));
            assert_eq!((report.healthy_voters, report.findings.len()), (2, 1));
        }
    }
}
