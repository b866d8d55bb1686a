//! Former names of public items.
#![expect(deprecated, reason = "former names are tested")]
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{LeaseId, MemberId};
use quorate_rpc::{
    Answer, Asked, Defragmenting, HttpRequest, HttpResponse, Inbound, Kind, Later, Leader,
    LeaderLink, LeaseTime, Lookup, Mailboxes, Measuring, Message, Metadata, Method, Outbound,
    Refused, Registry, Service, Status, Text, UnaryResponse, give_way,
};

/// A service that was written with the former names. It responds with the length of the request.
struct Echo;

impl Service for Echo {
    fn unary(&self, _: Method, _: Metadata, body: Bytes) -> Answer {
        Answer::Now(Ok(Message::encode(&pb::PutRequest {
            value: body,
            ..Default::default()
        })))
    }

    fn stream(
        &self,
        _: Method,
        _: Metadata,
        mut inbound: Inbound,
        outbound: Outbound,
    ) -> Later<Result<(), Status>> {
        Box::pin(async move {
            while inbound.next().await?.is_some() {
                std::future::poll_fn(|cx| outbound.poll_room(cx)).await;
            }
            Ok(())
        })
    }

    fn http(&self, _: HttpRequest) -> Later<HttpResponse> {
        Box::pin(std::future::pending())
    }

    fn stop(&self) {}

    fn tick(&self, _: u64) {}
}

/// A leader that was written with the former names. It has no leases.
struct NoLeases;

impl Leader for NoLeases {
    fn renew_lease(&self, _: MemberId, _: LeaseId, _: Duration) -> Asked<i64> {
        Box::pin(async { Err(Refused::NotFound) })
    }

    fn time_to_live(&self, _: MemberId, _: LeaseId, _: bool, _: Duration) -> Asked<LeaseTime> {
        Box::pin(async { Err(Refused::NotFound) })
    }

    fn promote(
        &self,
        _: MemberId,
        _: MemberId,
        _: Option<String>,
        _: Duration,
    ) -> Asked<Vec<pb::Member>> {
        Box::pin(async { Err(Refused::NotLearner) })
    }
}

#[test]
fn services_with_former_names_work_too() {
    let metadata = Metadata::collect(|_| None);
    let response = Echo.unary(Method::KvPut, metadata, Bytes::from_static(b"a"));
    let UnaryResponse::Now(Ok(message)) = response else {
        panic!("the response is known at once");
    };
    assert_eq!(message.count(), 1);
    assert_eq!(Method::KvPut.kind(), Kind::Unary);
    let path = "/etcdserverpb.KV/Put";
    assert_eq!(Method::find(path), Lookup::Found(Method::KvPut));

    let link = LeaderLink(Some(std::sync::Arc::new(NoLeases)));
    let renewal = link
        .0
        .unwrap()
        .renew_lease(MemberId(1), LeaseId(2), Duration::ZERO);
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    assert_eq!(runtime.unwrap().block_on(renewal), Err(Refused::NotFound));
}

#[test]
fn former_names_measure_too() {
    let mut registry = Registry::measuring(1, Measuring::default());
    registry.add_source(|text: &mut Text| {
        text.known("etcd_server_has_leader").sample(&[], 1);
    });
    assert!(registry.scrape().contains("\netcd_server_has_leader 1\n"));
    let guard: Defragmenting<'_> = registry.maintenance().defragmenting();
    drop(guard);
    assert_eq!(Mailboxes::new(1).take_most_waiting(), 0);
    // The priority of a thread cannot be raised again, so another one is used.
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.unwrap();
    let lowered = runtime.spawn_blocking(give_way);
    runtime.block_on(lowered).unwrap();
}

#[test]
fn former_names_throttle_background_work_too() {
    let member = crate::member::TestMember::start();
    let mut pace = quorate_rpc::Pace::new(member.handles.view.clone());
    assert_eq!(pace.pause(Duration::from_millis(1)), Duration::ZERO);
    assert!((0..1_000).any(|_| pace.is_member_idle()));
}
