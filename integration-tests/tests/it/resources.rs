//! Tests of a server or proxy that is short of processors, memory or disk space.

use std::fs;
use std::time::{Duration, Instant};

use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind};
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Binary, Client, ServerSetup, skip};
use quorate_proto::etcdserverpb as pb;
use tokio::task::JoinSet;

use crate::machine::share_machine;
use crate::overload::memory_mib;
use crate::proxy::Proxy;
use crate::tls::ctl;

/// More callers wait than fit into their deadline, and each tries again at once.
#[tokio::test]
async fn some_logins_of_a_crowd_succeed() {
    let setup = ServerSetup::new(&Binary::quorate().unwrap()).unwrap();
    let setup = setup.with_variables(&[("GOMAXPROCS".into(), "2".into())]);
    let _server = setup.start().unwrap();
    for line in ["user add root:secret", "auth enable"] {
        ctl(&setup.endpoint(), None, line).unwrap();
    }
    let (begun, mut callers) = (Instant::now(), JoinSet::new());
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    for number in 0..300 {
        let client = client.clone();
        callers.spawn(async move {
            tokio::time::sleep(Duration::from_millis(7 * number)).await;
            loop {
                let login = pb::AuthenticateRequest {
                    name: "root".into(),
                    password: "secret".into(),
                };
                let limit = Duration::from_secs(2);
                let response: Result<pb::AuthenticateResponse, _> =
                    client.call_within("Auth/Authenticate", login, limit).await;
                // Before that time the queue is still short.
                if response.is_ok() && begun.elapsed() > Duration::from_secs(5) {
                    return;
                }
            }
        });
    }
    let ten = async {
        for _ in 0..10 {
            callers.join_next().await.unwrap().unwrap();
        }
    };
    let ten = tokio::time::timeout(Duration::from_secs(40), ten).await;
    assert!(ten.is_ok(), "{} callers are left", callers.len());
}

#[tokio::test]
async fn proxy_holds_only_some_of_many_large_responses() {
    let setup = ServerSetup::new(&Binary::quorate().unwrap()).unwrap();
    let _server = setup.start().unwrap();
    let proxy = Proxy::grpc(&setup.endpoint(), "");
    let direct = Client::connect(&setup.endpoint()).await.unwrap();
    for number in 0..70 {
        let request = pb::PutRequest {
            key: format!("k{number}").into(),
            value: vec![b'x'; 1 << 20].into(),
            ..pb::PutRequest::default()
        };
        let _: pb::PutResponse = direct.call("KV/Put", request).await.unwrap();
    }
    let mut readers = JoinSet::new();
    for _ in 0..12 {
        let client = proxy.client().await;
        readers.spawn(async move {
            let request = pb::RangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                ..pb::RangeRequest::default()
            };
            let limit = crate::proxy::TIMEOUT;
            let response: Result<pb::RangeResponse, _> =
                client.call_within("KV/Range", request, limit).await;
            response.unwrap().kvs.len()
        });
    }
    assert_eq!(readers.join_all().await, [70; 12]);
    let mib = memory_mib(proxy.pid(), "VmHWM:");
    assert!(mib < 10 * 70, "{mib} MiB");
}

#[test]
fn single_member_starts_and_takes_writes_on_a_full_disk() {
    if let Some(reason) = DiskKind::Small.missing_requirement() {
        return skip(&format!("all: {reason}")).unwrap();
    }
    let _turn = share_machine();
    let mut cluster = Cluster::start(&ClusterSetup {
        members: 1,
        disk: DiskKind::Small,
        ..ClusterSetup::three_members(vec![Binary::quorate().unwrap()], &[])
    })
    .unwrap();
    let place = cluster.places()[0];
    let endpoint = cluster.member(place).endpoint();
    ctl(&endpoint, None, "put a 1").unwrap();
    crate::healing::wait_for_reserve(&cluster, place);
    cluster.kill(place).unwrap();
    cluster.fill_disk(place, true).unwrap();
    cluster.start_with(place, &[]).unwrap();

    let put = format!("put b {}", "x".repeat(100_000));
    for _ in 0..100 {
        ctl(&endpoint, None, &put).unwrap();
    }
    let log = fs::read_to_string(cluster.member(place).log_path()).unwrap();
    assert!(log.contains("free some space"), "{log}");
    ctl(&endpoint, None, "del a").unwrap();
    ctl(&endpoint, None, "compaction 3").unwrap();

    cluster.fill_disk(place, false).unwrap();
    eventually("a put", || {
        ctl(&endpoint, None, "put b 2").map_err(|text| cluster.failure(&text))
    });
}
