//! The gateway and the gRPC proxy as processes in front of servers.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::inspect::metric_value;
use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::requests::{operation, put_request, range_between, txn_request};
use quorate_integration_tests::{Binary, Client, KillOnDrop, ServerSetup, free_port, try_ctl};
use quorate_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use tempfile::TempDir;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use crate::assertions::assert_has;
use crate::embedded::Embedded;
use crate::launch::{quorate, start_member};
use crate::tls::Secured;

/// Time limit of everything that a test waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// Process of a proxy. It is killed on drop.
pub(crate) struct Proxy {
    child: KillOnDrop,
    dir: TempDir,
    pub(crate) endpoint: String,
}

impl Proxy {
    fn spawn(command: &str, endpoints: &str, flags: &str) -> Self {
        Self::spawn_program(&quorate(), command, endpoints, flags)
    }

    /// Starts a proxy of this program, without waiting for it.
    pub(crate) fn spawn_program(
        program: &Binary,
        command: &str,
        endpoints: &str,
        flags: &str,
    ) -> Self {
        let dir = TempDir::new().unwrap();
        let endpoint = format!("127.0.0.1:{}", free_port());
        let child = Command::new(program.path())
            .args([
                command,
                "start",
                "--listen-addr",
                &endpoint,
                "--endpoints",
                endpoints,
            ])
            .args(flags.replace("SELF", &endpoint).split_whitespace())
            .current_dir(dir.path())
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stderr(File::create(dir.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        Self {
            child: KillOnDrop(child),
            dir,
            endpoint,
        }
    }

    /// Starts a gRPC proxy. `SELF` in the flags stands for its address.
    pub(crate) fn grpc(endpoints: &str, flags: &str) -> Self {
        let proxy = Self::spawn("grpc-proxy", endpoints, flags);
        proxy.wait_for_log("started gRPC proxy");
        proxy
    }

    pub(crate) fn wait_for_log(&self, text: &str) {
        wait_for(text, || {
            fs::read_to_string(self.dir.path().join("log")).unwrap()
        });
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.0.id()
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.endpoint).await.unwrap()
    }

    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let text = http_get(&self.endpoint, "/proxy/metrics");
        metric_value(&text, name).unwrap()
    }
}

pub(crate) async fn until(condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition().await {
        assert!(Instant::now() < deadline, "the condition stays false");
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the revision of the put.
pub(crate) async fn put(client: &Client, key: &'static str, value: &str) -> i64 {
    let request = put_request(key, value.to_owned());
    let response: pb::PutResponse = client.call("KV/Put", request).await.unwrap();
    response.header.unwrap().revision
}

/// Enables authentication, and returns the metadata of `root` and of a user without permissions.
pub(crate) async fn enable_auth(proxy: &Proxy) -> [MetadataMap; 2] {
    for line in [
        "user add root:secret",
        "user add guest:secret",
        "auth enable",
    ] {
        try_ctl(&proxy.endpoint, None, line).unwrap();
    }
    let mut all = [MetadataMap::new(), MetadataMap::new()];
    for (name, metadata) in ["root", "guest"].into_iter().zip(&mut all) {
        let login = pb::AuthenticateRequest {
            name: name.into(),
            password: "secret".into(),
        };
        let response: pb::AuthenticateResponse = proxy
            .client()
            .await
            .call("Auth/Authenticate", login)
            .await
            .unwrap();
        metadata.insert("token", response.token.parse().unwrap());
    }
    all
}

async fn call<Q, A>(client: &Client, path: &str, request: Q) -> A
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    client
        .unary(
            path,
            request,
            ProstCodec::<Q, A>::default(),
            MetadataMap::new(),
        )
        .await
        .unwrap()
}

async fn grant(client: &Client) -> pb::LeaseGrantResponse {
    let request = pb::LeaseGrantRequest { ttl: 600, id: 0 };
    client.call("Lease/LeaseGrant", request).await.unwrap()
}

async fn read_serializable(client: &Client, metadata: &MetadataMap) -> Result<Vec<u8>, Status> {
    let request = pb::RangeRequest {
        key: "key".into(),
        serializable: true,
        ..Default::default()
    };
    let codec = ProstCodec::<_, pb::RangeResponse>::default();
    let response = client
        .unary("/etcdserverpb.KV/Range", request, codec, metadata.clone())
        .await?;
    Ok(response
        .kvs
        .iter()
        .flat_map(|kv| kv.value.to_vec())
        .collect())
}

#[tokio::test]
async fn gateway_skips_a_failed_endpoint_and_takes_it_back() {
    let server = Embedded::start(&[]);
    let down = format!("127.0.0.1:{}", free_port());
    let gateway = Proxy::spawn(
        "gateway",
        &format!("{down},http://{}", server.endpoint()),
        "--retry-delay=50ms",
    );
    gateway.wait_for_log("ready to proxy client requests");
    assert_eq!(put(&gateway.client().await, "key", "value").await, 2);
    gateway.wait_for_log("deactivated endpoint");
    let _listener = std::net::TcpListener::bind(&down).unwrap();
    gateway.wait_for_log("\"activated\"");

    let mut looped = Proxy::spawn("gateway", &down, "--endpoints=SELF");
    looped.wait_for_log("should not resolve to the gateway listen addr");
    assert_eq!(looped.child.0.wait().unwrap().code(), Some(1));
}

#[tokio::test]
async fn namespace_holds_keys_and_leases() {
    let server = Embedded::start(&[]);
    let proxy = Proxy::grpc(&server.endpoint(), "--namespace=app/");
    let client = proxy.client().await;
    try_ctl(&server.endpoint(), None, "put other hidden").unwrap();
    let lease = grant(&client).await;
    let all = range_between("\0", "\0");
    let write = pb::PutRequest {
        key: "key".into(),
        lease: lease.id,
        ..Default::default()
    };
    let operations = [
        pb::request_op::Request::RequestPut(write),
        pb::request_op::Request::RequestRange(all.clone()),
    ];
    let success = operations.map(operation).to_vec();
    let txn: pb::TxnResponse = client.call("KV/Txn", txn_request(success)).await.unwrap();
    let Some(pb::response_op::Response::ResponseRange(range)) = &txn.responses[1].response else {
        panic!("{txn:?}")
    };
    assert_eq!((range.count, &range.kvs[0].key[..]), (1, &b"key"[..]));
    let codec = ProstCodec::<_, pb::RangeStreamResponse>::default();
    let mut parts = client
        .server_stream(
            "/etcdserverpb.KV/RangeStream",
            all,
            codec,
            MetadataMap::new(),
        )
        .await
        .unwrap();
    assert_eq!(
        parts
            .message()
            .await
            .unwrap()
            .unwrap()
            .range_response
            .unwrap()
            .kvs,
        range.kvs
    );
    let line = format!("lease timetolive {:x} --keys", lease.id);
    let time = try_ctl(&proxy.endpoint, None, &line).unwrap();
    assert!(time.contains("attached keys([key])"), "{time}");
    assert!(
        try_ctl(&server.endpoint(), None, "get app/key")
            .unwrap()
            .starts_with("app/key")
    );
}

#[tokio::test]
async fn namespace_holds_locks_and_elections() {
    let server = Embedded::start(&[]);
    let proxy = Proxy::grpc(&server.endpoint(), "--namespace=app/");
    let client = proxy.client().await;
    let lease = grant(&client).await;
    let held: lock::LockResponse = call(
        &client,
        "/v3lockpb.Lock/Lock",
        lock::LockRequest {
            name: "lock".into(),
            lease: lease.id,
        },
    )
    .await;
    assert!(held.key.starts_with(b"lock/"));
    let campaign = election::CampaignRequest {
        name: "vote".into(),
        lease: lease.id,
        value: "me".into(),
    };
    let won: election::CampaignResponse =
        call(&client, "/v3electionpb.Election/Campaign", campaign).await;
    let keys = || {
        try_ctl(&server.endpoint(), None, "get a --from-key --keys-only")
            .unwrap()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(keys(), format!("app/lock/{0:x} app/vote/{0:x}", lease.id));
    let _: lock::UnlockResponse = call(
        &client,
        "/v3lockpb.Lock/Unlock",
        lock::UnlockRequest { key: held.key },
    )
    .await;
    let _: election::ResignResponse = call(
        &client,
        "/v3electionpb.Election/Resign",
        election::ResignRequest { leader: won.leader },
    )
    .await;
    assert_eq!(keys(), "");
}

#[tokio::test]
async fn lease_is_renewed_through_the_proxy() {
    let server = Embedded::start(&[]);
    let proxy = Proxy::grpc(&server.endpoint(), "");
    let client = proxy.client().await;
    let lease = grant(&client).await;
    let (requests, mut renewals) = client
        .stream::<_, pb::LeaseKeepAliveResponse>(
            "Lease/LeaseKeepAlive",
            pb::LeaseKeepAliveRequest { id: lease.id },
        )
        .await
        .unwrap();
    assert_eq!(renewals.message().await.unwrap().unwrap().ttl, 600);
    requests
        .send(pb::LeaseKeepAliveRequest { id: lease.id })
        .await
        .unwrap();
    drop(requests);
    assert_eq!(renewals.message().await.unwrap().unwrap().id, lease.id);
    assert_eq!(renewals.message().await.unwrap(), None);
}

#[tokio::test]
async fn cache_follows_writes_and_permissions() {
    let server = Embedded::start(&[]);
    let proxy = Proxy::grpc(&server.endpoint(), "");
    let reader = proxy.client().await;
    let writer = proxy.client().await;
    let nobody = MetadataMap::new();
    for value in ["1", "2", "3"] {
        put(&writer, "key", value).await;
        assert_eq!(
            read_serializable(&reader, &nobody).await.unwrap(),
            value.as_bytes()
        );
    }
    until(async || {
        read_serializable(&reader, &nobody).await.is_ok()
            && proxy.metric("etcd_grpc_proxy_cache_hits_total").await > 0.0
    })
    .await;
    put(
        &Client::connect(&server.endpoint()).await.unwrap(),
        "key",
        "4",
    )
    .await;
    until(async || read_serializable(&reader, &nobody).await.unwrap() == b"4").await;

    let [root, guest] = enable_auth(&proxy).await;
    assert_eq!(read_serializable(&reader, &root).await.unwrap(), b"4");
    assert_eq!(
        read_serializable(&reader, &guest).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    assert_eq!(
        read_serializable(&reader, &nobody)
            .await
            .unwrap_err()
            .message(),
        "etcdserver: user name is empty"
    );
    until(async || http_get(&proxy.endpoint, "/proxy/health").contains(r#""health":"true""#)).await;
}

#[tokio::test]
async fn proxies_list_each_other_and_report_health() {
    let (setup, mut server) = start_member(&["--heartbeat-interval=20", "--election-timeout=200"]);
    let metrics = format!("127.0.0.1:{}", free_port());
    let flags = "--advertise-client-url=SELF --resolver-prefix=proxies --resolver-ttl=30";
    let first = Proxy::grpc(
        &setup.endpoint(),
        &format!("{flags} --metrics-addr=http://{metrics} --max-send-bytes=1000"),
    );
    let second = Proxy::grpc(
        &setup.endpoint(),
        &format!("{flags} --endpoints-auto-sync-interval=50ms"),
    );
    first.wait_for_log("registered session with lease");
    second.wait_for_log("registered session with lease");
    second.wait_for_log(&format!("\"endpoints\":[\"http://{}\"]", setup.endpoint()));
    let list = try_ctl(&first.endpoint, None, "member list").unwrap();
    assert!(
        list.contains(&first.endpoint) && list.contains(&second.endpoint),
        "{list}"
    );
    let error = try_ctl(
        &first.endpoint,
        None,
        &format!("put key {}", "x".repeat(1000)),
    )
    .unwrap_err();
    assert_has(&error, &["trying to send message larger than max"]);

    assert!(http_get(&metrics, "/metrics").contains("etcd_server_has_leader 1"));
    until(async || http_get(&metrics, "/health").contains(r#""health":"true""#)).await;
    server.kill().unwrap();
    let health = Request::new("GET /health").send(&metrics).unwrap();
    assert_eq!(health.status, 503);
}

#[test]
fn both_sides_use_tls_and_the_proxy_has_no_user() {
    let secured = Secured::new();
    let setup = ServerSetup::new(&secured.quorate()).unwrap();
    let _server = setup.start().unwrap();
    let flags = |common_name| {
        let files = secured.user(common_name);
        let cert = files.own.cert.display();
        let key = files.own.key.display();
        let authority = files.authority.display();
        let own = &secured.server.own;
        format!(
            "--cert={cert} --key={key} --cacert={authority} --trusted-ca-file={authority} --cert-file={} --key-file={}",
            own.cert.display(),
            own.key.display()
        )
    };
    let mut named = Proxy::spawn("grpc-proxy", &setup.endpoint(), &flags("root"));
    named.wait_for_log("cert has non empty Common Name (root)");
    assert_eq!(named.child.0.wait().unwrap().code(), Some(1));

    let proxy = Proxy::grpc(&setup.endpoint(), &flags(""));
    assert_eq!(
        try_ctl(
            &proxy.endpoint,
            Some(&secured.user("alice")),
            "put key value"
        )
        .unwrap(),
        "OK\n"
    );
    assert!(try_ctl(&proxy.endpoint, None, "get key --command-timeout=200ms").is_err());
}

#[tokio::test]
async fn write_waits_until_leasing_client_has_dropped_its_key() {
    let server = Embedded::start(&[]);
    let flags = "--namespace=app/ --experimental-leasing-prefix=owners/";
    let proxy = Proxy::grpc(&server.endpoint(), flags);
    let direct = |line: &str| try_ctl(&server.endpoint(), None, line).unwrap();
    let value = |key: &str| direct(&format!("get {key} --print-value-only"));
    assert_eq!(put(&proxy.client().await, "key", "old").await, 2);
    let writes = [
        ("put key new --prev-kv", "OK\nkey\nold", "old", "new"),
        ("del k --from-key --prev-kv", "1\nkey\nnew", "new", ""),
    ];
    for (line, output, before, after) in writes {
        direct("put app/owners/key owned");
        let endpoint = proxy.endpoint.clone();
        let write = std::thread::spawn(move || try_ctl(&endpoint, None, line));
        until(async || value("app/owners/key").trim() == "REVOKE").await;
        assert_eq!(value("app/key").trim(), before);
        direct("del app/owners/key");
        assert_eq!(write.join().unwrap().unwrap().trim(), output);
        assert_eq!(value("app/key").trim(), after);
    }
}
