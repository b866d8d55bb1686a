//! Requests and responses as handwritten frames.
use std::io::IoSlice;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use quorate_http2::{
    Config, Connection, Error, ErrorCode, PREFACE, Refusal, RequestHead, StreamClosed, StreamId,
    WindowBudget,
};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

/// Header block of `POST /` over http.
const POST: &[u8] = &[0x83, 0x84, 0x86];

fn frame(kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&len[1..], &[kind, flags], &id.to_be_bytes(), payload].concat()
}

fn connection(config: Config) -> Connection<Bytes> {
    let mut connection = Connection::new(config);
    let hello = [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
    connection.receive(&mut BytesMut::from(&hello[..])).unwrap();
    take_frames(&mut connection);
    connection
}

/// Removes all frames from the output. Returns the type, flags, stream id and payload of each.
fn take_frames(connection: &mut Connection<Bytes>) -> Vec<(u8, u8, u32, Vec<u8>)> {
    let mut bytes = Vec::new();
    while !connection.output().is_empty() {
        let output = connection.output();
        let mut slices = [IoSlice::new(&[]); 4];
        let count = output.slices(&mut slices);
        let before = bytes.len();
        slices[..count]
            .iter()
            .for_each(|s| bytes.extend_from_slice(s));
        output.advance(bytes.len() - before);
    }
    let mut frames = Vec::new();
    let mut rest = &bytes[..];
    while let [l0, l1, l2, kind, flags, s0, s1, s2, s3, after @ ..] = rest {
        let len = u32::from_be_bytes([0, *l0, *l1, *l2]);
        let (payload, next) = after.split_at(usize::try_from(len).unwrap());
        let id = u32::from_be_bytes([*s0, *s1, *s2, *s3]);
        frames.push((*kind, *flags, id, payload.to_vec()));
        rest = next;
    }
    frames
}

fn receive(connection: &mut Connection<Bytes>, frames: &[Vec<u8>]) -> Result<(), Error> {
    let mut input = BytesMut::from(&frames.concat()[..]);
    let result = connection.receive(&mut input);
    assert!(result.is_err() || input.is_empty());
    result
}

fn data(connection: &mut Connection<Bytes>, id: StreamId) -> Option<Bytes> {
    match connection.poll_data(id, &Context::from_waker(Waker::noop())) {
        Poll::Ready(Some(data)) => data.ok(),
        _ => None,
    }
}

#[test]
fn connection_errors_close_connection_with_their_code() {
    let open = frame(HEADERS, 4, 1, POST);
    let cases: [(Vec<Vec<u8>>, ErrorCode); 18] = [
        (
            vec![frame(GOAWAY, 0, 0, &[0; 7])],
            ErrorCode::FRAME_SIZE_ERROR,
        ),
        (
            vec![frame(PRIORITY, 0, 1, &[0; 4])],
            ErrorCode::FRAME_SIZE_ERROR,
        ),
        (vec![frame(DATA, 0, 1, b"x")], ErrorCode::PROTOCOL_ERROR),
        (vec![frame(HEADERS, 4, 2, POST)], ErrorCode::PROTOCOL_ERROR),
        (vec![frame(HEADERS, 4, 0, POST)], ErrorCode::PROTOCOL_ERROR),
        (
            vec![frame(HEADERS, 4, 1, &[0x80])],
            ErrorCode::COMPRESSION_ERROR,
        ),
        (
            vec![frame(HEADERS, 12, 1, &[9, 0x83])],
            ErrorCode::PROTOCOL_ERROR,
        ),
        (
            vec![frame(CONTINUATION, 4, 1, POST)],
            ErrorCode::PROTOCOL_ERROR,
        ),
        (
            vec![frame(HEADERS, 0, 1, POST), frame(PING, 0, 0, &[0; 8])],
            ErrorCode::PROTOCOL_ERROR,
        ),
        (vec![frame(5, 4, 1, POST)], ErrorCode::PROTOCOL_ERROR),
        (
            vec![frame(PING, 0, 0, &[0; 7])],
            ErrorCode::FRAME_SIZE_ERROR,
        ),
        (vec![frame(PING, 0, 1, &[0; 8])], ErrorCode::PROTOCOL_ERROR),
        (
            vec![frame(SETTINGS, 0, 0, &[0; 5])],
            ErrorCode::FRAME_SIZE_ERROR,
        ),
        (
            vec![frame(SETTINGS, 0, 0, &[0, 4, 0x80, 0, 0, 0])],
            ErrorCode::FLOW_CONTROL_ERROR,
        ),
        (
            vec![frame(WINDOW_UPDATE, 0, 0, &[0; 4])],
            ErrorCode::PROTOCOL_ERROR,
        ),
        (
            vec![frame(WINDOW_UPDATE, 0, 0, &[0x7f, 0xff, 0xff, 0xff])],
            ErrorCode::FLOW_CONTROL_ERROR,
        ),
        (
            vec![frame(RST_STREAM, 0, 1, &[0; 4])],
            ErrorCode::PROTOCOL_ERROR,
        ),
        (
            vec![frame(DATA, 0, 1, &[0; 16_385])],
            ErrorCode::FRAME_SIZE_ERROR,
        ),
    ];
    for (frames, expected) in cases {
        let mut connection = connection(Config::default());
        let result = receive(&mut connection, &frames);
        let Err(Error::Violation { code, reason }) = result else {
            panic!("{frames:?}: {result:?}");
        };
        assert_eq!(code, expected, "{frames:?}");
        let last = take_frames(&mut connection).pop().unwrap();
        assert_eq!((last.0, &last.3[4..8]), (GOAWAY, &code.0.to_be_bytes()[..]));
        assert_eq!(&last.3[8..], reason.as_bytes());
    }
    let mut connection = connection(Config::default());
    receive(&mut connection, &[open]).unwrap();
    assert_eq!(
        Connection::<Bytes>::new(Config::default()).receive(&mut BytesMut::from("GET / HTTP")),
        Err(Error::NotHttp2)
    );
}

#[test]
fn stream_errors_reset_only_that_stream() {
    let long = [&[0x83, 0x84, 0x86, 0x0f, 0x0d, 1][..], b"9"].concat(); // content-length: 9
    let cases: [(Vec<Vec<u8>>, ErrorCode); 5] = [
        (
            vec![frame(HEADERS, 5, 1, &POST[..2])],
            ErrorCode::PROTOCOL_ERROR,
        ),
        (
            vec![frame(HEADERS, 5, 1, POST), frame(DATA, 0, 1, b"x")],
            ErrorCode::STREAM_CLOSED,
        ),
        (
            vec![frame(HEADERS, 4, 1, &long), frame(DATA, 1, 1, b"short")],
            ErrorCode::PROTOCOL_ERROR,
        ),
        (
            vec![
                frame(HEADERS, 4, 1, POST),
                frame(WINDOW_UPDATE, 0, 1, &[0; 4]),
            ],
            ErrorCode::PROTOCOL_ERROR,
        ),
        (
            vec![
                frame(HEADERS, 4, 1, POST),
                frame(WINDOW_UPDATE, 0, 1, &[0x7f, 0xff, 0xff, 0xff]),
            ],
            ErrorCode::FLOW_CONTROL_ERROR,
        ),
    ];
    for (frames, code) in cases {
        let mut connection = connection(Config::default());
        receive(&mut connection, &frames).unwrap();
        let reset = (RST_STREAM, 0, 1, code.0.to_be_bytes().to_vec());
        assert!(take_frames(&mut connection).contains(&reset), "{frames:?}");
        receive(&mut connection, &[frame(HEADERS, 5, 3, POST)]).unwrap();
        while let Some((id, _)) = connection.accept() {
            let sent = connection.send_header(id, std::iter::empty(), true);
            assert!(sent.is_ok() || sent == Err(StreamClosed));
        }
        assert!(!connection.has_streams());
    }
}

#[test]
fn frames_of_closed_stream_are_errors_unless_this_side_has_reset_it() {
    let open = frame(HEADERS, 4, 1, POST);
    let late = frame(DATA, 0, 1, b"x");
    let reset = frame(RST_STREAM, 0, 1, &[0; 4]);
    for frames in [
        vec![open.clone(), reset.clone(), open.clone()],
        vec![frame(HEADERS, 4, 3, POST), open.clone()],
        vec![frame(PRIORITY, 0, 1, &[0x80, 0, 0, 1, 0])],
    ] {
        let result = receive(&mut connection(Config::default()), &frames);
        assert!(matches!(result, Err(Error::Violation { .. })), "{frames:?}");
    }

    let mut by_peer = connection(Config::default());
    let frames = [open.clone(), reset, late.clone(), late.clone()];
    receive(&mut by_peer, &frames).unwrap();
    let mut sent = take_frames(&mut by_peer);
    sent.retain(|frame| frame.0 == RST_STREAM);
    let code = ErrorCode::STREAM_CLOSED.0.to_be_bytes().to_vec();
    assert_eq!(sent, [(RST_STREAM, 0, 1, code)]);

    let mut by_us = connection(Config::default());
    receive(&mut by_us, &[open]).unwrap();
    let (id, _) = by_us.accept().unwrap();
    by_us.cancel(id);
    take_frames(&mut by_us);
    receive(&mut by_us, &[late, frame(HEADERS, 5, 1, &[])]).unwrap();
    assert_eq!(take_frames(&mut by_us), []);
}

#[test]
fn flow_control_limits_both_directions() {
    let mut connection = connection(Config {
        stream_window_bytes: 100,
        window_max_bytes: 100,
        ..Config::default()
    });
    let small_window = frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 5]);
    let head = frame(HEADERS, 4, 1, POST);
    receive(
        &mut connection,
        &[small_window, head, frame(DATA, 0, 1, &[7; 100])],
    )
    .unwrap();
    let (id, _) = connection.accept().unwrap();
    take_frames(&mut connection);
    assert_eq!(data(&mut connection, id).unwrap().len(), 100);
    assert_eq!(
        take_frames(&mut connection),
        [(WINDOW_UPDATE, 0, 1, vec![0, 0, 0, 100])]
    );
    connection
        .send_data(id, Bytes::from_static(b"0123456789"))
        .unwrap();
    connection
        .send_trailers(id, [("end", &b"1"[..])].into_iter())
        .unwrap();
    assert_eq!(
        take_frames(&mut connection),
        [(DATA, 0, 1, b"01234".to_vec())]
    );
    receive(
        &mut connection,
        &[frame(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 9])],
    )
    .unwrap();
    let sent = take_frames(&mut connection);
    assert_eq!(sent[0], (DATA, 0, 1, b"56789".to_vec()));
    assert_eq!((sent[1].0, sent[1].1, sent[2].0), (HEADERS, 5, RST_STREAM));
    assert!(!connection.has_streams());
    // Data beyond the window resets the stream, but the connection continues.
    let head = frame(HEADERS, 4, 3, POST);
    receive(&mut connection, &[head, frame(DATA, 0, 3, &[7; 101])]).unwrap();
    let reset = ErrorCode::FLOW_CONTROL_ERROR.0.to_be_bytes().to_vec();
    assert_eq!(take_frames(&mut connection), [(RST_STREAM, 0, 3, reset)]);
}

/// Opens the streams `ids`, and fills the window of each. Returns the last one.
fn fill_streams(connection: &mut Connection<Bytes>, ids: impl Iterator<Item = u32>) -> StreamId {
    let filled = ids.map(|id| {
        receive(connection, &[frame(HEADERS, 4, id, POST)]).unwrap();
        receive(connection, &vec![frame(DATA, 0, id, &[0; 16_384]); 4]).unwrap();
        connection.accept().unwrap().0
    });
    filled.last().unwrap()
}

/// Takes the output, and returns the numbers at the end of its frames of one type and stream.
fn take_numbers(connection: &mut Connection<Bytes>, kind: u8, id: u32) -> Vec<u32> {
    let frames = take_frames(connection).into_iter();
    let wanted = frames.filter(|f| (f.0, f.2) == (kind, id));
    wanted
        .map(|f| u32::from_be_bytes(*f.3.last_chunk().unwrap()))
        .collect()
}

#[test]
fn unread_data_does_not_use_up_the_window_of_the_connection() {
    let mut connection = connection(Config::default());
    fill_streams(&mut connection, (1..32).step_by(2));
    let given_back = take_numbers(&mut connection, WINDOW_UPDATE, 0);
    assert_eq!(given_back.iter().sum::<u32>(), 1 << 20);
}

#[test]
fn streams_have_narrow_windows_while_much_is_unread() {
    let mut connection = connection(Config::default());
    fill_streams(&mut connection, (1..34).step_by(2));
    assert_eq!(take_numbers(&mut connection, SETTINGS, 0), [1_024]);
    // The peer has sent this before it saw the setting.
    let late = fill_streams(&mut connection, (35..66).step_by(2));
    assert!(
        take_frames(&mut connection)
            .iter()
            .all(|f| f.0 != RST_STREAM)
    );
    // A reader gets what it has room for, once.
    while data(&mut connection, late).is_some() {}
    take_frames(&mut connection);
    connection.expect_data(late, 500_000);
    connection.expect_data(late, 500_000);
    let updates = take_numbers(&mut connection, WINDOW_UPDATE, 65);
    assert_eq!(updates, [500_000 - 1_024]);
    // A peer that ignores the setting loses its streams.
    fill_streams(&mut connection, (67..102).step_by(2));
    let resets = take_numbers(&mut connection, RST_STREAM, 101);
    assert_eq!(resets, [ErrorCode::FLOW_CONTROL_ERROR.0]);
    for id in (1..102).step_by(2) {
        receive(&mut connection, &[frame(RST_STREAM, 0, id, &[0; 4])]).unwrap();
    }
    assert_eq!(take_numbers(&mut connection, SETTINGS, 0), [65_536]);
}

#[test]
fn stream_that_has_read_everything_can_go_on_with_a_narrow_window() {
    let mut connection = connection(Config::default());
    let request = [frame(HEADERS, 4, 1, POST), frame(DATA, 0, 1, &[0; 9_000])];
    receive(&mut connection, &request).unwrap();
    let (id, _) = connection.accept().unwrap();
    data(&mut connection, id).unwrap();
    fill_streams(&mut connection, (3..36).step_by(2));
    assert_eq!(take_numbers(&mut connection, WINDOW_UPDATE, 1), [9_000]);
}

#[test]
fn window_grows_if_it_is_filled_within_one_round_trip() {
    let mut connection = connection(Config::default());
    receive(&mut connection, &[frame(HEADERS, 4, 1, POST)]).unwrap();
    let (id, _) = connection.accept().unwrap();
    let full: Vec<Vec<u8>> = vec![frame(DATA, 0, 1, &[0; 16_384]); 4];
    receive(&mut connection, &full).unwrap();
    let sent = take_frames(&mut connection);
    let ping = sent.iter().find(|f| f.0 == PING).unwrap().3.clone();
    while data(&mut connection, id).is_some() {}
    receive(&mut connection, &[frame(PING, 1, 0, &ping)]).unwrap();
    let sent = take_frames(&mut connection);
    let settings = sent.iter().find(|f| f.0 == SETTINGS).unwrap();
    let window = u32::from_be_bytes(*settings.3.last_chunk().unwrap());
    assert!(window >= 2 * 49_152, "{window}");
}

#[test]
fn window_grows_for_many_short_requests_whether_they_are_read_or_not() {
    for is_read in [true, false] {
        let mut connection = connection(Config {
            connection_window_bytes: 65_535,
            window_budget: Arc::new(WindowBudget::new(8 << 20)),
            ..Config::default()
        });
        let mut window = 65_535;
        let mut ids = (1..).step_by(2);
        let mut acks = Vec::new();
        // In each round trip, the client sends all that the window of the connection allows.
        for _ in 0..20 {
            receive(&mut connection, &std::mem::take(&mut acks)).unwrap();
            for id in ids.by_ref().take(window / 1_000) {
                receive(&mut connection, &[short_request(id, &[0; 1_000])]).unwrap();
                let (id, _) = connection.accept().unwrap();
                if is_read {
                    data(&mut connection, id).unwrap();
                }
            }
            window %= 1_000;
            for (kind, _, id, payload) in take_frames(&mut connection) {
                match (kind, id, payload.first_chunk()) {
                    (PING, ..) => acks.push(frame(PING, 1, 0, &payload)),
                    (WINDOW_UPDATE, 0, Some(more)) => window += u32::from_be_bytes(*more) as usize,
                    _ => {}
                }
            }
        }
        assert!(window > 2 << 20, "{window}");
    }
}

#[test]
fn backlog_of_canceled_requests_is_no_flood() {
    let mut connection = connection(Config::default());
    let canceled = |id| {
        [
            short_request(id, b"get"),
            frame(RST_STREAM, 0, id, &[0, 0, 0, 8]),
        ]
    };
    let backlog: Vec<_> = (1..20_000).step_by(2).flat_map(canceled).collect();
    receive(&mut connection, &backlog).unwrap();
    assert!(connection.accept().is_none() && !connection.has_streams());
}

#[test]
fn larger_windows_come_out_of_a_budget_that_connections_share() {
    let config = Config {
        connection_window_bytes: 65_535,
        window_budget: Arc::new(WindowBudget::new(1_000_000)),
        ..Config::default()
    };
    let budget = config.window_budget.clone();
    let grown = |config: &Config| {
        let mut connection = connection(config.clone());
        receive(&mut connection, &[frame(HEADERS, 4, 1, POST)]).unwrap();
        receive(&mut connection, &vec![frame(DATA, 0, 1, &[0; 16_000]); 4]).unwrap();
        let sent = take_frames(&mut connection);
        let ping = &sent.iter().find(|f| f.0 == PING).unwrap().3;
        receive(&mut connection, &[frame(PING, 1, 0, ping)]).unwrap();
        let settings = take_frames(&mut connection);
        let settings = settings.into_iter().find(|f| f.0 == SETTINGS).unwrap().3;
        let window = u32::from_be_bytes(*settings.last_chunk().unwrap());
        (connection, window)
    };
    let connections: Vec<_> = (0..30).map(|_| grown(&config)).collect();
    let more: Vec<usize> = connections
        .iter()
        .map(|(_, window)| usize::try_from(*window).unwrap() - 65_535)
        .collect();
    assert!(
        more.is_sorted_by(|a, b| a >= b) && more[0] >= 60_000,
        "{more:?}"
    );
    assert!(*more.last().unwrap() > 0);
    assert_eq!(budget.left_bytes(), 1_000_000 - more.iter().sum::<usize>());
    drop(connections);
    assert_eq!(budget.left_bytes(), 1_000_000);
}

#[test]
fn headers_that_come_again_are_the_same_request() {
    let mut connection = connection(Config::default());
    // The first block adds `a: b` to the table, the others refer to it, and the fourth adds another field before it.
    let first = [POST, &[0x40, 1, b'a', 1, b'b']].concat();
    let again = [POST, &[0xbe]].concat();
    let other = [POST, &[0x40, 1, b'c', 1, b'd', 0xbf]].concat();
    let blocks = [&first, &again, &again, &other, &again];
    for (block, id) in blocks.into_iter().zip((1..).step_by(2)) {
        receive(&mut connection, &[frame(HEADERS, 5, id, block)]).unwrap();
    }
    let heads: Vec<_> = std::iter::from_fn(|| connection.accept())
        .map(|(_, head)| head)
        .collect();
    let value = |head: &Arc<RequestHead>, name| head.get(name).map(|value| value.to_vec());
    assert!(heads[..4].iter().all(|h| value(h, "a").unwrap() == b"b"));
    assert!(Arc::ptr_eq(&heads[1], &heads[2]));
    assert_eq!(value(&heads[4], "c").unwrap(), b"d");
    assert_eq!(value(&heads[4], "a"), None);
}

#[test]
fn data_that_is_read_late_keeps_no_buffer_of_the_socket() {
    let mut connection = connection(Config::default());
    let parts = [vec![1; 5], vec![2; 2_000], vec![3; 5]];
    let frames = parts.iter().map(|part| frame(DATA, 0, 1, part));
    let frames: Vec<_> = [frame(HEADERS, 4, 1, POST)]
        .into_iter()
        .chain(frames)
        .collect();
    let mut input = BytesMut::from(&frames.concat()[..]);
    let whole = input.as_ptr_range();
    connection.receive(&mut input).unwrap();
    connection.detach_unread_data();
    let (id, _) = connection.accept().unwrap();
    for part in parts {
        let data = data(&mut connection, id).unwrap();
        assert_eq!(data, part);
        assert!(!whole.contains(&data.as_ptr()));
    }
}

#[test]
fn frame_floods_close_connection() {
    let ping = frame(PING, 0, 0, &[0; 8]);
    let settings = frame(SETTINGS, 0, 0, &[]);
    let empty = frame(DATA, 0, 1, &[]);
    let floods: [&dyn Fn(u32) -> Vec<u8>; 4] = [
        &|_| ping.clone(),
        &|_| settings.clone(),
        &|_| empty.clone(),
        // A request without a method, which is reset.
        &|i| frame(HEADERS, 4, 2 * i + 3, &POST[1..]),
    ];
    for (number, flood) in floods.into_iter().enumerate() {
        let mut connection = connection(Config::default());
        receive(&mut connection, &[frame(HEADERS, 4, 1, POST)]).unwrap();
        connection.accept();
        let ended = (0..100_000).find_map(|i| receive(&mut connection, &[flood(i)]).err());
        let Some(Error::Violation { code, .. }) = ended else {
            panic!("flood {number} goes on");
        };
        assert_eq!(code, ErrorCode::ENHANCE_YOUR_CALM);
    }
    let mut connection = connection(Config::default());
    receive(&mut connection, &[frame(HEADERS, 0, 1, POST)]).unwrap();
    let more = frame(CONTINUATION, 0, 1, &[0x83; 1_000]);
    assert!((0..200).any(|_| receive(&mut connection, std::slice::from_ref(&more)).is_err()));
}

/// A changed window visits all streams. Many changes while many streams are open would keep a thread busy.
#[test]
fn window_changes_cost_more_with_more_streams() {
    let frames_until_closed = |streams: u32| {
        let mut connection = connection(Config::default());
        for id in 0..streams {
            receive(&mut connection, &[frame(HEADERS, 4, 2 * id + 1, POST)]).unwrap();
            connection.accept();
        }
        (0..100_000u32).position(|i| {
            let value = (1_000 + i % 2).to_be_bytes();
            let setting = [&[0, 4], &value[..]].concat();
            receive(&mut connection, &[frame(SETTINGS, 0, 0, &setting)]).is_err()
        })
    };
    let few = frames_until_closed(1);
    let many = frames_until_closed(5_000);
    assert!(many.unwrap() * 100 < few.unwrap(), "{few:?} {many:?}");
}

#[test]
fn graceful_shutdown_completes_requests_in_progress() {
    let mut connection = connection(Config::default());
    receive(&mut connection, &[frame(HEADERS, 5, 1, POST)]).unwrap();
    connection.shut_down();
    let sent = take_frames(&mut connection);
    assert_eq!((sent[0].0, sent[1].0), (GOAWAY, PING));
    assert_eq!(sent[0].3[..4], [0x7f, 0xff, 0xff, 0xff]);
    receive(
        &mut connection,
        &[frame(HEADERS, 5, 3, POST), frame(PING, 1, 0, &sent[1].3)],
    )
    .unwrap();
    assert_eq!(take_frames(&mut connection)[0].3[..4], [0, 0, 0, 3]);
    receive(&mut connection, &[frame(HEADERS, 5, 5, POST)]).unwrap();
    for _ in 0..2 {
        assert!(!connection.is_finished());
        let (id, _) = connection.accept().unwrap();
        connection
            .send_header(id, std::iter::empty(), true)
            .unwrap();
        take_frames(&mut connection);
    }
    assert!(connection.is_finished() && connection.accept().is_none());
}

#[test]
fn later_goaway_does_not_raise_the_last_stream() {
    let mut connection = connection(Config::default());
    receive(&mut connection, &[frame(HEADERS, 5, 1, POST)]).unwrap();
    connection.go_away(ErrorCode::NO_ERROR, b"");
    receive(&mut connection, &[frame(HEADERS, 5, 3, POST)]).unwrap();
    connection.go_away(ErrorCode::ENHANCE_YOUR_CALM, b"");
    let last = take_frames(&mut connection).pop().unwrap();
    assert_eq!((last.0, &last.3[..4]), (GOAWAY, &[0, 0, 0, 1][..]));
}

#[test]
fn too_large_header_list_gets_error_response() {
    let mut connection = connection(Config {
        header_list_max_bytes: 200,
        ..Config::default()
    });
    let long = [POST, &[0x40, 1, b'a', 100], &[b'x'; 100]].concat();
    receive(&mut connection, &[frame(HEADERS, 5, 1, &long)]).unwrap();
    let sent = take_frames(&mut connection);
    assert_eq!((sent.len(), sent[0].0, sent[0].1), (1, HEADERS, 5));
    assert!(connection.accept().is_none() && !connection.has_streams());
}

/// Receives `input`, and refuses the short requests whose body has an odd length.
fn receive_or_refuse(
    connection: &mut Connection<Bytes>,
    input: &mut BytesMut,
) -> Result<(), Error> {
    let refusal = Refusal {
        applies_to: &mut |_, body| body.len() % 2 == 1,
        response: &[(":status", b"500")],
    };
    connection.receive_or_refuse(input, refusal)
}

fn short_request(id: u32, body: &[u8]) -> Vec<u8> {
    [frame(HEADERS, 4, id, POST), frame(DATA, 1, id, body)].concat()
}

#[test]
fn refused_request_gets_its_response_and_no_stream() {
    let mut connection = connection(Config::default());
    let frames = [
        short_request(1, b"odd"),
        short_request(3, b"even"),
        // The client cancels a request that is refused already.
        frame(RST_STREAM, 0, 1, &[0, 0, 0, 8]),
        // These two are interleaved, so the rule is not asked.
        frame(HEADERS, 4, 5, POST),
        frame(HEADERS, 4, 7, POST),
        frame(DATA, 1, 5, b"odd"),
        frame(DATA, 1, 7, b"odd"),
    ];
    let mut input = BytesMut::from(&frames.concat()[..]);
    receive_or_refuse(&mut connection, &mut input).unwrap();
    let [(HEADERS, 5, 1, block)] = &take_frames(&mut connection)[..] else {
        panic!("only the first request has a response")
    };
    assert_eq!(block.last(), Some(&0x8e), "status 500 of the static table");
    for body in ["even", "odd", "odd"] {
        let (id, _) = connection.accept().unwrap();
        assert_eq!(data(&mut connection, id).unwrap(), body);
    }
    assert!(connection.accept().is_none() && input.is_empty());
}

#[test]
fn repeated_refusals_follow_the_header_table() {
    let mut connection = connection(Config::default());
    let no_table = frame(SETTINGS, 0, 0, &[0, 1, 0, 0, 0, 0]);
    let [first, second, third, last] = [1, 3, 5, 7].map(|id| short_request(id, b""));
    let refusal = Refusal {
        applies_to: &mut |_, _| true,
        response: &[("a", b"b")],
    };
    let mut input = BytesMut::from(&[first, second, third, no_table, last].concat()[..]);
    connection.receive_or_refuse(&mut input, refusal).unwrap();
    let frames = take_frames(&mut connection);
    let blocks: Vec<_> = frames
        .iter()
        .filter(|f| f.0 == HEADERS)
        .map(|f| &f.3[..])
        .collect();
    let literal = b"\x40\x01a\x01b";
    let indexed = [0x80 | 0x3e];
    assert!(blocks[0].ends_with(literal) && blocks[3].ends_with(literal));
    assert_eq!(blocks[1..3], [&indexed; 2]);
}

#[test]
fn refused_requests_return_their_window_and_stop_when_the_output_is_full() {
    let config = Config {
        output_max_bytes: 2_000,
        ..Config::default()
    };
    let window = config.connection_window_bytes;
    let body = [0; 16_001];
    let mut connection = connection(config);
    let mut refused = 0;
    while !connection.has_streams() {
        let mut input = BytesMut::from(&short_request(2 * refused + 1, &body)[..]);
        receive_or_refuse(&mut connection, &mut input).unwrap();
        refused += 1;
    }
    assert!(refused * 16_001 > 2 * window);
    assert!((2_000..2_100).contains(&connection.output().len()));
}

proptest::proptest! {
    #[test]
    fn refusal_that_applies_to_nothing_changes_nothing(
        frames in proptest::collection::vec(
            proptest::prop_oneof![
                any_frame(),
                proptest::strategy::Strategy::prop_map(0_u32..12, |id| short_request(id, b"body")),
            ],
            0..20,
        ),
    ) {
        let outcome = |has_refusal| {
            let mut connection = connection(Config::default());
            let mut input = BytesMut::from(&frames.concat()[..]);
            let applies_to = &mut |_: &Arc<RequestHead>, _: &[u8]| false;
            let result = if has_refusal {
                connection.receive_or_refuse(&mut input, Refusal { applies_to, response: &[] })
            } else {
                connection.receive(&mut input)
            };
            let requests: Vec<_> = std::iter::from_fn(|| connection.accept()).collect();
            (result, requests, take_frames(&mut connection))
        };
        proptest::prop_assert_eq!(outcome(true), outcome(false));
    }

    #[test]
    fn random_frames_cause_no_panic(
        frames in proptest::collection::vec(any_frame(), 0..60),
        cut in 1_usize..200,
    ) {
        let mut connection = connection(Config::default());
        let mut input = BytesMut::new();
        for part in frames.concat().chunks(cut) {
            input.extend_from_slice(part);
            if receive_or_refuse(&mut connection, &mut input).is_err() {
                break;
            }
            while let Some((id, _)) = connection.accept() {
                while data(&mut connection, id).is_some() {}
                let _ = connection.send_header(id, [(":status", &b"200"[..])].into_iter(), false);
                let _ = connection.send_data(id, Bytes::from_static(&[1; 70_000]));
                let _ = connection.send_trailers(id, std::iter::empty());
            }
            take_frames(&mut connection);
        }
    }
}

/// Generates frames that are often valid: low stream ids, known types, and header blocks that can be decoded.
fn any_frame() -> impl proptest::strategy::Strategy<Value = Vec<u8>> {
    use proptest::prelude::*;
    let payload = prop_oneof![
        Just(POST.to_vec()),
        Just(vec![0, 0, 0, 9]),
        Just(vec![0, 4, 0, 1, 0, 0]),
        Just(vec![0; 8]),
        proptest::collection::vec(any::<u8>(), 0..40),
    ];
    let flags = prop_oneof![Just(0_u8), Just(4), Just(5), any::<u8>()];
    (0_u8..11, flags, 0_u32..8, payload)
        .prop_map(|(kind, flags, id, payload)| frame(kind, flags, id, &payload))
}
