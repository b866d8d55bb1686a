//! Reports that the API server sends to the server's log.
use quorate_frontend::{HealthReport, Report};
use quorate_proto::etcdserverpb as pb;
use tokio::net::TcpStream;

use crate::echo_server::{handshake, run, unary};
use crate::http1;
use crate::member::TestMember;

#[test]
fn slow_call_is_reported_with_address_of_client() {
    let member = TestMember::start();
    run(async {
        member.client().await;
        let socket = TcpStream::connect(member.addr).await.unwrap();
        let caller = socket.local_addr().unwrap();
        let (client, _) = handshake(socket).await;
        member.take_reports();
        unary(&client, "/etcdserverpb.KV/Range", b"\x0a\x01k").await;
        let reports = member.take_reports();
        assert!(
            matches!(&reports[..], [Report::SlowCall { remote, .. }] if *remote == caller),
            "{caller}: {reports:?}"
        );
    });
}

#[test]
fn health_checks_are_reported_as_in_etcd() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let raise = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: 5,
            alarm: pb::AlarmType::Nospace.into(),
        };
        let raised = client.call::<pb::AlarmResponse>("/etcdserverpb.Maintenance/Alarm", &raise);
        raised.await.unwrap();
        let mut socket = TcpStream::connect(member.addr).await.unwrap();
        let mut ask = async |request: &str| {
            member.take_reports();
            http1::ask(&mut socket, request).await;
            let reports = member.take_reports().into_iter();
            let health = reports.filter_map(|report| match report {
                Report::Health(health) => Some(health),
                _ => None,
            });
            health.collect::<Vec<_>>()
        };
        let answered = |path: &str, status, output: Option<&str>| HealthReport::Answered {
            path: path.to_owned(),
            status,
            output: output.map(str::to_owned),
        };
        let alarm = || "memberID:5  alarm:NOSPACE".to_owned();
        let red = r#"{"health":"false","reason":"ALARM NOSPACE"}"#;
        // Each request to a failing health check is reported in the same way.
        for _ in 0..2 {
            let expected = [
                HealthReport::Alarm(alarm()),
                answered("/health", 503, Some(red)),
            ];
            assert_eq!(ask("GET /health").await, expected);
        }
        let expected = [
            HealthReport::AlarmExcluded(alarm()),
            HealthReport::Healthy,
            answered("/health", 200, None),
        ];
        assert_eq!(ask("GET /health?exclude=NOSPACE").await, expected);
        let ok = answered("/livez", 200, Some("[+]serializable_read ok\n"));
        assert_eq!(ask("GET /livez").await, std::slice::from_ref(&ok));
        let unknown = HealthReport::UnknownExcluded(r#""a","b""#.to_owned());
        assert_eq!(ask("GET /livez?exclude=a&exclude=b").await, [unknown, ok]);
        for path in ["/health", "/readyz/non_learner"] {
            let refused = [answered(path, 405, None)];
            assert_eq!(ask(&format!("POST {path}")).await, refused);
        }
        assert_eq!(ask("POST /version").await, []);
    });
}
