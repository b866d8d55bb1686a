//! Every method, called with every kind of credentials and key range, compared with a model of etcd's rules.
mod model;
mod requests;

use std::collections::BTreeSet;

use bytes::Bytes;
use h2::client::SendRequest;
use proptest::prelude::*;
use quorate_auth::{JWT_TTL_MS_DEFAULT, TOKEN_TTL_MS_DEFAULT, TokenProvider};
use quorate_frontend::{Method, MethodKind};
use serde_json::{Value, json};
use test_kit::certificates::key_pair;

use self::model::{Caller, Grant, Outcome, REGIONS, expected};
use self::requests::{Request, all_requests, bytes, encode};
use crate::echo_server::{framed, post, run};
use crate::jwt::{START_UNIX_MS, set_keys, signer};
use crate::member::{Setup, TestMember};
use crate::tls::Authority;

/// Way of a call to the services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    Grpc,
    /// gRPC from the JSON gateway of a proxy.
    ForeignGateway,
    Gateway,
}

/// Connection and token with which calls are made.
#[derive(Clone)]
struct Client {
    http: SendRequest<Bytes>,
    token: Option<String>,
    route: Route,
}

impl Client {
    /// Returns the error of a call, or the text of its first response. Both are empty for an empty stream.
    async fn call(&self, request: &Request) -> String {
        let (mut head, body) = if self.route == Route::Gateway {
            let head = http::Request::post(format!("https://test/v3/{}", request.path));
            (head, request.json.to_string().into())
        } else {
            (post(request.method.path()), framed(&encode(request)))
        };
        if let Some(token) = &self.token {
            head = head.header("authorization", token);
        }
        if self.route == Route::ForeignGateway {
            head = head.header("grpcgateway-accept", "*/*");
        }
        let mut http = self.http.clone().ready().await.unwrap();
        let (response, mut send) = http.send_request(head.body(()).unwrap(), false).unwrap();
        send.send_data(body, true).unwrap();
        let (head, mut body) = response.await.unwrap().into_parts();
        let mut text = Vec::new();
        while let Some(data) = body.data().await {
            let data = data.unwrap();
            body.flow_control().release_capacity(data.len()).unwrap();
            text.extend(data);
            if request.method.kind() != MethodKind::Unary {
                break;
            }
        }
        if text.is_empty() {
            let end = body.trailers().await.unwrap().unwrap_or(head.headers);
            let message = end.get("grpc-message");
            text.extend(message.map_or(&[][..], |message| message.as_bytes()));
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Makes a call through the gateway that must succeed.
    async fn must(&self, path: &'static str, json: Value) -> Value {
        let text = self
            .call(&Request::new(Method::KvPut, path, json, Vec::new()))
            .await;
        assert!(text.starts_with("{\"header\""), "{path}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    async fn login(&self, name: &str) -> String {
        let login = json!({"name": name, "password": "pw"});
        let response = self.must("auth/authenticate", login).await;
        response["token"].as_str().unwrap().to_owned()
    }
}

/// Creates the users, and the keys that [`all_requests`] expects. Enables authentication.
async fn set_up(admin: &Client, grants: &[Grant; 3]) {
    admin.must("auth/role/add", json!({"name": "r"})).await;
    for (name, role) in [("root", "root"), ("alice", "r")] {
        admin
            .must("auth/user/add", json!({"name": name, "password": "pw"}))
            .await;
        admin
            .must("auth/user/grant", json!({"user": name, "role": role}))
            .await;
    }
    for (grant, (key, end)) in grants.iter().zip(REGIONS) {
        let end = if grant.is_whole_region { end } else { "" };
        let kind = match (grant.may_read, grant.may_write) {
            (false, false) => continue,
            (true, false) => 0,
            (false, true) => 1,
            (true, true) => 2,
        };
        let perm = json!({"permType": kind, "key": bytes(key), "range_end": bytes(end)});
        admin
            .must("auth/role/grant", json!({"name": "r", "perm": perm}))
            .await;
    }
    for id in [7, 8, 9] {
        admin
            .must("lease/grant", json!({"ID": id, "TTL": 1_000}))
            .await;
    }
    admin
        .must("election/campaign", json!({"name": bytes("c"), "lease": 8}))
        .await;
    admin
        .must("kv/put", json!({"key": bytes("b1"), "lease": 9}))
        .await;
    admin.must("auth/enable", json!({})).await;
}

/// Returns true for the combinations that would only take time. `token` is the index of the token, and 0 stands for none.
fn is_left_out(name: Option<&str>, token: usize, route: Route) -> bool {
    match (name, route) {
        (None, Route::Gateway | Route::ForeignGateway) => true,
        (Some("root"), Route::Grpc) | (None, _) | (Some(""), Route::Gateway) => false,
        (Some("root"), Route::Gateway) => token > 3,
        (Some("root"), _) => !matches!(token, 0 | 2),
        _ => token > 0 || route != Route::Grpc,
    }
}

/// Sets a member up, and returns clients with all kinds of credentials, each with the caller that it must be taken for.
async fn clients(
    member: &TestMember,
    authority: &Authority,
    grants: &[Grant; 3],
) -> Vec<(String, Client, Caller)> {
    let _leads = member.client().await;
    let mut connections = Vec::new();
    for name in ["", "root", "alice", "ghost"] {
        connections.push((Some(name), authority.connect(member.addr, name).await));
    }
    connections.push((None, crate::echo_server::connect(member.addr).await.0));
    let admin = Client {
        http: connections[0].1.clone(),
        token: None,
        route: Route::Gateway,
    };
    set_up(&admin, grants).await;
    let auth = &member.handles.auth;
    let keys = key_pair();
    set_keys(member, signer(&keys));
    let sign = |name, revision, unix_ms| signer(&keys).sign(name, revision, unix_ms).unwrap();
    let mut expired = admin.login("root").await;
    auth.sweep_tokens(member.clock.now_ms() + 2 * TOKEN_TTL_MS_DEFAULT);
    let mut made_by_client = Caller::InvalidToken;
    if auth.signs_tokens() {
        expired = sign(
            "root",
            auth.revision(),
            START_UNIX_MS - 2 * JWT_TTL_MS_DEFAULT,
        );
        made_by_client = Caller::User("alice");
    }
    let tokens = [
        None,
        Some((admin.login("root").await, Caller::User("root"))),
        Some((admin.login("alice").await, Caller::User("alice"))),
        Some((
            sign("alice", auth.revision(), START_UNIX_MS),
            made_by_client,
        )),
        Some((expired, Caller::InvalidToken)),
    ];
    let mut clients = Vec::new();
    for (name, http) in connections {
        for (at, token) in tokens.iter().enumerate() {
            for route in [Route::Grpc, Route::ForeignGateway, Route::Gateway] {
                let caller = match (token, name, route) {
                    _ if is_left_out(name, at, route) => continue,
                    (None, Some(name), Route::Gateway) if !name.is_empty() => {
                        Caller::NamedAtGateway
                    }
                    (Some((_, caller)), ..) => *caller,
                    (None, Some(name), Route::Grpc) => Caller::User(name),
                    (None, ..) => Caller::Nobody,
                };
                let token = token.as_ref().map(|(token, _)| token.clone());
                let client = Client {
                    http: http.clone(),
                    token,
                    route,
                };
                clients.push((
                    format!("{route:?}, certificate {name:?}, token {at}"),
                    client,
                    caller,
                ));
            }
        }
    }
    clients
}

fn check(token_provider: TokenProvider, grants: &[Grant; 3]) {
    let authority = Authority::new();
    let member = TestMember::with_setup(&Setup {
        token_provider,
        tls: Some(authority.acceptor()),
        has_client_cert_auth: true,
        ..Setup::default()
    });
    run(async {
        let mut clients = clients(&member, &authority, grants).await;
        // `AuthDisable` is the last request, and all other callers must have tried it before root does.
        clients.sort_by_key(|(.., caller)| *caller == Caller::User("root"));
        let mut requests = all_requests();
        let last = requests.pop();
        for request in test_size::sample(5, requests).chain(last) {
            for (credentials, client, caller) in &clients {
                if client.route == Route::Gateway && request.path.is_empty() {
                    continue;
                }
                let text = client.call(&request).await;
                let wanted = expected(*caller, grants, &request);
                assert_eq!(
                    Outcome::of(&request, &text),
                    wanted,
                    "{request:?} by {credentials}: {text}"
                );
                if request.method == Method::AuthDisable && wanted == Outcome::Allowed {
                    return;
                }
            }
        }
        panic!("root has not disabled authentication");
    });
}

fn grants() -> impl Strategy<Value = [Grant; 3]> {
    let likely = || prop::bool::weighted(0.7);
    prop::array::uniform3((likely(), likely(), likely()).prop_map(
        |(may_read, may_write, is_whole_region)| Grant {
            may_read,
            may_write,
            is_whole_region,
        },
    ))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: test_size::pick(1, 2), max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn calls_are_allowed_as_in_the_model_with_simple_tokens(grants in grants()) {
        check(TokenProvider::default(), &grants);
    }

    #[test]
    fn calls_are_allowed_as_in_the_model_with_jwt_tokens(grants in grants()) {
        check(TokenProvider::Jwt, &grants);
    }
}

#[test]
fn every_method_has_a_request() {
    let covered: BTreeSet<Method> = all_requests()
        .iter()
        .map(|request| request.method)
        .collect();
    assert_eq!(covered, Method::ALL.iter().copied().collect());
}
