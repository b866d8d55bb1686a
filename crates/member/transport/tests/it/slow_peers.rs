//! Tests of peers that respond slowly, or whose names resolve slowly.
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

use quorate_net::{Dialer, SharedLookups};
use quorate_transport::PeerClient;

use crate::TEST_TIMEOUT;
use crate::member::{TestMember, config, runtime, wait};
use crate::proxy::{NetworkCondition, Proxy};

#[test]
fn request_names_a_slow_lookup_and_its_retry_gets_the_answer() {
    let runtime = runtime();
    let member = TestMember::start(&runtime, config(1));
    let answer = Arc::new(Barrier::new(2));
    let answered = answer.clone();
    let dialer = Dialer::new(SharedLookups::new(move |_| {
        answered.wait();
        Ok(vec![([127, 0, 0, 1], 0).into()])
    }));
    let client = PeerClient::new(dialer, TEST_TIMEOUT, None, None);
    let urls = [member.url.replace("127.0.0.1", "m1.test")];
    let versions = |timeout| runtime.block_on(client.versions(&urls, timeout));
    let error = versions(Duration::from_millis(10)).unwrap_err();
    assert_eq!(error.to_string(), "timed out: no answer to the DNS lookup");
    answer.wait();
    assert_eq!(versions(TEST_TIMEOUT).unwrap().cluster.unwrap(), "3.7.0");
}

#[test]
fn stream_opens_although_the_response_takes_longer_than_an_election_timeout() {
    let runtime = runtime();
    let mut hasty = config(1);
    hasty.election_timeout = Duration::from_millis(200);
    let two = TestMember::start(&runtime, config(2));
    let proxy = Proxy::start(&runtime, &two.url);
    proxy.set(NetworkCondition::Slow(hasty.election_timeout * 2));
    let one = TestMember::start(&runtime, hasty);
    one.add_at(2, &proxy.url);
    two.add(&one);
    wait(&runtime, "a stream delivers", || {
        one.metrics(2).received_bytes > 0
    });
}

#[test]
fn peer_that_opens_a_stream_is_dialed_before_the_pause_ends() {
    let runtime = runtime();
    let mut patient = config(1);
    patient.election_timeout = 4 * TEST_TIMEOUT;
    let two = TestMember::start(&runtime, config(2));
    let one = TestMember::start(&runtime, patient);
    // The attempts fail while the peer does not know this member. They are at 2.5 s, and then at 5.1 s.
    one.add(&two);
    runtime.block_on(async { tokio::time::sleep(Duration::from_millis(2_700)).await });
    let added = Instant::now();
    two.add(&one);
    wait(&runtime, "a stream delivers", || {
        one.metrics(2).received_bytes > 0
    });
    assert!(added.elapsed() < Duration::from_secs(2));
}
