//! The decisions of a member with `--update-peer-urls`: whom it dials, and which URLs it records.
//!
//! An address is asked before it is used. The original of a copy knows this member at its old address, so it gets nothing but that
//! question.
//!
//! | the member at a listed or a stored URL | is dialed |
//! |---|---|
//! | has this member's address in its member list, its log or its own flag | yes |
//! | is at its stored URL, has no leader and no other lineage, and lists this member at a URL that it has had since the flag last moved it | unless this member's original responds at the old URL |
//! | does not list this member, has no other lineage, and neither of the two has moved | if `--initial-cluster` puts the two together: it is behind, or has removed this member |
//! | cannot tell its flag, as etcd, and is not at the URL that it has stored for itself | unless the original responds at that URL |
//! | any other | no |
//!
//! That needs the member's true address. If its two flags disagree about it, it dials nobody until it has reached itself there.
//!
//! A member records URLs only if its own stored one is still outdated when it first reaches a quorum. So a late member undoes
//! nothing. Its own URL comes last, so that its next start continues an interrupted move.
use std::collections::{BTreeMap, BTreeSet};

use quorate_config::PeerUrlsByName;
use quorate_core::LineageSummary;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use serde::{Deserialize, Serialize};

use super::{Answer, Reply};

/// New peer URLs of a member.
pub type Update = (MemberId, Vec<String>);

/// Number of its addresses that a member remembers.
const ADDRESSES_MAX: usize = 64;

/// The peer URLs at which a member has run since `--update-peer-urls` last moved it, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnAddresses(Vec<Vec<String>>);

impl OwnAddresses {
    /// Adds the URLs at which the member runs now.
    pub fn add(&mut self, urls: &[String]) {
        if !self.contains(urls) {
            self.0.insert(0, urls.to_vec());
            self.0.truncate(ADDRESSES_MAX);
        }
    }

    fn contains(&self, urls: &[String]) -> bool {
        self.0.iter().any(|own| is_same(own, urls))
    }
}

/// The state of a member with `--update-peer-urls`. Only its [`OwnAddresses`] are stored.
#[derive(Clone, Debug)]
pub struct Move {
    own_id: u64,
    name: String,
    advertised: Vec<String>,
    /// `--initial-cluster`. Its entry for this member leads to the advertised URLs.
    listed: PeerUrlsByName,
    /// The list as the flag has it, while that contradicts advertised URLs which are not known to lead to this process.
    disputing_list: Option<PeerUrlsByName>,
    addresses: OwnAddresses,
    phase: Phase,
    /// URLs at which each other member has been found.
    found: BTreeMap<u64, Vec<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The member has not seen itself in its member list yet.
    Unlisted,
    /// Its stored URL is outdated, and it has not reached a quorum yet.
    Outdated,
    /// Its cluster had the outdated URL too.
    Recording,
    /// It has nothing to record.
    Settled,
}

/// Conclusion from the answer at a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The wanted member does not respond there.
    Absent,
    /// It may be dialed there.
    Found,
    /// It may be dialed there, unless the answer at these old URLs [is from the original](Move::is_original).
    MovedFrom(Vec<String>),
    /// It knows this member at another address, or not at all.
    Unaware,
}

impl Move {
    /// Creates the state of the member with this id, or with the id 0 if it has none yet.
    #[must_use]
    pub fn new(own_id: u64, name: String, advertised: Vec<String>, listed: PeerUrlsByName) -> Self {
        Self {
            own_id,
            name,
            advertised,
            listed,
            disputing_list: None,
            addresses: OwnAddresses::default(),
            phase: Phase::Unlisted,
            found: BTreeMap::new(),
        }
    }

    /// Takes in this member's `own` summary and its `members` at its start, and updates its `addresses`. If the flag moves it, it may be
    /// a copy, and its earlier addresses may be those of the original.
    pub fn note_start(
        &mut self,
        own: &LineageSummary,
        members: &[Member],
        addresses: &mut OwnAddresses,
    ) {
        let stored = members.iter().find(|member| member.id == self.own_id);
        let stored = stored.map(|member| &member.peer_ur_ls);
        let logged = own.logged_peer_urls.get(&self.own_id);
        let mut known = stored.into_iter().chain(logged);
        let current = known.find(|urls| self.is_own(urls));
        if current.is_none() {
            *addresses = OwnAddresses::default();
        }
        addresses.add(current.unwrap_or(&self.advertised));
        self.addresses = addresses.clone();
    }

    /// Takes in that the list has another address for this member. It may be that of a move before the last `member update`.
    pub fn dispute_address(&mut self) {
        self.disputing_list = Some(self.listed.clone());
        self.listed
            .insert(self.name.clone(), self.advertised.clone());
    }

    /// Returns the URLs at which this member must reach itself before it looks for the others.
    #[must_use]
    pub fn disputed_urls(&self) -> Option<Vec<String>> {
        self.disputing_list
            .as_ref()
            .map(|_| self.advertised.clone())
    }

    /// Takes in the answer at the [`Self::disputed_urls`]. Returns true if it is this member's own, which it knows by its list.
    pub fn prove_address(&mut self, answer: &Answer) -> bool {
        let told = answer.summary.as_ref();
        let is_own = told.is_some_and(|told| told.new_peer_urls == self.disputing_list);
        self.disputing_list.take_if(|_| is_own).is_some()
    }

    /// Returns true if these peer URLs are this member's, as it advertises them or as its list spells them.
    #[must_use]
    pub fn is_own(&self, urls: &[String]) -> bool {
        let spellings = self.listed.get(&self.name).into_iter();
        spellings
            .chain([&self.advertised])
            .any(|own| is_same(own, urls))
    }

    /// Returns true if a running member knows this one at its current address. One that does not list it counts if it `may_be_behind`.
    #[must_use]
    pub fn is_known_by(&self, answer: &Answer, may_be_behind: bool) -> bool {
        let Reply::Members(list) = &answer.reply else {
            return false;
        };
        let told = answer.summary.as_ref();
        let in_flag = told.and_then(|told| told.new_peer_urls.as_ref()?.get(&self.name));
        let in_log = told.and_then(|told| told.logged_peer_urls.get(&self.own_id));
        let is_this_one = |member: &&Member| member.id == self.own_id || member.name == self.name;
        let entries = Vec::from_iter(list.members.iter().filter(is_this_one));
        let in_list = entries.iter().map(|m| &m.peer_ur_ls);
        let mut known_urls = in_list.chain(in_log).chain(in_flag);
        known_urls.any(|urls| self.is_own(urls)) || (may_be_behind && entries.is_empty())
    }

    /// Returns true if the answer at an old URL is from a member with this cluster's ID that does not know this one at its current
    /// address. That URL may also still lead to the member that has left it.
    #[must_use]
    pub fn is_original(&self, cluster_id: u64, answer: &Answer) -> bool {
        answer.list_of(cluster_id).is_some() && !self.is_known_by(answer, false)
    }

    /// Returns true if the other member's `--initial-cluster` has this member's address. If it lacks the name, the own list decides.
    fn is_configured_with(&self, answer: &Answer) -> bool {
        let told = answer.summary.as_ref();
        match told.and_then(|told| told.initial_cluster.get(&self.name)) {
            Some(urls) => self.is_own(urls),
            None => self.listed.values().any(|urls| is_same(urls, &answer.urls)),
        }
    }

    /// Takes in the current member list. Returns true if that has begun a move.
    pub fn observe(&mut self, members: &[Member]) -> bool {
        let own = members.iter().find(|member| member.id == self.own_id);
        let Some(own) = own.filter(|_| self.phase == Phase::Unlisted) else {
            return false;
        };
        self.phase = match self.is_own(&own.peer_ur_ls) {
            true => Phase::Settled,
            false => Phase::Outdated,
        };
        self.is_moving()
    }

    /// Returns true if this member may still have URLs to record.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        matches!(self.phase, Phase::Outdated | Phase::Recording)
    }

    /// Returns the URLs at which one of the `members` is asked, in that order.
    #[must_use]
    pub fn candidates(&self, members: &[Member], member: &Member) -> Vec<Vec<String>> {
        let mut candidates = Vec::from_iter(self.listed_urls(members, member).cloned());
        let is_listed = candidates
            .iter()
            .any(|urls| is_same(urls, &member.peer_ur_ls));
        if self.phase == Phase::Settled && !is_listed {
            candidates.push(member.peer_ur_ls.clone());
        }
        candidates
    }

    /// Judges the `answer` at one of the [`Self::candidates`] of a `member`. `own` has this member's cluster ID and lineage.
    #[must_use]
    pub fn judge(
        &self,
        own: &LineageSummary,
        members: &[Member],
        member: &Member,
        answer: &Answer,
    ) -> Finding {
        let Some(list) = answer.list_of(own.cluster_id) else {
            return Finding::Absent;
        };
        let told = answer.summary.as_ref();
        if told.is_some_and(|told| told.member_id != member.id) {
            return Finding::Absent;
        }
        let has_moved =
            self.phase != Phase::Settled || self.outdated_urls(members, member).is_some();
        let is_apart = told.is_some_and(|told| {
            own.history.is_in_line_with(&told.history) == Some(false)
                || told.is_beyond(&own.history)
        });
        let may_be_behind = !has_moved && !is_apart && self.is_configured_with(answer);
        if self.is_known_by(answer, may_be_behind) {
            return Finding::Found;
        }
        // A peer that has a leader learns of an update without this member. etcd does not tell that, so the list must vouch for it.
        let may_have_missed_update = match told {
            Some(told) => !told.has_leader && !is_apart,
            None => self.listed.values().any(|urls| is_same(urls, &answer.urls)),
        };
        // Without the flag, this member would dial only the stored URLs.
        if may_have_missed_update
            && is_same(&member.peer_ur_ls, &answer.urls)
            && let Some(outdated) = list.members.iter().find(|its| its.id == self.own_id)
            && self.addresses.contains(&outdated.peer_ur_ls)
        {
            return Finding::MovedFrom(outdated.peer_ur_ls.clone());
        }
        let tells_flag = told.is_some_and(|told| told.new_peer_urls.is_some());
        match list.members.iter().find(|its| its.id == member.id) {
            Some(its) if !tells_flag && !is_same(&its.peer_ur_ls, &answer.urls) => {
                Finding::MovedFrom(its.peer_ur_ls.clone())
            }
            _ => Finding::Unaware,
        }
    }

    /// Records that a member is dialed at these URLs from now on. Returns false if it was already.
    pub fn set_found(&mut self, id: MemberId, urls: &[String]) -> bool {
        self.found.insert(id.0, urls.to_vec()).as_deref() != Some(urls)
    }

    /// Returns the URLs at which a member is dialed. There are none before it is found.
    #[must_use]
    pub fn urls_of(&self, id: MemberId) -> Vec<String> {
        self.found.get(&id.0).cloned().unwrap_or_default()
    }

    /// Returns the update that this member must propose next, given the `members` after all committed changes.
    pub fn next_update(&mut self, members: &[Member]) -> Option<Update> {
        self.observe(members);
        if !self.is_moving() {
            return None;
        }
        let mut due = Vec::from_iter(members.iter().filter_map(|member| {
            let urls = self.outdated_urls(members, member)?;
            Some((MemberId(member.id), urls.clone()))
        }));
        due.sort_by_key(|(id, _)| id.0 == self.own_id);
        let is_own_due = due.iter().any(|(id, _)| id.0 == self.own_id);
        if due.is_empty() || (self.phase == Phase::Outdated && !is_own_due) {
            self.phase = Phase::Settled;
            return None;
        }
        self.phase = Phase::Recording;
        first_accepted(due, members)
    }

    /// Returns the `members` whose stored URLs are not known to be current. Without the flag, this member would dial those.
    #[must_use]
    pub fn unsettled(&self, members: &[Member]) -> Vec<MemberId> {
        let is_settled = |member: &&Member| {
            let stored = &member.peer_ur_ls;
            let mut known = self
                .listed_urls(members, member)
                .into_iter()
                .chain(self.found.get(&member.id));
            known.any(|urls| is_same(urls, stored))
                || (member.id == self.own_id && self.is_own(stored))
        };
        let unsettled = members.iter().filter(|member| !is_settled(member));
        unsettled.map(|member| MemberId(member.id)).collect()
    }

    /// Returns the listed URLs of one of the `members`, if it has others stored.
    fn outdated_urls(&self, members: &[Member], member: &Member) -> Option<&Vec<String>> {
        let is_current = member.id == self.own_id && self.is_own(&member.peer_ur_ls);
        let listed = self.listed_urls(members, member);
        listed.filter(|urls| !is_current && !is_same(urls, &member.peer_ur_ls))
    }

    /// Returns the URLs that are listed under the name of one of the `members`. A name that two members have identifies neither. A
    /// member that has not published its name yet is listed only if its URLs are.
    fn listed_urls(&self, members: &[Member], member: &Member) -> Option<&Vec<String>> {
        if member.id == self.own_id {
            return self.listed.get(&self.name);
        }
        if member.name.is_empty() {
            return self
                .listed
                .values()
                .find(|urls| is_same(urls, &member.peer_ur_ls));
        }
        let namesakes = members.iter().filter(|other| other.name == member.name);
        self.listed
            .get(&member.name)
            .filter(|_| namesakes.count() == 1)
    }
}

/// Returns true if two lists have the same URLs, in any order.
pub(crate) fn is_same(urls: &[String], others: &[String]) -> bool {
    BTreeSet::from_iter(urls) == BTreeSet::from_iter(others)
}

/// Returns the first of the `due` updates that the cluster accepts now. It rejects a URL that another member has, so if members have
/// swapped their addresses, one of them first gets a URL that leads nowhere.
fn first_accepted(due: Vec<Update>, members: &[Member]) -> Option<Update> {
    // Returns another member that still has one of the update's URLs.
    let blocker_of = |(id, urls): &Update| {
        let has_one = |member: &&Member| member.peer_ur_ls.iter().any(|url| urls.contains(url));
        members.iter().filter(|m| m.id != id.0).find(has_one)
    };
    if let Some(update) = due.iter().find(|update| blocker_of(update).is_none()) {
        return Some(update.clone());
    }
    let id = MemberId(blocker_of(due.first()?)?.id);
    Some((id, nowhere(id)))
}

/// Returns peer URLs for a member that lead nowhere.
pub(crate) fn nowhere(id: MemberId) -> Vec<String> {
    vec![format!("unix://moving-{id}:0")]
}

#[cfg(test)]
mod tests;
