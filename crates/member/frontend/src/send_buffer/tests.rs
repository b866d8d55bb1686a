use std::io::IoSlice;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf, Bytes, BytesMut};
use quorate_http2::{Config, Connection, PREFACE, StreamId};

use super::*;
use crate::message::{Message, MessageBuilder};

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

/// Returns one batch of messages with these lengths, and each message with its prefix.
fn batch(lens: &[usize]) -> (Message, Vec<Vec<u8>>) {
    let mut builder = MessageBuilder::with_capacity(0);
    let mut messages = Vec::new();
    for (&len, byte) in lens.iter().zip((0..=u8::MAX).cycle()) {
        let body = Bytes::from(vec![byte; len]);
        builder.begin(len);
        builder.append_shared(&body);
        messages.push(Message::from_encoded(&body).to_wire().to_vec());
    }
    (builder.finish(), messages)
}

/// Returns a connection with one request, whose stream may send `window` bytes.
fn connection_with_window(window: u32) -> (Connection<SendBuf>, StreamId) {
    let mut connection = Connection::new(Config::default());
    let settings = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4];
    let connection_window = [0, 0, 4, 8, 0, 0, 0, 0, 0, 0x10, 0, 0, 0];
    let request = [0, 0, 3, 1, 5, 0, 0, 0, 1, 0x82, 0x84, 0x86];
    let window = window.to_be_bytes();
    let input = [PREFACE, &settings, &window, &connection_window, &request].concat();
    connection.receive(&mut BytesMut::from(&input[..])).unwrap();
    let (stream, _) = connection.accept().unwrap();
    (connection, stream)
}

/// Empties the output, and returns the payloads of its DATA frames.
fn take_data(connection: &mut Connection<SendBuf>) -> Vec<Vec<u8>> {
    let mut bytes = Vec::new();
    while !connection.output().is_empty() {
        let output = connection.output();
        let mut slices = [IoSlice::new(&[])];
        output.slices(&mut slices);
        bytes.extend_from_slice(&slices[0]);
        let len = slices[0].len();
        output.advance(len);
    }
    let mut payloads = Vec::new();
    let mut rest = &bytes[..];
    while rest.has_remaining() {
        let len = usize::try_from(rest.get_uint(3)).unwrap();
        let is_data = rest.get_u8() == 0;
        let flags_and_stream = rest.get_uint(5);
        let payload = rest.copy_to_bytes(len);
        if is_data {
            assert_eq!(flags_and_stream, 1);
            payloads.push(payload.to_vec());
        }
    }
    payloads
}

#[test]
fn frames_end_with_each_message_and_otherwise_only_at_a_limit() {
    let mixed = [0, 1, 40, 2_048, 2_049, 0, 16_379, 7, 16_380, 50_000, 9, 9];
    let mostly_short = [[60; 200].as_slice(), &[5_000], &[60; 400]].concat();
    for lens in [&[3, 0, 4][..], &mixed, &[100; 700], &mostly_short] {
        for window in [7, 105, 1_000, 20_000, 1 << 20] {
            // A copy of the batch keeps the headers from being written into it.
            for is_copied in [false, true] {
                let (message, messages) = batch(lens);
                assert!(message.to_wire() == messages.concat());
                let _copy = is_copied.then(|| message.clone());
                let (mut connection, stream) = connection_with_window(window);
                let payload = SendBuf::new(message, &ByteBudget::new(None));
                connection.send_data(stream, payload).unwrap();
                let mut frames = Vec::new().into_iter();
                let mut window_left = 0;
                for message in &messages {
                    let mut rest = &message[..];
                    while !rest.is_empty() {
                        if window_left == 0 {
                            frames = take_data(&mut connection).into_iter();
                            window_left = usize::try_from(window).unwrap();
                            let update = [&[0, 0, 4, 8, 0, 0, 0, 0, 1][..], &window.to_be_bytes()];
                            let mut update = BytesMut::from(&update.concat()[..]);
                            connection.receive(&mut update).unwrap();
                        }
                        let len = rest.len().min(window_left).min(16_384);
                        assert!(frames.next().unwrap() == rest.copy_to_bytes(len));
                        window_left -= len;
                    }
                }
                assert_eq!(frames.next(), None);
            }
        }
    }
}

#[test]
fn batch_of_short_messages_is_written_from_its_own_memory() {
    let (message, _) = batch(&[100; 1_000]);
    let start = message.first_bytes().as_ptr_range();
    let (mut connection, stream) = connection_with_window(1 << 20);
    take_data(&mut connection);
    let payload = SendBuf::new(message, &ByteBudget::new(None));
    connection.send_data(stream, payload).unwrap();
    let output = connection.output();
    assert_eq!(output.len(), 1_000 * (9 + 105));
    let mut slices = [IoSlice::new(&[]); 64];
    let count = output.slices(&mut slices);
    assert!(count <= 16, "one write takes all");
    let copied = slices
        .iter()
        .filter(|slice| !start.contains(&slice.as_ptr()));
    let copied_bytes: usize = copied.map(|slice| slice.len()).sum();
    assert!(copied_bytes < output.len() / 50, "{copied_bytes}");
}

#[test]
fn batch_is_read_without_its_gaps() {
    for step in [1, 5, 14, 3_000, usize::MAX] {
        let (message, messages) = batch(&[0, 9, 3_000, 1, 0]);
        let mut payload = SendBuf::new(message, &ByteBudget::new(None));
        let mut read = Vec::new();
        while payload.has_remaining() {
            read.extend(payload.copy_to_bytes(step.min(payload.remaining())));
        }
        assert!(read == messages.concat(), "{step}");
    }
}
