//! HTTP/2 with HPACK. The input is a byte of options, and the frames of a client after its first SETTINGS.
//! A frame of the type [`BULK`] stands for several DATA frames of the largest size, so that short inputs fill the windows.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use quorate_http2::{
    Config, Connection, Error, ErrorCode, PREFACE, Refusal, RequestHead, StreamId,
};
use tokio::io::AsyncWriteExt as _;

const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const BULK: u8 = 0xee;
/// Size of the frames from which no further one is expanded, in bytes.
const EXPANDED_BYTES_MAX: usize = 400_000;
/// Initial window of a connection, and largest payload of a frame, in bytes. Source: RFC 9113 section 6.5.2.
const WINDOW_BYTES: usize = 65_535;
const PAYLOAD_BYTES_MAX: usize = 16_384;
static RESPONSE: [u8; 40_000] = [7; 40_000];

/// A request as both servers can show it. The fields are ordered by name.
#[derive(Debug, PartialEq)]
struct Head {
    method: Vec<u8>,
    fields: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Requests with the received part of their bodies, by the text of their stream's id.
type Requests = BTreeMap<String, (Head, Vec<u8>)>;

/// A server that responds to each request, with a body whose size depends on the path.
struct Server {
    connection: Connection<Bytes>,
    requests: Requests,
    open: Vec<(StreamId, usize)>,
    output: Vec<u8>,
}

/// Checks that each request which the library `h2` finds arrives unchanged or is refused, and that the output is frames within the
/// client's window. The server follows Go's rules, so it also takes some requests that `h2` refuses.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let (options, frames) = input.split_first()?;
    let frames = &expand(frames);
    let wire = [PREFACE, &SETTINGS, frames].concat();
    let (server, end) = serve(*options, &wire);
    check_output(frames, &server.output);
    let theirs = requests_of_h2(&wire);
    for (id, (head, body)) in &server.requests {
        if let Some((other_head, other_body)) = theirs.get(id) {
            assert_eq!(head, other_head, "{id}");
            let common = body.len().min(other_body.len());
            assert_eq!(body[..common], other_body[..common], "{id}");
        }
    }
    if end.is_ok() {
        let missing = theirs
            .keys()
            .filter(|id| !server.requests.contains_key(*id));
        missing.for_each(|id| check_refused(id, frames, &server.output));
    }
    if let Err(Error::Violation { code, .. }) = end
        && code == ErrorCode::COMPRESSION_ERROR
    {
        let headers = split(frames).filter(|(kind, ..)| *kind == HEADERS).count();
        assert!(theirs.len() < headers, "h2 decodes all header blocks");
    }
    end.ok().filter(|()| !server.requests.is_empty())
}

/// Checks that the client learns of a request that the server does not take, unless the client has reset it.
fn check_refused(id: &str, input: &[u8], output: &[u8]) {
    let is_its = |stream: u32| format!("StreamId({stream})") == id;
    let is_reset = split(input).any(|(kind, stream, _)| kind == RST_STREAM && is_its(stream));
    let is_told = split(output).any(|(kind, stream, _)| {
        kind == GOAWAY || [HEADERS, RST_STREAM].contains(&kind) && is_its(stream)
    });
    assert!(is_reset || is_told, "{id} is dropped");
}

/// Replaces each frame of the type [`BULK`] by one DATA frame for each byte of its payload.
fn expand(frames: &[u8]) -> Vec<u8> {
    let mut expanded = Vec::new();
    let mut rest = frames;
    for (kind, stream, payload) in split(frames) {
        let frame;
        (frame, rest) = rest.split_at(9 + payload.len());
        if kind != BULK || expanded.len() > EXPANDED_BYTES_MAX {
            expanded.extend_from_slice(frame);
            continue;
        }
        for byte in payload.iter().take(5) {
            expanded.extend(
                [0, 0x40, 0, DATA, 0]
                    .into_iter()
                    .chain(stream.to_be_bytes()),
            );
            expanded.resize(expanded.len() + PAYLOAD_BYTES_MAX, *byte);
        }
    }
    [&expanded, rest].concat()
}

/// Serves a connection. The bits of `options` choose the size of the reads, small limits, and the behaviour of the server.
fn serve(options: u8, wire: &[u8]) -> (Server, Result<(), Error>) {
    let has = |bit: u8| options & (1 << bit) != 0;
    let mut config = Config {
        connection_window_bytes: 65_535,
        ..Config::default()
    };
    if has(2) {
        config.streams_max = 3;
        config.header_list_max_bytes = 300;
        config.stream_window_bytes = 100;
        config.output_max_bytes = 200;
    }
    let mut server = Server {
        connection: Connection::new(config),
        requests: Requests::new(),
        open: Vec::new(),
        output: Vec::new(),
    };
    let mut input = BytesMut::new();
    let mut end = Ok(());
    let read_bytes = [7, 60, 1_000, usize::MAX][usize::from(options & 3)];
    for piece in wire.chunks(read_bytes.max(wire.len() / 100)) {
        input.extend_from_slice(piece);
        let refusal = Refusal {
            applies_to: &mut |_, body| has(3) && body.len() % 2 == 1,
            response: &[(":status", b"200"), ("grpc-status", b"8")],
        };
        end = server.connection.receive_or_refuse(&mut input, refusal);
        server.accept();
        if !has(4) {
            server.respond();
        }
        if has(5) && !server.requests.is_empty() {
            server.connection.shut_down();
        }
        if has(7) {
            server.free_memory();
        }
        server.connection.detach_unread_data();
        server.write();
        if has(6) {
            server.connection.free_spare_memory();
        }
        if end.is_err() {
            break;
        }
    }
    (server, end)
}

impl Server {
    fn accept(&mut self) {
        while let Some((id, head)) = self.connection.accept() {
            let RequestHead { method, fields, .. } = &*head;
            let fields = fields.iter().map(|f| (f.name.to_vec(), f.value.to_vec()));
            let request = (Head::new(method, fields), Vec::new());
            self.requests.insert(format!("{id:?}"), request);
            let response_bytes = RESPONSE.len().min(head.path.len().pow(3));
            self.open.push((id, response_bytes));
        }
    }

    /// Reads the bodies, and responds to the requests that are complete.
    fn respond(&mut self) {
        let connection = &mut self.connection;
        let cx = Context::from_waker(Waker::noop());
        self.open.retain(|&(id, response_bytes)| {
            let request = self.requests.get_mut(&format!("{id:?}"));
            let (_, body) = request.expect("it was accepted");
            loop {
                match connection.poll_data(id, &cx) {
                    Poll::Pending => return true,
                    Poll::Ready(Some(Ok(data))) => body.extend(data),
                    Poll::Ready(Some(Err(_))) => return false,
                    Poll::Ready(None) => break,
                }
            }
            let status = [(":status", &b"200"[..])];
            let sent = connection
                .send_header(id, status.into_iter(), false)
                .and_then(|()| connection.send_data(id, Bytes::from(&RESPONSE[..response_bytes])))
                .and_then(|()| connection.end_data(id));
            sent.expect("its request has just ended");
            false
        });
    }

    /// Acts as a server that is short of memory: it makes room for one request, and ends responses that are not read.
    fn free_memory(&mut self) {
        if let Some((id, _)) = self.open.first() {
            self.connection.expect_data(*id, 30_000);
        }
        if self.connection.check_blocked_streams() {
            self.connection.probe();
        }
        let unread = self
            .connection
            .unsent_payloads()
            .find(|(_, checks, _)| *checks > 2);
        if let Some((id, ..)) = unread {
            self.connection.abort(id);
        }
    }

    fn write(&mut self) {
        loop {
            let output = self.connection.output();
            let before = self.output.len();
            let mut slices = [IoSlice::new(&[]); 4];
            let count = output.slices(&mut slices);
            if count == 0 {
                return;
            }
            for slice in &slices[..count] {
                self.output.extend_from_slice(slice);
            }
            output.advance(self.output.len() - before);
        }
    }
}

impl Head {
    fn new(method: &[u8], fields: impl Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Self {
        let method = method.to_vec();
        let mut fields = Vec::from_iter(fields);
        fields.sort_by(|one, other| one.0.cmp(&other.0));
        Self { method, fields }
    }
}

/// Returns type, stream and payload of each whole frame.
fn split(mut bytes: &[u8]) -> impl Iterator<Item = (u8, u32, &[u8])> {
    std::iter::from_fn(move || {
        let (&[a, b, c, kind, _, ref stream @ ..], rest) = bytes.split_first_chunk::<9>()?;
        let (payload, rest) = rest.split_at_checked(u32::from_be_bytes([0, a, b, c]) as usize)?;
        bytes = rest;
        Some((kind, u32::from_be_bytes(*stream) & !(1 << 31), payload))
    })
}

fn check_output(input: &[u8], output: &[u8]) {
    let updates = split(input).filter(|(kind, stream, _)| (*kind, *stream) == (WINDOW_UPDATE, 0));
    let increments = updates.filter_map(|(.., payload)| payload.first_chunk().copied());
    let increments = increments.map(|bytes| u32::from_be_bytes(bytes) as usize);
    let mut frame_bytes = 0;
    let mut data_bytes = 0;
    for (kind, _, payload) in split(output) {
        assert!(payload.len() <= PAYLOAD_BYTES_MAX, "a frame is too long");
        frame_bytes += 9 + payload.len();
        data_bytes += if kind == DATA { payload.len() } else { 0 };
    }
    assert_eq!(frame_bytes, output.len(), "the output ends within a frame");
    assert!(data_bytes <= WINDOW_BYTES + increments.sum::<usize>());
}

fn requests_of_h2(wire: &[u8]) -> Requests {
    let (mut client, io) = tokio::io::duplex(1 << 20);
    client.write_all(wire).now_or_never();
    let Some(Ok(mut connection)) = h2::server::handshake(io).now_or_never() else {
        return Requests::new();
    };
    let mut accepted = Vec::new();
    while let Some(Some(Ok(request))) = connection.accept().now_or_never() {
        accepted.push(request);
    }
    let mut requests = Requests::new();
    for (request, response) in accepted {
        let (parts, mut data) = request.into_parts();
        let fields = parts.headers.iter();
        let fields = fields.map(|(name, value)| (name.as_str().into(), value.as_bytes().to_vec()));
        let mut body = Vec::new();
        while let Some(Some(Ok(bytes))) = data.data().now_or_never() {
            body.extend(bytes);
        }
        let head = Head::new(parts.method.as_str().as_bytes(), fields);
        requests.insert(format!("{:?}", response.stream_id()), (head, body));
    }
    requests
}
