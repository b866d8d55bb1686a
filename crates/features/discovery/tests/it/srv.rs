//! Discovery through SRV records.

use quorate_discovery::{Error, Resolver, SrvCluster, SrvOptions, srv_cluster};
use quorate_dns::MockServer;
use quorate_go_std::Url;

const ZONE: &str = "a.test A 127.0.0.1
    b.test A 127.0.0.2
    c.test A 127.0.0.3
    _etcd-server-ssl._tcp.test SRV 1 0 1 a.test
    _etcd-server-ssl._tcp.test SRV 2 0 1 b.test
    _etcd-server-ssl._tcp.test SRV 3 0 1 gone.test
    _etcd-server._tcp.test SRV 1 0 1 c.test
    _etcd-server-blue._tcp.test SRV 1 0 2 b.test";

async fn cluster(own_url: &str, change: fn(&mut SrvOptions)) -> Result<SrvCluster, Error> {
    let mut options = SrvOptions {
        resolver: Resolver::new(MockServer::parse(ZONE).unwrap().start().await.unwrap(), ""),
        domain: "test".into(),
        name: "own".into(),
        advertise_peer_urls: vec![Url::parse(own_url).unwrap()],
        ..SrvOptions::default()
    };
    change(&mut options);
    tokio::task::spawn_blocking(move || srv_cluster(&options))
        .await
        .unwrap()
}

#[tokio::test]
async fn member_finds_its_record_by_address() {
    let found = cluster("https://127.0.0.2:1", |_| {}).await.unwrap();
    assert_eq!(
        found.initial_cluster,
        "0=https://a.test:1,own=https://b.test:1,1=http://c.test:1"
    );
    assert_eq!(found.peer_server_name.as_deref(), Some("test"));
}

#[tokio::test]
async fn domain_is_the_server_name_only_with_tls_and_without_an_authority() {
    let found = cluster("https://b.test:1", |options| options.has_peer_ca = true)
        .await
        .unwrap();
    assert_eq!(found.peer_server_name, None);
    let found = cluster("http://b.test:2", |options| {
        options.service_name = "blue".into()
    })
    .await
    .unwrap();
    assert_eq!(
        (found.initial_cluster.as_str(), found.peer_server_name),
        ("own=http://b.test:2", None)
    );
}

#[tokio::test]
async fn missing_records_are_reported_in_the_words_of_etcd() {
    let error = cluster("https://b.test:9", |_| {}).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        r#"cannot find local etcd member "own" in SRV records"#
    );
    let error = cluster("https://b.test:2", |options| {
        options.service_name = "blue".into()
    })
    .await
    .unwrap_err()
    .to_string();
    assert!(error.starts_with("error querying DNS SRV records for _etcd-server-ssl-blue lookup _etcd-server-ssl-blue._tcp.test on "), "{error}");
    assert!(error.ends_with("bootstrap at http://b.test:2 from DNS for etcd-server-blue has scheme mismatch with expected peer https://b.test:2"), "{error}");
}

#[tokio::test]
async fn new_cluster_has_a_member_whose_host_does_not_resolve_yet() {
    let found = cluster("https://b.test:1", |options| {
        options.keeps_unresolved = true
    });
    assert_eq!(
        found.await.unwrap().initial_cluster,
        "0=https://a.test:1,own=https://b.test:1,1=https://gone.test:1,2=http://c.test:1"
    );
}
