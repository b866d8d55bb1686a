//! Faults of earlier versions of etcd that must not happen here.
use bytes::Bytes;
use quorate_auth::{AuthStore, Error, Identity, Operation, Stage, password};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;

use crate::{Fixture, READ, READWRITE, WRITE, assert_error, hashed, options};

fn no_keys(_: LeaseId) -> Vec<Bytes> {
    Vec::new()
}

fn range(key: &[u8], range_end: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(range_end),
        ..Default::default()
    }
}

/// Permissions must be computed again after a snapshot was installed. Otherwise this member denies requests that others allow.
/// Source: etcd issue 14571.
#[test]
fn permissions_are_recomputed_after_snapshot_install() {
    let mut old = Fixture::new();
    let reader = old.reader();
    let mut new = Fixture::enabled();
    new.grant("r", READ, b"a", b"c").unwrap();
    // Install a snapshot: restore a store from the rows of the other member, and replace the old store with it.
    old.auth = AuthStore::restore(new.backend(), options()).unwrap();
    old.auth.adopt(&reader);
    assert_eq!(
        (reader.is_enabled(), reader.revision()),
        (true, new.auth.revision())
    );
    for who in ["root", "u", "nobody"] {
        for request in [
            range(b"a", b"c"),
            range(b"b", b""),
            range(b"c", b""),
            range(b"a", b"\0"),
        ] {
            let decide = |auth: &AuthStore| {
                let operation = Operation::Range(&request);
                auth.authorize(&new.identity(who), Stage::Apply, &operation, no_keys)
                    .map_err(|e| e.to_string())
            };
            assert_eq!(decide(&old.auth), decide(&new.auth), "{who} {request:?}");
        }
    }
    assert!(reader.check_password("u", "pw").is_ok());
}

/// A snapshot contains the effect of entries that this member did not apply, and they may have invalidated tokens.
#[test]
fn snapshot_install_invalidates_tokens_if_auth_changed() {
    let mut fixture = Fixture::enabled();
    let reader = fixture.reader();
    let token = fixture.auth.authenticate("u", "letters", 1, 0).unwrap();
    let mut same = AuthStore::restore(fixture.backend(), options()).unwrap();
    same.adopt(&reader);
    assert!(reader.identity_of_token(Some(&token), 0).is_ok());
    fixture.auth = same;
    fixture.user_delete("u").unwrap();
    fixture.user_add("u").unwrap();
    let token = fixture.auth.authenticate("u", "letters", 2, 0).unwrap();
    let mut other = Fixture::enabled();
    other.role_add("another").unwrap();
    let mut changed = AuthStore::restore(other.backend(), options()).unwrap();
    changed.adopt(&reader);
    assert_error(
        reader.identity_of_token(Some(&token), 0),
        &Error::InvalidAuthToken,
    );
}

/// The auth revision must be stored together with the change. Otherwise a replay of the log checks permissions with another
/// revision. Source: etcd issue 11651.
#[test]
fn auth_revision_is_stored_with_every_change() {
    let mut fixture = Fixture::enabled();
    type Change = fn(&mut Fixture) -> Result<(), Error>;
    let changes: [Change; 10] = [
        |w| w.user_add("x"),
        |w| w.user_change_password("x", hashed("y")),
        |w| w.role_add("s"),
        |w| w.grant("s", READ, b"a", b""),
        |w| w.user_grant_role("x", "s"),
        |w| w.user_revoke_role("x", "s"),
        |w| w.revoke("s", b"a", b""),
        |w| w.role_delete("s"),
        |w| w.user_delete("x"),
        |w| {
            w.disable();
            Ok(())
        },
    ];
    for (n, change) in changes.iter().enumerate() {
        let before = fixture.auth.revision();
        change(&mut fixture).unwrap();
        assert_eq!(fixture.auth.revision(), before + 1, "change {n}");
        let users = fixture.auth.user_list();
        let roles = fixture.auth.role_list();
        fixture.restart(n % 2 == 0);
        assert_eq!(
            fixture.auth.revision(),
            before + 1,
            "change {n} after restart"
        );
        assert_eq!(
            (fixture.auth.user_list(), fixture.auth.role_list()),
            (users, roles)
        );
    }
}

/// A crash loses whole entries, never a part of one. So users, roles and auth revision always match.
#[test]
fn crash_leaves_consistent_auth_store() {
    let mut fixture = Fixture::enabled();
    fixture.grant("r", READ, b"a", b"b").unwrap();
    fixture.backend().freeze().unwrap().run().unwrap();
    let durable = (fixture.auth.revision(), fixture.auth.user_list());
    fixture.user_add("lost").unwrap();
    fixture.backend = None;
    fixture.backend = Some(crate::open(&fixture.disk));
    fixture.auth = AuthStore::restore(fixture.backend(), options()).unwrap();
    assert_eq!((fixture.auth.revision(), fixture.auth.user_list()), durable);
}

/// Passwords and tokens must not appear in debug output. Source: CVE-2021-28235.
#[test]
fn debug_output_and_errors_contain_no_secret() {
    let mut fixture = Fixture::enabled();
    fixture.user_add_with("s", hashed("sesame"), None).unwrap();
    let reader = fixture.reader();
    let token = fixture
        .auth
        .authenticate("s", "secretletters", 1, 0)
        .unwrap();
    let shown = [
        format!("{:?} {reader:?}", fixture.auth),
        format!("{:?}", reader.password_check("s").unwrap()),
        format!("{:?}", reader.check_password("s", "open").unwrap_err()),
        reader
            .identity_of_token(Some("bogus"), 0)
            .unwrap_err()
            .to_string(),
        format!("{:?}", reader.identity_of_token(Some(&token), 0).unwrap()),
    ];
    for text in shown {
        assert!(
            !["sesame", "open", "secretletters", "$2a$", "bogus"]
                .iter()
                .any(|s| text.contains(s)),
            "{text}"
        );
    }
}

/// Requests must not contain a password when they are written to the raft log. Source: CVE-2021-28235.
#[test]
fn proposed_user_add_contains_no_password() {
    for no_password in [None, Some(false), Some(true)] {
        let mut request = pb::AuthUserAddRequest {
            password: "sesame".into(),
            options: no_password
                .map(|no_password| quorate_proto::authpb::UserAddOptions { no_password }),
            ..Default::default()
        };
        password::prepare_user_add(&mut request, 4, [1; 16]).unwrap();
        assert!(
            !prost::Message::encode_to_vec(&request)
                .windows(6)
                .any(|w| w == b"sesame")
        );
    }
}

/// Maintenance and membership changes must need the role root. Source: CVE-2026-33413.
#[test]
fn maintenance_and_member_changes_need_root_role() {
    let fixture = Fixture::enabled();
    let raise = pb::AlarmRequest {
        action: 1,
        ..Default::default()
    };
    let admin = [
        Operation::Maintenance,
        Operation::MemberChange,
        Operation::Compact,
        Operation::Alarm(&raise),
    ];
    let any = [
        Operation::MemberList,
        Operation::Status,
        Operation::Alarm(&pb::AlarmRequest { action: 0, ..raise }),
    ];
    for operation in admin {
        let gate = |who: &Identity| {
            fixture
                .auth
                .authorize(who, Stage::Door, &operation, no_keys)
        };
        assert_error(gate(&Identity::NONE), &Error::UserEmpty);
        assert_error(gate(&fixture.identity("u")), &Error::PermissionDenied);
        gate(&fixture.identity("root")).unwrap();
    }
    for operation in any {
        let gate = |who: &Identity| {
            fixture
                .auth
                .authorize(who, Stage::Door, &operation, no_keys)
        };
        assert_error(gate(&Identity::NONE), &Error::UserEmpty);
        gate(&fixture.identity("u")).unwrap();
    }
}

fn put(key: &'static str, lease: i64, prev_kv: bool) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.into(),
        lease,
        prev_kv,
        ..Default::default()
    })
}

fn delete(key: &'static str, range_end: &'static str, prev_kv: bool) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        prev_kv,
    })
}

fn compare(key: &'static str) -> pb::Compare {
    pb::Compare {
        key: key.into(),
        ..Default::default()
    }
}

/// Returns a transaction with the compares and the operation at this depth. The branches on the way alternate.
fn nest(compares: Vec<pb::Compare>, op: Option<Request>, depth: usize) -> pb::TxnRequest {
    let ops = |request| vec![pb::RequestOp { request }];
    let mut txn = pb::TxnRequest {
        compare: compares,
        success: vec![],
        failure: ops(op),
    };
    for n in 0..depth {
        let inner = ops(Some(Request::RequestTxn(txn)));
        txn = pb::TxnRequest::default();
        if n % 2 == 0 {
            txn.success = inner;
        } else {
            txn.failure = inner;
        }
    }
    txn
}

/// Permissions must be checked for nested transactions, previous values and leases too. Source: CVE-2026-33343, etcd pull
/// requests 21681 and 21685.
#[test]
fn permissions_are_checked_in_nested_txns() {
    let mut fixture = Fixture::enabled();
    fixture.grant("r", WRITE, b"w", b"").unwrap();
    fixture.grant("r", READWRITE, b"a", b"").unwrap();
    let keys = |id: LeaseId| {
        if id.0 == 1 {
            vec![Bytes::from("x")]
        } else {
            vec![]
        }
    };
    let ask = |txn: pb::TxnRequest| {
        fixture.auth.authorize(
            &fixture.identity("u"),
            Stage::Apply,
            &Operation::Txn(&txn),
            keys,
        )
    };
    for depth in 0..6 {
        ask(nest(vec![compare("a")], Some(put("w", 2, false)), depth)).unwrap();
        ask(nest(vec![], Some(put("a", 0, true)), depth)).unwrap();
        ask(nest(vec![], Some(delete("a", "", true)), depth)).unwrap();
        ask(nest(vec![], None, depth)).unwrap();
        for hidden in [
            nest(vec![compare("w")], None, depth),
            nest(vec![], Some(put("x", 0, false)), depth),
            nest(vec![], Some(put("w", 0, true)), depth),
            nest(vec![], Some(put("a", 1, false)), depth),
            nest(vec![], Some(delete("w", "", true)), depth),
            nest(vec![], Some(delete("a", "\0", false)), depth),
            nest(vec![], Some(Request::RequestRange(range(b"w", b""))), depth),
        ] {
            assert_error(ask(hidden), &Error::PermissionDenied);
        }
    }
}

/// A watch of all keys from one key on must need more than permission for this key. Source: GHSA-xg4h-6gfc-h4m8.
#[test]
fn open_ended_watch_needs_permission_for_all_following_keys() {
    let mut fixture = Fixture::enabled();
    fixture.grant("r", READ, b"b", b"c").unwrap();
    let watch = |key: &[u8], end: &[u8]| {
        let request = pb::WatchCreateRequest {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(end),
            ..Default::default()
        };
        fixture.reader().authorize(
            &fixture.identity("u"),
            Stage::Door,
            &Operation::Watch(&request),
            no_keys,
        )
    };
    watch(b"b", b"").unwrap();
    watch(b"b", b"c").unwrap();
    for (key, end) in [
        (&b"b"[..], &b"\0"[..]),
        (b"", b"\0"),
        (b"", b""),
        (b"", b"c"),
        (b"b", b"c\0"),
    ] {
        assert_error(watch(key, end), &Error::PermissionDenied);
    }
}

/// Listing the keys of a lease must need permission to read them. Source: etcd pull request 15815.
#[test]
fn listing_lease_keys_needs_read_permission() {
    let mut fixture = Fixture::enabled();
    fixture.grant("r", READ, b"a", b"").unwrap();
    let keys = |id: LeaseId| vec![Bytes::from(if id.0 == 1 { "a" } else { "b" })];
    let ask = |id, wanted| {
        let operation = Operation::LeaseTimeToLive {
            id: LeaseId(id),
            keys: wanted,
        };
        fixture
            .reader()
            .authorize(&fixture.identity("u"), Stage::Door, &operation, keys)
    };
    ask(1, true).unwrap();
    ask(2, false).unwrap();
    assert_error(ask(2, true), &Error::PermissionDenied);
}

/// A role may be revoked, or a user deleted, between the proposal of a request and its apply.
#[test]
fn proposed_request_is_checked_against_auth_state_at_apply() {
    let mut fixture = Fixture::enabled();
    fixture.grant("r", WRITE, b"a", b"").unwrap();
    let put = pb::PutRequest {
        key: "a".into(),
        ..Default::default()
    };
    let on_its_way = fixture.identity("u");
    let meet = |world: &Fixture| {
        world
            .auth
            .authorize(&on_its_way, Stage::Apply, &Operation::Put(&put), no_keys)
    };
    meet(&fixture).unwrap();
    fixture.user_revoke_role("u", "r").unwrap();
    assert_error(meet(&fixture), &Error::AuthOldRevision);
    fixture.user_delete("u").unwrap();
    fixture.user_add("u").unwrap();
    assert_error(meet(&fixture), &Error::AuthOldRevision);
    fixture.disable();
    meet(&fixture).unwrap();
    fixture.enable().unwrap();
    assert_error(meet(&fixture), &Error::AuthOldRevision);
}

/// Only tokens that a login returned are valid, and only until they expire.
#[test]
fn forged_tokens_are_rejected() {
    let fixture = Fixture::enabled();
    let reader = fixture.reader();
    let token = fixture
        .auth
        .authenticate("u", "abcdefghijklmnop", 7, 0)
        .unwrap();
    let huge = "a".repeat(1 << 20);
    let made_up = [
        "eyJhbGciOiJub25lIn0.eyJ1c2VybmFtZSI6InJvb3QifQ.",
        "abcdefghijklmnop",
        "abcdefghijklmnop.",
        "abcdefghijklmnop.07",
        "abcdefghijklmnop.7 ",
        " abcdefghijklmnop.7",
        "abcdefghijklmnop.7.7",
        "ABCDEFGHIJKLMNOP.7",
        ".7",
        "root",
        "\0",
        &huge,
    ];
    for text in made_up {
        assert_error(
            reader.identity_of_token(Some(text), 0),
            &Error::InvalidAuthToken,
        );
    }
    assert!(reader.identity_of_token(Some(&token), 0).is_ok());
    assert_error(
        reader.identity_of_token(Some(&token), 300_001),
        &Error::InvalidAuthToken,
    );
}
