//! The service `Auth`, and its effect on the other services.
use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb as pb;

use crate::echo_server::run;
use crate::member::{Client, TestMember, call_error};
use crate::watch;

pub(crate) async fn call_ok(client: &Client, method: &str, request: &impl prost::Message) {
    let answer: pb::AuthEnableResponse = client
        .call(&format!("/etcdserverpb.Auth/{method}"), request)
        .await
        .unwrap();
    assert_eq!(answer.header.unwrap().cluster_id, 7, "{method}");
}

pub(crate) async fn login(
    client: &Client,
    name: &str,
    password: &str,
) -> Result<Client, (u8, String)> {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let answer: pb::AuthenticateResponse = client
        .call("/etcdserverpb.Auth/Authenticate", &request)
        .await?;
    Ok(client.with_token(&answer.token))
}

/// Creates root, and alice with read and write permission for `a`, and enables authentication.
pub(crate) async fn enable(client: &Client) {
    for name in ["root", "alice"] {
        let add = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: "pw".to_owned(),
            ..Default::default()
        };
        call_ok(client, "UserAdd", &add).await;
    }
    call_ok(
        client,
        "UserGrantRole",
        &pb::AuthUserGrantRoleRequest {
            user: "root".into(),
            role: "root".into(),
        },
    )
    .await;
    call_ok(
        client,
        "RoleAdd",
        &pb::AuthRoleAddRequest { name: "r".into() },
    )
    .await;
    let perm = Permission {
        perm_type: 2,
        key: "a".into(),
        range_end: bytes::Bytes::new(),
    };
    call_ok(
        client,
        "RoleGrantPermission",
        &pb::AuthRoleGrantPermissionRequest {
            name: "r".into(),
            perm: Some(perm),
        },
    )
    .await;
    call_ok(
        client,
        "UserGrantRole",
        &pb::AuthUserGrantRoleRequest {
            user: "alice".into(),
            role: "r".into(),
        },
    )
    .await;
    call_ok(client, "AuthEnable", &pb::AuthEnableRequest {}).await;
}

#[test]
fn users_have_only_permissions_of_their_roles() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let early = login(&client, "alice", "pw").await.map(|_| ());
        assert_eq!(
            early,
            Err(call_error(9, "etcdserver: authentication is not enabled"))
        );
        enable(&client).await;
        let denied = call_error(7, "etcdserver: permission denied");
        assert_eq!(
            client.get("a").await.unwrap_err(),
            call_error(3, "etcdserver: user name is empty")
        );
        let wrong = login(&client, "alice", "wrong").await.map(|_| ());
        assert_eq!(
            wrong,
            Err(call_error(
                3,
                "etcdserver: authentication failed, invalid user ID or password"
            ))
        );
        let alice = login(&client, "alice", "pw").await.unwrap();
        alice.put("a", "1").await.unwrap();
        assert_eq!(alice.get("a").await.unwrap().count, 1);
        assert_eq!(alice.put("b", "1").await.unwrap_err(), denied);
        assert_eq!(alice.get("b").await.unwrap_err(), denied);
    });
}

#[test]
fn auth_management_requires_root_but_users_may_read_themselves() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let denied = call_error(7, "etcdserver: permission denied");
        let alice = login(&client, "alice", "pw").await.unwrap();
        let add = pb::AuthUserAddRequest {
            name: "eve".to_owned(),
            ..Default::default()
        };
        assert_eq!(
            alice
                .call::<pb::AuthUserAddResponse>("/etcdserverpb.Auth/UserAdd", &add)
                .await
                .unwrap_err(),
            denied
        );
        let status = pb::StatusRequest::default();
        assert!(
            alice
                .call::<pb::StatusResponse>("/etcdserverpb.Maintenance/Status", &status)
                .await
                .is_ok()
        );
        let hash = pb::HashKvRequest { revision: 0 };
        let answer = alice
            .call::<pb::HashKvResponse>("/etcdserverpb.Maintenance/HashKV", &hash)
            .await;
        assert_eq!(answer.unwrap_err(), denied);
        let root = login(&client, "root", "pw").await.unwrap();
        let users: pb::AuthUserListResponse = root
            .call("/etcdserverpb.Auth/UserList", &pb::AuthUserListRequest {})
            .await
            .unwrap();
        assert_eq!(users.users, ["alice", "root"]);
        let mine: pb::AuthUserGetResponse = alice
            .call(
                "/etcdserverpb.Auth/UserGet",
                &pb::AuthUserGetRequest {
                    name: "alice".into(),
                },
            )
            .await
            .unwrap();
        assert_eq!(mine.roles, ["r"]);
        let forged = client.with_token("aaaaaaaaaaaaaaaa.1");
        assert_eq!(
            forged.get("a").await.unwrap_err(),
            call_error(16, "etcdserver: invalid auth token")
        );
        let status: pb::AuthStatusResponse = client
            .call("/etcdserverpb.Auth/AuthStatus", &pb::AuthStatusRequest {})
            .await
            .unwrap();
        assert!(status.enabled);
    });
}

#[test]
fn watch_and_lease_requests_check_permissions() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let alice = login(&client, "alice", "pw").await.unwrap();
        let root = login(&client, "root", "pw").await.unwrap();
        let create = |key: &str| watch::create(watch::key(key));
        let mut stream = alice.open("/etcdserverpb.Watch/Watch").await;
        stream.send(&create("b"));
        let answer: pb::WatchResponse = stream.next().await.unwrap();
        assert!(answer.canceled);
        assert_eq!(
            answer.cancel_reason,
            "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
        );
        stream.send(&create("a"));
        assert!(!stream.next::<pb::WatchResponse>().await.unwrap().canceled);
        let grant = pb::LeaseGrantRequest { ttl: 100, id: 5 };
        root.call::<pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &grant)
            .await
            .unwrap();
        let put = pb::PutRequest {
            key: "b".into(),
            lease: 5,
            ..Default::default()
        };
        root.call::<pb::PutResponse>("/etcdserverpb.KV/Put", &put)
            .await
            .unwrap();
        let mut keep = alice.open("/etcdserverpb.Lease/LeaseKeepAlive").await;
        keep.send(&pb::LeaseKeepAliveRequest { id: 5 });
        let denied = call_error(7, "etcdserver: permission denied");
        assert_eq!(
            keep.next::<pb::LeaseKeepAliveResponse>().await,
            Err(denied.clone())
        );
        let leases = alice.call::<pb::LeaseLeasesResponse>(
            "/etcdserverpb.Lease/LeaseLeases",
            &pb::LeaseLeasesRequest {},
        );
        assert_eq!(leases.await, Err(denied.clone()));
        let revoke = pb::LeaseRevokeRequest { id: 5 };
        let revoked = alice
            .call::<pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", &revoke)
            .await;
        assert_eq!(revoked, Err(denied));
        let mut keep = root.open("/etcdserverpb.Lease/LeaseKeepAlive").await;
        keep.send(&pb::LeaseKeepAliveRequest { id: 5 });
        assert_eq!(
            keep.next::<pb::LeaseKeepAliveResponse>().await.unwrap().ttl,
            100
        );
    });
}

#[test]
fn password_requests_without_permission_are_never_proposed() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let add = pb::AuthUserAddRequest {
            name: "bob".into(),
            password: "pw".into(),
            ..Default::default()
        };
        let change = pb::AuthUserChangePasswordRequest {
            name: "root".into(),
            password: "pw".into(),
            ..Default::default()
        };
        let alice = login(&client, "alice", "pw").await.unwrap();
        // A hashed password would be in the log, even if the request is rejected when it is applied.
        let before = member.handles.view.committed();
        let denied = call_error(7, "etcdserver: permission denied");
        let nobody = call_error(3, "etcdserver: user name is empty");
        for (caller, expected) in [(&alice, denied), (&client, nobody)] {
            let added: Result<pb::AuthUserAddResponse, _> =
                caller.call("/etcdserverpb.Auth/UserAdd", &add).await;
            assert_eq!(added.unwrap_err(), expected);
            let changed: Result<pb::AuthUserChangePasswordResponse, _> = caller
                .call("/etcdserverpb.Auth/UserChangePassword", &change)
                .await;
            assert_eq!(changed.unwrap_err(), expected);
        }
        assert_eq!(member.handles.view.committed(), before);
    });
}

/// Like etcd, the server checks the length before the caller's permission.
#[test]
fn too_long_password_is_rejected_before_permission_check() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let alice = login(&client, "alice", "pw").await.unwrap();
        let too_long = call_error(2, "bcrypt: password length exceeds 72 bytes");
        let root = login(&client, "root", "pw").await.unwrap();
        for client in [&client, &client.with_token("bad.1"), &alice, &root] {
            let mut add = pb::AuthUserAddRequest {
                name: "eve".to_owned(),
                password: "x".repeat(73),
                ..Default::default()
            };
            let path = "/etcdserverpb.Auth/UserAdd";
            let answer = client.call::<pb::AuthUserAddResponse>(path, &add).await;
            assert_eq!(answer.unwrap_err(), too_long);
            add.options = Some(UserAddOptions { no_password: true });
            let answer = client.call::<pb::AuthUserAddResponse>(path, &add).await;
            assert_ne!(answer.err(), Some(too_long.clone()), "it is not hashed");
            let change = pb::AuthUserChangePasswordRequest {
                name: "root".to_owned(),
                password: "x".repeat(73),
                ..Default::default()
            };
            let path = "/etcdserverpb.Auth/UserChangePassword";
            let answer = client.call::<pb::AuthUserChangePasswordResponse>(path, &change);
            assert_eq!(answer.await.unwrap_err(), too_long);
        }
    });
}

#[test]
fn empty_watch_range_is_reported_only_to_permitted_users() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let alice = login(&client, "alice", "pw").await.unwrap();
        let mut stream = alice.open("/etcdserverpb.Watch/Watch").await;
        let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
        for (key, reason) in [("b", denied), ("a", "mvcc: watcher range is empty")] {
            let create = pb::WatchCreateRequest {
                key: key.to_owned().into(),
                range_end: "a".into(),
                ..Default::default()
            };
            stream.send(&watch::create(create));
            let refused: pb::WatchResponse = stream.next().await.unwrap();
            assert_eq!(refused.cancel_reason, reason);
        }
    });
}
