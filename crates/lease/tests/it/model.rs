//! Random operations on the lessor, compared with a simple model.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;
use quorate_lease::{Error, Lessor, Options, REMAINING_FOREVER_S};
use quorate_proto::LeaseId;

use crate::TestBackend;

#[derive(Clone, Debug)]
enum Step {
    Grant(i64, i64),
    Revoke(i64),
    Renew(i64),
    Attach(u8, i64),
    Detach(u8),
    Checkpoint(i64, i64, bool),
    Tick(u64, usize),
    Promote(u64),
    Demote,
    Restart {
        reopen: bool,
    },
    /// Grants a lease, or with false revokes it, in a transaction that is dropped.
    Drop(i64, bool),
}

/// Returns ids around zero and at both limits.
fn id() -> impl Strategy<Value = i64> {
    prop::sample::select(vec![1, 2, 3, 4, 5, 6, -1, -2, -3, i64::MAX, i64::MIN])
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (id(), -2..40i64).prop_map(|(id, ttl)| Step::Grant(id, ttl)),
        2 => id().prop_map(Step::Revoke),
        6 => id().prop_map(Step::Renew),
        5 => (0..8u8, prop_oneof![4 => id(), 1 => Just(0)]).prop_map(|(key, id)| Step::Attach(key, id)),
        2 => (0..8u8).prop_map(Step::Detach),
        2 => (id(), 0..30i64, any::<bool>()).prop_map(|(id, left, persist)| Step::Checkpoint(id, left, persist)),
        10 => (prop_oneof![
                0..500u64,
                0..20_000u64,
                (0..8u64).prop_map(|s| s * 1_000)
            ], prop_oneof![Just(1_000usize), 0..4usize])
            .prop_map(|(by, limit)| Step::Tick(by, limit)),
        3 => prop_oneof![0..3_000u64, Just(0)].prop_map(Step::Promote),
        1 => Just(Step::Demote),
        1 => any::<bool>().prop_map(|reopen| Step::Restart { reopen }),
        1 => (prop_oneof![4 => id(), 1 => Just(0)], any::<bool>()).prop_map(|(id, grants)| Step::Drop(id, grants)),
    ]
}

#[derive(Clone, Debug)]
struct Lease {
    ttl_s: i64,
    remaining_s: i64,
    stored_remaining_s: i64,
    /// Earliest and latest possible end. They differ only after a promotion spread the ends.
    end_ms: (u64, u64),
    /// Time from which on the lease may be returned again.
    retry_at_ms: u64,
    /// Step in which the end was set. It orders leases that end at the same time.
    expiry_sequence: u64,
}

#[derive(Default)]
struct Model {
    now_ms: u64,
    primary: bool,
    leases: BTreeMap<i64, Lease>,
    keys: BTreeMap<u8, i64>,
    expiry_sequence: u64,
}

const MIN_TTL_S: i64 = 2;
const RETRY_MS: u64 = 3_000;

fn key(n: u8) -> Bytes {
    Bytes::from(vec![b'k', n])
}

impl Model {
    fn promote(&mut self, extend_ms: u64, spread_at: u64) {
        self.primary = true;
        let count = self.leases.len() as u64;
        let slack_ms = if count >= spread_at {
            (count + 1) * 1_000 / (spread_at * 3 / 4)
        } else {
            0
        };
        for lease in self.leases.values_mut() {
            let span_s = if lease.remaining_s > 0 {
                lease.remaining_s
            } else {
                lease.ttl_s
            };
            let end_ms = self.now_ms + extend_ms + span_s as u64 * 1_000;
            lease.end_ms = (end_ms, end_ms + slack_ms);
            lease.retry_at_ms = 0;
            lease.expiry_sequence = self.expiry_sequence;
        }
    }

    /// Returns the leases that may be returned as expired now, and those that must be.
    fn due(&self) -> (BTreeSet<LeaseId>, BTreeSet<LeaseId>) {
        let due = |end: fn(&Lease) -> u64| {
            let due = self
                .leases
                .iter()
                .filter(|(_, l)| end(l) <= self.now_ms && l.retry_at_ms <= self.now_ms);
            due.map(|(&id, _)| LeaseId(id)).collect()
        };
        if self.primary {
            (due(|l| l.end_ms.0), due(|l| l.end_ms.1))
        } else {
            Default::default()
        }
    }
}

struct Fixture {
    store: TestBackend,
    lessor: Lessor,
    model: Model,
    options: Options,
}

impl Fixture {
    fn new(options: Options) -> Self {
        let store = TestBackend::new();
        Self {
            lessor: store.lessor(options),
            store,
            model: Model::default(),
            options,
        }
    }

    fn run(&mut self, step: &Step) -> Result<(), TestCaseError> {
        let Self {
            store,
            lessor,
            model,
            ..
        } = self;
        model.expiry_sequence += 1;
        let now_ms = model.now_ms;
        match *step {
            Step::Grant(id, ttl_s) => {
                let got = store.apply(|txn| lessor.grant(txn, LeaseId(id), ttl_s, now_ms));
                if model.leases.contains_key(&id) {
                    prop_assert!(matches!(got, Err(Error::Exists)));
                    return Ok(());
                }
                let ttl_s = ttl_s.max(MIN_TTL_S);
                prop_assert_eq!(got.unwrap().ttl_s, ttl_s);
                let end_ms = now_ms + ttl_s as u64 * 1_000;
                let lease = Lease {
                    ttl_s,
                    remaining_s: 0,
                    stored_remaining_s: 0,
                    end_ms: (end_ms, end_ms),
                    retry_at_ms: 0,
                    expiry_sequence: model.expiry_sequence,
                };
                model.leases.insert(id, lease);
            }
            Step::Revoke(id) => {
                let got = store.apply(|txn| lessor.revoke(txn, LeaseId(id)));
                prop_assert_eq!(got.is_ok(), model.leases.remove(&id).is_some());
                model.keys.retain(|_, lease| *lease != id);
            }
            Step::Renew(id) => self.renew(id)?,
            Step::Attach(k, id) => {
                let known = id == 0 || model.leases.contains_key(&id);
                prop_assert_eq!(lessor.attach(key(k), LeaseId(id)), known);
                model.keys.remove(&k);
                if known && id != 0 {
                    model.keys.insert(k, id);
                }
            }
            Step::Detach(k) => {
                lessor.detach(&key(k));
                model.keys.remove(&k);
            }
            Step::Checkpoint(id, left, persist) => {
                store.apply(|txn| lessor.checkpoint(txn, LeaseId(id), left, persist));
                if let Some(lease) = model.leases.get_mut(&id) {
                    lease.remaining_s = left;
                    if persist {
                        lease.stored_remaining_s = left;
                    }
                }
            }
            Step::Tick(by_ms, limit) => self.tick(by_ms, limit)?,
            Step::Promote(extend_ms) => {
                lessor.promote(now_ms, extend_ms);
                model.promote(extend_ms, self.options.revokes_per_second);
            }
            Step::Demote => {
                lessor.demote();
                model.primary = false;
            }
            Step::Restart { reopen } => self.restart(reopen),
            Step::Drop(id, grants) => self.drop_txn(LeaseId(id), grants),
        }
        self.compare()
    }

    /// Drops a transaction. If it has changed the lessor, checks that this is poisoned, and restores it.
    fn drop_txn(&mut self, id: LeaseId, grants: bool) {
        let Self { store, lessor, .. } = self;
        let mut txn = store.backend().begin_apply(store.index, 1);
        let now_ms = self.model.now_ms;
        let result = match grants {
            true => lessor.grant(&mut txn, id, 10, now_ms).map(drop),
            false => lessor.revoke(&mut txn, id),
        };
        drop(txn);
        if result.is_err() {
            return;
        }
        let later = [
            store.apply(|txn| lessor.grant(txn, LeaseId(99), 10, now_ms).err()),
            store.apply(|txn| lessor.revoke(txn, id).err()),
            lessor.renew(id, now_ms).err(),
        ];
        assert!(later.iter().all(|e| matches!(e, Some(Error::Poisoned))));
        assert!(!lessor.exists(id) && lessor.keys(id).is_none());
        assert_eq!(lessor.expired(now_ms + 100_000, 1_000), []);
        self.restart(grants);
    }

    fn renew(&mut self, id: i64) -> Result<(), TestCaseError> {
        let Model {
            now_ms,
            primary,
            leases,
            expiry_sequence: sequence,
            ..
        } = &mut self.model;
        let got = self.lessor.renew(LeaseId(id), *now_ms);
        match (leases.get_mut(&id), got) {
            (_, Err(Error::NotPrimary)) => prop_assert!(!*primary),
            (None, Err(Error::NotFound)) => {}
            (Some(lease), Err(Error::Expired)) => prop_assert!(lease.end_ms.0 <= *now_ms),
            (Some(lease), Err(Error::CheckpointStored)) => {
                prop_assert!(lease.end_ms.1 > *now_ms && lease.remaining_s > 0);
            }
            (Some(lease), Ok(ttl_s)) => {
                prop_assert!(*primary && lease.end_ms.1 > *now_ms && lease.remaining_s == 0);
                prop_assert_eq!(ttl_s, lease.ttl_s);
                let end_ms = *now_ms + ttl_s as u64 * 1_000;
                lease.end_ms = (end_ms, end_ms);
                lease.expiry_sequence = *sequence;
            }
            (lease, got) => prop_assert!(false, "{lease:?} gives {got:?}"),
        }
        Ok(())
    }

    fn tick(&mut self, by_ms: u64, limit: usize) -> Result<(), TestCaseError> {
        self.model.now_ms += by_ms;
        let got = self.lessor.expired(self.model.now_ms, limit);
        let set: BTreeSet<LeaseId> = got.iter().copied().collect();
        prop_assert_eq!(set.len(), got.len(), "twice in one batch");
        let (may, must) = self.model.due();
        prop_assert!(
            set.is_subset(&may),
            "early, or again too soon: {:?} of {:?}",
            set,
            may
        );
        prop_assert!(got.len() <= limit);
        prop_assert!(
            got.len() == limit || must.is_subset(&set),
            "late: {:?} of {:?}",
            set,
            must
        );
        for id in set {
            let lease = self.model.leases.get_mut(&id.0).unwrap();
            lease.retry_at_ms = self.model.now_ms + RETRY_MS;
            // The lease was returned, so it has ended.
            lease.end_ms.1 = lease.end_ms.1.min(self.model.now_ms);
        }
        Ok(())
    }

    fn restart(&mut self, reopen: bool) {
        if reopen {
            self.store.reopen();
        }
        self.lessor = self.store.lessor(self.options);
        let model = &mut self.model;
        let pairs = model
            .keys
            .iter()
            .map(|(&k, &id)| (key(k), LeaseId(id)))
            .collect();
        assert_eq!(self.lessor.attach_restored(pairs), 0);
        model.primary = false;
        for lease in model.leases.values_mut() {
            lease.remaining_s = lease.stored_remaining_s;
        }
    }

    /// Compares all results of the lessor's queries with the model.
    fn compare(&self) -> Result<(), TestCaseError> {
        let Self { lessor, model, .. } = self;
        prop_assert_eq!(lessor.is_primary(), model.primary);
        prop_assert_eq!(
            (lessor.lease_count(), lessor.key_count()),
            (model.leases.len(), model.keys.len())
        );
        for k in 0..8 {
            prop_assert_eq!(
                lessor.lease_of(&key(k)).0,
                model.keys.get(&k).copied().unwrap_or(0)
            );
        }
        let left = |end_ms: u64| (end_ms as i64 - model.now_ms as i64) / 1_000;
        for (&id, lease) in &model.leases {
            let id = LeaseId(id);
            let got = lessor.time_to_live(id, model.now_ms).unwrap();
            prop_assert_eq!(got.granted_s, lease.ttl_s);
            if model.primary {
                let range = left(lease.end_ms.0)..=left(lease.end_ms.1);
                prop_assert!(
                    range.contains(&got.remaining_s),
                    "{} in {:?}",
                    got.remaining_s,
                    range
                );
            } else {
                prop_assert_eq!(got.remaining_s, REMAINING_FOREVER_S);
            }
            let keys: Vec<Bytes> = model
                .keys
                .iter()
                .filter(|(_, l)| **l == id.0)
                .map(|(&k, _)| key(k))
                .collect();
            prop_assert_eq!(lessor.keys(id), Some(keys));
        }
        let exact = model.leases.values().all(|l| l.end_ms.0 == l.end_ms.1);
        if exact {
            let rank = |l: &Lease| {
                if model.primary {
                    (l.end_ms.0, l.expiry_sequence)
                } else {
                    (0, 0)
                }
            };
            let ranked = model.leases.iter().map(|(&id, l)| (rank(l), id as u64));
            let mut order: Vec<((u64, u64), u64)> = ranked.collect();
            order.sort_unstable();
            let order: Vec<LeaseId> = order
                .into_iter()
                .map(|(_, id)| LeaseId(id as i64))
                .collect();
            prop_assert_eq!(lessor.leases(), order);
        }
        Ok(())
    }
}

fn options(revokes_per_second: u64) -> Options {
    Options {
        min_ttl_s: MIN_TTL_S,
        revoke_retry_ms: RETRY_MS,
        checkpoint_interval_ms: None,
        revokes_per_second,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: test_size::pick(20, 300), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn lessor_matches_model(steps in prop::collection::vec(step(), 1..80)) {
        let mut world = Fixture::new(options(1_000));
        for step in &steps {
            world.run(step)?;
        }
    }

    #[test]
    fn lessor_matches_model_with_spread_expiry(steps in prop::collection::vec(step(), 1..80), at in 2..6u64) {
        let mut world = Fixture::new(options(at));
        for step in &steps {
            world.run(step)?;
        }
    }
}
