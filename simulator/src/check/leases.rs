//! Checks that no lease expires too early, by the clocks of the machines.
//!
//! The time of a lease starts when it is granted, and again when a client sends a renewal that succeeds. The lease expires too
//! early if less than its TTL has passed since then on the clock of the member that revokes it. So the checker records the
//! readings of all clocks at these times. An old leader may renew a lease after a new one was elected. The new leader therefore
//! extends all leases by an election timeout. Clocks that run at different rates may use up a part of this extension, so the
//! check tolerates that much.
//!
//! A revocation contains only the id of a lease, as in etcd. It refers to the lease that had this id in the state that the leader
//! had applied. If the id is granted again before the revocation is applied, the new lease ends, but the time of the old one
//! counts.
//!
//! A new leader gives each lease the remaining TTL of the last checkpoint from before its term, until the lease is renewed.
//! Checkpoints of its own term have no effect on the leader itself. A checkpoint also contains only an id. If the id is granted
//! again in the meantime, the new lease gets the remaining TTL of the old one, as in etcd. But a checkpoint must leave at least
//! the time that the leader which makes it would still wait, on its own clock, before a revocation.
//!
//! Differs from etcd: a checkpoint never shortens a renewal that was confirmed after the checkpoint was made. Leaders delay the
//! response to a renewal until no checkpoint is in progress.
use std::collections::BTreeMap;

use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::Violation;
use crate::Origin;
use crate::model::{Answer, AppliedEntry, Model};

/// Remaining TTL that a leader reports before it has applied the first entry of its term, as in etcd.
const FOREVER_S: i64 = 9_223_372_036;

/// Milliseconds before its expiry from which a lease counts as about to expire.
const NEAR_EXPIRY_MS: u64 = 50;

/// Readings of all machines' clocks at one moment, in milliseconds, by machine.
pub type ClockReadings = BTreeMap<u64, u64>;

/// Times of a lease that exists.
#[derive(Clone, Debug)]
struct ActiveLease {
    /// Clock readings when it was granted, or when its last renewal was requested.
    renewed_at: ClockReadings,
    /// Grant and latest renewals: true time of the response (0 for the grant), and clock readings at the request.
    renewals: Vec<(u64, ClockReadings)>,
    ttl_ms: u64,
    /// Last checkpoint of each term since the last renewal, in order.
    checkpoints: Vec<Checkpoint>,
    /// Index of the entry that granted it.
    grant_index: u64,
}

impl ActiveLease {
    /// Returns the checkpoint that the leader of a term uses: the last one of an earlier term.
    fn checkpoint_at_promotion(&self, term: u64) -> Option<&Checkpoint> {
        let mut checkpoints = self.checkpoints.iter();
        let found = checkpoints.rfind(|c| c.term < term);
        found.filter(|c| c.left_ms > 0)
    }
}

/// Remaining TTL of a lease, as recorded in the log.
#[derive(Clone, Debug)]
struct Checkpoint {
    /// Term of the leader that proposed it.
    term: u64,
    /// Clock readings when it was committed.
    since: ClockReadings,
    /// Remaining TTL. 0 if this checkpoint withdraws an earlier one, or has no effect.
    left_ms: u64,
}

/// Precision of a reported remaining TTL: whole seconds.
const ROUNDED_MS: u64 = 1_000;

/// Maximum period, in seconds, over which a new leader spreads the expiries.
pub(crate) const EXPIRY_SPREAD_S_MAX: u64 = 60;

type CheckResult<T = ()> = Result<T, Violation>;

/// Number of renewals remembered per lease. It must be large enough to find one that no checkpoint overlapped.
const RENEWALS_KEPT_MAX: usize = 8;

/// Times of all leases.
#[derive(Debug)]
pub struct LeaseTimes {
    /// Tolerance for a change of leader, in milliseconds.
    slack_ms: u64,
    election_ms: u64,
    /// Longest time by which a new leader extends the leases, in milliseconds.
    extension_ms: u64,
    /// Maximum number of expiries per second after a promotion, if it is low.
    expiries_per_s: Option<u64>,
    /// Highest number of leases that existed at the same time.
    leases_peak: u64,
    active: BTreeMap<i64, ActiveLease>,
    /// Leases that ended, in order, by id.
    ended: BTreeMap<i64, Vec<ActiveLease>>,
}

impl LeaseTimes {
    /// Creates the checker for a cluster with this election timeout.
    pub fn new(election_ms: u64) -> Self {
        Self {
            slack_ms: election_ms / 2,
            election_ms,
            extension_ms: election_ms,
            expiries_per_s: None,
            leases_peak: 0,
            active: BTreeMap::new(),
            ended: BTreeMap::new(),
        }
    }

    /// Sets the maximum number of expiries per second after a leader's promotion, if it is low.
    #[must_use]
    pub fn with_expiry_rate(mut self, ends_per_s: Option<u64>) -> Self {
        self.expiries_per_s = ends_per_s;
        self
    }

    /// Allows a leader that is elected early to extend the leases by the time that it has saved.
    pub(crate) fn with_early_elections(mut self, are_possible: bool) -> Self {
        self.extension_ms = self.election_ms << u8::from(are_possible);
        self
    }

    /// Records and checks the grant, revocation or checkpoint in a newly committed entry. `clocks` are the current
    /// readings, `machine` proposed the entry, and `origin` says which leader appended it and when.
    ///
    /// # Errors
    /// The entry revokes a lease too early, or will lead to that.
    pub fn check_committed(
        &mut self,
        step: &AppliedEntry,
        clocks: &ClockReadings,
        machine: Option<u64>,
        origin: &Origin,
    ) -> Result<(), Violation> {
        let Some(request) = step.request.as_deref() else {
            return Ok(());
        };
        if let Some(r) = &request.lease_checkpoint {
            for checkpoint in &r.checkpoints {
                let remaining_s = checkpoint.remaining_ttl;
                self.check_checkpoint(checkpoint.id, remaining_s, step, machine, origin)?;
                if let Some(running) = self.active.get_mut(&checkpoint.id) {
                    let is_overtaken = running
                        .renewals
                        .last()
                        .is_some_and(|(ms, _)| *ms > origin.at_ms);
                    let left_s = u64::try_from(checkpoint.remaining_ttl).unwrap_or(0);
                    running.checkpoints.retain(|c| c.term < step.term);
                    running.checkpoints.push(Checkpoint {
                        term: step.term,
                        since: clocks.clone(),
                        left_ms: if is_overtaken { 0 } else { left_s * 1_000 },
                    });
                }
            }
        }
        if let Ok(Answer::Grant { id, ttl_s }) = &step.outcome {
            let running = ActiveLease {
                renewed_at: clocks.clone(),
                renewals: vec![(0, clocks.clone())],
                ttl_ms: u64::try_from(*ttl_s).unwrap_or(0) * 1_000,
                checkpoints: Vec::new(),
                grant_index: step.index,
            };
            self.active.insert(*id, running);
            self.leases_peak = self.leases_peak.max(self.active.len() as u64);
        }
        if let Some(r) = &request.lease_revoke
            && step.outcome.is_ok()
            && let Some(running) = self.active.remove(&r.id)
        {
            let lives = self.ended.entry(r.id).or_default();
            lives.push(running);
            if is_expiry(step, request) {
                let meant = lives
                    .iter()
                    .rfind(|life| life.grant_index <= origin.applied);
                let Some(meant) = meant.cloned() else {
                    let text = format!(
                        "entry {} ends lease {} before it was granted",
                        step.index, r.id
                    );
                    return Err(Violation::new("leases last as long as granted", text));
                };
                return self.check_expiry(r.id, &meant, step, clocks, machine);
            }
        }
        Ok(())
    }

    /// Checks that the lease `running` had used up its TTL, or the time left by a checkpoint, on the clock of
    /// `machine`, which revoked it in the entry `step`.
    fn check_expiry(
        &self,
        id: i64,
        running: &ActiveLease,
        step: &AppliedEntry,
        clocks: &ClockReadings,
        machine: Option<u64>,
    ) -> Result<(), Violation> {
        let passed = |since: &ClockReadings| {
            let machine = machine?;
            let now = clocks.get(&machine)?;
            let then = since.get(&machine)?;
            Some(now.saturating_sub(*then))
        };
        // A machine that joined after the last renewal has no clock reading from that time.
        let Some(passed_ms) = passed(&running.renewed_at) else {
            return Ok(());
        };
        if passed_ms + self.slack_ms >= running.ttl_ms {
            return Ok(());
        }
        let by_checkpoint = running
            .checkpoint_at_promotion(step.term)
            .is_some_and(|c| passed(&c.since).is_none_or(|ms| ms + self.slack_ms >= c.left_ms));
        if by_checkpoint {
            return Ok(());
        }
        let text = format!(
            "lease {id} of {} ms is ended by entry {} after {passed_ms} ms on the clock of m{}",
            running.ttl_ms,
            step.index,
            machine.unwrap_or(0)
        );
        Err(Violation::new("leases last as long as granted", text))
    }

    /// Checks that the remaining TTL in a checkpoint is not shorter than the time until its proposer would revoke the
    /// lease, and not longer than the lease can have.
    fn check_checkpoint(
        &self,
        id: i64,
        remaining_s: i64,
        step: &AppliedEntry,
        machine: Option<u64>,
        origin: &Origin,
    ) -> Result<(), Violation> {
        let is_its_own = machine == Some(origin.machine);
        let (Some(running), Ok(said_s @ 1..)) = (self.active.get(&id), u64::try_from(remaining_s))
        else {
            return Ok(());
        };
        if !is_its_own || running.grant_index > origin.applied {
            return Ok(());
        }
        self.check_checkpoint_max(id, said_s, running, step)?;
        let mut told = running.renewals.iter();
        let uncrossed = told.rfind(|(told_ms, _)| *told_ms < origin.at_ms);
        let passed = |since: &ClockReadings| {
            let then = since.get(&origin.machine)?;
            Some(origin.own_ms.saturating_sub(*then))
        };
        let Some(passed_ms) = uncrossed.and_then(|(_, since)| passed(since)) else {
            return Ok(());
        };
        let mut left_ms = running.ttl_ms.saturating_sub(passed_ms);
        if let Some(before) = running.checkpoint_at_promotion(step.term) {
            let left = passed(&before.since).map(|ms| before.left_ms.saturating_sub(ms));
            left_ms = left_ms.min(left.unwrap_or(0));
        }
        if said_s * 1_000 + self.slack_ms >= left_ms {
            return Ok(());
        }
        let text = format!(
            "entry {} says that {said_s} s of lease {id} are left, and it is {left_ms} ms on the clock of m{}",
            step.index, origin.machine
        );
        Err(Violation::new("checkpoints leave what is left", text))
    }

    /// Checks that the remaining TTL `said_s` in a checkpoint is at most the granted TTL, or the remaining TTL from an
    /// earlier leader, plus the extension that a new leader gives.
    fn check_checkpoint_max(
        &self,
        id: i64,
        said_s: u64,
        running: &ActiveLease,
        step: &AppliedEntry,
    ) -> CheckResult {
        let earlier = running.checkpoints.iter().filter(|c| c.term < step.term);
        let given_ms = earlier.map(|c| c.left_ms).fold(running.ttl_ms, u64::max);
        let added_ms = self.extension_ms + ROUNDED_MS + self.expiry_spread_s() * 1_000;
        if said_s * 1_000 <= given_ms + added_ms {
            return Ok(());
        }
        let text = format!(
            "entry {} says that {said_s} s of lease {id} are left, which was given {given_ms} ms",
            step.index
        );
        Err(Violation::new("checkpoints leave what is left", text))
    }

    /// Returns the additional seconds that a new leader may give a lease, so that not all leases expire at once.
    pub fn expiry_spread_s(&self) -> u64 {
        let spread_s = |rate: u64| (self.leases_peak.div_ceil(rate) + 1).min(EXPIRY_SPREAD_S_MAX);
        self.expiries_per_s.map_or(0, spread_s)
    }

    /// Returns true if the lease that has this id now was granted by the entry with index `known` or an earlier one.
    pub fn is_for_current_lease(&self, id: i64, known: u64) -> bool {
        self.active.get(&id).is_some_and(|r| r.grant_index <= known)
    }

    /// Returns true if a lease is about to expire on a machine's clock, or should have expired a moment ago.
    pub fn is_near_expiry(&self, id: i64, clocks: &ClockReadings, machine: u64) -> bool {
        let passed_ms = self.active.get(&id).and_then(|lease| {
            let now = clocks.get(&machine)?;
            let then = lease.renewed_at.get(&machine)?;
            Some((now.saturating_sub(*then), lease.ttl_ms))
        });
        passed_ms.is_some_and(|(passed_ms, ttl_ms)| {
            passed_ms + NEAR_EXPIRY_MS >= ttl_ms && passed_ms <= ttl_ms + self.election_ms
        })
    }

    /// Records a successful renewal. `since` has the clock readings and the applied index at the request. `model` and `now_ms`
    /// are of the time of the response.
    ///
    /// # Errors
    /// The lease did not have the returned TTL at any time since the request.
    pub fn check_renewal(
        &mut self,
        model: &Model,
        id: i64,
        ttl_s: i64,
        since: &ClockReadings,
        applied_index: u64,
        now_ms: u64,
    ) -> Result<(), Violation> {
        let was_there = |ttl: i64| {
            (applied_index..=model.index())
                .any(|i| model.leases().at(id, i).is_some_and(|l| l.ttl_s == ttl))
        };
        if !was_there(ttl_s) {
            let text = format!("lease {id} is renewed for {ttl_s} s, which it never had then");
            return Err(Violation::new("renewals are of leases there are", text));
        }
        if let Some(running) = self.active.get_mut(&id) {
            let is_newer = since
                .iter()
                .all(|(m, ms)| running.renewed_at.get(m).is_none_or(|s| s <= ms));
            if is_newer {
                running.renewed_at = since.clone();
                running.checkpoints.clear();
                running.renewals.push((now_ms, since.clone()));
                if running.renewals.len() > RENEWALS_KEPT_MAX {
                    running.renewals.remove(0);
                }
            }
        }
        Ok(())
    }

    /// Checks the response that a lease does not exist, with the member's applied index at the request.
    ///
    /// # Errors
    /// The lease existed the whole time.
    pub fn check_not_found(
        &self,
        model: &Model,
        id: i64,
        applied_index: u64,
    ) -> Result<(), Violation> {
        let is_missing =
            (applied_index..=model.index()).any(|i| model.leases().at(id, i).is_none());
        if is_missing {
            return Ok(());
        }
        let text =
            format!("lease {id} is said to be gone, and is there since entry {applied_index}");
        Err(Violation::new("leases there are can be found", text))
    }

    /// Checks the response to a TimeToLive request, with the member's applied index at the request.
    ///
    /// # Errors
    /// The remaining TTL is larger than possible, or the granted TTL or the keys are wrong.
    pub fn check_time_to_live(
        &self,
        model: &Model,
        id: i64,
        applied_index: u64,
        left_s: i64,
        granted_s: i64,
        keys: Option<&[bytes::Bytes]>,
    ) -> Result<(), Violation> {
        let extension_s = i64::try_from(self.extension_ms.div_ceil(1_000)).unwrap_or(i64::MAX);
        let mut sorted = keys.map(<[_]>::to_vec);
        if let Some(keys) = &mut sorted {
            keys.sort_unstable();
        }
        let fits = (applied_index..=model.index()).any(|index| {
            let has_keys = |keys: &Vec<_>| *keys == model.keys_of_lease(id, index);
            let life = model.leases().at(id, index);
            life.is_some_and(|l| l.ttl_s == granted_s) && sorted.as_ref().is_none_or(has_keys)
        });
        // A checkpoint of an earlier lease with the same id may have set a longer time than was granted.
        let lives =
            (applied_index..=model.index()).filter_map(|index| model.leases().at(id, index));
        let checkpoints = lives.filter_map(|life| life.checkpoint.map(|(_, left_s)| left_s));
        let ever_s = checkpoints.max().unwrap_or(0).max(granted_s);
        let spread_s = i64::try_from(self.expiry_spread_s()).unwrap_or(i64::MAX);
        let most_s = ever_s + extension_s + spread_s;
        let is_too_long = left_s > most_s && left_s != FOREVER_S;
        if !fits || is_too_long {
            let text = format!(
                "lease {id} is said to have {left_s} of {granted_s} s and the keys {keys:?}"
            );
            return Err(Violation::new("leases are what the log says", text));
        }
        Ok(())
    }
}

/// Returns true if a leader made the revocation because the lease had expired.
fn is_expiry(step: &AppliedEntry, request: &InternalRaftRequest) -> bool {
    step.proposer.tag == 0 && request.lease_revoke.is_some()
}

#[cfg(test)]
mod tests;
