//! Tests of a server or proxy that is short of processors, memory or disk space.

use std::time::{Duration, Instant};

use quorate_integration_tests::cluster::{Cgroup, Cluster, ClusterSetup, DiskKind};
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::requests::{put_request, range_between};
use quorate_integration_tests::{Client, Failure, skip, try_ctl};
use quorate_proto::etcdserverpb as pb;
use tokio::task::JoinSet;

use crate::launch::{new_member, quorate, start_member};
use crate::machine::share_machine;
use crate::overload::memory_mib;
use crate::proxy::Proxy;

/// More callers wait than fit into their deadline, and each tries again at once.
#[tokio::test]
async fn some_logins_of_a_crowd_succeed() {
    let setup = new_member(&[]);
    let setup = setup.with_variables(&[("GOMAXPROCS".into(), "2".into())]);
    let _server = setup.start().unwrap();
    for line in ["user add root:secret", "auth enable"] {
        try_ctl(&setup.endpoint(), None, line).unwrap();
    }
    let begun = Instant::now();
    let mut callers = JoinSet::new();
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
    let (setup, _server) = start_member(&[]);
    let proxy = Proxy::grpc(&setup.endpoint(), "");
    let direct = Client::connect(&setup.endpoint()).await.unwrap();
    for number in 0..70 {
        let request = put_request(format!("k{number}"), vec![b'x'; 1 << 20]);
        let _: pb::PutResponse = direct.call("KV/Put", request).await.unwrap();
    }
    let mut readers = JoinSet::new();
    for _ in 0..12 {
        let client = proxy.client().await;
        readers.spawn(async move {
            let request = range_between("k", "l");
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
        disk: DiskKind::Small,
        ..ClusterSetup::one_member(&quorate(), &[])
    })
    .unwrap();
    let place = cluster.places()[0];
    let endpoint = cluster.member(place).endpoint();
    try_ctl(&endpoint, None, "put a 1").unwrap();
    crate::healing::wait_for_reserve(&cluster, place);
    cluster.kill(place).unwrap();
    cluster.fill_disk(place, true).unwrap();
    cluster.start_with(place, &[]).unwrap();

    let put = format!("put b {}", "x".repeat(100_000));
    for _ in 0..100 {
        try_ctl(&endpoint, None, &put).unwrap();
    }
    let log = cluster.log(place);
    assert!(log.contains("free some space"), "{log}");
    try_ctl(&endpoint, None, "del a").unwrap();
    try_ctl(&endpoint, None, "compaction 3").unwrap();

    cluster.fill_disk(place, false).unwrap();
    eventually("a put", || {
        try_ctl(&endpoint, None, "put b 2").map_err(|text| cluster.failure(&text))
    });
}

#[tokio::test]
async fn member_serves_lists_after_its_memory_limit_was_lowered() {
    const LIMIT_BYTES: &str = "67108864";
    let Ok(cgroup) = Cgroup::create("memory") else {
        return skip("all: needs the memory controller of cgroup v1").unwrap();
    };
    let (setup, mut server) = start_member(&["--max-procs=2"]);
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    for number in 0..1_000 {
        client
            .put(format!("{:03}/{number}", number % 100), vec![b'x'; 100_000])
            .await
            .unwrap();
    }
    server.terminate().unwrap();
    let server = setup.start().unwrap();
    cgroup.set("memory.limit_in_bytes", LIMIT_BYTES).unwrap();
    cgroup
        .set("cgroup.procs", &server.pid().to_string())
        .unwrap();

    let client = Client::connect(&setup.endpoint()).await.unwrap();
    for prefix in 0..100 {
        let request = range_between(format!("{prefix:03}/"), format!("{prefix:03}0"));
        let response: pb::RangeResponse = client.call("KV/Range", request).await.unwrap();
        assert_eq!(response.kvs.len(), 10);
    }
    assert_eq!(cgroup.oom_kills().unwrap(), 0);
    eventually("the new limit", || {
        let log = server.log_since_start();
        let is_noticed = log.contains(&format!(r#""memory-limit-bytes":{LIMIT_BYTES}"#));
        is_noticed.then_some(()).ok_or_else(|| Failure::new(log))
    });
}
