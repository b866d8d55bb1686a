//! Random requests of the source's clients.
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::Request;
use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Operation;

use crate::Random;

const LEASES: u64 = 4;
/// Number of keys that most requests choose from, and that a large one does.
const FEW_KEYS: u64 = 8;
const MANY_KEYS: u64 = 400;

/// Draws a request for a store with this revision. Many fail, or change nothing.
pub(super) fn draw(random: &mut Random, revision: i64) -> Request {
    let id = random.between(1, LEASES).cast_signed();
    match random.below(40) {
        0..4 => Request::LeaseGrant(pb::LeaseGrantRequest {
            id,
            ttl: 60 + i64::from(random.one_in(3)),
        }),
        4..6 => Request::LeaseRevoke(pb::LeaseRevokeRequest { id }),
        6 => {
            let revision = (revision - random.choose(&[0, 0, 1, 5, 30]).cast_signed()).max(1);
            Request::Compaction(pb::CompactionRequest {
                revision,
                physical: false,
            })
        }
        7..10 => account_change(random),
        10 if random.one_in(2) => {
            let count = random.choose(&[20, 150, 300]);
            let lease = id * i64::from(random.one_in(2));
            txn((0..count).map(|_| put(random, MANY_KEYS, lease)))
        }
        11 => txn([
            put(random, MANY_KEYS, 0),
            delete(random, MANY_KEYS),
            put(random, MANY_KEYS, 0),
        ]),
        12..18 => txn((0..random.between(1, 4)).map(|_| match random.one_in(2) {
            true => delete(random, FEW_KEYS),
            false => put(random, FEW_KEYS, 0),
        })),
        kind => txn([put(random, FEW_KEYS, id * i64::from(kind % 3 == 0))]),
    }
}

/// Returns a transaction without the second put of a key, for which the API would refuse it.
fn txn(operations: impl IntoIterator<Item = Operation>) -> Request {
    let mut keys = BTreeSet::new();
    let is_first = |operation: &Operation| match operation {
        Operation::RequestPut(put) => keys.insert(put.key.clone()),
        _ => true,
    };
    let wrap = |request| pb::RequestOp {
        request: Some(request),
    };
    Request::Txn(pb::TxnRequest {
        success: operations.into_iter().filter(is_first).map(wrap).collect(),
        ..Default::default()
    })
}

fn key(number: u64) -> Bytes {
    format!("k{number:03}").into()
}

fn put(random: &mut Random, keys: u64, lease: i64) -> Operation {
    let key = key(random.below(keys));
    let value = random.number().to_string().into();
    Operation::RequestPut(pb::PutRequest {
        key,
        value,
        lease,
        ..Default::default()
    })
}

fn delete(random: &mut Random, keys: u64) -> Operation {
    let first = random.below(keys);
    let (key, range_end) = (key(first), key(first + random.between(1, keys)));
    Operation::RequestDeleteRange(pb::DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    })
}

fn account_change(random: &mut Random) -> Request {
    let mut name = || if random.one_in(2) { "root" } else { "other" }.to_owned();
    let (name, role) = (name(), name());
    let key = key(random.below(2));
    let range_end = Bytes::new();
    // Base64 of a hash that nobody checks.
    let hashed_password = format!("AAA{}", random.below(9));
    match random.below(14) {
        0..3 => {
            let options = Some(UserAddOptions {
                no_password: random.one_in(4),
            });
            Request::AuthUserAdd(pb::AuthUserAddRequest {
                name,
                hashed_password,
                options,
                ..Default::default()
            })
        }
        3 => Request::AuthUserChangePassword(pb::AuthUserChangePasswordRequest {
            name,
            hashed_password,
            ..Default::default()
        }),
        4 => Request::AuthUserDelete(pb::AuthUserDeleteRequest { name }),
        5 | 6 => Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest { user: name, role }),
        7 => Request::AuthUserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role }),
        8 => Request::AuthRoleAdd(pb::AuthRoleAddRequest { name }),
        9 => Request::AuthRoleDelete(pb::AuthRoleDeleteRequest { role }),
        10 => {
            let perm = Some(Permission {
                perm_type: random.pick(&[0, 1, 2]).unwrap_or(0),
                key,
                range_end,
            });
            Request::AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name, perm })
        }
        11 => Request::AuthRoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
            role,
            key,
            range_end,
        }),
        12 => Request::AuthEnable(pb::AuthEnableRequest {}),
        _ => Request::AuthDisable(pb::AuthDisableRequest {}),
    }
}
