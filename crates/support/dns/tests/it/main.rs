//! Look-ups against name servers on loopback.
#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::io::{ErrorKind, Write as _};
use std::net::IpAddr;

use quorate_dns::{MockServer, Resolver};
use tempfile::NamedTempFile;
use tokio::net::UdpSocket;

async fn resolver(zone: &str, hosts: &str) -> (Resolver, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    file.as_file().write_all(hosts.as_bytes()).unwrap();
    let server = MockServer::parse(zone).unwrap().start().await.unwrap();
    (Resolver::new(server, file.path()), file)
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[tokio::test]
async fn names_come_from_the_hosts_file_before_dns() {
    let zone = "1.0.0.127.in-addr.arpa PTR hidden.test
        2.0.0.127.in-addr.arpa PTR a.test
        2.0.0.127.in-addr.arpa PTR no/host.test
        2.0.0.127.in-addr.arpa PTR b.test";
    let (resolver, _file) = resolver(
        zone,
        "x y\n127.0.0.1 one One.test. # no\n::1 six\n127.0.0.1\ttwo\r\n",
    )
    .await;
    for address in ["127.0.0.1", "::ffff:127.0.0.1"] {
        assert_eq!(
            resolver.lookup_addr(ip(address)).await.unwrap(),
            ["one", "One.test", "two"]
        );
    }
    // A spawned future must be `Send`.
    let names = tokio::spawn(async move { resolver.lookup_addr(ip("127.0.0.2")).await });
    assert_eq!(names.await.unwrap().unwrap(), ["a.test", "b.test"]);
}

#[tokio::test]
async fn unknown_names_are_reported_in_the_words_of_go() {
    let (resolver, _file) = resolver("", "").await;
    let error = resolver.lookup_addr(ip("127.0.0.3")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    let text = error.to_string();
    assert!(
        text.starts_with("lookup 3.0.0.127.in-addr.arpa. on 127.0.0.1:"),
        "{text}"
    );
    assert!(text.ends_with(": no such host"), "{text}");
    let error = resolver.lookup_srv("etcd", "a b").await.unwrap_err();
    assert_eq!(error.to_string(), "lookup _etcd._tcp.a b: no such host");
}

#[tokio::test]
async fn hosts_resolve_to_ipv4_first() {
    let zone =
        "both.test AAAA ::1\nboth.test A 127.0.0.4\nsix.test AAAA ::1\nfile.test A 127.0.0.9";
    let (resolver, _file) = resolver(zone, "::1 file.test\n127.0.0.5 FILE.test").await;
    let cases = [
        ("both.test", "127.0.0.4"),
        ("six.test.", "::1"),
        ("file.test.", "127.0.0.5"),
        ("::1", "::1"),
    ];
    for (host, address) in cases {
        assert_eq!(resolver.lookup_host(host).await.unwrap(), ip(address));
    }
}

#[tokio::test]
async fn many_srv_records_arrive_over_tcp_in_the_order_of_their_priority() {
    let lines = (0..100)
        .rev()
        .map(|n| format!("_etcd._tcp.test SRV {n} 1 {n} m{n}.test"));
    let (resolver, _file) = resolver(&lines.collect::<Vec<_>>().join("\n"), "").await;
    let records = resolver.lookup_srv("etcd", "test").await.unwrap();
    assert!(records.iter().map(|record| record.port).eq(0..100));
    assert_eq!(records[7].target, "m7.test.");
}

#[tokio::test]
async fn foreign_packets_are_ignored_and_a_damaged_response_is_an_error() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let resolver = Resolver::new(socket.local_addr().unwrap(), "");
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((len, client)) = socket.recv_from(&mut buffer).await {
            // The response claims 200 records and has none.
            let mut damaged = buffer[..len].to_vec();
            damaged[2] = 0x81;
            damaged[7] = 200;
            let mut foreign = damaged.clone();
            foreign[0] = !foreign[0];
            foreign[3] = 3;
            for packet in [b"x", &foreign[..], &damaged[..]] {
                socket.send_to(packet, client).await.unwrap();
            }
        }
    });
    let text = resolver
        .lookup_srv("etcd", "test")
        .await
        .unwrap_err()
        .to_string();
    assert!(text.ends_with("cannot unmarshal DNS message"), "{text}");
}
