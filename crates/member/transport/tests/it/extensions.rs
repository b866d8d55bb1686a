//! Tests of requests that only Quorate members send each other.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::{LeaseId, MemberId};
use quorate_transport::{Error, RejectReason};

use crate::TEST_TIMEOUT;
use crate::member::{TestMember, config, link, runtime, wait, wait_for_links, wait_for_quorate};
use crate::proxy::{NetworkCondition, Proxy};

#[test]
fn lease_requests_work_with_and_without_quorate_extensions() {
    for checksums in [true, false] {
        let runtime = runtime();
        let start = |id| {
            let mut config = config(id);
            // A member without checksums looks like an etcd member.
            config.checksums = checksums;
            TestMember::start(&runtime, config)
        };
        let one = start(1);
        let two = start(2);
        link(&runtime, &one, &two);
        wait(&runtime, "the kind of the peer is known", || {
            one.transport.is_quorate(MemberId(2)) == checksums
        });
        let leases = (1..=1000).filter(|id| id % 3 != 0).map(|id| (id, id * 10));
        two.service.leases.lock().unwrap().extend(leases);
        let renewing: Vec<_> = (1..=1000)
            .map(|id| {
                let transport = one.transport.clone();
                let urls = vec![two.url.clone()];
                let renewal = async move {
                    transport
                        .renew_lease_on(urls, LeaseId(id), TEST_TIMEOUT)
                        .await
                };
                (id, runtime.spawn(renewal))
            })
            .collect();
        let telling: Vec<_> = (1..=1000)
            .map(|id| {
                let transport = one.transport.clone();
                let urls = vec![two.url.clone()];
                let keys = id % 5 == 0;
                let asking = async move {
                    transport
                        .time_to_live_on(urls, LeaseId(id), keys, TEST_TIMEOUT)
                        .await
                };
                (id, runtime.spawn(asking))
            })
            .collect();
        for (id, told) in telling {
            match runtime.block_on(told).unwrap() {
                Ok(told) => {
                    assert_eq!(
                        (told.ttl_s, told.granted_ttl_s, id % 3 == 0),
                        (3, 10, false)
                    );
                    assert_eq!(told.keys.len(), usize::from(id % 5 == 0));
                }
                Err(Error::Refused(RejectReason::LeaseNotFound)) => assert_eq!(id % 3, 0),
                Err(error) => panic!("{id} {error}"),
            }
        }
        for (id, renewed) in renewing {
            match runtime.block_on(renewed).unwrap() {
                Ok(ttl) => assert_eq!((ttl, id % 3 == 0), (id * 10, false)),
                Err(Error::Refused(RejectReason::LeaseNotFound)) => assert_eq!(id % 3, 0),
                Err(error) => panic!("{id} {error}"),
            }
        }
        *two.service.refusal.lock().unwrap() = Some(RejectReason::NotPrimary);
        let urls = vec![two.url.clone()];
        let asked = runtime.block_on(one.transport.renew_lease_on(urls, LeaseId(1), TEST_TIMEOUT));
        assert!(
            matches!(asked, Err(Error::Refused(RejectReason::NotPrimary))),
            "{asked:?}"
        );
    }
}

#[test]
fn exchange_returns_intact_response_or_error() {
    let runtime = runtime();
    let one = TestMember::start(&runtime, config(1));
    let two = TestMember::start(&runtime, config(2));
    let proxy = Proxy::start(&runtime, &two.url);
    one.add_at(2, &proxy.url);
    two.add(&one);
    wait_for_links(&runtime, &[&one, &two]);
    wait_for_quorate(&runtime, &one, 2);
    let ask = |id| {
        let body = Bytes::from_static(b"?");
        let timeout = Duration::from_secs(5);
        runtime.block_on(
            one.transport
                .exchange(MemberId(id), "digest", body, timeout),
        )
    };
    assert_eq!(ask(2).unwrap(), "digest?");
    *two.service.refusal.lock().unwrap() = Some(RejectReason::Other("no".to_owned()));
    assert!(matches!(ask(2), Err(Error::Refused(RejectReason::Other(why))) if why == "no"));
    assert!(matches!(
        ask(3),
        Err(Error::Refused(RejectReason::MemberNotFound))
    ));
    *two.service.refusal.lock().unwrap() = None;
    for every in [30, 100, 300] {
        proxy.set(NetworkCondition::FlipBits(every));
        let answered = ask(2);
        assert!(answered.is_err() || answered.is_ok_and(|answer| answer == "digest?"));
    }
}

#[test]
fn quorate_peer_may_restart_as_an_etcd_member() {
    let runtime = runtime();
    let start = |id, checksums| {
        let mut config = config(id);
        config.checksums = checksums;
        TestMember::start(&runtime, config)
    };
    let one = start(1, true);
    let two = start(2, true);
    link(&runtime, &one, &two);
    wait_for_quorate(&runtime, &one, 2);
    two.transport.remove_peer(MemberId(1));
    let etcd = start(2, false);
    etcd.add(&one);
    let urls = [etcd.url.clone()];
    one.transport.update_peer(MemberId(2), &urls).unwrap();
    wait_for_links(&runtime, &[&one, &etcd]);
    assert!(!one.transport.is_quorate(MemberId(2)));
}

#[test]
fn renewal_does_not_wait_for_the_response_to_an_earlier_batch() {
    let runtime = runtime();
    let members = crate::member::cluster(&runtime, 2);
    let one = &members[0];
    let two = &members[1];
    wait(&runtime, "the peer takes batches", || {
        one.transport.is_quorate(MemberId(2))
    });
    let renewals = &two.service.renewals;
    *renewals.lock().unwrap() = Some((Arc::new(tokio::sync::Barrier::new(2)), 0));
    let renew = |id| {
        let transport = one.transport.clone();
        let urls = vec![two.url.clone()];
        runtime.spawn(async move {
            transport
                .renew_lease_on(urls, LeaseId(id), TEST_TIMEOUT)
                .await
        })
    };
    let first = renew(1);
    wait(&runtime, "the first renewal has arrived", || {
        matches!(*renewals.lock().unwrap(), Some((_, 1)))
    });
    let results = [first, renew(2)].map(|task| runtime.block_on(task).unwrap().unwrap());
    assert_eq!(results, [1, 2]);
}
