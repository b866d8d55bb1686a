//! Streams whose user loses its permission.
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3electionpb::{LeaderRequest, LeaderResponse};

use crate::auth::{call_ok, enable, login};
use crate::echo_server::run;
use crate::member::{Client, Stream, TestMember};
use crate::watch::{create, key};

/// Opens a stream with a watcher for each key. Their ids count from 0.
async fn watch(client: &Client, keys: &[&str]) -> Stream {
    let mut stream = client.open("/etcdserverpb.Watch/Watch").await;
    for name in keys {
        stream.send(&create(key(name)));
        let response: pb::WatchResponse = stream.next().await.unwrap();
        assert!(response.created && !response.canceled);
    }
    stream
}

async fn assert_canceled(stream: &mut Stream, watch_id: i64) {
    let response: pb::WatchResponse = stream.next().await.unwrap();
    assert!(response.canceled && response.events.is_empty());
    assert!(response.cancel_reason.ends_with("permission denied"));
    assert_eq!(response.watch_id, watch_id);
}

async fn assert_event(stream: &mut Stream, watch_id: i64) {
    let response: pb::WatchResponse = stream.next().await.unwrap();
    assert_eq!((response.watch_id, response.events.len()), (watch_id, 1));
}

/// Lets the role of alice read a range.
async fn grant(root: &Client, key: &'static str, range_end: &'static str) {
    let request = pb::AuthRoleGrantPermissionRequest {
        name: "r".into(),
        perm: Some(Permission {
            perm_type: 0,
            key: key.into(),
            range_end: range_end.into(),
        }),
    };
    call_ok(root, "RoleGrantPermission", &request).await;
}

async fn revoke(root: &Client, key: &'static str, range_end: &'static str) {
    let request = pb::AuthRoleRevokePermissionRequest {
        role: "r".into(),
        key: key.into(),
        range_end: range_end.into(),
    };
    call_ok(root, "RoleRevokePermission", &request).await;
}

/// Enables authentication, and returns root and alice.
async fn users(member: &TestMember) -> (Client, Client) {
    let client = member.client().await;
    enable(&client).await;
    let root = login(&client, "root", "pw").await.unwrap();
    (root, login(&client, "alice", "pw").await.unwrap())
}

#[test]
fn revocation_cancels_only_the_watcher_that_has_lost_its_keys() {
    let member = TestMember::start();
    run(async {
        let (root, alice) = users(&member).await;
        grant(&root, "b", "").await;
        let mut stream = watch(&alice, &["a", "b"]).await;
        revoke(&root, "a", "").await;
        root.put("a", "1").await.unwrap();
        root.put("b", "1").await.unwrap();
        assert_canceled(&mut stream, 0).await;
        assert_event(&mut stream, 1).await;
    });
}

#[test]
fn watcher_outlasts_its_token_and_changes_that_take_nothing_away() {
    let member = TestMember::start();
    run(async {
        let (root, alice) = users(&member).await;
        let mut stream = watch(&alice, &["a"]).await;
        grant(&root, "b", "").await;
        revoke(&root, "b", "").await;
        let change = pb::AuthUserChangePasswordRequest {
            name: "alice".into(),
            password: "new".into(),
            ..Default::default()
        };
        call_ok(&root, "UserChangePassword", &change).await;
        assert!(alice.get("a").await.is_err());
        root.put("a", "1").await.unwrap();
        assert_event(&mut stream, 0).await;
    });
}

#[test]
fn watcher_of_a_deleted_user_ends_although_another_one_gets_its_name() {
    let member = TestMember::start();
    run(async {
        let (root, alice) = users(&member).await;
        let mut stream = watch(&alice, &["a"]).await;
        let name = || "alice".to_owned();
        let delete = pb::AuthUserDeleteRequest { name: name() };
        call_ok(&root, "UserDelete", &delete).await;
        let add = pb::AuthUserAddRequest {
            name: name(),
            password: "other".into(),
            ..Default::default()
        };
        call_ok(&root, "UserAdd", &add).await;
        let role = pb::AuthUserGrantRoleRequest {
            user: name(),
            role: "r".into(),
        };
        call_ok(&root, "UserGrantRole", &role).await;
        root.put("a", "1").await.unwrap();
        assert_canceled(&mut stream, 0).await;
    });
}

#[test]
fn anonymous_watcher_ends_with_auth_enable_without_a_further_event() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let mut stream = watch(&client, &["a"]).await;
        enable(&client).await;
        assert_canceled(&mut stream, 0).await;
    });
}

#[test]
fn observer_ends_with_its_permission_without_a_further_event() {
    let member = TestMember::start();
    run(async {
        let (root, alice) = users(&member).await;
        grant(&root, "e/", "e0").await;
        root.put("e/1", "leader").await.unwrap();
        let mut observer = alice.open("/v3electionpb.Election/Observe").await;
        observer.send(&LeaderRequest { name: "e".into() });
        observer.finish();
        observer.next::<LeaderResponse>().await.unwrap();
        revoke(&root, "e/", "e0").await;
        let (_, text) = observer.next::<LeaderResponse>().await.unwrap_err();
        assert!(text.ends_with("permission denied"), "{text}");
    });
}
