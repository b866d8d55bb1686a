use std::io::IoSlice;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf, Bytes};

use super::*;
use crate::message::MessageBuilder;

#[test]
fn payload_counts_against_budget_until_it_is_dropped() {
    let root = ByteBudget::new(None);
    let budget = ByteBudget::new(Some(root.clone()));
    let mut builder = MessageBuilder::with_capacity(0);
    builder.begin(10_000);
    builder.append_shared(&Bytes::from(vec![1_u8; 10_000]));
    let mut buf = SendBuf::new(builder.finish(), &budget);
    assert_eq!((budget.bytes(), root.bytes()), (10_005, 10_005));
    buf.advance(7_000);
    assert_eq!(buf.remaining(), 3_005);
    assert_eq!((budget.sent(), root.sent()), (7_000, 7_000));
    drop(buf);
    assert_eq!((budget.bytes(), root.bytes()), (0, 0));
}

/// Creates the budgets of a thread, one of its connections, and two streams of that connection.
fn tree() -> (Rc<ByteBudget>, Rc<ByteBudget>, [Rc<ByteBudget>; 2]) {
    let limits = |pause_bytes, cut_bytes| BudgetLimits {
        soft_limit_bytes: pause_bytes,
        hard_limit_bytes: cut_bytes,
    };
    let thread = ByteBudget::with_limits(None, limits(2_000_000, 4_000_000));
    let connection = ByteBudget::with_limits(Some(thread.clone()), limits(1_000, 3_000_000));
    let stream = || ByteBudget::new(Some(connection.clone()));
    let streams = [stream(), stream()];
    (thread, connection, streams)
}

fn is_ready(budget: &Rc<ByteBudget>, wakes: &Arc<Wakes>) -> bool {
    let waker = Waker::from(wakes.clone());
    budget
        .poll_below(&mut Context::from_waker(&waker), 500)
        .is_ready()
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl std::task::Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[test]
fn stream_waits_while_its_connection_is_over_limit() {
    let (_, connection, [one, two]) = tree();
    let wakes = Arc::new(Wakes::default());
    let first = one.hold(400);
    assert!(is_ready(&two, &wakes));
    let second = two.hold(300);
    let third = connection.hold(300);
    assert!(connection.is_paused());
    for _ in 0..3 {
        assert!(!is_ready(&one, &wakes) && !is_ready(&two, &wakes));
    }
    assert_eq!(connection.paused_children.borrow().len(), 2, "once each");
    drop(third);
    assert_eq!(wakes.0.load(Ordering::SeqCst), 0, "the pause is not over");
    drop(first);
    assert_eq!(wakes.0.load(Ordering::SeqCst), 2);
    assert!(is_ready(&one, &wakes) && is_ready(&two, &wakes));
    drop(second);
}

#[test]
fn unread_streams_stop_calls_only_near_the_hard_limit() {
    let (_, connection, [stream, _]) = tree();
    let mut unread = stream.hold(1_500_000);
    assert_eq!(connection.pause(), Pause::Streams);
    let response = connection.hold(1);
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(wakes.clone());
    let mut waiter = None;
    let mut poll = || connection.poll_calls_resumed(&mut Context::from_waker(&waker), &mut waiter);
    assert!(poll().is_pending());
    drop(response);
    connection.wake_if_resumed();
    assert!(wakes.0.load(Ordering::SeqCst) == 1 && poll().is_ready());
    unread.resize(2_250_000);
    assert_eq!(connection.pause(), Pause::StreamsAndCalls);
}

#[test]
fn empty_stream_may_pass_unread_ones_until_halfway_to_hard_limit() {
    let (_, connection, [unread, other]) = tree();
    let mut held = unread.hold(1_000_000);
    assert!(connection.is_paused());
    assert!(other.is_empty_within_limits() && !unread.is_empty_within_limits());
    held.resize(1_500_000);
    assert!(!other.is_empty_within_limits());
}

#[test]
fn thread_over_limit_pauses_only_connections_with_unsent_bytes() {
    let (thread, connection, [one, _]) = tree();
    let wakes = Arc::new(Wakes::default());
    let others = thread.hold(2_000_000);
    assert!(is_ready(&one, &wakes) && !connection.is_paused());
    let held = one.hold(1);
    assert!(!is_ready(&one, &wakes) && connection.is_paused());
    drop(held);
    assert_eq!(wakes.0.load(Ordering::SeqCst), 1);
    assert!(is_ready(&one, &wakes));
    drop(others);
}

#[test]
fn only_a_stream_that_never_waits_exceeds_the_hard_limit() {
    let (thread, connection, [stream, _]) = tree();
    let _others = (thread.hold(9_000_000), connection.hold(9_000_000));
    let mut unread = stream.hold(3_000_000);
    stream.check_hard_limit();
    assert!(!connection.has_exceeded_hard_limit());
    unread.resize(3_000_001);
    stream.check_hard_limit();
    assert!(connection.has_exceeded_hard_limit());
}

#[test]
fn expected_responses_take_room_but_pause_no_call() {
    let (thread, connection, _) = tree();
    let expected = connection.expect_response(1_000).unwrap();
    assert!(connection.expect_response(1).is_none() && !connection.is_paused());
    assert_eq!(thread.bytes(), 1_000);
    drop(expected);
    assert!(connection.expect_response(1).is_some());
    let _others = thread.hold(2_000_000);
    assert!(connection.expect_response(1).is_none());
}

#[test]
fn payload_bytes_are_equal_in_chunked_and_vectored_reads() {
    let budget = ByteBudget::new(None);
    let value = Bytes::from((0..=255).cycle().take(5_000).collect::<Vec<u8>>());
    let build = || {
        let mut builder = MessageBuilder::with_capacity(4);
        builder.begin(2 * value.len() + 7);
        builder.put_slice(b"ab");
        builder.append_shared(&value);
        builder.append_shared_field(8, &value);
        builder.put_slice(b"yz");
        SendBuf::new(builder.finish(), &budget)
    };
    let mut slow = build();
    let mut bytes = Vec::new();
    while slow.has_remaining() {
        let take = slow.chunk().len().min(7);
        bytes.extend_from_slice(&slow.chunk()[..take]);
        slow.advance(take);
    }
    let mut fast = build();
    let parts = [3, 4, 5_000, 3, 5_000, 2].map(|len| fast.copy_to_bytes(len));
    assert!(bytes == parts.concat() && !fast.has_remaining());
    assert_eq!(parts[2].as_ptr(), value.as_ptr(), "it is not copied");
    let mut slices = [IoSlice::new(&[]); 8];
    let fast = build();
    let filled = fast.chunks_vectored(&mut slices);
    let gathered: Vec<u8> = slices[..filled].iter().flat_map(|s| s.to_vec()).collect();
    assert_eq!(bytes, gathered);
    assert_eq!(bytes.len(), 10_012);
    assert_eq!(bytes[5_007..5_010], [8, 0x88, 0x27]);
}

#[test]
fn waiting_stream_is_woken_after_thread_is_no_longer_paused() {
    let (thread, connection, [stalled, waiting]) = tree();
    let _unread = stalled.hold(100);
    let others = thread.hold(3_000_000);
    let wakes = Arc::<Wakes>::default();
    assert!(!is_ready(&waiting, &wakes));
    connection.wake_if_resumed();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
    drop(others);
    connection.wake_if_resumed();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert!(is_ready(&waiting, &wakes));
}
