//! Calls that wait for a lock or an election while tokens end and permissions change.
use quorate_auth::{JWT_TTL_MS_DEFAULT, TokenProvider};
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3electionpb::{LeaderRequest, LeaderResponse};
use test_kit::certificates::key_pair;
use tokio::task::spawn_local;

use crate::auth::{call_ok, enable, login};
use crate::echo_server::run;
use crate::election::{campaign, next, proclaim, resign};
use crate::jwt::{START_UNIX_MS, set_keys, signer};
use crate::lock::{begin_lock, grant, lock, unlock, wait_for_key};
use crate::member::{Client, Setup, Stream, TestMember, call_error};

/// Event after which the token of a waiting call is not accepted any more.
#[derive(Clone, Copy, Debug)]
enum TokenEnd {
    JwtExpires,
    JwtIsOutOfDate,
    SimpleTokenExpires,
}

impl TokenEnd {
    fn start_member(self) -> TestMember {
        if matches!(self, Self::SimpleTokenExpires) {
            return TestMember::start();
        }
        let member = TestMember::with_setup(&Setup {
            token_provider: TokenProvider::Jwt,
            ..Setup::default()
        });
        set_keys(&member, signer(&key_pair()));
        member
    }

    async fn happen(self, member: &TestMember, root: &Client) {
        let auth = &member.handles.auth;
        let now_ms = member.clock.now_ms();
        match self {
            Self::JwtExpires => auth.set_unix_time(now_ms, START_UNIX_MS + 2 * JWT_TTL_MS_DEFAULT),
            Self::JwtIsOutOfDate => {
                let add = pb::AuthRoleAddRequest { name: "x".into() };
                call_ok(root, "RoleAdd", &add).await;
            }
            Self::SimpleTokenExpires => assert!(auth.sweep_tokens(now_ms + 3_600_000) > 0),
        }
    }
}

/// Grants the leases 1 and 2, and turns authentication on. Returns root, and alice, who may use the keys from `e` to `m`.
async fn users(client: &Client) -> (Client, Client) {
    grant(client, 1, 100).await;
    grant(client, 2, 100).await;
    enable(client).await;
    let perm = Some(Permission {
        perm_type: 2,
        key: "e".into(),
        range_end: "m".into(),
    });
    let name = "r".to_owned();
    let permit = pb::AuthRoleGrantPermissionRequest { name, perm };
    let root = async || login(client, "root", "pw").await.unwrap();
    call_ok(&root().await, "RoleGrantPermission", &permit).await;
    (root().await, login(client, "alice", "pw").await.unwrap())
}

async fn observe(client: &Client) -> Stream {
    let mut observed = client.open("/v3electionpb.Election/Observe").await;
    observed.send(&LeaderRequest { name: "e".into() });
    observed.finish();
    observed
}

#[test]
fn waits_outlast_their_tokens() {
    use TokenEnd::{JwtExpires, JwtIsOutOfDate, SimpleTokenExpires};
    for end in [JwtExpires, JwtIsOutOfDate, SimpleTokenExpires] {
        let member = end.start_member();
        run(async {
            let client = member.client().await;
            let (root, alice) = users(&client).await;
            lock(&root, "k", 1).await.unwrap();
            lock(&root, "l", 1).await.unwrap();
            let (_, first) = campaign(&root, 1, "one").await.unwrap();
            let mut observed = observe(&alice).await;
            assert_eq!(next(&mut observed).await.1, "one");
            let locking = begin_lock(&alice, "l", 2).await;
            let cancelled = begin_lock(&alice, "k", 2).await;
            let own = alice.clone();
            let second = spawn_local(async move { campaign(&own, 2, "two").await });
            wait_for_key(&root, "e/2", 1).await;

            end.happen(&member, &root).await;
            assert!(alice.get("l").await.is_err(), "{end:?}");
            let root = login(&client, "root", "pw").await.unwrap();
            unlock(&root, "l/1").await.unwrap();
            assert_eq!(locking.await.unwrap().unwrap().1, "l/2", "{end:?}");
            resign(&root, Some(&first)).await.unwrap();
            assert_eq!(second.await.unwrap().unwrap().1.key, "e/2", "{end:?}");
            assert_eq!(next(&mut observed).await.1, "two");
            cancelled.abort();
            wait_for_key(&root, "k/2", 0).await;
        });
    }
}

#[test]
fn wait_fails_and_leaves_no_key_if_its_user_has_lost_the_permission() {
    let member = TestMember::start();
    run(async {
        let (root, alice) = users(&member.client().await).await;
        lock(&root, "l", 1).await.unwrap();
        let (_, first) = campaign(&root, 1, "one").await.unwrap();
        let mut observed = observe(&alice).await;
        next(&mut observed).await;
        let locking = begin_lock(&alice, "l", 2).await;
        let second = spawn_local(async move { campaign(&alice, 2, "two").await });
        wait_for_key(&root, "e/2", 1).await;

        let name = "alice".to_owned();
        let role = "r".to_owned();
        let revoke = pb::AuthUserRevokeRoleRequest { name, role };
        call_ok(&root, "UserRevokeRole", &revoke).await;
        let denied = call_error(2, "etcdserver: permission denied");
        proclaim(&root, Some(&first)).await.unwrap();
        assert_eq!(observed.next::<LeaderResponse>().await, Err(denied.clone()));
        unlock(&root, "l/1").await.unwrap();
        assert_eq!(locking.await.unwrap(), Err(denied.clone()));
        assert_eq!(root.get("l/2").await.unwrap().count, 0);
        resign(&root, Some(&first)).await.unwrap();
        assert_eq!(second.await.unwrap(), Err(denied));
        assert_eq!(root.get("e/2").await.unwrap().count, 0);
    });
}

#[test]
fn wait_without_a_user_fails_and_leaves_no_key_if_authentication_is_turned_on() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 3, 100).await;
        let (_, held) = lock(&client, "l", 0).await.unwrap();
        let locking = begin_lock(&client, "l", 3).await;
        let (root, _) = users(&client).await;
        unlock(&root, &held).await.unwrap();
        let no_user = call_error(2, "etcdserver: user name is empty");
        assert_eq!(locking.await.unwrap(), Err(no_user));
        assert_eq!(root.get("l/3").await.unwrap().count, 0);
    });
}
