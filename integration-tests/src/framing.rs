//! Clients that take responses frame by frame, as hand-written ones do, and describe what they see.
//!
//! A description leaves out all that may differ between servers, so those of etcd and of Quorate must be equal.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Buf as _;
use serde_json::Value;

use crate::http1::{Connection, Request};

/// Time limit of each read.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// Length of the prefix of a gRPC message, in bytes.
const PREFIX_BYTES: usize = 5;
/// Longest payload of an HTTP/2 frame, in bytes.
const FRAME_BYTES_MAX: usize = 16 * 1024;
/// Window that no response fills, in bytes.
const WINDOW_BYTES: u32 = 1 << 30;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
/// Flag of an acknowledgement, and of the end of a stream.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// One gRPC call on a connection of its own, without TLS.
#[derive(Debug)]
pub struct GrpcCall {
    socket: BufReader<TcpStream>,
    /// Bytes of the messages that are not complete.
    received: Vec<u8>,
    /// Number of frames with bytes of several messages.
    shared_frames: usize,
    /// Number of frames that end inside a message which would fit one frame.
    short_frames: usize,
}

impl GrpcCall {
    /// Starts a call of the method at `path`, and sends all encoded `requests` in one write. `is_last` ends the requests.
    ///
    /// # Errors
    /// The connection breaks.
    pub fn start(
        endpoint: &str,
        path: &str,
        requests: &[Vec<u8>],
        is_last: bool,
    ) -> io::Result<Self> {
        let fields = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", "localhost"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        let mut block = Vec::new();
        for (name, value) in fields {
            // This is a literal field without an index.
            block.push(0);
            for text in [name, value] {
                block.push(
                    i8::try_from(text.len())
                        .map_err(io::Error::other)?
                        .cast_unsigned(),
                );
                block.extend(text.bytes());
            }
        }
        let window = WINDOW_BYTES.to_be_bytes();
        let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        bytes.extend(frame(SETTINGS, 0, 0, &[&[0, 4], &window[..]].concat()));
        bytes.extend(frame(WINDOW_UPDATE, 0, 0, &window));
        bytes.extend(frame(HEADERS, END_HEADERS, 1, &block));
        for request in requests {
            let len = u32::try_from(request.len()).map_err(io::Error::other)?;
            let message = [&[0], &len.to_be_bytes()[..], request].concat();
            bytes.extend(frame(DATA, 0, 1, &message));
        }
        if is_last {
            bytes.extend(frame(DATA, END_STREAM, 1, &[]));
        }
        Ok(Self {
            socket: send(endpoint, &bytes)?,
            received: Vec::new(),
            shared_frames: 0,
            short_frames: 0,
        })
    }

    /// Reads `count` messages, or fewer if the call ends. Returns their number.
    ///
    /// # Errors
    /// The connection breaks, or a response is late.
    pub fn read(&mut self, count: usize) -> io::Result<usize> {
        for number in 0..count {
            while self.first_len().is_none_or(|len| len > self.received.len()) {
                let Some(data) = self.next_data()? else {
                    return Ok(number);
                };
                self.received.extend(data);
                match self.first_len() {
                    Some(len) if len == self.received.len() => {}
                    Some(len) if len < self.received.len() => self.shared_frames += 1,
                    Some(len) if len > FRAME_BYTES_MAX => {}
                    _ => self.short_frames += 1,
                }
            }
            self.received.drain(..self.first_len().unwrap_or(0));
        }
        Ok(count)
    }

    /// Describes the frames so far.
    pub fn describe(&self) -> String {
        format!(
            "{} frames with several messages, {} with a part of a short one",
            self.shared_frames, self.short_frames
        )
    }

    /// Returns the length of the first received message with its prefix, if that has arrived.
    fn first_len(&self) -> Option<usize> {
        let mut body_len = self.received.get(1..PREFIX_BYTES)?;
        Some(PREFIX_BYTES + body_len.get_u32() as usize)
    }

    /// Returns the payload of the next DATA frame, or `None` at the end of the call.
    fn next_data(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            let mut header = [0; 9];
            self.socket.read_exact(&mut header)?;
            let [high, middle, low, kind, flags, ..] = header;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.socket.read_exact(&mut payload)?;
            let socket = self.socket.get_mut();
            match kind {
                DATA if !payload.is_empty() => return Ok(Some(payload)),
                DATA | HEADERS if flags & END_STREAM != 0 => return Ok(None),
                RST_STREAM => return Ok(None),
                SETTINGS if flags & ACK == 0 => socket.write_all(&frame(kind, ACK, 0, &[]))?,
                PING if flags & ACK == 0 => socket.write_all(&frame(kind, ACK, 0, &payload))?,
                _ => {}
            }
        }
    }
}

/// Returns an HTTP/2 frame with a short payload.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let [.., high, middle, low] = payload.len().to_be_bytes();
    [
        &[high, middle, low, kind, flags],
        &stream.to_be_bytes()[..],
        payload,
    ]
    .concat()
}

/// Connects, and sends `bytes`.
fn send(endpoint: &str, bytes: &[u8]) -> io::Result<BufReader<TcpStream>> {
    let mut socket = TcpStream::connect(endpoint)?;
    socket.set_read_timeout(Some(READ_TIMEOUT))?;
    socket.write_all(bytes)?;
    Ok(BufReader::new(socket))
}

/// Watch over a websocket.
#[derive(Debug)]
pub struct WebSocketWatch {
    socket: BufReader<TcpStream>,
    /// The whole response to the handshake.
    pub handshake: String,
}

impl WebSocketWatch {
    /// Opens the websocket, and sends a request of at most 125 bytes.
    ///
    /// # Errors
    /// The connection breaks.
    pub fn open(endpoint: &str, request: &str) -> io::Result<Self> {
        let upgrade = "GET /v3/watch HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
            Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
            Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        let mut socket = send(endpoint, upgrade.as_bytes())?;
        let mut handshake = String::new();
        while socket.read_line(&mut handshake)? > "\r\n".len() {}
        let len = u8::try_from(request.len()).map_err(io::Error::other)?;
        // The mask is zero.
        let frame = [&[0x81, 0x80 | len, 0, 0, 0, 0], request.as_bytes()].concat();
        socket.get_mut().write_all(&frame)?;
        Ok(Self { socket, handshake })
    }

    /// Reads one frame, and describes it.
    ///
    /// # Errors
    /// The connection breaks, or the frame is late.
    pub fn describe_frame(&mut self) -> io::Result<String> {
        let first = self.read_number(1)?;
        let len = match self.read_number(1)? {
            126 => self.read_number(2)?,
            127 => self.read_number(8)?,
            len => len,
        };
        let mut text = Vec::new();
        self.socket.by_ref().take(len).read_to_end(&mut text)?;
        Ok(format!("frame {first:#x} with {}", describe_json(&text)))
    }

    fn read_number(&mut self, len: usize) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.socket.read_exact(&mut bytes[8 - len..])?;
        Ok(u64::from_be_bytes(bytes))
    }
}

/// Sends a request to the JSON gateway. Describes the names in the header of its response, and the first chunk of the body.
///
/// # Errors
/// The connection breaks, or the response is late.
pub fn describe_http(endpoint: &str, request: &Request) -> io::Result<String> {
    let mut connection = Connection::open(endpoint)?;
    let response = connection.begin(request)?;
    let names = response.headers.iter().map(|(name, _)| name.as_str());
    // etcd passes on more of gRPC's fields, and announces the length only of very short bodies.
    let may_differ = ["Grpc-", "Trailer", "Content-Length", "Transfer-Encoding"];
    let is_compared = |name: &&str| !may_differ.iter().any(|start| name.starts_with(start));
    let mut names = Vec::from_iter(names.filter(is_compared));
    names.sort_unstable();
    let first = match response.header("Transfer-Encoding") {
        Some(_) => connection.next_chunk()?.unwrap_or_default(),
        None => request.send(endpoint)?.body.into_bytes(),
    };
    Ok(format!(
        "{} and {}",
        names.join(", "),
        describe_json(&first)
    ))
}

fn describe_json(text: &[u8]) -> &'static str {
    match serde_json::from_slice::<Value>(text) {
        Ok(_) if text.ends_with(b"\n") => "a whole line",
        Ok(_) => "a whole object",
        Err(_) => "no whole object",
    }
}
