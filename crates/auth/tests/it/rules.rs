//! Tests of etcd's rules, one by one.
use quorate_auth::{Error, Identity, Options, TokenProvider};
use quorate_proto::etcdserverpb as pb;

use crate::{Fixture, READ, READWRITE, WRITE, assert_error, hashed, perm};

#[test]
fn new_store_keeps_revision_one_after_restart() {
    let mut fixture = Fixture::new();
    assert_eq!(
        (fixture.auth.revision(), fixture.auth.is_enabled()),
        (1, false)
    );
    fixture.restart(true);
    assert_eq!(fixture.auth.revision(), 1);
    let row = fixture
        .backend()
        .read()
        .unwrap()
        .get(quorate_backend::Table::Auth, b"authRevision")
        .unwrap();
    assert_eq!(row.unwrap()[..], 1u64.to_be_bytes());
}

#[test]
fn enabling_auth_needs_root_user_with_root_role() {
    let mut fixture = Fixture::new();
    assert_error(fixture.enable(), &Error::RootUserNotExist);
    fixture.user_add("root").unwrap();
    assert_error(fixture.enable(), &Error::RootRoleNotExist);
    // The role root does not have to exist.
    fixture.user_grant_role("root", "root").unwrap();
    let before = fixture.auth.revision();
    fixture.enable().unwrap();
    fixture.enable().unwrap();
    assert_eq!(
        (fixture.auth.revision(), fixture.auth.is_enabled()),
        (before, true)
    );
    fixture.restart(true);
    assert!(fixture.auth.is_enabled() && fixture.reader().is_enabled());
}

#[test]
fn disabling_auth_twice_increases_revision_once() {
    let mut fixture = Fixture::enabled();
    let before = fixture.auth.revision();
    fixture.disable();
    fixture.disable();
    assert_eq!(
        (fixture.auth.revision(), fixture.auth.is_enabled()),
        (before + 1, false)
    );
    fixture.restart(true);
    assert!(!fixture.auth.is_enabled());
}

#[test]
fn root_user_and_role_cannot_be_removed_while_auth_is_enabled() {
    let mut fixture = Fixture::enabled();
    fixture.role_add("root").unwrap();
    let before = fixture.auth.revision();
    assert_error(fixture.user_delete("root"), &Error::InvalidAuthMgmt);
    assert_error(fixture.role_delete("root"), &Error::InvalidAuthMgmt);
    assert_error(
        fixture.user_revoke_role("root", "root"),
        &Error::InvalidAuthMgmt,
    );
    assert_eq!(fixture.auth.revision(), before);
    fixture.disable();
    fixture.user_revoke_role("root", "root").unwrap();
    fixture.role_delete("root").unwrap();
    fixture.user_delete("root").unwrap();
}

#[test]
fn users_are_added_changed_and_deleted() {
    let mut fixture = Fixture::new();
    assert_error(fixture.user_add(""), &Error::UserEmpty);
    fixture.user_add("b").unwrap();
    fixture.user_add("a").unwrap();
    assert_error(fixture.user_add("a"), &Error::UserAlreadyExist);
    assert_error(
        fixture.user_add_with("c", "not base64".into(), None),
        &Error::NoPasswordUser,
    );
    assert_eq!(fixture.auth.user_list(), ["a", "b"]);
    assert_error(fixture.auth.user_get("c"), &Error::UserNotFound);
    assert_error(
        fixture.user_change_password("c", hashed("x")),
        &Error::UserNotFound,
    );
    assert_error(
        fixture.user_change_password("a", "*".into()),
        &Error::NoPasswordUser,
    );
    assert_error(fixture.user_delete("c"), &Error::UserNotFound);
    assert_eq!(fixture.auth.revision(), 3, "refusals count nothing");
    fixture.user_change_password("a", hashed("x")).unwrap();
    fixture.user_delete("a").unwrap();
    assert_eq!(
        (fixture.auth.revision(), fixture.auth.user_list()),
        (5, vec!["b".to_owned()])
    );
}

#[test]
fn passwords_are_checked_as_in_etcd() {
    let mut fixture = Fixture::enabled();
    let reader = fixture.reader();
    let revision = fixture.auth.revision();
    assert_eq!(reader.check_password("u", "pw").unwrap(), revision);
    assert_error(reader.check_password("u", "wrong"), &Error::AuthFailed);
    assert_error(reader.check_password("nobody", "pw"), &Error::AuthFailed);
    // After a change without a hash the user cannot log in, not even with an empty password.
    fixture.user_change_password("u", String::new()).unwrap();
    assert_error(reader.check_password("u", ""), &Error::AuthFailed);
    fixture.user_change_password("u", hashed("")).unwrap();
    assert_eq!(reader.check_password("u", "").unwrap(), revision + 2);
    // A user that was created without a password never gets a hash.
    fixture
        .user_add_with("n", hashed("pw"), Some(true))
        .unwrap();
    fixture.user_change_password("n", hashed("pw")).unwrap();
    fixture
        .user_change_password("n", "not base64".into())
        .unwrap();
    assert_error(reader.check_password("n", "pw"), &Error::NoPasswordUser);
    assert_error(
        fixture.auth.authenticate("n", "letters", 9, 0),
        &Error::AuthFailed,
    );
    fixture.disable();
    assert_error(reader.check_password("u", ""), &Error::AuthNotEnabled);
    assert_error(
        fixture.auth.authenticate("u", "letters", 9, 0),
        &Error::AuthNotEnabled,
    );
}

#[test]
fn roles_are_granted_once_and_listed_in_order() {
    let mut fixture = Fixture::new();
    fixture.user_add("u").unwrap();
    for role in ["z", "a", "m"] {
        fixture.role_add(role).unwrap();
        fixture.user_grant_role("u", role).unwrap();
    }
    let before = fixture.auth.revision();
    fixture.user_grant_role("u", "a").unwrap();
    assert_eq!(
        fixture.auth.revision(),
        before,
        "granting again changes nothing"
    );
    assert_eq!(fixture.auth.user_get("u").unwrap(), ["a", "m", "z"]);
    assert_eq!(fixture.auth.role_list(), ["a", "m", "z"]);
    assert_error(fixture.user_grant_role("v", "a"), &Error::UserNotFound);
    assert_error(fixture.user_grant_role("u", "x"), &Error::RoleNotFound);
    assert_error(fixture.user_revoke_role("v", "a"), &Error::UserNotFound);
    assert_error(fixture.user_revoke_role("u", "x"), &Error::RoleNotGranted);
    fixture.user_revoke_role("u", "m").unwrap();
    fixture.restart(true);
    assert_eq!(fixture.auth.user_get("u").unwrap(), ["a", "z"]);
}

#[test]
fn deleting_role_revokes_it_from_all_users_in_one_revision() {
    let mut fixture = Fixture::new();
    fixture.role_add("r").unwrap();
    fixture.role_add("s").unwrap();
    for user in ["a", "b", "c"] {
        fixture.user_add(user).unwrap();
        fixture.user_grant_role(user, "s").unwrap();
    }
    fixture.user_grant_role("a", "r").unwrap();
    fixture.user_grant_role("c", "r").unwrap();
    let before = fixture.auth.revision();
    assert_error(fixture.role_delete("x"), &Error::RoleNotFound);
    fixture.role_delete("r").unwrap();
    assert_eq!(fixture.auth.revision(), before + 1);
    fixture.restart(true);
    for user in ["a", "b", "c"] {
        assert_eq!(fixture.auth.user_get(user).unwrap(), ["s"]);
    }
    assert_error(fixture.role_add(""), &Error::RoleEmpty);
    assert_error(fixture.role_add("s"), &Error::RoleAlreadyExist);
}

#[test]
fn granted_permissions_are_validated_and_sorted_by_key() {
    let mut fixture = Fixture::new();
    let request = pb::AuthRoleGrantPermissionRequest::default();
    assert_error(
        fixture.apply(|auth, txn| auth.role_grant_permission(txn, &request)),
        &Error::PermissionNotGiven,
    );
    for (key, end) in [
        ("", ""),
        ("", "\0"),
        ("b", "a"),
        ("b", "b"),
        ("\u{1}", "\0x"),
    ] {
        assert_error(
            fixture.grant("r", READ, key.as_bytes(), end.as_bytes()),
            &Error::InvalidAuthMgmt,
        );
    }
    assert_error(fixture.grant("r", READ, b"a", b"b"), &Error::RoleNotFound);
    fixture.role_add("r").unwrap();
    fixture.grant("r", READ, b"b", b"c").unwrap();
    fixture.grant("r", WRITE, b"a", b"").unwrap();
    fixture.grant("r", READWRITE, b"c", b"\0").unwrap();
    let before = fixture.auth.revision();
    fixture.grant("r", WRITE, b"b", b"c").unwrap();
    fixture.grant("r", WRITE, b"b", b"c").unwrap();
    assert_eq!(
        fixture.auth.revision(),
        before + 2,
        "granting the same again is a change all the same"
    );
    let want = [
        perm(WRITE, b"a", b""),
        perm(WRITE, b"b", b"c"),
        perm(READWRITE, b"c", b"\0"),
    ];
    assert_eq!(fixture.auth.role_get("r").unwrap(), want);
    fixture.restart(true);
    assert_eq!(fixture.auth.role_get("r").unwrap(), want);
}

#[test]
fn grant_replaces_only_first_permission_with_same_key() {
    let mut fixture = Fixture::new();
    fixture.role_add("r").unwrap();
    fixture.grant("r", READ, b"a", b"b").unwrap();
    fixture.grant("r", READ, b"a", b"c").unwrap();
    fixture.grant("r", WRITE, b"a", b"b").unwrap();
    fixture.grant("r", WRITE, b"a", b"c").unwrap();
    let want = [
        perm(WRITE, b"a", b"b"),
        perm(READ, b"a", b"c"),
        perm(WRITE, b"a", b"c"),
    ];
    assert_eq!(
        fixture.auth.role_get("r").unwrap(),
        want,
        "the second range is there twice"
    );
    assert_error(fixture.revoke("x", b"a", b"c"), &Error::RoleNotFound);
    assert_error(fixture.revoke("r", b"a", b""), &Error::PermissionNotGranted);
    fixture.revoke("r", b"a", b"c").unwrap();
    assert_eq!(
        fixture.auth.role_get("r").unwrap(),
        [perm(WRITE, b"a", b"b")],
        "both are revoked at once"
    );
}

#[test]
fn root_role_shows_permission_for_all_keys() {
    let mut fixture = Fixture::new();
    assert_error(fixture.auth.role_get("root"), &Error::RoleNotFound);
    fixture.role_add("root").unwrap();
    fixture.grant("root", READ, b"a", b"").unwrap();
    assert_eq!(
        fixture.auth.role_get("root").unwrap(),
        [perm(READWRITE, b"", b"\0")]
    );
}

#[test]
fn token_consists_of_letters_and_login_index() {
    let mut fixture = Fixture::enabled();
    let reader = fixture.reader();
    let letters = reader.token_prefix(&[0; 16]);
    let token = fixture.auth.authenticate("u", &letters, 42, 0).unwrap();
    assert_eq!(token, "aaaaaaaaaaaaaaaa.42");
    assert_eq!(reader.token_waits_for(&token), Some(42));
    assert_eq!(
        reader.identity_of_token(Some(&token), 0).unwrap(),
        fixture.identity("u")
    );
    assert_eq!(reader.identity_of_token(None, 0).unwrap(), Identity::NONE);
    for bad in [
        "",
        "wrong",
        "wrong.1",
        "aaaaaaaaaaaaaaaa.43",
        "AAAAAAAAAAAAAAAA.42",
    ] {
        assert_error(
            reader.identity_of_token(Some(bad), 0),
            &Error::InvalidAuthToken,
        );
    }
    assert_error(
        fixture.auth.authenticate("nobody", "x", 43, 0),
        &Error::AuthFailed,
    );
    // The identity always has the current auth revision, since the store itself checks simple tokens.
    fixture.role_add("another").unwrap();
    assert_eq!(
        reader.identity_of_token(Some(&token), 0).unwrap(),
        fixture.identity("u")
    );
    assert_eq!(reader.root_identity(), fixture.identity("root"));
    assert_eq!(reader.identity_of_common_name("cn"), fixture.identity("cn"));
}

#[test]
fn tokens_are_invalidated_by_changes_expiry_and_restart() {
    let mut fixture = Fixture::enabled();
    let reader = fixture.reader();
    let mut index = 100;
    let mut login = |world: &Fixture, name: &str| {
        index += 1;
        world.auth.authenticate(name, "letters", index, 0).unwrap()
    };
    let is_valid = |token: &str, now_ms| reader.identity_of_token(Some(token), now_ms).is_ok();
    let u = login(&fixture, "u");
    let root = login(&fixture, "root");
    fixture.user_change_password("u", hashed("new")).unwrap();
    assert!(!is_valid(&u, 0) && is_valid(&root, 0));
    let u = login(&fixture, "u");
    fixture.user_delete("u").unwrap();
    assert!(!is_valid(&u, 0) && is_valid(&root, 0));
    // A token is valid for 300 s after its last use on this member.
    assert!(is_valid(&root, 300_000) && is_valid(&root, 600_000));
    assert_eq!(reader.sweep_tokens(900_000), 0);
    assert_eq!(reader.sweep_tokens(900_001), 1);
    assert!(!is_valid(&root, 900_001));
    let root = login(&fixture, "root");
    fixture.disable();
    assert!(is_valid(&root, 0), "ignored while authentication is off");
    assert_eq!(
        reader.identity_of_token(Some("nonsense"), 0).unwrap(),
        Identity::NONE
    );
    fixture.enable().unwrap();
    assert!(!is_valid(&root, 0));
    let root = login(&fixture, "root");
    fixture.restart(true);
    assert_error(
        fixture.reader().identity_of_token(Some(&root), 0),
        &Error::InvalidAuthToken,
    );
}

#[test]
fn login_fails_with_noop_token_provider() {
    let mut fixture = Fixture::with(Options {
        bcrypt_cost: 4,
        token_provider: TokenProvider::Noop,
    });
    fixture.user_add("root").unwrap();
    fixture.user_grant_role("root", "root").unwrap();
    fixture.enable().unwrap();
    let reader = fixture.reader();
    assert_eq!(reader.token_prefix(&[0; 16]), "");
    assert_error(
        fixture.auth.authenticate("root", "", 1, 0),
        &Error::AuthFailed,
    );
    assert_error(
        reader.identity_of_token(Some(".1"), 0),
        &Error::InvalidAuthToken,
    );
    assert_eq!(reader.token_waits_for(".1"), None);
    assert_eq!(reader.sweep_tokens(u64::MAX), 0);
    fixture.disable();
}

#[test]
fn invalid_bcrypt_cost_is_replaced_by_default() {
    let cost = |bcrypt_cost| {
        Fixture::with(Options {
            bcrypt_cost,
            ..Options::default()
        })
        .reader()
        .bcrypt_cost()
    };
    assert_eq!([cost(0), cost(4), cost(31), cost(32)], [10, 4, 31, 10]);
}

#[test]
fn readers_see_only_published_changes() {
    let mut fixture = Fixture::new();
    let reader = fixture.reader();
    let add = pb::AuthUserAddRequest {
        name: "root".into(),
        ..Default::default()
    };
    let grant = pb::AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    };
    fixture.index += 1;
    let mut txn = fixture
        .backend
        .as_ref()
        .unwrap()
        .begin_apply(fixture.index, 1);
    fixture.auth.user_add(&mut txn, &add).unwrap();
    fixture.auth.user_grant_role(&mut txn, &grant).unwrap();
    fixture.auth.enable(&mut txn).unwrap();
    assert_eq!((reader.is_enabled(), reader.revision()), (false, 1));
    assert_eq!(
        (fixture.auth.is_enabled(), fixture.auth.revision()),
        (true, 3)
    );
    txn.commit(0);
    assert_eq!((reader.is_enabled(), reader.revision()), (false, 1));
    fixture.auth.publish();
    assert_eq!((reader.is_enabled(), reader.revision()), (true, 3));
}

#[test]
fn recheck_fails_after_auth_change() {
    let mut fixture = Fixture::enabled();
    let reader = fixture.reader();
    let identity = fixture.identity("u");
    reader.recheck(&identity).unwrap();
    fixture.role_add("x").unwrap();
    assert_error(reader.recheck(&identity), &Error::AuthOldRevision);
    reader.recheck(&Identity::NONE).unwrap();
    let identity = fixture.identity("u");
    fixture.disable();
    assert_error(reader.recheck(&identity), &Error::AuthOldRevision);
}
