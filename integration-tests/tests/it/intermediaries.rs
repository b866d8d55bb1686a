//! A member with 256 MiB behind HAProxy, nginx, or a link with a long round trip.

use std::time::Duration;

use quorate_integration_tests::requests::put_request;
use quorate_integration_tests::{Client, ReverseProxy, ReverseProxyKind, Server, ServerSetup};
use quorate_proto::etcdserverpb as pb;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};

use crate::launch::start_member;
use crate::overload::memory_mib;

const LIMIT_MIB: u64 = 256;

/// Time after which a call counts as stuck. The member gives a silent client longer.
const STUCK: Duration = Duration::from_secs(25);

/// Delay of the link in each direction.
const DELAY: Duration = Duration::from_millis(150);

fn start_limited_member() -> (ServerSetup, Server) {
    let limit = format!("--memory-limit={LIMIT_MIB}MiB");
    start_member(&[&limit, "--unsafe-no-fsync"])
}

fn assert_within_limit(server: &Server) {
    let mib = memory_mib(server.pid(), "VmHWM:");
    assert!(mib < LIMIT_MIB, "{mib} MiB");
}

/// Sends all requests at once, and returns the results in any order.
async fn burst<Q, A>(
    client: &Client,
    method: &'static str,
    requests: impl Iterator<Item = Q>,
) -> Vec<Result<A, Status>>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let mut calls = JoinSet::new();
    for request in requests {
        let client = client.clone();
        calls.spawn(async move { client.call_within(method, request, STUCK).await });
    }
    calls.join_all().await
}

/// Puts `count` keys at once, with `prev_kv`. Returns the codes of those that fail.
async fn put_at_once(client: &Client, count: usize, value_bytes: usize) -> Vec<Code> {
    let value = bytes::Bytes::from(vec![b'x'; value_bytes]);
    let requests = (0..count).map(|number| pb::PutRequest {
        prev_kv: true,
        ..put_request(format!("k{number}"), value.clone())
    });
    let results = burst::<_, pb::PutResponse>(client, "KV/Put", requests).await;
    let errors = results.into_iter().filter_map(Result::err);
    errors.map(|status| status.code()).collect()
}

/// Deletes the first `count` keys at once, and checks that each response has its value.
async fn pop_at_once(client: &Client, count: usize) {
    let requests = (0..count).map(|number| pb::DeleteRangeRequest {
        key: format!("k{number}").into(),
        prev_kv: true,
        ..pb::DeleteRangeRequest::default()
    });
    for result in burst::<_, pb::DeleteRangeResponse>(client, "KV/DeleteRange", requests).await {
        assert_eq!(result.unwrap().prev_kvs.len(), 1);
    }
}

/// Renews a lease of 10 s while `work` runs, and checks that it lives.
async fn with_lease(client: &Client, work: impl Future<Output = ()>) {
    let grant = pb::LeaseGrantRequest { ttl: 10, id: 1 };
    let _: pb::LeaseGrantResponse = client.call("Lease/LeaseGrant", grant).await.unwrap();
    let renew = async || {
        let request = pb::LeaseKeepAliveRequest { id: 1 };
        let (_sender, mut responses) = client.stream("Lease/LeaseKeepAlive", request).await?;
        let response: Option<pb::LeaseKeepAliveResponse> = responses.message().await?;
        Ok::<_, Status>(response.map(|response| response.ttl))
    };
    let renewals = async {
        loop {
            assert_eq!(renew().await.unwrap(), Some(10));
            sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        () = work => assert_eq!(renew().await.unwrap(), Some(10)),
        () = renewals => {}
    }
}

/// Starts a relay that delays each direction by [`DELAY`], and returns its endpoint.
async fn start_relay(endpoint: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(&endpoint).await.unwrap();
            let [client, server] = [client, server].map(|socket| {
                socket.set_nodelay(true).unwrap();
                socket.into_split()
            });
            tokio::spawn(copy_late(client.0, server.1));
            tokio::spawn(copy_late(server.0, client.1));
        }
    });
    address
}

async fn copy_late(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sender, mut on_its_way) = mpsc::channel::<(Instant, Vec<u8>)>(4_096);
    tokio::spawn(async move {
        while let Some((due, bytes)) = on_its_way.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(len @ 1..) = from.read(&mut buffer).await {
        let late = (Instant::now() + DELAY, buffer[..len].to_vec());
        if sender.send(late).await.is_err() {
            return;
        }
    }
}

#[tokio::test]
async fn distant_client_writes_in_bulk() {
    let (setup, server) = start_limited_member();
    let relay = start_relay(setup.endpoint()).await;
    let client = Client::connect(&relay).await.unwrap();
    assert_eq!(put_at_once(&client, 2_000, 4_000).await, []);
    assert_eq!(put_at_once(&client, 10, 1_000_000).await, []);
    assert_within_limit(&server);
}

#[tokio::test]
#[cfg_attr(not(feature = "optimized"), ignore = "needs the profile ci")]
async fn distant_client_gets_the_values_of_all_its_deletions() {
    let (setup, server) = start_limited_member();
    let near = Client::connect(&setup.endpoint()).await.unwrap();
    assert_eq!(put_at_once(&near, 400, 200_000).await, []);
    let relay = start_relay(setup.endpoint()).await;
    let client = Client::connect(&relay).await.unwrap();
    with_lease(&client, pop_at_once(&client, 400)).await;
    assert_within_limit(&server);
}

/// The second burst has large responses too, and more of them than a connection may leave unread.
async fn serves_bursts_of_large_writes(kind: ReverseProxyKind) {
    let (setup, server) = start_limited_member();
    let proxy = ReverseProxy::start(kind, &setup.endpoint(), None).unwrap();
    let client = Client::connect(&proxy.endpoint).await.unwrap();
    let work = async {
        for _ in 0..2 {
            assert_eq!(put_at_once(&client, 30, 1_000_000).await, []);
        }
        pop_at_once(&client, 30).await;
    };
    with_lease(&client, work).await;
    assert_within_limit(&server);
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn reverse_proxy_haproxy_passes_bursts_of_large_writes() {
    serves_bursts_of_large_writes(ReverseProxyKind::Haproxy).await;
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn reverse_proxy_nginx_passes_bursts_of_large_writes() {
    serves_bursts_of_large_writes(ReverseProxyKind::Nginx).await;
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn reverse_proxy_haproxy_gets_refusals_only_beyond_the_memory() {
    let (setup, server) = start_limited_member();
    let proxy = ReverseProxy::start(ReverseProxyKind::Haproxy, &setup.endpoint(), None).unwrap();
    let client = Client::connect(&proxy.endpoint).await.unwrap();
    let work = async {
        let failed = put_at_once(&client, 90, 1_000_000).await;
        let is_refused = |code: &Code| *code == Code::ResourceExhausted;
        assert!(
            failed.len() <= 60 && failed.iter().all(is_refused),
            "{failed:?}"
        );
    };
    with_lease(&client, work).await;
    assert_within_limit(&server);
}
