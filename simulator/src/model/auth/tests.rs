use super::*;

fn root() -> Caller {
    Caller {
        name: ROOT.into(),
        revision: u64::MAX,
    }
}

fn apply(
    auth: &mut Auth,
    caller: &Caller,
    set: impl FnOnce(&mut pb::InternalRaftRequest),
) -> Result<AuthReply, Refusal> {
    let mut request = pb::InternalRaftRequest::default();
    set(&mut request);
    auth.apply(caller, &request, 9)
        .expect("it is about users and roles")
}

fn add_user(auth: &mut Auth, caller: &Caller, name: &str) -> Result<AuthReply, Refusal> {
    apply(auth, caller, |r| {
        r.auth_user_add = Some(pb::AuthUserAddRequest {
            name: name.into(),
            ..Default::default()
        });
    })
}

fn add_role(auth: &mut Auth, name: &str) -> Result<AuthReply, Refusal> {
    apply(auth, &root(), |r| {
        r.auth_role_add = Some(pb::AuthRoleAddRequest { name: name.into() });
    })
}

fn grant_role(auth: &mut Auth, user: &str, role: &str) -> Result<AuthReply, Refusal> {
    apply(auth, &root(), |r| {
        r.auth_user_grant_role = Some(pb::AuthUserGrantRoleRequest {
            user: user.into(),
            role: role.into(),
        });
    })
}

fn grant(
    auth: &mut Auth,
    role: &str,
    perm_type: i32,
    key: &'static str,
    end: &'static str,
) -> Result<AuthReply, Refusal> {
    apply(auth, &root(), |r| {
        r.auth_role_grant_permission = Some(pb::AuthRoleGrantPermissionRequest {
            name: role.into(),
            perm: Some(Permission {
                perm_type,
                key: key.into(),
                range_end: end.into(),
            }),
        });
    })
}

fn enable(auth: &mut Auth) -> Result<AuthReply, Refusal> {
    apply(auth, &Caller::default(), |r| {
        r.auth_enable = Some(pb::AuthEnableRequest {});
    })
}

/// Returns a store with root and alice. Alice may read a..c, write c, and do both from x on.
fn auth_with_root_and_alice() -> Auth {
    let mut auth = Auth::default();
    add_user(&mut auth, &Caller::default(), ROOT).unwrap();
    add_user(&mut auth, &Caller::default(), "alice").unwrap();
    grant_role(&mut auth, ROOT, ROOT).unwrap();
    add_role(&mut auth, "r").unwrap();
    for (perm_type, key, end) in [(0, "a", "b"), (0, "b", "c"), (1, "c", ""), (2, "x", "\0")] {
        grant(&mut auth, "r", perm_type, key, end).unwrap();
    }
    grant_role(&mut auth, "alice", "r").unwrap();
    enable(&mut auth).unwrap();
    auth
}

#[test]
fn auth_enable_requires_root_with_root_role_and_keeps_revision() {
    let mut auth = Auth::default();
    assert_eq!(enable(&mut auth), Err(Refusal::RootUserNotExist));
    add_user(&mut auth, &Caller::default(), ROOT).unwrap();
    assert_eq!(enable(&mut auth), Err(Refusal::RootRoleNotExist));
    grant_role(&mut auth, ROOT, ROOT).unwrap();
    assert_eq!(auth.revision(), 3);
    enable(&mut auth).unwrap();
    assert_eq!((auth.revision(), auth.is_enabled()), (3, true));
    assert_eq!(enable(&mut auth), Err(Refusal::UserEmpty));
}

#[test]
fn adjacent_permission_ranges_are_combined() {
    let auth = auth_with_root_and_alice();
    let alice = Caller {
        name: "alice".into(),
        revision: auth.revision(),
    };
    let may = |kind, key: &'static str, end: &'static str| {
        auth.may(&alice, kind, &KeyRange::new(&key.into(), &end.into()))
            .is_ok()
    };
    assert!(may(AccessKind::Read, "a", "c") && !may(AccessKind::Read, "a", "d"));
    assert!(may(AccessKind::Write, "c", "") && !may(AccessKind::Write, "c", "d"));
    assert!(!may(AccessKind::Read, "c", "") && !may(AccessKind::Read, "a", "\0"));
    assert!(may(AccessKind::Read, "xyz", "\0") && may(AccessKind::Write, "x", "z"));
}

#[test]
fn permission_errors_have_same_precedence_as_in_etcd() {
    let auth = auth_with_root_and_alice();
    let may = |name: &str, revision| {
        let caller = Caller {
            name: name.into(),
            revision,
        };
        auth.may(&caller, AccessKind::Write, &KeyRange::single(&"a".into()))
    };
    assert_eq!(may("", 0), Err(Refusal::UserEmpty));
    assert_eq!(may("bob", 1), Err(Refusal::AuthOldRevision));
    assert_eq!(may("bob", auth.revision()), Err(Refusal::PermissionDenied));
    assert_eq!(
        may("alice", auth.revision()),
        Err(Refusal::PermissionDenied)
    );
    assert_eq!(may(ROOT, auth.revision()), Ok(()));
    let admin = |name: &str| {
        auth.is_admin(&Caller {
            name: name.into(),
            revision: 1,
        })
    };
    assert_eq!(admin(""), Err(Refusal::UserEmpty));
    assert_eq!(admin("bob"), Err(Refusal::UserNotFound));
    assert_eq!(admin("alice"), Err(Refusal::PermissionDenied));
}

#[test]
fn root_keeps_its_user_and_role_while_auth_is_enabled() {
    let mut auth = auth_with_root_and_alice();
    let delete = |auth: &mut Auth, name: &str| {
        apply(auth, &root(), |r| {
            r.auth_user_delete = Some(pb::AuthUserDeleteRequest { name: name.into() });
        })
    };
    assert_eq!(delete(&mut auth, ROOT), Err(Refusal::InvalidAuthMgmt));
    assert_eq!(delete(&mut auth, "bob"), Err(Refusal::UserNotFound));
    let revoked = apply(&mut auth, &root(), |r| {
        r.auth_user_revoke_role = Some(pb::AuthUserRevokeRoleRequest {
            name: ROOT.into(),
            role: ROOT.into(),
        });
    });
    assert_eq!(revoked, Err(Refusal::InvalidAuthMgmt));
}

#[test]
fn auth_revision_increases_per_change_but_not_for_repeated_grant() {
    let mut auth = auth_with_root_and_alice();
    let before = auth.revision();
    grant_role(&mut auth, "alice", "r").unwrap();
    assert_eq!(auth.revision(), before);
    apply(&mut auth, &root(), |r| {
        r.auth_role_delete = Some(pb::AuthRoleDeleteRequest { role: "r".into() });
    })
    .unwrap();
    assert_eq!(auth.revision(), before + 1);
    let alice = apply(&mut auth, &root(), |r| {
        r.auth_user_get = Some(pb::AuthUserGetRequest {
            name: "alice".into(),
        });
    });
    assert_eq!(alice, Ok(AuthReply::Names(vec![])));
    assert_eq!(
        grant(&mut auth, "r", 0, "", ""),
        Err(Refusal::InvalidAuthMgmt)
    );
    assert_eq!(
        grant(&mut auth, "r", 0, "b", "a"),
        Err(Refusal::InvalidAuthMgmt)
    );
    assert_eq!(
        grant(&mut auth, "r", 0, "b", ""),
        Err(Refusal::RoleNotFound)
    );
}

#[test]
fn tokens_are_assigned_on_apply_and_dropped_on_password_change() {
    let mut auth = auth_with_root_and_alice();
    let log_in = |auth: &mut Auth, name: &str| {
        apply(auth, &Caller::default(), |r| {
            r.authenticate = Some(pb::InternalAuthenticateRequest {
                name: name.into(),
                simple_token: "abc".into(),
                ..Default::default()
            });
        })
    };
    assert_eq!(log_in(&mut auth, "bob"), Err(Refusal::AuthFailed));
    let token = AuthReply::Token("abc.8".into());
    assert_eq!(log_in(&mut auth, "alice"), Ok(token));
    assert_eq!(auth.user_of("abc.8"), Some("alice"));
    apply(&mut auth, &root(), |r| {
        r.auth_user_change_password = Some(pb::AuthUserChangePasswordRequest {
            name: "alice".into(),
            ..Default::default()
        });
    })
    .unwrap();
    assert_eq!(auth.user_of("abc.8"), None);
    let before = auth.revision();
    apply(&mut auth, &root(), |r| {
        r.auth_disable = Some(pb::AuthDisableRequest {});
    })
    .unwrap();
    assert_eq!((auth.revision(), auth.is_enabled()), (before + 1, false));
    assert_eq!(log_in(&mut auth, "alice"), Err(Refusal::AuthNotEnabled));
}
