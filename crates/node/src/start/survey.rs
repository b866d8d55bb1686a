//! Conclusions from the answers of the other members.
use quorate_core::{HasStarted as _, History, Relation, Story};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{ClusterId, MemberId};

use super::{Flags, Others, Standing};
use crate::bootstrap::{INITIAL_TERM, Start};
use crate::data_dir::{DataCopy, Facts};
use crate::found_or_join::RunningCluster;
use crate::rejoin::Reply;

/// Answer of another member to one that starts.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Peer URLs at which it was asked.
    pub urls: Vec<String>,
    /// True if no flag or file names these, and it has called from there.
    pub is_caller: bool,
    /// Its list of members.
    pub reply: Reply,
    /// Its story, unless it is etcd, an earlier release, or has no copy.
    pub story: Option<Story>,
}

/// The answers, beside the flags and the facts.
#[derive(Clone, Copy)]
pub(super) struct Survey<'a> {
    pub(super) flags: &'a Flags,
    pub(super) facts: &'a Facts,
    pub(super) answers: &'a [Answer],
}

impl Answer {
    fn list(&self) -> Option<&RunningCluster> {
        match &self.reply {
            Reply::Members(list) => Some(list),
            Reply::Silent | Reply::NotStarted => None,
        }
    }

    fn member(&self, id: u64) -> Option<&pb::Member> {
        self.list()?.members.iter().find(|m| m.id == id)
    }

    /// Returns true if it is etcd or an earlier release, in a cluster that has had a leader.
    fn is_untold(&self) -> bool {
        self.story.is_none() && self.has_had_leader()
    }

    pub(super) fn has_had_leader(&self) -> bool {
        let has_run = |list: &RunningCluster| list.members.iter().any(|m| m.has_started());
        self.list().is_some_and(has_run)
    }

    /// Returns true if it is known to have nothing that a client has written.
    pub(super) fn is_blank(&self) -> bool {
        (self.story.as_ref()).is_some_and(|story| story.history.is_blank)
    }
}

impl<'a> Survey<'a> {
    fn copy(self) -> Option<&'a DataCopy> {
        self.facts.copy.as_ref()
    }

    /// Returns true if the member has nothing that a client has written.
    fn is_blank(self) -> bool {
        let is_blank = |copy: &DataCopy| copy.whole.as_ref().is_some_and(|whole| whole.is_blank);
        self.copy().is_none_or(is_blank)
    }

    /// Returns the id of the cluster that the files name.
    fn stored_cluster(self) -> Option<u64> {
        let noted = self.facts.note.as_ref().map(|note| note.cluster_id);
        let own = self.copy().map(|copy| copy.story.cluster_id);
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

    /// Returns true if a running member belongs to the cluster that the files or the flags mean. An address alone proves nothing.
    fn is_own(self, answer: &Answer, list: &RunningCluster) -> bool {
        let (id, token) = (Some(list.cluster_id.0), &self.flags.token);
        if self.stored_cluster().is_some() {
            return id == self.stored_cluster();
        }
        if answer.is_caller {
            return id == self.founded_cluster() && self.has_own_name(list);
        }
        let told = answer.story.as_ref().and_then(|story| story.token);
        let has_token = told.is_none_or(|told| told == Flags::token_checksum(token))
            || list.has_initial_member_of(token);
        self.founded_cluster().is_none()
            || id == self.founded_cluster()
            || self.has_own_name(list) && has_token
    }

    /// Returns the answers of the running members of its own cluster.
    pub(super) fn running(self) -> impl Iterator<Item = &'a Answer> {
        let is_own = move |a: &&Answer| a.list().is_some_and(|list| self.is_own(a, list));
        self.answers.iter().filter(is_own)
    }

    /// Returns the lists for the applicant, and the reason if a member of another cluster keeps this one from founding or joining.
    pub(super) fn replies(self) -> (Vec<Reply>, Option<String>) {
        let (mut replies, mut reason) = (Vec::new(), None);
        // A learner goes on, because no other member can join before it.
        let admits =
            |m: &pb::Member| self.flags.names_survivor(&m.name) || m.is_learner && self.is_at(m);
        let lacks_survivor = |list: &RunningCluster| {
            self.flags.survivor.is_some()
                && !self.flags.is_survivor()
                && !list.members.iter().any(admits)
        };
        for answer in self.answers {
            let urls = answer.urls.join(",");
            reason = Some(match answer.list() {
                // Another member has had this address before. Its cluster means nothing to this one.
                Some(list)
                    if !self.is_own(answer, list)
                        && answer.is_caller
                        && !self.has_own_name(list) =>
                {
                    continue;
                }
                Some(list) if !self.is_own(answer, list) => format!(
                    "{urls} is in cluster {}, which the flags and files of this member do not name; use --join with an empty directory if it is the right one",
                    list.cluster_id
                ),
                // Of two clusters with one id, a member goes back to the one that has its data.
                Some(_) if self.has_own_leader() && self.is_apart_from(answer) => {
                    format!("{urls} holds another history")
                }
                Some(list) if lacks_survivor(list) => {
                    format!("{urls} is in a cluster without the member of --survivor")
                }
                _ => {
                    replies.push(answer.reply.clone());
                    continue;
                }
            });
            replies.push(Reply::Silent);
        }
        (replies, reason)
    }

    /// Returns the stories of all members with the cluster id of the copy, also of those that do not run.
    fn stories(self) -> impl Iterator<Item = (&'a Answer, &'a Story)> {
        let told = self
            .answers
            .iter()
            .filter_map(|a| Some((a, a.story.as_ref()?)));
        let cluster = self.stored_cluster().or(self.founded_cluster());
        told.filter(move |(_, story)| Some(story.cluster_id) == cluster)
    }

    /// Returns the stories of the members that have a leader. Leaves out those that will give way when this member calls them.
    fn led(self) -> impl Iterator<Item = (&'a Answer, &'a Story)> {
        let gives_way = move |answer: &Answer, story: &Story| {
            let calls_apart = |DataCopy { story: own, .. }: &DataCopy| {
                answer.member(own.member_id).is_some()
                    && own.history.is_in_line_with(&story.history) == Some(false)
            };
            story.history.is_blank && !self.is_blank() && self.copy().is_some_and(calls_apart)
        };
        let told = self.running().filter_map(|a| Some((a, a.story.as_ref()?)));
        told.filter(move |(answer, story)| story.has_leader && !gives_way(answer, story))
    }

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
        let own = self.copy().map_or(0, |copy| copy.story.member_id);
        self.has_leader() && self.led().all(|(answer, _)| answer.member(own).is_none())
    }

    /// Returns the start with which this member takes the state of a restored one that awaits it.
    pub(super) fn restored_start(self) -> Option<Start> {
        let Start::Found { member_id, members } = self.flags.founding.as_ref()? else {
            return None;
        };
        // A member that has joined already must not forget its vote.
        let is_founder = |copy: &DataCopy| {
            copy.story.member_id == member_id.0
                && copy.story.history.origin.is_some_and(|o| o.is_empty())
                && copy.story.history.index > 0
        };
        let has_other_data =
            |(_, story): (_, &Story)| !story.history.is_blank && !story.history.is_restored();
        if !self.is_blank() || !self.copy().is_none_or(is_founder) || self.facts.note.is_some() {
            return None;
        }
        if self.led().any(has_other_data) {
            return None;
        }
        let restored = Vec::from_iter(self.stories().filter(|(_, s)| s.history.is_restored()));
        let awaits = |(answer, story): &(&Answer, &Story)| match answer.list() {
            Some(list) => list
                .members
                .iter()
                .any(|m| m.id == member_id.0 && !m.has_started()),
            None => story.history.term <= INITIAL_TERM,
        };
        let (answer, story) = restored.first().filter(|_| restored.iter().all(awaits))?;
        let initial = members.iter().map(|member| pb::Member {
            id: member.id,
            peer_ur_ls: member.peer_urls.clone(),
            ..pb::Member::default()
        });
        Some(Start::Join {
            member_id: MemberId(member_id.0),
            cluster_id: ClusterId(story.cluster_id),
            members: answer
                .list()
                .map_or_else(|| initial.collect(), |list| list.members.clone()),
        })
    }

    /// Returns a member whose cluster has a leader and another history, unless one with a leader has this member's.
    ///
    /// At the `first` start this leaves out a sole member that has bootstrapped again without its data. This member may still find
    /// a quorum of its own.
    pub(super) fn rival(self, is_first: bool) -> Option<(&'a Answer, &'a Story)> {
        let (own, history) = self.copy().map(|copy| (&copy.story, copy.longest()))?;
        // The first write of a history may not be known as committed yet.
        let is_another = |other: &History| {
            own.history.is_in_line_with(other) == Some(false)
                && history.relation_to(other) == Relation::Another
        };
        let has_begun_alone = |answer: &Answer, other: &History| {
            other.origin.is_some_and(|origin| origin.is_empty())
                && !other.shares_a_branch(&own.history)
                && answer.list().is_some_and(|list| list.members.len() == 1)
        };
        if self.has_own_leader() {
            return None;
        }
        self.led().find(|(answer, story)| {
            is_another(&story.history) && !(is_first && has_begun_alone(answer, &story.history))
        })
    }

    /// Returns the relation of all that the files have to the copy of another member.
    pub(super) fn relation_to(self, answer: &Answer) -> Relation {
        let Some((copy, story)) = self.copy().zip(answer.story.as_ref()) else {
            return Relation::Unknown;
        };
        let relation = |history: &History| history.relation_to(&story.history);
        match (
            relation(&copy.story.history),
            copy.whole.as_ref().map(relation),
        ) {
            (Relation::Another, _) => Relation::Another,
            // Entries that are not known as committed may have been acknowledged all the same.
            (_, Some(Relation::Another) | None) => Relation::Unknown,
            (_, Some(relation)) => relation,
        }
    }

    /// Returns true if the committed entries are known to be the beginning of another member's, or the other way round.
    pub(super) fn is_in_line_with(self, answer: &Answer) -> bool {
        let stories = self.copy().zip(answer.story.as_ref());
        stories
            .is_some_and(|(own, its)| own.story.history.is_in_line_with(&its.history) == Some(true))
    }

    /// Returns true if a member is known to have committed other entries than this one, even if no client has written them.
    pub(super) fn is_apart_from(self, answer: &Answer) -> bool {
        let stories = self.copy().zip(answer.story.as_ref());
        stories.is_some_and(|(own, its)| {
            own.story.history.is_in_line_with(&its.history) == Some(false)
        })
    }

    /// Returns the standing beside the cluster, or beside the `source` of a repair if there is one.
    pub(super) fn standing_with(self, source: Option<&Answer>, is_first: bool) -> Standing {
        match (self.standing(is_first), source.map(|s| self.relation_to(s))) {
            (standing @ (Standing::Another | Standing::Disowned), _) | (standing, None) => standing,
            // The log keeps the entries that the source lacks. Without a leader, nobody may confirm the source's state.
            (_, Some(Relation::Contained | Relation::Ahead)) if self.has_leader() => {
                Standing::Contained
            }
            (_, Some(_)) => Standing::Unknown,
        }
    }

    fn standing(self, is_first: bool) -> Standing {
        if let Some((copy, (_, rival))) = self.copy().zip(self.rival(is_first)) {
            return match Some(copy.id_against(&rival.history)) == self.flags.set_aside {
                true => Standing::Disowned,
                false => Standing::Another,
            };
        }
        let contains = |(answer, _): (&Answer, _)| self.relation_to(answer) == Relation::Contained;
        let is_split = self.led().any(|(answer, _)| self.is_apart_from(answer));
        match self.is_blank() || self.led().any(contains) && !is_split {
            true => Standing::Contained,
            false => Standing::Unknown,
        }
    }

    /// Returns a member that has committed all that this one has in its log, and more.
    pub(super) fn ahead(self) -> Option<(&'a Answer, &'a Story)> {
        let own = self.copy()?.longest();
        (self.stories()).find(|(_, story)| story.history.relation_to(own) == Relation::Ahead)
    }

    /// Returns true if the voters that respond with this member's history are a majority with it.
    pub(super) fn has_majority(self) -> bool {
        let Some(copy) = self.copy() else {
            return false;
        };
        let own = &copy.story;
        let votes = |answer: &Answer, id: u64| match &answer.story {
            None => answer.is_untold(),
            Some(story) => {
                let has_log = story.history.term > INITIAL_TERM || story.history.is_restored();
                (story.cluster_id, story.member_id) == (own.cluster_id, id)
                    && story.may_vote
                    && has_log
                    && (answer.list().is_none() || answer.member(own.member_id).is_some())
                    && own.history.is_in_line_with(&story.history) != Some(false)
            }
        };
        let voters = Vec::from_iter(copy.members.iter().filter(|(_, peer)| !peer.is_learner));
        let present = voters
            .iter()
            .filter(|(id, peer)| match **id == own.member_id {
                true => own.may_vote,
                false => (self.answers.iter()).any(|a| a.urls == peer.urls && votes(a, **id)),
            });
        present.count() > voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the story of a member with one entry, in a branch with this id.
    fn story(member_id: u64, branch: u64) -> Story {
        let branches = format!(r#"[{{"id":{branch},"term":1,"first":1,"last":1}}]"#);
        let text = format!(r#"{{"branches":{branches},"is_blank":false,"index":1,"term":1}}"#);
        let history = serde_json::from_str(&text).unwrap();
        Story {
            cluster_id: 7,
            member_id,
            history,
            has_leader: true,
            ..Story::default()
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
            story: Some(story(id, branch)),
        }
    }

    #[test]
    fn member_between_two_leaders_asks_only_the_one_with_its_history_and_keeps_its_files() {
        let own = story(1, 10);
        let whole = Some(own.history.clone());
        let copy = Some(DataCopy {
            story: own,
            whole,
            ..DataCopy::default()
        });
        let (flags, facts) = (
            Flags::default(),
            Facts {
                copy,
                ..Facts::default()
            },
        );
        let survey = |answers| Survey {
            flags: &flags,
            facts: &facts,
            answers,
        };
        let answers = [forced(2, 20), forced(3, 10)];
        let (replies, _) = survey(&answers).replies();
        assert!(matches!(replies[..], [Reply::Silent, Reply::Members(_)]));
        assert_eq!(survey(&answers).standing(false), Standing::Unknown);
        assert_eq!(survey(&answers[1..]).standing(false), Standing::Contained);
    }
}
