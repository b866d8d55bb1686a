//! Fuzz targets that restore state from damaged table rows. This must give an error or a usable state.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_auth::AuthStore;
use quorate_backend::{ApplyTxn, Backend, Revision, Table};
use quorate_disk::SimDisk;
use quorate_lease::Lessor;
use quorate_mvcc::{Reader, Store};
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use quorate_proto::{LeaseId, authpb, leasepb, mvccpb};

use quorate_random::SplitMix64;

/// Largest number of generated rows.
const ROWS_MAX: u64 = 24;
/// Names of keys, users and roles. They are few, so that they repeat.
const NAMES: [&str; 5] = ["a", "b", "root", "rolé", ""];

/// Restores a store from random revisions and compaction marks, then reads, writes and compacts it.
pub(crate) fn mvcc(seed: u64) {
    let random = &mut SplitMix64::new(seed);
    let backend = backend(seed, |txn| {
        let mut rev = Revision::new(1, 0);
        for _ in 0..random.below(ROWS_MAX) {
            if random.below(3) == 0 {
                rev.sub += signed(1 + random.below(3));
            } else {
                let far = random.below(40) == 0;
                let step = random.below(if far { u64::MAX >> 2 } else { 5 });
                rev = Revision::new(rev.main.saturating_add(1 + signed(step)), 0);
            }
            if rev.main == i64::MAX {
                break;
            }
            let tombstone = random.below(4) == 0;
            let record = record(random, rev, tombstone);
            txn.put_revision(rev, tombstone, record);
        }
        for key in [&b"scheduledCompactRev"[..], b"finishedCompactRev"] {
            if random.below(3) == 0 {
                let main = signed(random.below(60));
                let mark = Revision::new(main, 0).table_key(false).as_bytes().to_vec();
                txn.put(Table::Meta, key, damage(random, mark, 4));
            }
        }
    });
    let Ok((mut store, _)) = Store::restore(&backend, quorate_mvcc::Options::default()) else {
        return;
    };
    let reader = store.reader();
    read(random, &reader);
    if let Some(mut job) = store.pending_compaction() {
        let _ = job.run();
    }
    let mut txn = backend.begin_apply(2, 1);
    for _ in 0..random.below(8) {
        let key = Bytes::from_static(NAMES[random.index(4)].as_bytes());
        let done = if random.below(3) == 0 {
            let request = DeleteRangeRequest {
                key,
                range_end: Bytes::from_static(b"\0"),
                prev_kv: random.below(2) == 0,
            };
            store.delete_range(&mut txn, &request).map(|_| ())
        } else {
            let request = PutRequest {
                key,
                ignore_value: random.below(2) == 0,
                prev_kv: random.below(2) == 0,
                ..PutRequest::default()
            };
            store.put(&mut txn, &request, |_| true).map(|_| ())
        };
        // A write to damaged records may poison the store, which then reports that for every later write.
        let _ = done;
    }
    let compaction = store.compact(&mut txn, store.current_revision());
    txn.commit(0);
    store.publish();
    if let Some(flush) = backend.freeze() {
        flush.run().expect("the disk is sound");
    }
    if let Ok(mut job) = compaction {
        let _ = job.run();
    }
    read(random, &reader);
}

fn read(random: &mut SplitMix64, reader: &Reader) {
    for (keys_only, count_only) in [(false, false), (true, false), (false, true)] {
        let request = RangeRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            revision: signed(random.below(50)),
            sort_target: i32::try_from(random.below(6)).unwrap_or_default(),
            sort_order: i32::try_from(random.below(3)).unwrap_or_default(),
            keys_only,
            count_only,
            ..RangeRequest::default()
        };
        let _ = reader.range(&request);
    }
    let _ = reader.history(signed(random.below(50)), i64::MAX, 100, 10_000);
    let _ = reader.hash_kv(signed(random.below(50)));
    let _ = reader.hash();
}

fn record(random: &mut SplitMix64, rev: Revision, tombstone: bool) -> Bytes {
    let number = |random: &mut SplitMix64, usual: i64| match random.below(12) {
        0 => random.next_u64().cast_signed() >> random.below(64),
        _ => usual,
    };
    let usual = 1 + signed(random.below(4));
    let mut kv = mvccpb::KeyValue {
        key: NAMES[random.index(4)].into(),
        ..mvccpb::KeyValue::default()
    };
    if !tombstone {
        kv.create_revision = number(random, rev.main.min(2));
        kv.mod_revision = number(random, rev.main);
        kv.version = number(random, usual);
        kv.lease = number(random, 0);
        kv.value = vec![b'v'; random.index(30)].into();
    }
    damage(random, kv.encode_to_vec(), 8)
}

/// Restores a lessor from random leases, then advances the time.
pub(crate) fn lease(seed: u64) {
    let random = &mut SplitMix64::new(seed);
    let number = |random: &mut SplitMix64| match random.below(3) {
        0 => random.next_u64().cast_signed() >> random.below(64),
        _ => signed(random.below(100)),
    };
    let backend = backend(seed, |txn| {
        for _ in 0..random.below(ROWS_MAX) {
            let lease = leasepb::Lease {
                id: number(random),
                ttl: number(random),
                remaining_ttl: number(random),
            };
            let key = damage(random, lease.id.to_be_bytes().to_vec(), 30);
            txn.put(
                Table::Lease,
                &key,
                damage(random, lease.encode_to_vec(), 20),
            );
        }
    });
    let options = quorate_lease::Options {
        checkpoint_interval_ms: Some(quorate_lease::CHECKPOINT_INTERVAL_MS),
        ..quorate_lease::Options::default()
    };
    let Ok(mut lessor) = Lessor::restore(&backend, options) else {
        return;
    };
    let ids = lessor.leases();
    lessor.attach_restored(
        ids.iter()
            .map(|id| (Bytes::from_static(b"k"), *id))
            .collect(),
    );
    let mut now_ms = 0;
    lessor.promote(now_ms, random.below(10_000));
    for _ in 0..20 {
        let bits = random.below(40);
        now_ms += random.below(1 << bits);
        for id in lessor.expired(now_ms, 10) {
            assert!(lessor.exists(id), "seed {seed}: an unknown lease expires");
        }
        let _ = lessor.checkpoints_due(now_ms, 10);
        if let Some(id) = ids.get(usize::try_from(random.below(ROWS_MAX)).unwrap_or(0)) {
            let _ = lessor.renew(*id, now_ms);
            let _ = lessor.time_to_live(*id, now_ms);
        }
    }
    let mut txn = backend.begin_apply(2, 1);
    for id in ids.into_iter().chain([LeaseId(1)]) {
        lessor.checkpoint(&mut txn, id, number(random), true);
        let _ = lessor.revoke(&mut txn, id);
    }
    assert_eq!(lessor.lease_count(), 0, "seed {seed}: leases stay");
}

/// Restores users and roles from random rows, then queries them.
pub(crate) fn auth(seed: u64) {
    let random = &mut SplitMix64::new(seed);
    let backend = backend(seed, |txn| {
        for _ in 0..random.below(ROWS_MAX) {
            let name = NAMES[random.index(5)];
            let names = |random: &mut SplitMix64| -> Vec<String> {
                (0..random.below(4))
                    .map(|_| NAMES[random.index(5)].to_owned())
                    .collect()
            };
            let (table, row) = if random.below(2) == 0 {
                let user = authpb::User {
                    name: Bytes::from_static(name.as_bytes()),
                    password: Bytes::from(random.bytes(69)),
                    roles: names(random),
                    options: None,
                };
                (Table::AuthUsers, user.encode_to_vec())
            } else {
                let role = authpb::Role {
                    name: Bytes::from_static(name.as_bytes()),
                    key_permission: (0..random.below(3))
                        .map(|_| authpb::Permission {
                            perm_type: i32::try_from(random.below(5)).unwrap_or_default(),
                            key: Bytes::from(random.bytes(2)),
                            range_end: Bytes::from(random.bytes(2)),
                        })
                        .collect(),
                };
                (Table::AuthRoles, role.encode_to_vec())
            };
            txn.put(table, name.as_bytes(), damage(random, row, 20));
        }
        if random.below(2) == 0 {
            let enabled = random.bytes(1);
            txn.put(Table::Auth, b"authEnabled", enabled.into());
            let revision = random.below(100).to_be_bytes().to_vec();
            txn.put(Table::Auth, b"authRevision", damage(random, revision, 10));
        }
    });
    let Ok(mut store) = AuthStore::restore(&backend, quorate_auth::Options::default()) else {
        return;
    };
    let reader = store.reader();
    for name in NAMES {
        let _ = store.user_get(name);
        let _ = store.role_get(name);
        let _ = reader.password_check(name).map(|check| check.verify("x"));
    }
    let mut txn = backend.begin_apply(2, 1);
    let _ = store.enable(&mut txn);
    txn.commit(0);
    store.publish();
    for name in NAMES {
        let identity = reader.identity_of_common_name(name);
        let _ = reader.recheck(&identity);
    }
}

/// Creates a backend with the rows that `fill` writes. They are flushed to its file, as at a restart.
fn backend(seed: u64, fill: impl FnOnce(&mut ApplyTxn)) -> Backend {
    let disk = Arc::new(SimDisk::new(seed));
    let backend = Backend::open(disk, Path::new("/db"), quorate_backend::Options::default())
        .expect("the disk is sound");
    let mut txn = backend.begin_apply(1, 1);
    fill(&mut txn);
    txn.commit(0);
    if let Some(job) = backend.freeze() {
        job.run().expect("the disk is sound");
    }
    backend
}

/// Damages the bytes in one of `one_in` calls.
fn damage(random: &mut SplitMix64, mut bytes: Vec<u8>, one_in: u64) -> Bytes {
    if random.below(one_in) == 0 {
        let at = random.index(40).min(bytes.len());
        match random.below(3) {
            0 => bytes.truncate(at),
            1 => bytes.extend(random.bytes(5)),
            _ => {
                let new = random.bytes(3);
                let place = bytes.get_mut(at..).unwrap_or_default();
                place.iter_mut().zip(new).for_each(|(to, from)| *to = from);
            }
        }
    }
    bytes.into()
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
