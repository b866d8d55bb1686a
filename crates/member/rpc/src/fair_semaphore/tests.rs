//! Tests of the order in which calls get their permits.
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use super::*;

type Acquire = Pin<Box<dyn Future<Output = FairPermit>>>;

fn poll(acquire: &mut Acquire) -> Poll<FairPermit> {
    let mut cx = Context::from_waker(Waker::noop());
    acquire.as_mut().poll(&mut cx)
}

fn wait(semaphore: &Arc<FairSemaphore>, connection: u64, ms: Option<u64>) -> Acquire {
    let origin = CallOrigin {
        connection,
        deadline: ms.map(|ms| Instant::now() + Duration::from_millis(ms)),
        ..CallOrigin::UNKNOWN
    };
    let semaphore = semaphore.clone();
    let mut acquire: Acquire = Box::pin(async move { semaphore.acquire(origin).await });
    assert!(poll(&mut acquire).is_pending());
    acquire
}

/// Removes the call that has got a permit, and returns the permit.
fn take_granted(calls: &mut Vec<Acquire>) -> FairPermit {
    let mut polled = calls.iter_mut().map(poll).enumerate();
    let Some((at, Poll::Ready(permit))) = polled.find(|(_, poll)| poll.is_ready()) else {
        panic!("a call has the permit")
    };
    drop(calls.remove(at));
    permit
}

/// Returns the connections of all calls, in the order in which they get one permit.
fn order(mut calls: Vec<Acquire>) -> Vec<u64> {
    let turns = 0..calls.len();
    turns.map(|_| take_granted(&mut calls).connection).collect()
}

#[test]
fn connections_get_equal_time_and_cancelled_calls_lose_no_permit() {
    let reads = FairSemaphore::new("test", 0, Arc::default());
    drop(wait(&reads, 6, None));
    reads.state.lock().has_caller_left = false;
    let connections = [2; 40].into_iter().chain([4; 40]);
    let mut calls: Vec<_> = connections.map(|c| wait(&reads, c, None)).collect();
    reads.grow_to(1);
    let mut slow_turns = 0;
    for _ in 0..44 {
        let mut permit = take_granted(&mut calls);
        let is_slow = permit.connection == 2;
        slow_turns += u32::from(is_slow);
        permit.semaphore = None;
        let held = Duration::from_millis(if is_slow { 10 } else { 1 });
        reads.release(permit.connection, held, Instant::now());
    }
    assert_eq!(slow_turns, 4);
    drop(calls);
    let state = reads.state.lock();
    assert!(state.in_use == 0 && state.waiters.is_empty() && state.turns.is_none());
}

#[test]
fn late_calls_are_not_refused_but_served_last_and_newest_first() {
    let hashes = FairSemaphore::new("test", 0, Arc::default());
    let timeouts = [(2, Some(0)), (4, Some(0)), (6, Some(3_600_000)), (8, None)];
    let calls = timeouts.map(|(connection, ms)| wait(&hashes, connection, ms));
    hashes.grow_to(1);
    assert_eq!(order(calls.into()), [6, 8, 4, 2]);
}

#[tokio::test]
async fn newest_call_gets_every_second_permit_while_callers_leave() {
    let hashes = FairSemaphore::new("test", 0, Arc::default());
    let mut leaving: Vec<_> = (0..4).map(|_| wait(&hashes, 2, None)).collect();
    let mut calls: Vec<_> = (2..=8).map(|n| wait(&hashes, 2 * n, None)).collect();
    tokio::time::sleep(UNSERVED_WAIT_MIN).await;
    leaving.clear();
    assert_eq!(hashes.unserved.get(), 4);
    hashes.grow_to(1);
    let mut served = Vec::new();
    for _ in 0..4 {
        let permit = take_granted(&mut calls);
        served.push(permit.connection);
        hashes.state.lock().has_caller_left = true;
    }
    assert_eq!(served, [16, 4, 14, 6]);
    assert_eq!(order(calls), [12, 8, 10], "nobody leaves any more");
}

#[test]
fn added_permits_go_to_waiting_calls() {
    let reads = FairSemaphore::new("test", 0, Arc::default());
    let mut calls: Vec<_> = (0..5).map(|_| wait(&reads, 2, None)).collect();
    reads.grow_to(4);
    reads.grow_to(2);
    let polled: Vec<_> = calls.iter_mut().map(poll).collect();
    assert_eq!(polled.iter().filter(|poll| poll.is_ready()).count(), 4);
}
