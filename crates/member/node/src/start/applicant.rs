//! Conclusions of a member without usable data from the lists of the others.
use quorate_core::HasStarted as _;
use quorate_proto::{ClusterId, MemberId, etcdserverpb as pb};

use crate::data_dir::Note;
use crate::healing::rejoin::Request;
use crate::peers::{Reply, RunningCluster};

/// Election timeouts in which the members of a running cluster contact one that they miss.
pub(crate) const LISTEN_ELECTIONS: u64 = 2;

/// A member without usable data.
#[derive(Clone, Debug)]
pub(super) struct Applicant {
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// Its id as an initial member, if its flags would found a cluster.
    pub founder_id: Option<MemberId>,
    /// True if it knows by itself that it has run before.
    pub has_run: bool,
    /// True if its flags may let it add itself to a running cluster that does not list it.
    pub adds_itself: bool,
    /// Its election timeout in milliseconds.
    pub election_ms: u64,
}

/// A voter that can be asked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Voter {
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
}

/// Next step of an [`Applicant`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Found or join the cluster as without `--rejoin`.
    StartAsUsual,
    /// Ask these voters for an id. All applicants ask in this order.
    Ask(Vec<Voter>),
    /// Read the lists again, for this reason.
    Wait(&'static str),
    /// There is nobody to ask.
    GiveUp,
}

impl Voter {
    /// Returns the peer URLs of each voter.
    #[must_use]
    pub fn urls_of(voters: &[Self]) -> Vec<Vec<String>> {
        voters.iter().map(|voter| voter.peer_urls.clone()).collect()
    }
}

impl Applicant {
    /// Returns true if one of these URLs is its own.
    #[must_use]
    pub(super) fn is_at(&self, urls: &[String]) -> bool {
        urls.iter().any(|url| self.peer_urls.contains(url))
    }

    /// Returns true if the list has a member at this applicant's peer URLs.
    fn has_place(&self, list: &RunningCluster) -> bool {
        list.members.iter().any(|m| self.is_at(&m.peer_ur_ls))
    }

    /// Returns the reason to wait if the usual start would bootstrap a second cluster: the flags describe a new
    /// cluster, and no reply lists a member at this applicant's URLs. The caller asks this when no voter supports a
    /// rejoin.
    pub(crate) fn reason_not_to_found(&self, replies: &[Reply]) -> Option<&'static str> {
        let has_place =
            |reply: &Reply| matches!(reply, Reply::Members(list) if self.has_place(list));
        let would_found = self.founder_id.is_some() && !replies.iter().any(has_place);
        would_found.then_some("an initial member is in a cluster that does not list this one and has no Quorate voter; add this \
            member with `quoratectl member add`")
    }

    /// Returns true if the applicant can join without a removal. That requires that each listed member at its URLs has
    /// never started, and is not a voter whose votes the applicant may have forgotten.
    pub(crate) fn is_place_vacant(&self, replies: &[Reply]) -> bool {
        let members = replies.iter().flat_map(|reply| match reply {
            Reply::Members(list) => &list.members[..],
            Reply::Silent | Reply::NotStarted => &[],
        });
        let may_have_voted =
            |member: &pb::Member| member.has_started() || (self.has_run && !member.is_learner);
        let mut at_own_urls = members.filter(|member| self.is_at(&member.peer_ur_ls));
        !at_own_urls.any(may_have_voted)
    }

    /// Returns its request to a voter. `token` is the number with which it responds at its peer URLs, so that the voter
    /// can verify them. `note` is the stored record of a rejoin that has already begun.
    #[must_use]
    pub(super) fn request(&self, token: u64, note: Option<&Note>) -> Request {
        Request {
            peer_urls: self.peer_urls.clone(),
            token,
            has_run: self.has_run || note.is_some(),
            noted_cluster: note.map(|note| note.cluster_id),
            noted_id: note.and_then(|note| note.old_id),
        }
    }

    /// Returns the next step, given the replies of all members that the applicant knows, or that have contacted it
    /// during the `waited_ms` so far.
    ///
    /// It starts as usual only if nothing suggests that it has run before, or that it would bootstrap a second cluster.
    /// Otherwise it asks the voters of the running cluster for an id, or waits until it finds one.
    #[must_use]
    pub(super) fn next_step(&self, replies: &[Reply], waited_ms: u64) -> Step {
        // A cluster counts as running once one of its members has started.
        let mut running = Vec::from_iter(replies.iter().filter_map(|reply| match reply {
            Reply::Members(list) if list.members.iter().any(|member| member.has_started()) => {
                Some(list)
            }
            _ => None,
        }));
        let listed = running.iter().flat_map(|list| &list.members);
        let at_own_urls = Vec::from_iter(listed.filter(|member| self.is_at(&member.peer_ur_ls)));
        let is_listed = !at_own_urls.is_empty();
        if is_listed {
            // Ignore lists without this applicant: their sender's address may belong to another cluster by now.
            running.retain(|list| self.has_place(list));
        }

        let is_lost = self.has_run || at_own_urls.iter().any(|member| member.has_started());
        let must_add_itself = self.adds_itself && !running.is_empty() && !is_listed;
        let is_usual = if is_lost || must_add_itself {
            false
        } else if let Some(founder_id) = self.founder_id {
            // The flags would bootstrap a cluster. That is safe only if all have replied, since a silent member may be
            // the only one that has the data, and if any running cluster expects this applicant under its initial id.
            let have_all_replied = !replies.iter().any(|reply| matches!(reply, Reply::Silent));
            let is_expected = running.is_empty() || is_listed;
            let has_founder_id = at_own_urls.iter().all(|member| member.id == founder_id.0);
            have_all_replied && is_expected && has_founder_id
        } else {
            // The flags would join a cluster. That needs a member list, unless there is nobody to ask for one.
            let has_list = replies
                .iter()
                .any(|reply| matches!(reply, Reply::Members(_)));
            let is_listed_as_learner = at_own_urls.iter().any(|member| member.is_learner);
            (has_list || replies.is_empty()) && !is_listed_as_learner
        };

        let voters = self.voters(&running);
        let is_listening = running.is_empty() && waited_ms < LISTEN_ELECTIONS * self.election_ms;
        if !is_usual && !voters.is_empty() {
            Step::Ask(voters)
        } else if is_listening && (self.founder_id.is_some() || replies.is_empty()) {
            Step::Wait("listening for a running cluster for two election timeouts")
        } else if is_usual {
            Step::StartAsUsual
        } else if replies.is_empty() {
            Step::GiveUp
        } else if is_lost || self.founder_id.is_none() {
            Step::Wait(
                "no other voter responds; check that the other members are running, and that --initial-cluster or --join has their \
                 peer URLs",
            )
        } else {
            Step::Wait(
                "with --rejoin, a cluster is bootstrapped only when all initial members respond and are empty; start the other \
                 initial members, and check their logs and their peer URLs in --initial-cluster",
            )
        }
    }

    /// Returns the voters in these lists other than the applicant, sorted and without duplicates.
    fn voters(&self, lists: &[&RunningCluster]) -> Vec<Voter> {
        let mut voters = Vec::new();
        for list in lists {
            for member in &list.members {
                if !member.is_learner && !self.is_at(&member.peer_ur_ls) {
                    voters.push(Voter {
                        cluster_id: list.cluster_id,
                        peer_urls: member.peer_ur_ls.clone(),
                    });
                }
            }
        }
        voters.sort();
        voters.dedup();
        voters
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns members with the ids 1, 2 and so on, whose URL is their letter. Those with a capital letter have run.
    pub(crate) fn members(names: &str) -> Vec<pb::Member> {
        let member = |(id, name): (u64, char)| pb::Member {
            id,
            peer_ur_ls: vec![name.to_ascii_lowercase().into()],
            client_ur_ls: Vec::from_iter(name.is_uppercase().then(String::new)),
            ..pb::Member::default()
        };
        (1..).zip(names.chars()).map(member).collect()
    }

    /// Returns member `a`.
    fn applicant(founder_id: Option<u64>, has_run: bool) -> Applicant {
        Applicant {
            peer_urls: vec!["a".to_owned()],
            founder_id: founder_id.map(MemberId),
            has_run,
            adds_itself: false,
            election_ms: 1,
        }
    }

    /// Parses replies. Each is `-` for none, `?` for a member that has not started, or a list.
    fn replies(text: &str) -> Vec<Reply> {
        let reply = |text| match text {
            "-" => Reply::Silent,
            "?" => Reply::NotStarted,
            names => Reply::Members(RunningCluster {
                cluster_id: ClusterId(9),
                members: members(names),
            }),
        };
        text.split_whitespace().map(reply).collect()
    }

    /// Describes the step of member `a`.
    fn step(founder_id: Option<u64>, has_run: bool, lists: &str, waited_ms: u64) -> String {
        match applicant(founder_id, has_run).next_step(&replies(lists), waited_ms) {
            Step::Ask(voters) => {
                let urls = String::from_iter(voters.into_iter().flat_map(|voter| voter.peer_urls));
                format!("ask {urls}")
            }
            Step::Wait(_) => "wait".to_owned(),
            step => format!("{step:?}"),
        }
    }

    #[test]
    fn cluster_is_founded_only_if_no_member_can_have_its_data() {
        for (replies, waited_ms, expected) in [
            ("? ?", 2, "StartAsUsual"),
            ("", 2, "StartAsUsual"),
            ("aBC aBC", 0, "StartAsUsual"),
            ("? ?", 1, "wait"),
            ("? -", 99, "wait"),
            ("aBC -", 0, "ask bc"),
            ("BCa BCa", 0, "ask bc"),
            ("BC BC", 0, "ask bc"),
            ("? ABC", 0, "ask bc"),
            ("aBC ABC XY", 0, "ask bc"),
        ] {
            assert_eq!(
                step(Some(1), false, replies, waited_ms),
                expected,
                "{replies}"
            );
        }
    }

    #[test]
    fn founder_that_no_voter_can_judge_starts_only_if_it_is_listed() {
        let waits = |id, lists| {
            applicant(id, false)
                .reason_not_to_found(&replies(lists))
                .is_some()
        };
        assert!(waits(Some(1), "BC ?"));
        assert!(!waits(Some(1), "BC aBC"));
        assert!(!waits(None, "BC"));
    }

    #[test]
    fn place_is_vacant_only_if_no_list_has_a_member_there_that_may_have_voted() {
        let is_vacant = |has_run, lists| applicant(None, has_run).is_place_vacant(&replies(lists));
        assert!(is_vacant(true, "BC -"));
        assert!(is_vacant(false, "BC BCa"));
        assert!(!is_vacant(true, "BC BCa"));
        assert!(!is_vacant(false, "BC BCA"));
    }

    #[test]
    fn member_that_has_run_never_starts_as_usual() {
        assert_eq!(step(None, false, "BCa -", 0), "StartAsUsual");
        assert_eq!(step(None, false, "BCA -", 0), "ask bc");
        assert_eq!(step(None, true, "BCa -", 0), "ask bc");
        assert_eq!(step(Some(1), true, "? ?", 99), "wait");
        assert_eq!(step(Some(1), true, "", 99), "GiveUp");
    }
}
