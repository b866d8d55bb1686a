use std::task::Waker;

use super::*;

const MIB: usize = 1 << 20;

fn connections<const N: usize>(bytes: usize) -> [Rc<RequestQuota>; N] {
    let process = Arc::new(RequestBudget::new(bytes));
    let remote = SocketAddr::from(([127, 0, 0, 1], 1));
    [(); N].map(|()| RequestQuota::new(process.clone(), remote, Arc::default()))
}

fn has_memory(permit: &mut RequestPermit, bytes: usize) -> bool {
    let cx = &mut Context::from_waker(Waker::noop());
    permit.poll_reserve(cx, bytes) == Poll::Ready(Ok(()))
}

#[test]
fn full_quota_holds_back_only_large_requests_of_its_connection() {
    let [loader, other] = connections(4 * MIB);
    let [mut first, mut second] = [(); 2].map(|()| loader.new_permit());
    assert!(has_memory(&mut first, MIB));
    assert!(!has_memory(&mut second, MIB));
    assert!(has_memory(&mut loader.new_permit(), SMALL_BYTES));
    assert!(has_memory(&mut other.new_permit(), MIB));
    let kept = first.finish();
    assert!(!has_memory(&mut second, MIB));
    drop(kept);
    assert!(has_memory(&mut second, MIB));
}

#[test]
fn request_that_exceeds_the_budget_passes_alone() {
    let [mut first, mut second] = connections(MIB).map(|quota| quota.new_permit());
    assert!(has_memory(&mut first, 100 * MIB));
    assert!(!has_memory(&mut second, 100 * MIB));
    drop(first);
    assert!(has_memory(&mut second, 100 * MIB));
}

#[test]
fn request_is_refused_only_if_its_client_is_silent_and_others_wait() {
    let [mut first, mut second] = connections(MIB).map(|quota| quota.new_permit());
    let is_refused_within = |permit: &mut RequestPermit, checks| {
        let reservation = permit.reservation.as_mut().unwrap();
        (0..checks).any(|_| reservation.check_should_refuse(&permit.quota))
    };
    assert!(has_memory(&mut first, MIB));
    assert!(!is_refused_within(&mut first, 100));
    assert!(!has_memory(&mut second, MIB));
    for _ in 0..10 {
        first.count_piece();
        assert!(!is_refused_within(&mut first, BLOCKING_CHECKS_MAX));
    }
    assert!(is_refused_within(&mut first, 1));
}

#[test]
fn silent_client_gets_more_time_while_the_others_are_served() {
    let [mut silent, mut served, mut waiting] = connections(2 * MIB).map(|q| q.new_permit());
    assert!(has_memory(&mut silent, MIB) && has_memory(&mut served, MIB));
    for check in 1..=SILENT_CHECKS_MAX {
        assert!(!has_memory(&mut waiting, MIB));
        let reservation = silent.reservation.as_mut().unwrap();
        let is_refused = reservation.check_should_refuse(&silent.quota);
        assert_eq!(is_refused, check == SILENT_CHECKS_MAX);
        served.finish();
        assert!(has_memory(&mut waiting, MIB));
        std::mem::swap(&mut served, &mut waiting);
    }
}

#[tokio::test]
async fn slow_upload_gives_its_memory_to_a_request_that_waits() {
    let [mut slow, mut fast] = connections(MIB).map(|quota| quota.new_permit());
    assert!(has_memory(&mut slow, MIB) && !has_memory(&mut fast, MIB));
    let served = std::future::poll_fn(|cx| {
        slow.count_piece();
        assert!(slow.poll_refusal(cx).is_pending());
        fast.poll_reserve(cx, MIB)
    });
    let limit = Duration::from_secs(30);
    tokio::time::timeout(limit, served).await.unwrap().unwrap();
    assert!(has_memory(&mut slow, MIB));
}

#[test]
fn slow_uploads_give_way_only_while_their_own_budget_has_room() {
    let mut permits = connections::<{ RESERVE_FACTOR + 2 }>(MIB).map(|quota| quota.new_permit());
    for count in 1..permits.len() {
        let [slow, next] = permits.get_disjoint_mut([count - 1, count]).unwrap();
        assert!(has_memory(slow, MIB) && !has_memory(next, MIB));
        let reservation = slow.reservation.as_mut().unwrap();
        reservation.move_to_reserve(&slow.quota);
        assert_eq!(has_memory(next, MIB), count <= RESERVE_FACTOR);
    }
}
