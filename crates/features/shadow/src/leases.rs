//! The leases of the copy. A watch shows no grants, so a lease is granted at its first use, and the lists are compared from time to time.
//!
//! A lease is revoked only when it has no keys. Otherwise its end would take a revision that the source does not have.
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use prost::Message as _;
use quorate_backend::{Backend, Table};
use quorate_core::Request;
use quorate_proto::{etcdserverpb as pb, leasepb};

use crate::Error;

/// TTL in seconds of a lease that has ended in the source before the shadow could ask for it.
const ENDED_TTL_S: i64 = 5;
/// Most leases for which the source is asked at once.
const ASKED_MAX: usize = 256;
/// Most leases that are revoked at once.
const REVOKED_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// Those that the copy has, or gets with the write that is under way, with their TTL.
    held: BTreeMap<i64, i64>,
    /// Those that puts need. They wait in `for_keys`, or were asked for.
    wanted: BTreeSet<i64>,
    for_keys: VecDeque<i64>,
    /// Those that the last list of the source has had, and the copy has lacked.
    listed: Vec<i64>,
    /// Those of the copy whose TTL is compared, because the source may have used their id again.
    doubted: Vec<i64>,
    asked: BTreeSet<i64>,
    /// Those that can be granted, with their TTL.
    known: BTreeMap<i64, i64>,
    /// Those of the copy that the last list of the source has lacked.
    ended: Vec<i64>,
}

/// Returns the TTL of each lease in a database, by its id.
///
/// # Errors
/// It cannot be read.
pub fn stored_leases(backend: &Backend) -> Result<BTreeMap<i64, i64>, Error> {
    let rows = backend
        .read()?
        .scan(Table::Lease, Bound::Unbounded, usize::MAX)?;
    let mut ttls = BTreeMap::new();
    for (_, row) in rows {
        let lease = leasepb::Lease::decode(row)?;
        ttls.insert(lease.id, lease.ttl);
    }
    Ok(ttls)
}

impl Leases {
    pub(crate) fn of(held: BTreeMap<i64, i64>) -> Self {
        Self {
            held,
            ..Self::default()
        }
    }

    /// Asks for the TTL of all leases again.
    pub(crate) fn doubt_all(&mut self) {
        self.doubted = self.held.keys().copied().collect();
    }

    /// Returns true if a put can use a lease after the next grants. Otherwise asks for it soon.
    pub(crate) fn want(&mut self, id: i64) -> bool {
        let is_usable = self.is_usable(id);
        if !is_usable && self.wanted.insert(id) {
            self.for_keys.push_back(id);
        }
        is_usable
    }

    /// Calls [`Self::want`] for each of the leases. Returns true if all are usable.
    pub(crate) fn want_all<'a>(&mut self, ids: impl IntoIterator<Item = &'a i64>) -> bool {
        let mut are_all_usable = true;
        for id in ids {
            are_all_usable &= self.want(*id);
        }
        are_all_usable
    }

    fn is_usable(&self, id: i64) -> bool {
        self.held.contains_key(&id) || self.known.contains_key(&id)
    }

    /// Returns the next lease whose TTL is requested from the source: first those whose TTL is compared again
    /// (`doubted`), then those that puts need, then those that only the source lists. Returns `None` if there is none,
    /// or too many requests are open.
    pub(crate) fn next_question(&mut self) -> Option<i64> {
        while self.asked.len() < ASKED_MAX {
            let id = match self.doubted.pop() {
                Some(id) => id,
                None => {
                    let id = self.for_keys.pop_front().or_else(|| self.listed.pop())?;
                    if self.is_usable(id) {
                        continue;
                    }
                    id
                }
            };
            let is_new_question = self.asked.insert(id);
            if is_new_question {
                return Some(id);
            }
        }
        None
    }

    /// Handles the TTL that the source has for a lease, which is not positive if the lease has ended there. Returns false if the
    /// copy has the lease with another TTL. TTLs below `min_ttl_s` count as equal, because the copy raises them to that.
    ///
    /// A lease that the copy lacks can now be granted. That holds even if it has ended, because queued puts may still
    /// need it.
    pub(crate) fn handle_ttl(&mut self, id: i64, ttl_s: i64, min_ttl_s: i64) -> bool {
        self.wanted.remove(&id);
        let was_asked = self.asked.remove(&id);
        let has_ended = ttl_s <= 0;
        if let Some(&held_ttl_s) = self.held.get(&id) {
            return has_ended || held_ttl_s.max(min_ttl_s) == ttl_s.max(min_ttl_s);
        }
        if was_asked {
            self.known
                .insert(id, if has_ended { ENDED_TTL_S } else { ttl_s });
        }
        true
    }

    /// Compares the source's list of leases with those of the copy. Records which have ended, and which the copy lacks.
    pub(crate) fn handle_list(&mut self, ids: Vec<i64>) {
        let source_ids = BTreeSet::from_iter(ids.into_iter().filter(|id| *id != 0));
        let ended = self.held.keys().filter(|id| !source_ids.contains(id));
        self.ended = ended.copied().collect();
        let missing = source_ids
            .into_iter()
            .filter(|id| !self.held.contains_key(id));
        self.listed = missing.collect();
    }

    /// Forgets all open and planned requests to the source, because their connection has ended. Keeps the leases that
    /// the copy has or can grant.
    pub(crate) fn abort(&mut self) {
        let held = std::mem::take(&mut self.held);
        let known = std::mem::take(&mut self.known);
        *self = Self {
            held,
            known,
            ..Self::default()
        };
    }

    /// Returns the grants of all leases whose TTL has become known. They count as held from now on.
    pub(crate) fn take_grants(&mut self) -> Vec<Request> {
        self.held.extend(&self.known);
        let grant = |(id, ttl)| Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl });
        std::mem::take(&mut self.known)
            .into_iter()
            .map(grant)
            .collect()
    }

    /// Returns some leases that are revoked unless they still have keys.
    pub(crate) fn take_ended(&mut self) -> Vec<i64> {
        self.ended
            .split_off(self.ended.len().saturating_sub(REVOKED_MAX))
    }

    pub(crate) fn revoke(&mut self, mut unused: Vec<i64>) -> Vec<Request> {
        unused.retain(|id| self.held.remove(id).is_some());
        let revoke = |id| Request::LeaseRevoke(pb::LeaseRevokeRequest { id });
        unused.into_iter().map(revoke).collect()
    }

    /// Returns true if nothing is left to do for the last list.
    pub(crate) fn is_reconciled(&self) -> bool {
        self.listed.is_empty()
            && self.doubted.is_empty()
            && self.asked.is_empty()
            && self.known.is_empty()
            && self.ended.is_empty()
    }
}
