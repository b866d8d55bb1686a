//! The v2 API on a real member: cluster versions, admission, targets and metrics.
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_rpc::V2Options;
use test_kit::http1::Request;
use tokio::net::TcpStream;

use crate::echo_server::run;
use crate::http1::{response, send_only};
use crate::member::{Setup, TestMember};

fn start(version: &'static str) -> TestMember {
    TestMember::with_setup(&Setup {
        v2: Some(V2Options::new("m", "/v2store", || 1, Vec::new)),
        version: Some(version),
        ..Setup::default()
    })
}

/// Sends a request with a form on a new connection.
pub(crate) async fn send(member: &TestMember, line: &str, form: &str) -> TcpStream {
    send_only(member.addr, Request::new(line).form(form)).await
}

pub(crate) async fn call(member: &TestMember, line: &str) -> String {
    response(send(member, line, "").await).await
}

#[test]
fn tree_is_refused_and_watches_end_below_cluster_version_3_6() {
    const LAST_CHUNK: &str = "\r\n0\r\n\r\n";
    let member = start("3.6.0");
    run(async {
        let client = member.client().await;
        let created = call(&member, "PUT /v2/keys/a?value=1").await;
        assert!(created.starts_with("HTTP/1.1 201 "), "{created}");
        let watch = send(&member, "GET /v2/keys/a?wait=true&stream=true", "").await;
        watch.readable().await.unwrap();
        let downgrade = pb::DowngradeRequest {
            action: DowngradeAction::Enable.into(),
            version: "3.5".to_owned(),
        };
        let path = "/etcdserverpb.Maintenance/Downgrade";
        let _: pb::DowngradeResponse = client.call(path, &downgrade).await.unwrap();
        let watch = response(watch).await;
        assert!(
            watch.starts_with("HTTP/1.1 200 ") && watch.ends_with(LAST_CHUNK),
            "{watch}"
        );

        let revision = client.get("a").await.unwrap().header.unwrap().revision;
        for line in [
            "PUT /v2/keys/leader?prevExist=false",
            "GET /v2/keys/a",
            "GET /v2/keys/a?wait=true",
            "GET /v2/auth/enable",
            "PUT /v2/auth/roles/r",
        ] {
            let refusal = call(&member, line).await;
            assert!(refusal.starts_with("HTTP/1.1 503 "), "{refusal}");
            assert!(refusal.contains(r#"{"errorCode":300,"#), "{refusal}");
        }
        let header = client.get("a").await.unwrap().header.unwrap();
        assert_eq!(header.revision, revision);
        let agent = "Patroni/4.1.0 Python/3.11.2 Linux";
        let request = Request::new("GET /v2/keys/a").form("");
        let request = request.header("user-agent", agent);
        let broken = response(send_only(member.addr, request).await).await;
        assert!(
            !broken.contains("errorCode") && !broken.ends_with(LAST_CHUNK),
            "{broken}"
        );
        for line in ["GET /v2/members", "GET /v2/machines", "GET /v2/stats/self"] {
            assert!(call(&member, line).await.starts_with("HTTP/1.1 200 "));
        }
    });
}

#[test]
fn json_in_a_query_passes_and_requests_are_counted() {
    let member = start("3.7.0");
    run(async {
        member.client().await;
        call(&member, r#"PUT /v2/keys/<a>?value={"a#":1}"#).await;
        let swapped = call(&member, r#"PUT /v2/keys/<a>?prevValue={"a#":1}&value=2"#).await;
        assert!(swapped.contains(r#"{\"a#\":1}"#), "{swapped}");
        let read = call(&member, "GET /v2/keys/%3Ca%3E").await;
        assert!(read.contains(r#""value":"2""#), "{read}");
        let metrics = call(&member, "GET /metrics").await;
        for sample in [
            r#"etcd_debugging_store_reads_total{action="get"} 1"#,
            r#"etcd_debugging_store_writes_total{action="compareAndSwap"} 1"#,
        ] {
            assert!(metrics.lines().any(|line| line == sample), "{sample}");
        }
    });
}

#[test]
fn refused_writer_is_counted_with_its_address() {
    let member = start("3.7.0");
    run(async {
        member.client().await;
        let _hanging = member.hang_log();
        let form = format!("value={}", "v".repeat(1 << 20));
        let mut writers = Vec::new();
        // The first writes fill the window, and the others wait for admission until they are refused.
        for number in 0..50 {
            writers.push(send(&member, &format!("PUT /v2/keys/{number}"), &form).await);
        }
        let is_refusal = |line: &&str| line.starts_with("quorate_refused_writes_total{");
        loop {
            if let Some(line) = call(&member, "GET /metrics").await.lines().find(is_refusal) {
                return assert!(line.contains(r#"client="127.0.0.1""#), "{line}");
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    });
}

#[test]
fn bodies_that_do_not_fit_together_are_served_in_turn() {
    let mut setup = Setup {
        v2: Some(V2Options::new("m", "/v2store", || 1, Vec::new)),
        ..Setup::default()
    };
    setup.options.thread_unfinished_max_bytes = 100_000;
    let member = TestMember::with_setup(&setup);
    let form = format!("value={}", "v".repeat(150_000));
    run(async {
        member.client().await;
        let writes = (0..4).map(async |number| {
            let socket = send(&member, &format!("PUT /v2/keys/{number}"), &form).await;
            let created = response(socket).await;
            assert!(created.starts_with("HTTP/1.1 201 "), "{created:.300}");
        });
        futures_util::future::join_all(writes).await;
    });
}
