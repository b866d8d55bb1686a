//! The services behind a wrapper that knows nothing of `Call` and of routes.
use bytes::Bytes;
use quorate_rpc::{
    HttpRequest, HttpResponse, LocalBoxFuture, Metadata, Method, RequestStream, ResponseSink,
    Service, Status, UnaryResponse, V2Api, V2Options,
};

use crate::auth::enable;
use crate::echo_server::{call, run, unary};
use crate::member::{Setup, TestMember};
use crate::tls::Authority;

/// Service that forwards only the method, the metadata and the messages of a call.
pub(crate) struct Forwarding<S>(pub(crate) S);

impl<S: Service> Service for Forwarding<S> {
    fn unary(&self, method: Method, metadata: Metadata, body: Bytes) -> UnaryResponse {
        self.0.unary(method, metadata, body)
    }

    fn stream(
        &self,
        method: Method,
        metadata: Metadata,
        inbound: RequestStream,
        outbound: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>> {
        self.0.stream(method, metadata, inbound, outbound)
    }

    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
        self.0.http(request)
    }

    fn v2_api(&self) -> Option<&V2Api> {
        self.0.v2_api()
    }

    fn stop(&self) {
        self.0.stop();
    }

    fn tick(&self, now_ms: u64) {
        self.0.tick(now_ms);
    }
}

#[test]
fn wrapped_services_know_each_caller_by_its_certificate_and_serve_v2() {
    const PERMISSION_DENIED: u8 = 7;
    const NO_USER: u8 = 3;
    let authority = Authority::new();
    let member = TestMember::with_setup(&Setup {
        tls: Some(authority.acceptor()),
        has_client_cert_auth: true,
        v2: Some(V2Options::new("m", "/v2store", || 1, Vec::new)),
        is_wrapped: true,
        ..Setup::default()
    });
    run(async {
        let plain = member.client().await;
        let alice = authority.connect(member.addr, "alice").await;
        let members = http::Request::get("https://test/v2/members");
        let members = call(&alice, members.body(()).unwrap(), None).await;
        assert_eq!(members.unwrap().head.status(), 200);

        enable(&plain).await;
        let read_a = &b"\x0a\x01a"[..];
        let read_b = &b"\x0a\x01b"[..];
        for path in ["/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream"] {
            for (client, request, code) in [
                (&alice, read_a, 0),
                (&alice, read_b, PERMISSION_DENIED),
                (plain.http(), read_a, NO_USER),
            ] {
                assert_eq!(
                    unary(client, path, request).await.status().0,
                    code,
                    "{path}"
                );
            }
        }
    });
}
