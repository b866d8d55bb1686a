//! Allocations of a connection.
use std::task::{Context, Poll, Waker};

use allocation_counter::measure;
use bytes::{Bytes, BytesMut};
use quorate_http2::{Config, Connection, PREFACE};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
/// Header block of `POST /` over http.
const POST: [u8; 3] = [0x83, 0x84, 0x86];
const CALLS_PER_READ: usize = 20;

fn push_frame(input: &mut BytesMut, kind: u8, flags: u8, id: u32, payload: &[u8]) {
    input.extend_from_slice(&payload.len().to_be_bytes()[size_of::<usize>() - 3..]);
    input.extend_from_slice(&[kind, flags]);
    input.extend_from_slice(&id.to_be_bytes());
    input.extend_from_slice(payload);
}

#[test]
fn unary_calls_allocate_nothing_and_idle_connections_free_their_buffers() {
    let mut connection = Connection::<Bytes>::new(Config::default());
    let mut input = BytesMut::from(PREFACE);
    push_frame(&mut input, SETTINGS, 0, 0, &[]);
    push_frame(&mut input, WINDOW_UPDATE, 0, 0, &[0x10, 0, 0, 0]);
    let mut ids = (1..).step_by(2);
    let mut serve_one_read = || {
        input.reserve(64 << 10);
        for id in ids.by_ref().take(CALLS_PER_READ) {
            push_frame(&mut input, HEADERS, 4, id, &POST);
            push_frame(&mut input, DATA, 1, id, &[7; 300]);
        }
        connection.receive(&mut input).unwrap();
        for _ in 0..CALLS_PER_READ {
            let (id, _) = connection.accept().unwrap();
            let request = connection.poll_data(id, &Context::from_waker(Waker::noop()));
            assert!(matches!(request, Poll::Ready(Some(Ok(data))) if data.len() == 300));
            let header = [(":status", &b"200"[..])].into_iter();
            connection.send_header(id, header, false).unwrap();
            let response = Bytes::from_static(&[7; 100]);
            connection.send_data(id, response).unwrap();
            let trailers = [("grpc-status", &b"0"[..])].into_iter();
            connection.send_trailers(id, trailers).unwrap();
        }
        connection.detach_unread_data();
        let output = connection.output();
        output.advance(output.len());
    };
    (0..10).for_each(|_| serve_one_read());

    let busy = measure(|| (0..1_000).for_each(|_| serve_one_read()));
    assert_eq!(busy.count_total, 0);

    let idle = measure(|| connection.free_spare_memory());
    assert!(idle.bytes_current < -4_000, "{idle:?}");
}
