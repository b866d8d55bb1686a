use std::path::Path;
use std::sync::Arc;

use quorate_auth::AuthStore;
use quorate_disk::SimDisk;
use quorate_random::SplitMix64;

use super::*;

struct Store(Backend, AuthStore);

impl Store {
    /// Creates a store with the accounts that some random requests leave.
    fn draw(random: &mut SplitMix64) -> Self {
        let backend = Backend::open(
            Arc::new(SimDisk::new(1)),
            Path::new("/db"),
            Default::default(),
        )
        .unwrap();
        let auth = AuthStore::restore(&backend, Default::default()).unwrap();
        let mut store = Self(backend, auth);
        for _ in 0..random.below(60) {
            let _ = store.apply(&draw_request(random));
        }
        store
    }

    fn apply(&mut self, request: &Request) -> Result<(), quorate_auth::Error> {
        let mut txn = self.0.begin_apply(self.0.applied().index + 1, 1);
        let auth = &mut self.1;
        let result = match request {
            Request::AuthEnable(_) => auth.enable(&mut txn),
            Request::AuthDisable(_) => {
                auth.disable(&mut txn);
                Ok(())
            }
            Request::AuthUserAdd(r) => auth.user_add(&mut txn, r),
            Request::AuthUserDelete(r) => auth.user_delete(&mut txn, r),
            Request::AuthUserChangePassword(r) => auth.user_change_password(&mut txn, r),
            Request::AuthUserGrantRole(r) => auth.user_grant_role(&mut txn, r),
            Request::AuthUserRevokeRole(r) => auth.user_revoke_role(&mut txn, r),
            Request::AuthRoleAdd(r) => auth.role_add(&mut txn, r),
            Request::AuthRoleDelete(r) => auth.role_delete(&mut txn, r),
            Request::AuthRoleGrantPermission(r) => auth.role_grant_permission(&mut txn, r),
            Request::AuthRoleRevokePermission(r) => auth.role_revoke_permission(&mut txn, r),
            other => panic!("{other:?}"),
        };
        txn.commit(0);
        result
    }

    /// Returns its accounts, without the revision and the order of permissions.
    fn accounts(&self) -> Accounts {
        let mut accounts = Accounts::of_backend(&self.0).unwrap();
        accounts.state.revision = 0;
        accounts
            .roles
            .values_mut()
            .for_each(|all| all.sort_by_key(|permission| permission.key.clone()));
        accounts
    }
}

fn draw_request(random: &mut SplitMix64) -> Request {
    let mut name = || [ROOT, ROOT, "a", "b"][random.index(4)].to_owned();
    let user = name();
    let role = name();
    let key = Bytes::from(name());
    let no_password = random.one_in(3);
    match random.below(8) {
        0 | 1 => Request::AuthUserAdd(pb::AuthUserAddRequest {
            name: user,
            options: Some(quorate_proto::authpb::UserAddOptions { no_password }),
            hashed_password: STANDARD.encode(role),
            ..Default::default()
        }),
        2 => Request::AuthRoleAdd(pb::AuthRoleAddRequest { name: role }),
        3 | 4 => Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest { user, role }),
        5 | 6 => {
            let perm = Permission {
                perm_type: no_password.into(),
                key,
                ..Default::default()
            };
            Request::AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
                name: role,
                perm: Some(perm),
            })
        }
        _ => Request::AuthEnable(pb::AuthEnableRequest {}),
    }
}

#[test]
fn changes_lead_from_any_accounts_to_any_others() {
    let mut reopened = 0;
    for seed in 0..test_size::pick(40, 300) {
        let mut random = SplitMix64::new(seed);
        let mut own = Store::draw(&mut random);
        let source = Store::draw(&mut random).accounts();
        let requests = own.accounts().changes_to(&source);
        for request in &requests {
            assert!(own.apply(request).is_ok(), "seed {seed}: {request:?}");
        }
        assert_eq!(own.accounts(), source, "seed {seed}");
        assert_eq!(own.accounts().changes_to(&source), [], "seed {seed}");
        reopened += usize::from(matches!(
            requests[..],
            [Request::AuthDisable(_), .., Request::AuthEnable(_)]
        ));
    }
    assert!(reopened > 0, "no run has replaced root");
}

/// Draws a request that may also take something away, or change a password.
fn draw_any_request(random: &mut SplitMix64) -> Request {
    let mut name = || [ROOT, "a", "b"][random.index(3)].to_owned();
    let (name, role) = (name(), name());
    match random.below(10) {
        0 => Request::AuthUserDelete(pb::AuthUserDeleteRequest { name }),
        1 => Request::AuthRoleDelete(pb::AuthRoleDeleteRequest { role }),
        2 => Request::AuthUserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role }),
        3 => Request::AuthRoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
            role,
            key: name.into(),
            ..Default::default()
        }),
        4 => Request::AuthUserChangePassword(pb::AuthUserChangePasswordRequest {
            name,
            hashed_password: STANDARD.encode(role),
            ..Default::default()
        }),
        _ => draw_request(random),
    }
}

#[test]
fn listing_counts_as_complete_only_if_no_password_has_changed() {
    let mut random = SplitMix64::new(1);
    let mut explained = 0;
    for _ in 0..test_size::pick(20, 200) {
        let mut source = Store::draw(&mut random);
        for _ in 0..20 {
            let before = Accounts::of_backend(&source.0).unwrap();
            (0..random.below(6)).for_each(|_| drop(source.apply(&draw_any_request(&mut random))));
            let after = Accounts::of_backend(&source.0).unwrap();
            let (updated, is_complete) = before.clone().updated(after.clone().into_listing(), true);
            assert!(!is_complete || updated == after, "{before:?} {after:?}");
            for (name, user) in updated
                .users
                .iter()
                .filter(|(name, user)| user.password != after.users[*name].password)
            {
                assert!(
                    user.roles
                        .iter()
                        .all(|role| before.users[name].roles.contains(role))
                );
            }
            explained += usize::from(is_complete && before != after);
        }
    }
    assert!(explained > test_size::pick(25, 500), "{explained}");
}
