//! The URLs at which this member dials the others: the stored ones, or with `--update-peer-urls` those at which it has found them.
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::MemberStatus;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;

use super::moves::Move;

/// Source of the URLs of other members. Cheap to clone.
#[derive(Clone)]
pub struct PeerAddresses {
    view: Arc<MemberStatus>,
    /// `None` without `--update-peer-urls`.
    pub(crate) moving: Option<Arc<Mutex<Move>>>,
}

impl PeerAddresses {
    pub(crate) fn new(view: Arc<MemberStatus>, moving: Option<Move>) -> Self {
        Self {
            view,
            moving: moving.map(|state| Arc::new(Mutex::new(state))),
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

    /// Returns the URLs at which one of these `members` is dialed.
    pub(crate) fn urls_among(&self, members: &[Member], id: MemberId) -> Vec<String> {
        let member = members.iter().find(|member| member.id == id.0);
        member.map_or_else(Vec::new, |member| self.dialed(id, &member.peer_ur_ls))
    }

    /// Returns the URLs at which a member with these `stored` ones is dialed.
    pub(crate) fn dialed(&self, id: MemberId, stored: &[String]) -> Vec<String> {
        match &self.moving {
            Some(state) if id != self.view.member_id() => state.lock().urls_of(id),
            _ => stored.to_vec(),
        }
    }
}
