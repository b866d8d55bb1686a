//! Calls each method and route of a member, and compares its guards with `routes.txt`.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage};
use quorate_integration_tests::http1::{Connection, Request};
use quorate_integration_tests::{Client, Server, ServerSetup, runtime};
use quorate_rpc::Services;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

use super::{base64, gateway, token};
use crate::launch::start_member;
use crate::overload::memory_mib;
use crate::raw_requests::RawCodec;

/// Values of the column `needs`, each with a user who has just that.
const CALLERS: [(&str, &str); 4] = [
    ("anyone", ""),
    ("user", "nobody"),
    ("keys", "alice"),
    ("root", "root"),
];
const ROOT: usize = 3;
const BUDGETS: [&str; 5] = ["small", "fixed", "unread", "reserved", "paced"];
const LEVELS: [&str; 4] = ["admin", "writes", "all", "none"];
const REFUSALS: [&str; 3] = [
    "user name is empty",
    "permission denied",
    "Insufficient credentials",
];
/// Ends of the paths of the streams that go on after their first response.
const ENDLESS: [&str; 4] = [
    "/Watch",
    "/LeaseKeepAlive",
    "/Observe",
    "/ServerReflectionInfo",
];

const PATIENCE: Duration = Duration::from_secs(60);

/// A path, with one line of `routes.txt` about it.
#[derive(Debug)]
struct Route {
    path: String,
    /// Path of that line.
    method: &'static str,
    /// Places in [`CALLERS`] and in [`LEVELS`].
    needs: usize,
    audit: usize,
    budget: &'static str,
    request: String,
}

/// Returns all routes that the member has, in the order of the file. Fails for one that the file lacks.
fn routes() -> Vec<Route> {
    let paths = Services::paths();
    let mut routes = Vec::new();
    let lines = include_str!("routes.txt").lines();
    for line in lines.filter(|line| line.starts_with('/')) {
        let words = Vec::from_iter(line.split_whitespace());
        let request = words[4..].join(" ");
        let parts = request.split(['<', '>']).enumerate();
        let request = String::from_iter(parts.map(|(at, part)| match at % 2 {
            0 => part.to_owned(),
            _ => base64(part),
        }));
        let route = |(path, _): &(String, String)| Route {
            path: path.clone(),
            method: words[0],
            needs: CALLERS
                .iter()
                .position(|(needs, _)| *needs == words[1])
                .unwrap(),
            budget: BUDGETS.iter().find(|budget| **budget == words[2]).unwrap(),
            audit: LEVELS.iter().position(|level| *level == words[3]).unwrap(),
            request: request.clone(),
        };
        let before = routes.len();
        routes.extend(
            paths
                .iter()
                .filter(|(_, method)| method == words[0])
                .map(route),
        );
        assert!(routes.len() > before, "{} does not exist", words[0]);
    }
    let stated = BTreeSet::from_iter(routes.iter().map(|route| &route.path));
    let missing = Vec::from_iter(paths.iter().filter(|(path, _)| !stated.contains(path)));
    assert!(
        missing.is_empty(),
        "state the guards of {missing:?} in routes.txt"
    );
    routes
}

impl Route {
    fn is_grpc(&self) -> bool {
        self.path.contains('.')
    }

    fn is_refusal(&self, response: &str) -> bool {
        // As in etcd, an observer that is refused gets nothing. Metrics have the texts of errors too.
        response.is_empty() && self.method.ends_with("/Observe")
            || response.len() < 1_000 && REFUSALS.iter().any(|text| response.contains(text))
    }

    fn is_endless(&self) -> bool {
        ENDLESS.iter().any(|end| self.method.ends_with(end))
    }
}

/// A member with all routes, both kinds of authentication, and a large value.
struct Member {
    setup: ServerSetup,
    server: Server,
    /// Token of each of the [`CALLERS`].
    tokens: [String; 4],
    v2_token: String,
    messages: DescriptorPool,
    client: Client,
    runtime: Runtime,
}

/// A call of gRPC that is under way.
type Started = (mpsc::Sender<Bytes>, Streaming<Bytes>);

impl Member {
    fn start(args: &[&str]) -> Self {
        let all = [
            "--enable-v2",
            "--console-edits",
            "--bcrypt-cost=4",
            "--max-request-bytes=500000",
        ];
        let (setup, server) = start_member(&[&all, args].concat());
        let runtime = runtime().unwrap();
        let mut this = Self {
            client: runtime
                .block_on(Client::connect(&setup.endpoint()))
                .unwrap(),
            messages: DescriptorPool::decode(quorate_proto::FILE_DESCRIPTOR_SET).unwrap(),
            tokens: Default::default(),
            v2_token: String::new(),
            setup,
            server,
            runtime,
        };
        this.as_root("lease/grant", &json!({"ID": 1, "TTL": 600}));
        for item in ["1,", "2,"] {
            let value = base64(format!("[{}0]", item.repeat(200_000)));
            this.as_root(
                "kv/put",
                &json!({"key": base64("/alice/big"), "value": value, "lease": 1}),
            );
        }
        this.as_root(
            "election/campaign",
            &json!({"name": base64("/alice/e"), "lease": 1}),
        );
        this.add_v2_users();
        this.v2_token = token(&this.setup.endpoint(), "root");
        this.act_as_v2_root();
        for name in ["root", "alice", "nobody", "v2-api"] {
            this.as_root(
                "auth/user/add",
                &json!({"name": name, "password": "sesame"}),
            );
        }
        let own = json!({"permType": "READWRITE", "key": base64("/alice/"), "range_end": base64("/alice0")});
        this.as_root("auth/role/add", &json!({"name": "own"}));
        this.as_root("auth/role/grant", &json!({"name": "own", "perm": own}));
        for (user, role) in [("root", "root"), ("v2-api", "root"), ("alice", "own")] {
            this.as_root("auth/user/grant", &json!({"user": user, "role": role}));
        }
        this.enable_auth();
        this
    }

    fn add_v2_users(&self) {
        let own = json!({"kv": {"read": ["/alice*"], "write": ["/alice*"]}});
        for (path, body) in [
            ("roles/guest", json!({"role": "guest"})),
            ("roles/own", json!({"role": "own", "permissions": own})),
            ("users/root", json!({"user": "root", "password": "sesame"})),
            (
                "users/nobody",
                json!({"user": "nobody", "password": "sesame"}),
            ),
            (
                "users/alice",
                json!({"user": "alice", "password": "sesame", "roles": ["own"]}),
            ),
            ("enable", json!({})),
        ] {
            let request = Request::new(format!("PUT /v2/auth/{path}")).body(body.to_string());
            let response = request.send(&self.setup.endpoint()).unwrap();
            assert!(response.status < 300, "{response:?}");
        }
    }

    /// Only that user may change the v3 users while only v2 authentication is on.
    fn act_as_v2_root(&mut self) {
        self.tokens[ROOT].clone_from(&self.v2_token);
    }

    fn enable_auth(&mut self) {
        self.act_as_v2_root();
        self.as_root("auth/enable", &json!({}));
        for (at, (_, name)) in CALLERS.iter().enumerate().skip(1) {
            self.tokens[at] = token(&self.setup.endpoint(), name);
        }
    }

    /// Turns authentication on again if the route has turned it off.
    fn recover_from(&mut self, route: &Route) {
        if route.method.ends_with("/AuthDisable") {
            self.enable_auth();
        }
    }

    #[track_caller]
    fn as_root(&self, path: &str, body: &Value) {
        let response = gateway(&self.setup.endpoint(), path, &self.tokens[ROOT], body);
        assert!(response["header"].is_object(), "{path}: {response}");
    }

    /// Returns the request of a route. Its URL of a peer is that of this member, which refuses to add or move anything there.
    fn request(&self, route: &Route) -> String {
        let url = self.setup.peer_url();
        route.request.replace("PEER_URL", &url)
    }

    fn message(&self, route: &Route) -> Bytes {
        let (service, name) = route.path[1..].split_once('/').unwrap();
        let Some(service) = self.messages.get_service_by_name(service) else {
            // The request is one text in its first field, or has no field.
            return self
                .request(route)
                .trim_matches('-')
                .to_owned()
                .encode_to_vec()
                .into();
        };
        let method = service.methods().find(|method| method.name() == name);
        let json: Value = self.request(route).parse().unwrap();
        let message = DynamicMessage::deserialize(method.unwrap().input(), &json);
        message.unwrap().encode_to_vec().into()
    }

    async fn begin_grpc(
        &self,
        client: &Client,
        route: &Route,
        caller: usize,
        message: Bytes,
    ) -> Result<Started, Status> {
        let (mut sender, requests) = mpsc::channel(1);
        let mut metadata = MetadataMap::new();
        sender.try_send(message).unwrap();
        if !route.is_endless()
            || route.method.ends_with("/Observe")
            || route.method.contains("Health")
        {
            // This ends the requests.
            sender = mpsc::channel(1).0;
        }
        if caller > 0 {
            metadata.insert("token", self.tokens[caller].parse().unwrap());
        }
        let responses = client.both_ways(&route.path, requests, RawCodec, metadata);
        Ok((sender, timeout(PATIENCE, responses).await.unwrap()?))
    }

    fn call_grpc(&self, route: &Route, caller: usize, message: Bytes) -> Result<String, Status> {
        self.runtime.block_on(async {
            let (_sender, mut responses) = self
                .begin_grpc(&self.client, route, caller, message)
                .await?;
            let mut text = String::new();
            while let Some(response) = responses.message().await? {
                text += &String::from_utf8_lossy(&response);
                if route.is_endless() {
                    break;
                }
            }
            Ok(text)
        })
    }

    fn http_request(&self, route: &Route, caller: usize) -> Request {
        let path = &route.path;
        let text = self.request(route);
        let request = match text.split_once(' ').unwrap_or((&text, "")) {
            _ if text.starts_with('{') => Request::new(format!("POST {path}")).body(&text),
            (method, rest) => Request::new(format!("{method} {path}{rest}")),
        };
        let request = request.header("Content-Type", "application/json");
        match caller {
            0 => request,
            _ if path.starts_with("/v2/") => request.user(&format!("{}:sesame", CALLERS[caller].1)),
            _ => request.header("Authorization", &self.tokens[caller]),
        }
    }

    /// Returns the response or the error as text; of an endless stream only its beginning.
    fn call(&self, route: &Route, caller: usize) -> String {
        if route.is_grpc() {
            let result = self.call_grpc(route, caller, self.message(route));
            return result.unwrap_or_else(|status| status.message().to_owned());
        }
        let mut connection = Connection::open(&self.setup.endpoint()).unwrap();
        let request = self.http_request(route, caller);
        if !route.is_endless() {
            return connection.call(&request).unwrap().body;
        }
        let response = connection.begin(&request).unwrap();
        match response.header("transfer-encoding") {
            Some(_) => String::from_utf8(connection.next_chunk().unwrap().unwrap()).unwrap(),
            None => {
                self.http_request(route, caller)
                    .send(&self.setup.endpoint())
                    .unwrap()
                    .body
            }
        }
    }
}

/// Returns true if the audit log has a line between the marks around the call of root for each route.
fn audited(path: &Path) -> Vec<bool> {
    let text = std::fs::read_to_string(path).unwrap();
    let calls = text.split("name=before-").skip(1).map(|rest| {
        let lines = rest.lines().skip(1);
        let mut own = lines.take_while(|line| !line.contains("name=after-"));
        own.any(|line| line.contains(r#""address":"127."#))
    });
    calls.collect()
}

#[test]
fn each_route_refuses_the_callers_that_lack_what_it_needs() {
    let mut member = Member::start(&[]);
    let mut problems = Vec::new();
    for route in routes() {
        for (caller, name) in CALLERS.iter().enumerate().take(route.needs + 1) {
            let text = member.call(&route, caller);
            if route.is_refusal(&text) != (caller < route.needs) {
                problems.push(format!("{} as {name:?}: {text:.200}", route.path));
            }
            if route.budget == "small" && text.len() >= 64 << 10 {
                problems.push(format!("{} is not small", route.path));
            }
        }
        member.recover_from(&route);
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn each_route_is_audited_from_its_level_on() {
    let routes = routes();
    for (at, level) in LEVELS.iter().enumerate().take(3) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let file = format!("--audit-log={}", path.display());
        let mut member = Member::start(&[&file, &format!("--audit-log-level={level}")]);
        for (number, route) in routes.iter().enumerate() {
            let mark = |side| json!({"name": format!("{side}-{number}")});
            member.as_root("auth/role/add", &mark("before"));
            member.call(route, ROOT);
            if route.method.ends_with("/AuthDisable") {
                member.act_as_v2_root();
            }
            member.as_root("auth/role/add", &mark("after"));
            member.recover_from(route);
        }
        member.server.terminate().unwrap();
        let audited = audited(&path);
        assert_eq!(audited.len(), routes.len());
        let all = routes.iter().zip(audited);
        let wrong =
            Vec::from_iter(all.filter(|(route, has_line)| *has_line != (route.audit <= at)));
        assert!(wrong.is_empty(), "at the level {level}: {wrong:#?}");
    }
}

#[test]
fn each_method_and_call_of_the_console_refuses_a_huge_request() {
    let member = Member::start(&[]);
    for route in routes() {
        if route.is_grpc() {
            let refused = member.call_grpc(&route, ROOT, vec![0; 1 << 20].into());
            assert_eq!(
                refused.err().map(|status| status.code()),
                Some(Code::ResourceExhausted),
                "{route:?}"
            );
        } else if route.path.starts_with("/console/api/") {
            let request = member
                .http_request(&route, ROOT)
                .body(" ".repeat((4 << 20) + 1));
            assert_eq!(request.send(&member.setup.endpoint()).unwrap().status, 413);
        }
    }
}

#[test]
fn many_unread_responses_stay_within_the_memory_limit() {
    let member = Member::start(&["--memory-limit=128MiB"]);
    let endpoint = member.setup.endpoint();
    let pid = member.server.pid();
    let before_mib = memory_mib(pid, "VmHWM");
    for route in routes().iter().filter(|route| route.budget != "small") {
        let mut sockets = Vec::new();
        let mut calls = Vec::new();
        for _ in 0..6 {
            if route.is_grpc() {
                calls.push(member.runtime.block_on(async {
                    let client = Client::connect(&endpoint).await.unwrap();
                    member
                        .begin_grpc(&client, route, ROOT, member.message(route))
                        .await
                }));
            } else {
                let mut socket = TcpStream::connect(&endpoint).unwrap();
                socket
                    .write_all(member.http_request(route, ROOT).encode().as_bytes())
                    .unwrap();
                socket.set_read_timeout(Some(PATIENCE)).unwrap();
                sockets.push(socket);
            }
        }
        // Each response has begun.
        sockets
            .iter()
            .for_each(|socket| assert_eq!(socket.peek(&mut [0]).unwrap(), 1));
        let grown_mib = memory_mib(pid, "VmHWM") - before_mib;
        assert!(grown_mib < 96, "{grown_mib} MiB after {route:?}");
    }
}
