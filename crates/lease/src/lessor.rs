//! The lessor and its options: grant, revocation, renewal, expiry and checkpoints of leases.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Bound;

use bytes::Bytes;
use quorate_backend::{ApplyTxn, Backend, LastChange, Table};
use quorate_proto::LeaseId;

use crate::attachments::{Attachments, KeySnapshot};
use crate::snapshot::LeaseSnapshot;
use crate::table::{Lease, LeaseTable};
use crate::wheel::Wheel;
use crate::{Error, expiry_rate, record};

/// The leases of a member: their ids, their attached keys and, on the leader, the times at which they end.
///
/// The replicated operations ([`grant`](Self::grant), [`revoke`](Self::revoke), [`checkpoint`](Self::checkpoint),
/// [`attach`](Self::attach), [`detach`](Self::detach)) come from the log and have the same result on every member. Only the
/// primary lessor, that of the leader, knows when a lease ends. This time is never stored: without a leader, leases do not age.
/// Time is an argument, in milliseconds of one monotonic clock.
///
/// | event | end of a lease |
/// | --- | --- |
/// | grant, renew on the primary | now + granted TTL |
/// | promote | now + extension + checkpointed remaining TTL, or else the granted TTL, + a delay if many end together |
/// | demote, restart | none |
///
/// Source: etcd v3.7.1 `server/lease/lessor.go`.
#[derive(Debug)]
pub struct Lessor {
    options: Options,
    leases: LeaseTable,
    attachments: Attachments,
    primary: bool,
    /// Latest time that a caller has passed.
    clock_ms: u64,
    /// Number of the last change to the end of a lease.
    expiry_sequence: NonZeroU32,
    /// Timers of all leases while primary. A timer fires at or before the end of its lease, and again for the next attempt after
    /// the lease was returned as expired.
    expiry_timers: Wheel,
    /// Timers of long leases while primary. A timer fires when the remaining TTL must be replicated again.
    checkpoint_timers: Wheel,
    last_change: LastChange,
}

/// Options of a [`Lessor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Smallest TTL in seconds. Shorter ones are raised to it when a lease is granted and when it is restored.
    pub min_ttl_s: i64,
    /// Time in milliseconds after which an expired lease is returned again, if it was not revoked.
    pub revoke_retry_ms: u64,
    /// Interval in milliseconds at which remaining TTLs are replicated, for leases that have more than this left. `None` turns
    /// checkpoints off.
    pub checkpoint_interval_ms: Option<u64>,
    /// With at least this many leases, a promotion spreads their ends: at most three quarters of this number end per second.
    pub revokes_per_second: u64,
}

/// Largest TTL, in seconds.
///
/// Source: etcd v3.7.1 `server/lease/lessor.go` `MaxLeaseTTL`.
pub const TTL_MAX_S: i64 = 9_000_000_000;
/// Default of [`Options::revoke_retry_ms`].
pub const REVOKE_RETRY_MS_DEFAULT: u64 = 3_000;
/// Value of [`Options::checkpoint_interval_ms`] if checkpoints are enabled.
pub const CHECKPOINT_INTERVAL_MS: u64 = 300_000;
/// Default of [`Options::revokes_per_second`].
pub const REVOKES_PER_SECOND_DEFAULT: u64 = 1_000;
/// Most timers that one call of [`Lessor::expired`] or [`Lessor::checkpoints_due`] processes: a few milliseconds of work.
pub const TIMER_STEPS_MAX: usize = 65_536;
/// Remaining seconds reported for a lease if the lessor is not primary.
///
/// Source: etcd v3.7.1 `server/lease/lease.go` `Lease.LeaseTimeToLiveJson`, the largest `time.Duration`.
pub const REMAINING_FOREVER_S: i64 = i64::MAX / 1_000_000_000;

/// Leases read per batch during a restore.
const RESTORE_ROWS_MAX: usize = 10_000;

impl Default for Options {
    fn default() -> Self {
        Self {
            min_ttl_s: 2,
            revoke_retry_ms: REVOKE_RETRY_MS_DEFAULT,
            checkpoint_interval_ms: None,
            revokes_per_second: REVOKES_PER_SECOND_DEFAULT,
        }
    }
}

/// Result of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Granted {
    /// Id of the lease.
    pub id: LeaseId,
    /// TTL in seconds, which may be longer than requested.
    pub ttl_s: i64,
}

/// TTL and remaining time of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeToLive {
    /// Granted TTL in seconds.
    pub granted_s: i64,
    /// Remaining seconds, truncated towards zero. It is 0 or negative if the lease has expired and is not revoked yet, and
    /// [`REMAINING_FOREVER_S`] if the lessor is not primary.
    pub remaining_s: i64,
}

impl Lessor {
    /// Restores the leases from the backend. They have no end until the lessor is promoted.
    ///
    /// The caller then attaches the keys with [`attach_restored`](Self::attach_restored), after the store has found them.
    ///
    /// # Errors
    /// The backend cannot be read, or a row is damaged.
    ///
    /// # Panics
    /// [`Options::revokes_per_second`] is below 2.
    pub fn restore(backend: &Backend, options: Options) -> Result<Lessor, Error> {
        assert!(
            options.revokes_per_second > 1,
            "leases must end at some rate"
        );
        let mut lessor = Lessor {
            options,
            leases: LeaseTable::new(),
            attachments: Attachments::new(),
            primary: false,
            clock_ms: 0,
            expiry_sequence: NonZeroU32::MIN,
            expiry_timers: Wheel::new(),
            checkpoint_timers: Wheel::new(),
            last_change: LastChange::default(),
        };
        let txn = backend.read()?;
        let mut after: Option<Bytes> = None;
        loop {
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let rows = txn.scan(Table::Lease, from, RESTORE_ROWS_MAX)?;
            let Some((last, _)) = rows.last() else { break };
            after = Some(last.clone());
            for (key, value) in &rows {
                let row = record::decode(key, value)?;
                let lease = Lease {
                    id: LeaseId(row.id),
                    ttl_s: row.ttl.max(options.min_ttl_s),
                    end_ms: 0,
                    expiry_sequence: NonZeroU32::MIN,
                };
                let slot = lessor.leases.insert(lease);
                lessor.leases.set_remaining_s(slot, row.remaining_ttl);
            }
        }
        Ok(lessor)
    }

    /// Attaches the keys that the restored store found with a lease. Returns the number of keys whose lease does not exist; they
    /// stay ordinary keys.
    pub fn attach_restored(&mut self, keys: Vec<(Bytes, LeaseId)>) -> usize {
        let mut unknown = 0;
        for (key, id) in keys {
            if !self.attach(key, id) {
                unknown += 1;
            }
        }
        unknown
    }

    /// Creates a lease, with a TTL of at least `Options::min_ttl_s`. On the primary, it starts to expire at once. If
    /// the client has sent id 0, the caller must have chosen an id before the request went into the log.
    ///
    /// # Errors
    /// [`Error::NotFound`] for id 0, [`Error::TtlTooLarge`], [`Error::Exists`], [`Error::Poisoned`]. Nothing has changed then.
    pub fn grant(
        &mut self,
        txn: &mut ApplyTxn,
        id: LeaseId,
        ttl_s: i64,
        now_ms: u64,
    ) -> Result<Granted, Error> {
        self.check_usable()?;
        self.advance_clock(now_ms);
        if id == NO_LEASE {
            return Err(Error::NotFound);
        }
        if ttl_s > TTL_MAX_S {
            return Err(Error::TtlTooLarge);
        }
        if self.exists(id) {
            return Err(Error::Exists);
        }
        let ttl_s = ttl_s.max(self.options.min_ttl_s);
        // From here on, dropping `txn` without a commit poisons the lessor.
        self.last_change.record(txn);
        txn.put(Table::Lease, &record::key(id), record::encode(id, ttl_s, 0));
        let sequence = self.next_expiry_sequence();
        let slot = self.leases.insert(Lease {
            id,
            ttl_s,
            end_ms: now_ms.saturating_add(seconds_to_ms(ttl_s)),
            expiry_sequence: sequence,
        });
        if self.primary {
            self.expiry_timers.set(slot, self.leases.get(slot).end_ms);
            self.schedule_checkpoint(slot, now_ms);
        }
        Ok(Granted { id, ttl_s })
    }

    /// Removes a lease and detaches its keys. The caller deletes these keys from the store in the same transaction;
    /// [`keys`](Self::keys) returns them before this call.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Poisoned`]. Nothing has changed then.
    pub fn revoke(&mut self, txn: &mut ApplyTxn, id: LeaseId) -> Result<(), Error> {
        self.check_usable()?;
        let slot = self.slot(id).ok_or(Error::NotFound)?;
        self.last_change.record(txn);
        txn.delete(Table::Lease, &record::key(id));
        self.expiry_timers.cancel(slot);
        self.checkpoint_timers.cancel(slot);
        self.attachments.detach_all(slot);
        self.leases.remove(slot);
        Ok(())
    }

    /// Returns the keys attached to a lease in byte order, or `None` unless the lease [exists](Self::exists).
    pub fn keys(&self, id: LeaseId) -> Option<Vec<Bytes>> {
        self.check_usable().ok()?;
        self.slot(id).map(|slot| self.attachments.keys(slot))
    }

    /// Returns the keys attached to a lease in the order in which they were attached, or `None` if the lease does not exist.
    pub fn keys_in_attach_order(&self, id: LeaseId) -> Option<Vec<Bytes>> {
        self.slot(id)
            .map(|slot| self.attachments.keys_in_attach_order(slot))
    }

    /// Iterates over the keys attached to a lease in no particular order, without copying them.
    pub fn iter_keys(&self, id: LeaseId) -> impl Iterator<Item = &[u8]> {
        self.slot(id)
            .into_iter()
            .flat_map(|slot| self.attachments.iter(slot))
    }

    /// Returns the number of keys attached to a lease.
    pub fn key_count_of(&self, id: LeaseId) -> usize {
        self.slot(id)
            .map_or(0, |slot| self.attachments.len_of(slot))
    }

    /// Returns true if the lease exists. A [poisoned](Error::Poisoned) lessor confirms none, so that no key gets a lease that is not stored.
    pub fn exists(&self, id: LeaseId) -> bool {
        self.check_usable().is_ok() && self.slot(id).is_some()
    }

    /// Returns the number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// Returns the number of keys attached to leases.
    pub fn key_count(&self) -> usize {
        self.attachments.len()
    }

    /// Attaches a key to a lease, and detaches it from any other; id 0 only detaches it. Returns false if the lease does not
    /// exist. The key is then attached to none, which happens to keys that outlived their lease.
    pub fn attach(&mut self, key: Bytes, id: LeaseId) -> bool {
        if let Some(slot) = self.slot(id) {
            self.attachments.attach(&key, slot);
            return true;
        }
        self.attachments.detach(&key);
        id == NO_LEASE
    }

    /// Detaches a key from its lease, for example because the key was deleted.
    pub fn detach(&mut self, key: &[u8]) {
        self.attachments.detach(key);
    }

    /// Returns the lease that a key is attached to, or 0.
    pub fn lease_of(&self, key: &[u8]) -> LeaseId {
        self.attachments
            .lease_of(key)
            .map_or(NO_LEASE, |slot| self.leases.get(slot).id)
    }

    /// Makes this lessor the primary one: from now on leases expire and can be renewed.
    ///
    /// Every lease gets its checkpointed remaining TTL, or else its granted TTL. `extend_ms` is added for renewals that the
    /// previous leader may have confirmed, so that no lease ends early. With [`Options::revokes_per_second`] leases or more,
    /// those that would end in the same second are spread over the next ones.
    pub fn promote(&mut self, now_ms: u64, extend_ms: u64) {
        self.advance_clock(now_ms);
        self.primary = true;
        self.expiry_timers.clear();
        self.checkpoint_timers.clear();
        let sequence = self.next_expiry_sequence();
        let slots: Vec<u32> = self.leases.iter().map(|(slot, _)| slot).collect();
        for &slot in &slots {
            let left_ms = self.remaining_ttl_ms(slot).saturating_add(extend_ms);
            let lease = self.leases.get_mut(slot);
            lease.expiry_sequence = sequence;
            lease.end_ms = now_ms.saturating_add(left_ms);
        }
        if self.leases.len() as u64 >= self.options.revokes_per_second {
            self.rate_limit_expiries(now_ms, slots.clone());
        }
        for slot in slots {
            self.expiry_timers.set(slot, self.leases.get(slot).end_ms);
            self.schedule_checkpoint(slot, now_ms);
        }
    }

    /// Makes this lessor not primary: no lease expires here any more.
    pub fn demote(&mut self) {
        self.primary = false;
        self.expiry_timers.clear();
        self.checkpoint_timers.clear();
    }

    /// Returns true if this lessor is the primary one.
    pub fn is_primary(&self) -> bool {
        self.primary
    }

    /// Renews a lease and returns its TTL in seconds. Nothing is replicated.
    ///
    /// # Errors
    /// - [`Error::NotPrimary`]: send the request to the leader.
    /// - [`Error::NotFound`]: the lease does not exist.
    /// - [`Error::Expired`]: the lease has expired. The caller waits until the revocation is applied, and then responds as for a
    ///   lease that does not exist. If this lessor is demoted first, the caller sends the request to the new leader.
    /// - [`Error::CheckpointStored`]: the caller must first replicate a checkpoint of 0. Otherwise the next leader would give the
    ///   renewed lease only the checkpointed remaining TTL, and it would end early.
    /// - [`Error::Poisoned`].
    pub fn renew(&mut self, id: LeaseId, now_ms: u64) -> Result<i64, Error> {
        self.check_usable()?;
        self.advance_clock(now_ms);
        if !self.primary {
            return Err(Error::NotPrimary);
        }
        let slot = self.slot(id).ok_or(Error::NotFound)?;
        let remaining_s = self.leases.remaining_s(slot);
        let sequence = self.next_expiry_sequence();
        let lease = self.leases.get_mut(slot);
        if lease.end_ms <= now_ms {
            return Err(Error::Expired);
        }
        if remaining_s > 0 {
            return Err(Error::CheckpointStored);
        }
        lease.expiry_sequence = sequence;
        lease.end_ms = now_ms.saturating_add(seconds_to_ms(lease.ttl_s));
        // The timer is normally left where it is: `expired` sets it again when it fires early, which is cheaper than
        // moving it with each renewal. It must be moved only if it would fire too late, which happens after a promotion
        // extended the lease.
        if self
            .expiry_timers
            .time_of(slot)
            .is_none_or(|timer_ms| timer_ms > lease.end_ms)
        {
            self.expiry_timers.set(slot, lease.end_ms);
        }
        Ok(lease.ttl_s)
    }

    /// Returns up to `limit` expired leases, roughly in the order in which they ended, and none if this lessor is not primary.
    /// The caller revokes them through the log.
    ///
    /// A lease is not returned again before [`Options::revoke_retry_ms`] have passed. A call processes at most
    /// [`TIMER_STEPS_MAX`] timers. So after a very large step of time, several calls may be needed to return all leases.
    pub fn expired(&mut self, now_ms: u64, limit: usize) -> Vec<LeaseId> {
        self.advance_clock(now_ms);
        let mut expired = Vec::new();
        if !self.primary || self.check_usable().is_err() {
            return expired;
        }
        let mut steps = TIMER_STEPS_MAX;
        while expired.len() < limit {
            let Some(slot) = self.expiry_timers.pop_due(now_ms, &mut steps) else {
                break;
            };
            let lease = self.leases.get(slot);
            // A renewal does not move the timer, so it may fire early.
            if lease.end_ms > now_ms {
                self.expiry_timers.set(slot, lease.end_ms);
                continue;
            }
            let retry_at_ms = now_ms.saturating_add(self.options.revoke_retry_ms.max(1));
            self.expiry_timers.set(slot, retry_at_ms);
            expired.push(lease.id);
        }
        expired
    }

    /// Returns the time in milliseconds before which [`expired`](Self::expired) has returned all leases that ended. It is earlier
    /// than the time of the last call if that call stopped at a limit.
    pub fn expired_until_ms(&self) -> u64 {
        self.expiry_timers.elapsed_ms()
    }

    /// Returns up to `limit` leases whose remaining TTL must be replicated now, with that TTL in seconds, rounded up. Returns
    /// none if checkpoints are off or this lessor is not primary.
    ///
    /// Differs from etcd: a lease that was renewed just before its checkpoint was due is checked again after another interval. In
    /// etcd it gets no more checkpoints until the next change of leader.
    pub fn checkpoints_due(&mut self, now_ms: u64, limit: usize) -> Vec<(LeaseId, i64)> {
        self.advance_clock(now_ms);
        let mut due = Vec::new();
        let Some(interval_ms) = self.options.checkpoint_interval_ms else {
            return due;
        };
        if !self.primary {
            return due;
        }
        let mut steps = TIMER_STEPS_MAX;
        while due.len() < limit {
            let Some(slot) = self.checkpoint_timers.pop_due(now_ms, &mut steps) else {
                break;
            };
            let lease = self.leases.get(slot);
            let left_ms = lease.end_ms.saturating_sub(now_ms);
            // An expired lease is about to be revoked, and needs no checkpoint.
            if left_ms == 0 {
                continue;
            }
            let remaining_s = i64::try_from(left_ms.div_ceil(1_000)).unwrap_or(i64::MAX);
            // A lease that was just renewed has its full TTL left, which a new leader would give it anyway.
            if remaining_s < lease.ttl_s {
                due.push((lease.id, remaining_s));
            }
            if left_ms > interval_ms {
                self.checkpoint_timers
                    .set(slot, now_ms.saturating_add(interval_ms.max(1)));
            }
        }
        due
    }

    /// Stores a replicated remaining TTL in the lease; 0 clears it. Does nothing if the lease does not exist.
    ///
    /// This does not change when the lease ends under this leader, only how long it lives under the next one. With
    /// `persist`, the value is also written to the backend, so that it survives a restart. The primary schedules the
    /// lease's next checkpoint.
    ///
    /// # Panics
    /// The lessor is [poisoned](Error::Poisoned).
    #[track_caller]
    pub fn checkpoint(&mut self, txn: &mut ApplyTxn, id: LeaseId, remaining_s: i64, persist: bool) {
        self.last_change.assert_not_dropped();
        let Some(slot) = self.slot(id) else { return };
        self.last_change.record(txn);
        self.leases.set_remaining_s(slot, remaining_s);
        let lease = self.leases.get(slot);
        if persist {
            txn.put(
                Table::Lease,
                &record::key(id),
                record::encode(id, lease.ttl_s, remaining_s),
            );
        }
        if self.primary {
            self.schedule_checkpoint(slot, self.clock_ms);
        }
    }

    /// Returns the TTL and the remaining time of a lease, or `None` if the lease does not exist.
    pub fn time_to_live(&self, id: LeaseId, now_ms: u64) -> Option<TimeToLive> {
        let lease = self.leases.get(self.slot(id)?);
        let remaining_s = if !self.primary {
            REMAINING_FOREVER_S
        } else if lease.end_ms >= now_ms {
            ms_to_seconds(lease.end_ms - now_ms)
        } else {
            -ms_to_seconds(now_ms - lease.end_ms)
        };
        Some(TimeToLive {
            granted_s: lease.ttl_s,
            remaining_s,
        })
    }

    /// Returns all leases, ordered by their end, the earliest first. Leases that end together are ordered by the time at which
    /// their end was set, then by id as an unsigned number. If the lessor is not primary, all are ordered by that id.
    pub fn leases(&self) -> Vec<LeaseId> {
        self.snapshot().leases()
    }

    /// Returns all leases as they are now, without copying them.
    pub fn snapshot(&self) -> LeaseSnapshot {
        LeaseSnapshot::new(self.leases.slab().clone(), self.primary)
    }

    /// Returns the keys of a lease as they are now, without copying them, or `None` if the lease does not exist.
    pub fn key_snapshot(&self, id: LeaseId) -> Option<KeySnapshot> {
        self.slot(id).map(|slot| self.attachments.snapshot(slot))
    }

    /// Returns a snapshot of the keys of each of these leases that exists. The snapshots share their memory, so
    /// together they cost as much as one [`key_snapshot`](Self::key_snapshot).
    pub fn key_snapshots(
        &self,
        ids: impl IntoIterator<Item = LeaseId>,
    ) -> BTreeMap<LeaseId, KeySnapshot> {
        let all = LazyCell::new(|| self.attachments.snapshot_all());
        let mut snapshots = BTreeMap::new();
        for id in ids {
            if let Some(slot) = self.slot(id) {
                snapshots.insert(id, self.attachments.narrow(&all, slot));
            }
        }
        snapshots
    }

    /// Returns the keys of all leases as they are now, without copying them.
    pub fn key_snapshot_of_all(&self) -> KeySnapshot {
        self.attachments.snapshot_all()
    }

    fn check_usable(&self) -> Result<(), Error> {
        match self.last_change.is_dropped() {
            true => Err(Error::Poisoned),
            false => Ok(()),
        }
    }

    /// Returns the slot of a lease in the table, or `None` if the lease does not exist.
    fn slot(&self, id: LeaseId) -> Option<u32> {
        self.leases.slot(id)
    }

    fn advance_clock(&mut self, now_ms: u64) {
        self.clock_ms = self.clock_ms.max(now_ms);
    }

    /// Returns the next sequence number, which orders leases that end in the same millisecond. It wraps around.
    fn next_expiry_sequence(&mut self) -> NonZeroU32 {
        let next = self.expiry_sequence.checked_add(1);
        self.expiry_sequence = next.unwrap_or(NonZeroU32::MIN);
        self.expiry_sequence
    }

    /// Returns the time in milliseconds that a lease lives under a new leader if nobody renews it.
    fn remaining_ttl_ms(&self, slot: u32) -> u64 {
        seconds_to_ms(match self.leases.remaining_s(slot) {
            remaining_s if remaining_s > 0 => remaining_s,
            _ => self.leases.get(slot).ttl_s,
        })
    }

    /// Schedules the next checkpoint of a lease one interval after `now_ms`. Does nothing if checkpoints are off, or if
    /// `remaining_ttl_ms` is not longer than the interval.
    fn schedule_checkpoint(&mut self, slot: u32, now_ms: u64) {
        let Some(interval_ms) = self.options.checkpoint_interval_ms else {
            return;
        };
        if self.remaining_ttl_ms(slot) > interval_ms {
            self.checkpoint_timers
                .set(slot, now_ms.saturating_add(interval_ms.max(1)));
        }
    }

    /// Delays the ends of the leases in `slots`, so that at most three quarters of `revokes_per_second` end per second.
    fn rate_limit_expiries(&mut self, now_ms: u64, mut slots: Vec<u32>) {
        slots.sort_unstable_by_key(|&slot| {
            let lease = self.leases.get(slot);
            (lease.end_ms, record::key(lease.id))
        });
        let remaining_ms: Vec<u64> = slots
            .iter()
            .map(|&slot| self.leases.get(slot).end_ms - now_ms)
            .collect();
        // The rate is lower than the rate of revocations, so that other expired leases can be revoked meanwhile.
        let per_second = self.options.revokes_per_second * 3 / 4;
        let delays_ms = expiry_rate::delays_ms(&remaining_ms, per_second);
        for (slot, delay_ms) in slots.into_iter().zip(delays_ms) {
            let lease = self.leases.get_mut(slot);
            lease.end_ms = lease.end_ms.saturating_add(delay_ms);
        }
    }
}

/// Id that means "no lease" in requests and records.
const NO_LEASE: LeaseId = LeaseId(0);

fn seconds_to_ms(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000)
}

fn ms_to_seconds(ms: u64) -> i64 {
    i64::try_from(ms / 1_000).unwrap_or(i64::MAX)
}
