//! Leases with their whole history.
use std::collections::BTreeMap;

use super::Refusal;

/// Maximum TTL in seconds.
const TTL_MAX_S: i64 = 9_000_000_000;

/// One lease, from its grant to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    /// Granted TTL in seconds.
    pub ttl_s: i64,
    /// Index of the entry that granted it.
    pub granted: u64,
    /// Index of the entry that revoked it.
    pub ended: Option<u64>,
    /// Last checkpoint: the index of its entry, and the remaining seconds. 0 seconds withdraw an earlier checkpoint.
    pub checkpoint: Option<(u64, i64)>,
}

impl LeaseRecord {
    /// Returns true if the lease exists after an entry.
    pub fn exists_at(&self, index: u64) -> bool {
        self.granted <= index && self.ended.is_none_or(|ended| ended > index)
    }
}

/// All leases that ever existed.
#[derive(Clone, Debug, Default)]
pub struct Leases {
    lives: BTreeMap<i64, Vec<LeaseRecord>>,
}

impl Leases {
    /// Returns the lease with an id after an entry.
    pub fn at(&self, id: i64, index: u64) -> Option<&LeaseRecord> {
        self.lives
            .get(&id)?
            .iter()
            .find(|lease| lease.exists_at(index))
    }

    /// Returns the ids of all leases after an entry, sorted.
    pub fn all_at(&self, index: u64) -> Vec<i64> {
        self.lives
            .iter()
            .filter(|(_, leases)| leases.iter().any(|lease| lease.exists_at(index)))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns true if a lease exists now.
    pub fn exists(&self, id: i64) -> bool {
        self.current(id).is_some()
    }

    /// Returns a lease that exists now.
    pub fn current(&self, id: i64) -> Option<&LeaseRecord> {
        self.lives
            .get(&id)?
            .last()
            .filter(|lease| lease.ended.is_none())
    }

    /// Returns all leases that exist now.
    pub fn living(&self) -> impl Iterator<Item = (i64, &LeaseRecord)> {
        self.lives
            .keys()
            .filter_map(|id| self.current(*id).map(|lease| (*id, lease)))
    }

    /// Grants a lease and returns its TTL in seconds.
    pub(super) fn grant(
        &mut self,
        id: i64,
        ttl_s: i64,
        ttl_s_min: i64,
        index: u64,
    ) -> Result<i64, Refusal> {
        if ttl_s > TTL_MAX_S {
            return Err(Refusal::TtlTooLarge);
        }
        if self.exists(id) {
            return Err(Refusal::LeaseExists);
        }
        let ttl_s = ttl_s.max(ttl_s_min);
        self.lives.entry(id).or_default().push(LeaseRecord {
            ttl_s,
            granted: index,
            ended: None,
            checkpoint: None,
        });
        Ok(ttl_s)
    }

    /// Records that the entry at `index` revoked the lease `id`, if it exists.
    pub(super) fn end(&mut self, id: i64, index: u64) {
        if let Some(lease) = self.last_mut(id) {
            lease.ended = Some(index);
        }
    }

    pub(super) fn checkpoint(&mut self, id: i64, remaining_s: i64, index: u64) {
        if let Some(lease) = self.last_mut(id) {
            lease.checkpoint = Some((index, remaining_s));
        }
    }

    fn last_mut(&mut self, id: i64) -> Option<&mut LeaseRecord> {
        let last = self.lives.get_mut(&id)?.last_mut();
        last.filter(|lease| lease.ended.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_grants_get_same_results_as_in_etcd() {
        let mut leases = Leases::default();
        assert_eq!(leases.grant(7, 0, 2, 1), Ok(2));
        assert_eq!(leases.grant(7, 9, 2, 2), Err(Refusal::LeaseExists));
        assert_eq!(leases.grant(-8, TTL_MAX_S, 2, 3), Ok(TTL_MAX_S));
        assert_eq!(
            leases.grant(9, TTL_MAX_S + 1, 2, 4),
            Err(Refusal::TtlTooLarge)
        );
        assert_eq!(leases.all_at(4), [-8, 7]);
    }

    #[test]
    fn lease_id_can_be_granted_again_after_its_end() {
        let mut leases = Leases::default();
        leases.grant(7, 5, 2, 1).unwrap();
        leases.end(7, 3);
        assert!(leases.at(7, 2).is_some() && leases.at(7, 3).is_none());
        leases.grant(7, 6, 2, 5).unwrap();
        assert_eq!(leases.at(7, 5).unwrap().ttl_s, 6);
        assert!(leases.at(7, 4).is_none() && leases.exists(7));
    }
}
