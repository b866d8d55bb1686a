//! Logins and calls with JWT tokens.
use quorate_auth::{JWT_TTL_MS_DEFAULT, JwtKeys, JwtOptions, TokenProvider};
use quorate_proto::etcdserverpb as pb;
use rcgen::KeyPair;
use test_kit::certificates::key_pair;

use crate::auth::{call_ok, enable, login};
use crate::echo_server::run;
use crate::member::{CallError, Setup, TestMember, call_error};

/// Unix time at which the members start, in milliseconds.
pub(crate) const START_UNIX_MS: u64 = 1_700_000_000_000;

/// Parses keys for ES256.
pub(crate) fn keys(private_key: String, public_key: String) -> JwtKeys {
    let mut options = JwtOptions::default();
    options.sign_method = "ES256".to_owned();
    options.private_key = private_key.into();
    options.public_key = public_key.into();
    JwtKeys::new(options).unwrap()
}

/// Returns the keys of a member or client that can sign.
pub(crate) fn signer(pair: &KeyPair) -> JwtKeys {
    keys(pair.serialize_pem(), String::new())
}

/// Gives a member its keys and the time.
pub(crate) fn set_keys(member: &TestMember, keys: JwtKeys) {
    let now_ms = member.clock.now_ms();
    member.handles.auth.set_unix_time(now_ms, START_UNIX_MS);
    member.handles.auth.set_jwt_keys(keys, now_ms);
}

fn start(keys: JwtKeys) -> TestMember {
    let member = TestMember::with_setup(&Setup {
        token_provider: TokenProvider::Jwt,
        ..Setup::default()
    });
    set_keys(&member, keys);
    member
}

fn invalid_token() -> CallError {
    call_error(16, "etcdserver: invalid auth token")
}

#[test]
fn token_of_a_login_survives_new_keys_but_not_its_time() {
    let member = start(signer(&key_pair()));
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let alice = login(&client, "alice", "pw").await.unwrap();
        alice.put("a", "1").await.unwrap();
        let denied = call_error(7, "etcdserver: permission denied");
        assert_eq!(alice.get("b").await.unwrap_err(), denied);
        set_keys(&member, signer(&key_pair()));
        assert_eq!(alice.get("a").await.unwrap().count, 1);
        let later_ms = START_UNIX_MS + 2 * JWT_TTL_MS_DEFAULT;
        let auth = &member.handles.auth;
        auth.set_unix_time(member.clock.now_ms(), later_ms);
        assert_eq!(alice.get("a").await.unwrap_err(), invalid_token());
        let alice = login(&client, "alice", "pw").await.unwrap();
        assert_eq!(alice.get("a").await.unwrap().count, 1);
    });
}

#[test]
fn token_is_out_of_date_after_a_change_of_the_auth_store() {
    let member = start(signer(&key_pair()));
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let alice = login(&client, "alice", "pw").await.unwrap();
        alice.get("a").await.unwrap();
        let root = login(&client, "root", "pw").await.unwrap();
        call_ok(
            &root,
            "RoleAdd",
            &pb::AuthRoleAddRequest { name: "x".into() },
        )
        .await;
        let old = call_error(3, "etcdserver: revision of auth store is old");
        assert_eq!(alice.get("a").await.unwrap_err(), old);
        assert_eq!(alice.put("a", "1").await.unwrap_err(), old);
    });
}

#[test]
fn member_with_a_public_key_accepts_tokens_that_clients_sign() {
    let pair = key_pair();
    let member = start(keys(String::new(), pair.public_key_pem()));
    run(async {
        let client = member.client().await;
        enable(&client).await;
        let verify_only = call_error(2, "auth: token signing attempted with verify-only key");
        assert_eq!(login(&client, "alice", "pw").await.err(), Some(verify_only));
        let revision = member.handles.auth.revision();
        let signed_by = |pair| {
            let token = signer(pair).sign("alice", revision, START_UNIX_MS);
            client.with_token(&format!("Bearer {}", token.unwrap()))
        };
        signed_by(&pair).put("a", "1").await.unwrap();
        let other = key_pair();
        assert_eq!(
            signed_by(&other).get("a").await.unwrap_err(),
            invalid_token()
        );
        // A simple token must not wait for its log index.
        let simple = client.with_token("abc.99999");
        assert_eq!(simple.get("a").await.unwrap_err(), invalid_token());
    });
}
