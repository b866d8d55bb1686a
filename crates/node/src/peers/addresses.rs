//! The URLs at which this member dials the others: the stored ones, or during a move those of `--initial-cluster`.
//!
//! | `--update-peer-urls` | dialed at its listed URLs, or not at all if it has none | dialed at its stored URLs |
//! |---|---|---|
//! | is not set | no member | each member |
//! | is set, and this member has not caught up yet | each member | no member |
//! | is set, and it has caught up | a member whose stored URLs are from before the move | any other |
//!
//! An old address may belong to the cluster from which this one was cloned, so it is never dialed.
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_config::PeerUrlsByName;
use quorate_core::MemberStatus;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use quorate_transport::Transport;

use crate::data_dir::Moved;

/// Source of the URLs of other members. Cheap to clone.
#[derive(Clone)]
pub struct PeerAddresses {
    view: Arc<MemberStatus>,
    /// `None` without `--update-peer-urls`.
    moving: Option<Arc<Move>>,
}

struct Move {
    progress: Mutex<Progress>,
    /// URLs that the transport has for each member.
    dialed: Mutex<BTreeMap<MemberId, Vec<String>>>,
}

struct Progress {
    moved: Moved,
    /// False while any URL in the log may be from before the move.
    knows_old_urls: bool,
}

impl PeerAddresses {
    /// Creates the source. `moved` is `None` without `--update-peer-urls`.
    pub(crate) fn new(view: Arc<MemberStatus>, moved: Option<Moved>) -> Self {
        let moving = moved.map(|moved| Move {
            progress: Mutex::new(Progress {
                knows_old_urls: moved.is_recorded,
                moved,
            }),
            dialed: Mutex::default(),
        });
        Self {
            view,
            moving: moving.map(Arc::new),
        }
    }

    /// Returns the ids of this member and of those that it dials.
    #[must_use]
    pub fn connected_ids(&self) -> Vec<MemberId> {
        let members = self.view.members();
        let ids = members.iter().map(|member| MemberId(member.id));
        ids.filter(|id| !self.urls_among(&members, *id).is_empty())
            .collect()
    }

    /// Returns the URLs at which a member is dialed. There are none if it is unknown, or must not be dialed.
    #[must_use]
    pub fn urls_of(&self, id: MemberId) -> Vec<String> {
        self.urls_among(&self.view.members(), id)
    }

    /// Returns the URLs at which one of these `members` is dialed, by the table of this module.
    pub(crate) fn urls_among(&self, members: &[Member], id: MemberId) -> Vec<String> {
        let Some(member) = members.iter().find(|member| member.id == id.0) else {
            return Vec::new();
        };
        let Some(moving) = &self.moving else {
            return member.peer_ur_ls.clone();
        };
        let progress = moving.progress.lock();
        if progress.knows_old_urls && !has_old_urls(&progress.moved, member) {
            return member.peer_ur_ls.clone();
        }
        listed_urls(&progress.moved.listed, members, member).unwrap_or_default()
    }

    /// Returns true if `--update-peer-urls` is set. [`Self::dial`] then takes the place of the raft loop's changes of URLs.
    pub(crate) fn replaces_urls(&self) -> bool {
        self.moving.is_some()
    }

    /// Returns the move, unless it is recorded.
    pub(crate) fn unfinished_move(&self) -> Option<Moved> {
        let moved = self.moving.as_ref()?.progress.lock().moved.clone();
        (!moved.is_recorded).then_some(moved)
    }

    /// Takes the progress of a member that has caught up.
    pub(crate) fn set_progress(&self, moved: Moved) {
        if let Some(moving) = &self.moving {
            *moving.progress.lock() = Progress {
                moved,
                knows_old_urls: true,
            };
        }
    }

    /// Updates the transport's peers to the URLs at which they must be dialed now, and removes those that must not be
    /// dialed. Does nothing without `--update-peer-urls`. The URLs depend on the members' names, which are published
    /// later than their URLs, so they can change without a membership change.
    pub(crate) fn dial(&self, transport: &Transport) {
        let Some(moving) = &self.moving else {
            return;
        };
        let members = self.view.members();
        let mut dialed = moving.dialed.lock();
        dialed.retain(|id, _| members.iter().any(|member| member.id == id.0));
        let ids = members.iter().map(|member| MemberId(member.id));
        for id in ids.filter(|id| *id != self.view.member_id()) {
            let urls = self.urls_among(&members, id);
            let previous_urls = dialed.insert(id, urls.clone()).unwrap_or_default();
            if urls == previous_urls {
                continue;
            }
            if urls.is_empty() {
                transport.remove_peer(id);
            } else if let Err(error) = transport.update_peer(id, &urls) {
                tracing::error!(%error, "remote-peer-id" = %id, "cannot update the peer connections");
            }
        }
    }

    /// Records that the transport has dropped all peers, so that [`Self::dial`] adds them again.
    pub(crate) fn forget_dialed(&self) {
        if let Some(moving) = &self.moving {
            moving.dialed.lock().clear();
        }
    }
}

/// Returns true if a member has not got new URLs in this move yet.
#[must_use]
pub fn has_old_urls(moved: &Moved, member: &Member) -> bool {
    let has_only = |old: &Vec<String>| member.peer_ur_ls.iter().all(|url| old.contains(url));
    moved.old.get(&member.id).is_some_and(has_only)
        || member.peer_ur_ls == [parking_url(MemberId(member.id))]
}

/// Returns a URL that leads nowhere. A member has it while another one takes over its address.
pub(crate) fn parking_url(id: MemberId) -> String {
    format!("unix://moving-{id}:0")
}

/// Returns the URLs that are listed under the name of one of the `members`. A name that two members have identifies neither. A
/// member that has not published its name yet is listed only if its URLs are.
#[must_use]
pub fn listed_urls(
    listed: &PeerUrlsByName,
    members: &[Member],
    member: &Member,
) -> Option<Vec<String>> {
    if member.name.is_empty() {
        return listed
            .values()
            .find(|urls| **urls == member.peer_ur_ls)
            .cloned();
    }
    let namesakes = members.iter().filter(|other| other.name == member.name);
    if namesakes.count() != 1 {
        return None;
    }
    listed.get(&member.name).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_on_both_sides_of_an_uncommitted_update_are_old() {
        let moved = Moved {
            old: BTreeMap::from([(1, vec!["before".to_owned(), "after".to_owned()])]),
            ..Moved::default()
        };
        for (url, is_old) in [("before", true), ("after", true), ("moved", false)] {
            let member = Member {
                id: 1,
                peer_ur_ls: vec![url.to_owned()],
                ..Member::default()
            };
            assert_eq!(has_old_urls(&moved, &member), is_old, "{url}");
        }
    }
}
