//! Members check permissions when they apply the log, so Quorate and etcd must always decide alike.

use std::fmt::Debug;

use prost::Message;
use quorate_integration_tests::requests::{delete_between, range_between};
use quorate_integration_tests::{Binary, Client, Random, Server, ServerSetup, error_text};
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb::{
    AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest, AuthRoleAddResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleRevokePermissionRequest,
    AuthRoleRevokePermissionResponse, AuthUserAddRequest, AuthUserAddResponse,
    AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthenticateRequest, AuthenticateResponse,
    DeleteRangeResponse, RangeRequest, RangeResponse,
};
use tonic::metadata::MetadataMap;
use tonic_prost::ProstCodec;

use crate::launch::quorate;

/// Roles and their numbers of permissions. Between 13 and 49 permissions, etcd changes the order of those with the same key.
const ROLES: [(&str, u64); 4] = [("few", 4), ("some", 9), ("many", 40), ("most", 60)];
/// Users and their roles, which are not sorted.
const USERS: [(&str, &[&str]); 4] = [
    ("root", &["root"]),
    ("ann", &["some", "few"]),
    ("ben", &["many"]),
    ("cid", &["most", "few", "many"]),
];
/// Number of requests per user.
const REQUESTS_PER_USER: u64 = 60;

/// Quorate and etcd servers that get the same requests.
struct Pair {
    clients: [Client; 2],
    tokens: [MetadataMap; 2],
    _running: Vec<(Server, ServerSetup)>,
}

impl Pair {
    async fn start(binaries: [Binary; 2]) -> Pair {
        let mut clients = Vec::new();
        let mut running = Vec::new();
        for binary in binaries {
            let setup = ServerSetup::new(&binary)
                .unwrap()
                .with_args(&["--bcrypt-cost=4"]);
            let server = setup.start().unwrap();
            clients.push(Client::connect(&setup.endpoint()).await.unwrap());
            running.push((server, setup));
        }
        Pair {
            clients: clients.try_into().unwrap(),
            tokens: Default::default(),
            _running: running,
        }
    }

    /// Sends a request to both servers. Returns the responses or the error texts.
    async fn call<Q, A>(&self, method: &str, request: Q) -> [Result<A, String>; 2]
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let path = format!("/etcdserverpb.{method}");
        let call = |at: usize| {
            let codec = ProstCodec::<Q, A>::default();
            self.clients[at].unary(&path, request.clone(), codec, self.tokens[at].clone())
        };
        let (one, other) = tokio::join!(call(0), call(1));
        [one, other].map(|answer| answer.map_err(|status| error_text(&status)))
    }

    /// Sends a request to both servers. Checks that both succeed or both fail, and returns true if they succeed.
    async fn call_and_compare<Q, A>(&self, method: &str, request: Q) -> bool
    where
        Q: Message + Clone + Debug + 'static,
        A: Message + Default + 'static,
    {
        let answers = self.call::<Q, A>(method, request.clone()).await;
        let [ours, theirs] = answers.map(|answer| answer.map(|_| ()));
        assert_eq!(ours, theirs, "{method} {request:?}");
        ours.is_ok()
    }

    async fn log_in(&mut self, name: &str) {
        let request = AuthenticateRequest {
            name: name.into(),
            password: "secret".into(),
        };
        self.tokens = Default::default();
        let answers = self.call("Auth/Authenticate", request).await;
        self.tokens = answers.map(|answer: Result<AuthenticateResponse, _>| {
            let mut token = MetadataMap::new();
            token.insert("token", answer.unwrap().token.parse().unwrap());
            token
        });
    }

    /// Grants and revokes random permissions, and compares the resulting roles.
    async fn fill(&self, role: &str, grants: u64, random: &mut Random) {
        for number in 1..=grants {
            let (key, range_end) = random_range(random);
            let perm = Some(Permission {
                perm_type: i32::try_from(random.below(3)).unwrap(),
                key: key.into(),
                range_end: range_end.into(),
            });
            let name = role.to_owned();
            let grant = AuthRoleGrantPermissionRequest { name, perm };
            self.call_and_compare::<_, AuthRoleGrantPermissionResponse>(
                "Auth/RoleGrantPermission",
                grant,
            )
            .await;
            if random.one_in(12) {
                let (key, range_end) = random_range(random);
                let revoke = AuthRoleRevokePermissionRequest {
                    role: role.into(),
                    key: key.into(),
                    range_end: range_end.into(),
                };
                self.call_and_compare::<_, AuthRoleRevokePermissionResponse>(
                    "Auth/RoleRevokePermission",
                    revoke,
                )
                .await;
            }
            if number % 8 == 0 || number == grants {
                let request = AuthRoleGetRequest { role: role.into() };
                let answers = self.call("Auth/RoleGet", request).await;
                let [ours, theirs] =
                    answers.map(|answer: Result<AuthRoleGetResponse, _>| answer.unwrap().perm);
                assert_eq!(ours, theirs, "{role} after {number} grants");
            }
        }
    }
}

/// Returns a random key and `range_end`. Many ranges end before their key.
fn random_range(random: &mut Random) -> (String, String) {
    let mut letter = || char::from(b'a' + u8::try_from(random.below(9)).unwrap()).to_string();
    let key = letter();
    let end = letter();
    let range_end = match random.below(8) {
        0 | 1 => String::new(),
        2 if random.one_in(4) => "\0".to_owned(),
        _ => end,
    };
    (key, range_end)
}

#[tokio::test]
#[ignore = "needs a real etcd"]
async fn permission_checks_match_real_etcd() {
    let etcd = Binary::etcd().unwrap();
    let mut pair = Pair::start([quorate(), etcd]).await;
    let mut random = Random::new(1);
    for (role, grants) in ROLES {
        let name = role.to_owned();
        pair.call_and_compare::<_, AuthRoleAddResponse>(
            "Auth/RoleAdd",
            AuthRoleAddRequest { name },
        )
        .await;
        pair.fill(role, grants, &mut random).await;
    }
    for (user, roles) in USERS {
        let add = AuthUserAddRequest {
            name: user.into(),
            password: "secret".into(),
            ..AuthUserAddRequest::default()
        };
        pair.call_and_compare::<_, AuthUserAddResponse>("Auth/UserAdd", add)
            .await;
        for role in roles {
            let user = user.into();
            let role = (*role).into();
            let grant = AuthUserGrantRoleRequest { user, role };
            pair.call_and_compare::<_, AuthUserGrantRoleResponse>("Auth/UserGrantRole", grant)
                .await;
        }
    }
    pair.call_and_compare::<_, AuthEnableResponse>("Auth/AuthEnable", AuthEnableRequest {})
        .await;
    let mut answers = [0, 0];
    for (user, _) in USERS {
        pair.log_in(user).await;
        for _ in 0..REQUESTS_PER_USER {
            let (key, range_end) = random_range(&mut random);
            let read = RangeRequest {
                serializable: true,
                ..range_between(key.clone(), range_end.clone())
            };
            let write = delete_between(key, range_end);
            let may_read = pair
                .call_and_compare::<_, RangeResponse>("KV/Range", read)
                .await;
            let may_write = pair
                .call_and_compare::<_, DeleteRangeResponse>("KV/DeleteRange", write)
                .await;
            answers[usize::from(may_read)] += 1;
            answers[usize::from(may_write)] += 1;
        }
    }
    assert!(answers.iter().all(|count| *count > 20), "{answers:?}");
}
