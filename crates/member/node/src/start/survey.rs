//! Conclusions from the answers of the other members.
use std::path::Path;

use quorate_core::{Custody, HasStarted as _, Lineage, LineageSummary, Relation};
use quorate_proto::{ClusterId, MemberId, etcdserverpb as pb};

use super::{Flags, HistoryMatch, Initial, Others};
use crate::data_dir::bootstrap::{INITIAL_TERM, Start};
use crate::data_dir::{DataCopy, Facts, Peer};
use crate::peers::{Answer, Reply, RunningCluster, token_checksum, volumes};

/// The answers, beside the flags and the facts.
#[derive(Clone, Copy)]
pub(super) struct Survey<'a> {
    pub(super) flags: &'a Flags,
    pub(super) facts: &'a Facts,
    pub(super) answers: &'a [Answer],
    /// True if nothing has failed, and no flag chooses between lineages.
    pub(super) is_first_attempt: bool,
}

impl Answer {
    fn member(&self, id: u64) -> Option<&pb::Member> {
        self.list()?.members.iter().find(|m| m.id == id)
    }

    /// Returns true if it is etcd, in a cluster that has had a leader.
    fn is_untold(&self) -> bool {
        self.summary.is_none() && self.has_had_leader()
    }

    pub(super) fn has_had_leader(&self) -> bool {
        let has_run = |list: &RunningCluster| list.members.iter().any(|m| m.has_started());
        self.list().is_some_and(has_run)
    }

    /// Returns true if it is known to have nothing that a client has written.
    pub(super) fn is_blank(&self) -> bool {
        self.summary
            .as_ref()
            .is_some_and(|summary| summary.history.is_blank)
    }
}

impl<'a> Survey<'a> {
    fn copy(self) -> Option<&'a DataCopy> {
        self.facts.copy.as_ref()
    }

    /// Returns true if the member has nothing that a client has written.
    fn is_blank(self) -> bool {
        self.copy().is_none_or(|copy| copy.data().is_blank())
    }

    /// Returns the id of the cluster that the files name.
    fn stored_cluster(self) -> Option<u64> {
        let noted = self.facts.note.as_ref().map(|note| note.cluster_id);
        let own = self.copy().map(|copy| copy.summary.cluster_id);
        own.into_iter().chain(noted).find(|id| *id != 0)
    }

    fn founded_cluster(self) -> Option<u64> {
        Some(self.flags.founding.as_ref()?.identity()?.cluster_id)
    }

    /// Returns true if a listed member has one of this one's peer URLs.
    fn is_at(self, member: &pb::Member) -> bool {
        let mut urls = member.peer_ur_ls.iter();
        urls.any(|url| self.flags.peer_urls.contains(url))
    }

    /// Returns true unless a list has a member of another name at this one's peer URLs.
    fn has_own_name(self, list: &RunningCluster) -> bool {
        let mut there = list.members.iter().filter(|m| self.is_at(m));
        there.all(|m| !m.has_started() || m.name == self.flags.name)
    }

    /// Returns true if a running member belongs to this member's cluster. An address alone proves nothing.
    ///
    /// The cluster ID in the files decides, if there is one. A caller must be in the cluster that the flags would
    /// bootstrap. A member that the flags name may have another cluster ID if the flags bootstrap no cluster, or if the
    /// member name and the cluster token match.
    fn is_own(self, answer: &Answer, list: &RunningCluster) -> bool {
        let id = Some(list.cluster_id.0);
        let token = &self.flags.token;
        if self.stored_cluster().is_some() {
            return id == self.stored_cluster();
        }
        if answer.is_caller {
            return id == self.founded_cluster() && self.has_own_name(list);
        }
        let told = answer.summary.as_ref().and_then(|summary| summary.token);
        let has_token = told.is_none_or(|told| told == token_checksum(token))
            || list.has_initial_member_of(token);
        self.founded_cluster().is_none()
            || id == self.founded_cluster()
            || (self.has_own_name(list) && has_token)
    }

    /// Returns the answers of the running members of its own cluster.
    pub(super) fn running(self) -> impl Iterator<Item = &'a Answer> {
        let is_own = move |a: &&Answer| a.list().is_some_and(|list| self.is_own(a, list));
        self.answers.iter().filter(is_own)
    }

    /// Returns the replies that the applicant should consider. A member of a cluster that this one must not join counts
    /// as silent, and the second value then describes the last such member.
    pub(super) fn replies(self) -> (Vec<Reply>, Option<String>) {
        let mut replies = Vec::new();
        let mut reason = None;
        for answer in self.answers {
            let Some(list) = answer.list() else {
                replies.push(answer.reply.clone());
                continue;
            };
            // The caller has meant another member that had this address before. Its cluster is irrelevant to this one.
            if answer.is_caller && !self.is_own(answer, list) && !self.has_own_name(list) {
                continue;
            }
            match self.reason_to_avoid(answer, list) {
                Some(why) => {
                    reason = Some(why);
                    replies.push(Reply::Silent);
                }
                None => replies.push(answer.reply.clone()),
            }
        }
        (replies, reason)
    }

    /// Returns the reason why this member must not join the cluster of a running member, if there is one.
    fn reason_to_avoid(self, answer: &Answer, list: &RunningCluster) -> Option<String> {
        let urls = answer.urls.join(",");
        if !self.is_own(answer, list) {
            return Some(format!(
                "{urls} is in cluster {}, which matches neither the flags nor the files of this member; if it is the right \
                 cluster, use --join with an empty data directory",
                list.cluster_id
            ));
        }
        // Of two clusters with the same ID, a member returns to the one that has its data.
        if self.has_own_leader() && self.is_apart_from(answer) {
            return Some(format!("{urls} has a different lineage"));
        }
        let must_join_survivor = self.flags.survivor.is_some() && !self.flags.is_survivor();
        let has_survivor = list
            .members
            .iter()
            .any(|member| self.flags.names_survivor(&member.name));
        // If this member is already listed as a learner, it continues, because no other member can join before it.
        let is_learner_there = list
            .members
            .iter()
            .any(|member| member.is_learner && self.is_at(member));
        if must_join_survivor && !has_survivor && !is_learner_there {
            return Some(format!(
                "{urls} is in a cluster that does not include the survivor"
            ));
        }
        None
    }

    /// Returns the mount point of a volume that this member lacks, by `/etc/fstab` or by what a running member remembers.
    pub(super) fn missing_volume(self) -> Option<&'a Path> {
        let remembered_by = |answer: &'a Answer| {
            let old = answer.list()?.members.iter().find(|m| self.is_at(m))?;
            let before = answer.summary.as_ref()?.volumes.get(&old.id)?;
            volumes::missing_volume(before, &self.flags.volumes)
        };
        let listed = self.flags.missing_volume.as_deref();
        listed.or_else(|| self.running().find_map(remembered_by))
    }

    /// Returns true if a running member lists this one's name with other peer URLs.
    pub(super) fn is_listed_elsewhere(self) -> bool {
        let lists = self.running().filter_map(Answer::list);
        let mut members = lists.flat_map(|list| &list.members);
        members.any(|member| member.name == self.flags.name && !self.is_at(member))
    }

    /// Returns true if `--survivor` names another member, and neither a flag nor a running member leads to it.
    pub(super) fn lacks_survivor_address(self) -> bool {
        let flags = self.flags;
        let is_in_initial_cluster = flags.initial_cluster().is_ok_and(|initial| {
            initial
                .members
                .keys()
                .any(|name| flags.names_survivor(name))
        });
        flags.survivor.is_some()
            && !flags.is_survivor()
            && flags.initial != Initial::Join
            && !is_in_initial_cluster
            && self.running().next().is_none()
    }

    /// Returns the lineage summaries of all members with the cluster id of the copy, also of those that do not run.
    fn summaries(self) -> impl Iterator<Item = (&'a Answer, &'a LineageSummary)> {
        let summaries = self
            .answers
            .iter()
            .filter_map(|answer| Some((answer, answer.summary.as_ref()?)));
        let cluster = self.stored_cluster().or(self.founded_cluster());
        summaries.filter(move |(_, summary)| Some(summary.cluster_id) == cluster)
    }

    /// Returns the lineage summaries of the running members that have a leader, except those that will discard their
    /// state.
    fn led(self) -> impl Iterator<Item = (&'a Answer, &'a LineageSummary)> {
        let summaries = self
            .running()
            .filter_map(|answer| Some((answer, answer.summary.as_ref()?)));
        summaries.filter(move |(answer, summary)| {
            summary.has_leader && !self.will_displace(answer, summary)
        })
    }

    /// Returns true if a peer will discard its state once this member contacts it: it lists this member, has another
    /// lineage and no client data, while this member has client data.
    fn will_displace(self, answer: &Answer, summary: &LineageSummary) -> bool {
        let Some(copy) = self.copy() else {
            return false;
        };
        summary.history.is_blank
            && !self.is_blank()
            && answer.member(copy.summary.member_id).is_some()
            && self.is_apart_from(answer)
    }

    /// Sums up the peers' answers for the startup table: one was restored from a backup and awaits this member, one has
    /// a leader, or none has. A peer that sends no lineage summary counts as having a leader if it has ever had one.
    pub(super) fn others(self) -> Others {
        if self.restored_start().is_some() {
            Others::Restored
        } else if self.led().next().is_some() || self.running().any(Answer::is_untold) {
            Others::Led
        } else {
            Others::Leaderless
        }
    }

    /// Returns true if a member is known to have a leader.
    pub(super) fn has_leader(self) -> bool {
        self.led().next().is_some()
    }

    /// Returns true if a member with this one's history has a leader.
    fn has_own_leader(self) -> bool {
        self.led().any(|(answer, _)| self.is_in_line_with(answer))
    }

    /// Returns true if the members that have a leader no longer list the id of the copy.
    pub(super) fn is_removed(self) -> bool {
        let own = self.copy().map_or(0, |copy| copy.summary.member_id);
        self.has_leader() && self.led().all(|(answer, _)| answer.member(own).is_none())
    }

    /// Returns the start with which this initial member joins a peer that was restored from a backup, to receive its
    /// state.
    ///
    /// Returns `None` if this member or a peer with a leader has other client data, if no peer was restored, or if a
    /// restored peer no longer waits for this member's first start.
    pub(super) fn restored_start(self) -> Option<Start> {
        let Start::Found { member_id, members } = self.flags.founding.as_ref()? else {
            return None;
        };
        // Only files from bootstrapping an empty cluster may be discarded. A member that has joined must not forget its
        // vote.
        let has_bootstrapped_empty = |copy: &DataCopy| {
            copy.summary.member_id == member_id.0
                && copy
                    .summary
                    .history
                    .origin
                    .is_some_and(|origin| origin.is_empty())
                && copy.summary.history.index > 0
        };
        let may_discard_files = self.is_blank() && self.copy().is_none_or(has_bootstrapped_empty);
        if !may_discard_files || self.facts.note.is_some() {
            return None;
        }
        let has_other_data = |(_, summary): (_, &LineageSummary)| {
            !summary.history.is_blank && !summary.history.is_restored()
        };
        if self.led().any(has_other_data) {
            return None;
        }
        let restored = Vec::from_iter(
            self.summaries()
                .filter(|(_, summary)| summary.history.is_restored()),
        );
        // A peer that is still starting sends no list. It waits for this member if it has never had a leader.
        let awaits_this_member =
            |(answer, summary): &(&Answer, &LineageSummary)| match answer.list() {
                Some(list) => list
                    .members
                    .iter()
                    .any(|member| member.id == member_id.0 && !member.has_started()),
                None => summary.history.term <= INITIAL_TERM,
            };
        if !restored.iter().all(awaits_this_member) {
            return None;
        }
        let (answer, summary) = restored.first()?;
        let initial_members = members.iter().map(|member| pb::Member {
            id: member.id,
            peer_ur_ls: member.peer_urls.clone(),
            ..pb::Member::default()
        });
        let members = match answer.list() {
            Some(list) => list.members.clone(),
            None => initial_members.collect(),
        };
        Some(Start::Join {
            member_id: MemberId(member_id.0),
            cluster_id: ClusterId(summary.cluster_id),
            members,
        })
    }

    /// Returns a peer that has a leader and another lineage, unless such a peer has this member's lineage.
    ///
    /// An ordinary first attempt to start ignores a single-member cluster that has been bootstrapped again without its data. This
    /// member may still find a quorum of its own.
    pub(super) fn rival(self) -> Option<(&'a Answer, &'a LineageSummary)> {
        let copy = self.copy()?;
        let committed = &copy.summary.history;
        // The first write of a lineage may not be known as committed yet, so the whole log is compared too.
        let is_another = |other: &Lineage| {
            committed.is_in_line_with(other) == Some(false)
                && copy.longest().relation_to(other) == Relation::Another
        };
        let has_begun_alone = |answer: &Answer, other: &Lineage| {
            other.origin.is_some_and(|origin| origin.is_empty())
                && !other.shares_a_branch(committed)
                && answer.list().is_some_and(|list| list.members.len() == 1)
        };
        if self.has_own_leader() {
            return None;
        }
        self.led().find(|(answer, summary)| {
            let is_ignored = self.is_first_attempt && has_begun_alone(answer, &summary.history);
            is_another(&summary.history) && !is_ignored
        })
    }

    /// Returns true if the committed entries are known to be the beginning of another member's, or the other way round.
    pub(super) fn is_in_line_with(self, answer: &Answer) -> bool {
        let summaries = self.copy().zip(answer.summary.as_ref());
        summaries.is_some_and(|(own, its)| {
            own.summary.history.is_in_line_with(&its.history) == Some(true)
        })
    }

    /// Returns true if a member is known to have committed other entries than this one, even if no client has written them.
    pub(super) fn is_apart_from(self, answer: &Answer) -> bool {
        let summaries = self.copy().zip(answer.summary.as_ref());
        summaries.is_some_and(|(own, its)| {
            own.summary.history.is_in_line_with(&its.history) == Some(false)
        })
    }

    /// Compares this member's lineage with that of the cluster. It counts as contained if the cluster has the `needed` part of its data.
    pub(super) fn history_match(self, needed: Custody) -> HistoryMatch {
        let Some(copy) = self.copy() else {
            return HistoryMatch::Contained;
        };
        if let Some((_, rival)) = self.rival() {
            let is_set_aside = self.flags.set_aside == Some(copy.id_against(&rival.history));
            return match is_set_aside {
                true => HistoryMatch::Disowned,
                false => HistoryMatch::Another,
            };
        }
        match copy
            .data()
            .custody_in(self.led().map(|(_, summary)| summary))
        {
            Custody::Apart => HistoryMatch::Parted,
            custody if custody >= needed => HistoryMatch::Contained,
            _ => HistoryMatch::Unknown,
        }
    }

    /// Returns a member that has committed all that this one has in its log, and more.
    pub(super) fn ahead(self) -> Option<(&'a Answer, &'a LineageSummary)> {
        let own = self.copy()?.longest();
        self.summaries().find(|(_, summary)| {
            summary.history.relation_to(own) == Relation::Ahead || summary.is_beyond(own)
        })
    }

    /// Returns true if this member and the responding voters with its lineage can form a quorum.
    pub(super) fn has_majority(self) -> bool {
        let Some(copy) = self.copy() else {
            return false;
        };
        let own = &copy.summary;
        let can_vote = |answer: &Answer, id: u64| {
            let Some(summary) = &answer.summary else {
                // A running member of etcd sends no summary, and is assumed to be able to
                // vote.
                return answer.is_untold();
            };
            let is_expected_member =
                summary.cluster_id == own.cluster_id && summary.member_id == id;
            let has_log = summary.history.term > INITIAL_TERM || summary.history.is_restored();
            let omits_this_member =
                answer.list().is_some() && answer.member(own.member_id).is_none();
            is_expected_member
                && summary.may_vote
                && has_log
                && !omits_this_member
                && !self.is_apart_from(answer)
        };
        let is_present = |id: u64, peer: &Peer| {
            if id == own.member_id {
                return own.may_vote;
            }
            self.answers
                .iter()
                .any(|answer| answer.urls == peer.urls && can_vote(answer, id))
        };
        let voters = Vec::from_iter(copy.members.iter().filter(|(_, peer)| !peer.is_learner));
        let present = voters.iter().filter(|(id, peer)| is_present(**id, peer));
        present.count() > voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::InitialClusterConfig;

    /// Returns the lineage summary of a member with one entry, in a branch with this id.
    fn summary(member_id: u64, branch: u64) -> LineageSummary {
        let branches = format!(r#"[{{"id":{branch},"term":1,"first":1,"last":1}}]"#);
        let text = format!(
            r#"{{"branches":{branches},"origin":{{"id":0,"revision":1}},"is_blank":false,"index":1,"term":1}}"#
        );
        let history = serde_json::from_str(&text).unwrap();
        LineageSummary {
            cluster_id: 7,
            member_id,
            history,
            has_leader: true,
            ..LineageSummary::default()
        }
    }

    /// Returns the answer of a member that was forced, and leads alone.
    fn forced(id: u64, branch: u64) -> Answer {
        let members = vec![pb::Member {
            id,
            ..pb::Member::default()
        }];
        Answer {
            urls: vec![format!("http://m{id}")],
            is_caller: false,
            reply: Reply::Members(RunningCluster {
                cluster_id: ClusterId(7),
                members,
            }),
            summary: Some(summary(id, branch)),
        }
    }

    #[test]
    fn survivor_has_an_address_only_from_a_flag_or_a_running_member() {
        let lacks = |listed: &str, initial, answers: &[Answer]| {
            let cluster = InitialClusterConfig {
                members: listed
                    .split(' ')
                    .map(|n| (n.to_owned(), Vec::new()))
                    .collect(),
                token: String::new(),
                joins: true,
            };
            let flags = &Flags {
                name: "m2".to_owned(),
                survivor: Some("m3:june".to_owned()),
                initial_cluster: Some(Ok(cluster)),
                initial,
                ..Flags::default()
            };
            let facts = &Facts::default();
            Survey {
                flags,
                facts,
                answers,
                is_first_attempt: true,
            }
            .lacks_survivor_address()
        };
        assert!(lacks("m1 m2", Initial::Existing, &[]));
        assert!(!lacks("m1 m2 m3", Initial::Existing, &[]));
        assert!(!lacks("m2", Initial::Join, &[]));
        assert!(!lacks("m1 m2", Initial::Existing, &[forced(1, 10)]));
    }

    #[test]
    fn member_between_two_leaders_asks_only_the_one_with_its_history_and_keeps_its_files() {
        let own = summary(1, 10);
        let whole = Some(own.history.clone());
        let copy = Some(DataCopy {
            summary: own,
            whole,
            ..DataCopy::default()
        });
        let flags = Flags::default();
        let facts = Facts {
            copy,
            ..Facts::default()
        };
        let survey = |answers| Survey {
            flags: &flags,
            facts: &facts,
            answers,
            is_first_attempt: false,
        };
        let answers = [forced(2, 20), forced(3, 10)];
        let (replies, _) = survey(&answers).replies();
        assert!(matches!(replies[..], [Reply::Silent, Reply::Members(_)]));
        assert_eq!(
            survey(&answers).history_match(Custody::All),
            HistoryMatch::Parted
        );
        assert_eq!(
            survey(&answers[1..]).history_match(Custody::All),
            HistoryMatch::Contained
        );
    }
}
