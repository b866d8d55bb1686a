//! Tests of reported contacts, of the search for the member at an address, and of members that do not know the cluster yet.
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::Dialer;
use quorate_proto::MemberId;
use quorate_transport::{Error, PeerClient, serve_as_newcomer};

use crate::TEST_TIMEOUT;
use crate::member::{TestMember, cluster, config, runtime, wait, wait_for_links};

#[test]
fn unknown_member_that_connects_is_reported_as_contact() {
    let runtime = runtime();
    let [us, stranger] = [1, 2].map(|id| TestMember::start(&runtime, config(id)));
    stranger.add(&us);
    let came = (2, vec![stranger.url.clone()]);
    wait(&runtime, "it is heard", || {
        us.received(|h| h.contacts.contains(&came))
    });
    // A request for another member must not be reported as a contact.
    let astray = TestMember::start(&runtime, config(3));
    astray.add_at(9, &us.url);
    stranger.received(|h| h.contacts.clear());
    astray.add(&stranger);
    wait(&runtime, "it is heard elsewhere", || {
        stranger.received(|h| !h.contacts.is_empty())
    });
    assert!(us.received(|h| h.contacts.iter().all(|(id, _)| *id == 2)));
}

#[test]
fn member_that_listens_at_url_can_be_found() {
    let runtime = runtime();
    let members = cluster(&runtime, 3);
    wait_for_links(&runtime, &members.iter().collect::<Vec<_>>());
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    let nobody = format!("http://{}", free.local_addr().unwrap());
    drop(free);
    let find = |urls: &[&str], ids: &[u64]| {
        let urls = urls.iter().map(|url| (*url).to_owned()).collect();
        let ids = ids.iter().copied().map(MemberId).collect();
        let looking = members[0].transport.member_at(urls, ids, TEST_TIMEOUT);
        runtime.block_on(looking).unwrap().map(|id| id.0)
    };
    for member in &members {
        let other_spelling = member.url.replace("127.0.0.1", "localhost");
        assert_eq!(find(&[&other_spelling], &[1, 2, 3]), Some(member.id));
        assert_eq!(find(&[&nobody, &member.url], &[1, 2, 3]), Some(member.id));
    }
    assert_eq!(find(&[&nobody], &[1, 2, 3]), None);
    assert_eq!(find(&[&members[1].url], &[1, 3]), None);
    let other = TestMember::start(
        &runtime,
        quorate_transport::Config {
            cluster_id: quorate_proto::ClusterId(0xc2),
            ..config(2)
        },
    );
    assert_eq!(find(&[&other.url], &[1, 2, 3]), None);
    // The search must not create contacts.
    assert!(members.iter().all(|m| m.received(|h| {
        let is_known = |(id, _): &(u64, Vec<String>)| members.iter().any(|m| m.id == *id);
        h.contacts.iter().all(is_known)
    })));
}

#[test]
fn starting_member_returns_503_instead_of_empty_member_list() {
    let runtime = runtime();
    let us = TestMember::start(&runtime, config(1));
    let starting = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", starting.local_addr().unwrap());
    runtime.spawn(serve_as_newcomer(starting.into(), "3.7.1", Arc::default()));
    let client = PeerClient::new(Dialer::default(), TEST_TIMEOUT, None, None);
    for url in [us.url.clone(), url] {
        let asked = runtime.block_on(client.members(&[url], Duration::from_secs(30)));
        assert!(
            matches!(asked, Err(Error::Status { code: 503, .. })),
            "{asked:?}"
        );
    }
}
