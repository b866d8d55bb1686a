//! Client side of an HTTP/2 connection for unary gRPC calls of one method, without I/O. Source: RFC 9113 and RFC 7541.
//!
//! It does as little as possible for each call. The request headers are encoded once, and the response headers are not decoded:
//! a call has succeeded if exactly one whole message came before its trailers. Responses are counted and dropped.
use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::transport::Transport;

/// Longest request, in bytes. A request is sent whole, so it must fit the part of the smallest window that a server keeps open.
pub(crate) const REQUEST_MAX_BYTES: usize = 32 * 1024;
/// Size of the output from which on further requests wait, in bytes.
const OUTPUT_MAX_BYTES: usize = 128 * 1024;
/// Size of the buffer for received frames, in bytes.
const INPUT_BYTES: usize = 128 * 1024;
/// Most response data that a server may send ahead, in bytes. Go's client reaches this window on a fast link.
const RECEIVE_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
const INITIAL_WINDOW_BYTES: u32 = 65_535;
const FRAME_HEADER_BYTES: usize = 9;
const PAYLOAD_MAX_BYTES: usize = 16 * 1024;
/// Length of the flag and the length before a gRPC message, in bytes.
const PREFIX_BYTES: usize = 5;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// `SETTINGS_INITIAL_WINDOW_SIZE` with the largest value, so that only the window of the connection needs updates.
const LARGEST_STREAM_WINDOW: [u8; 6] = [0, 4, 0x7f, 0xff, 0xff, 0xff];
/// Header block of all requests but the first: `POST`, `http`, and the five fields that the first block has added to the table.
const INDEXED_HEADERS: [u8; 7] = [0x83, 0x86, 0xc2, 0xc1, 0xc0, 0xbf, 0xbe];
/// Error code `CANCEL`.
const CANCEL: [u8; 4] = [0, 0, 0, 8];

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// One attempt of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    /// Position of the request in its load.
    pub(crate) number: u64,
    /// Beginning of the first attempt.
    pub(crate) begun: Instant,
    /// Beginning of this attempt.
    pub(crate) attempted: Instant,
}

/// A call that waits for its response.
struct Stream {
    call: Call,
    prefix: [u8; PREFIX_BYTES],
    received_bytes: usize,
}

impl Stream {
    fn count_data(&mut self, data: &[u8]) {
        for (place, byte) in self.prefix.iter_mut().skip(self.received_bytes).zip(data) {
            *place = *byte;
        }
        self.received_bytes += data.len();
    }

    fn has_whole_message(&self) -> bool {
        let [_, length @ ..] = self.prefix;
        self.received_bytes == PREFIX_BYTES + u32::from_be_bytes(length) as usize
    }
}

pub(crate) struct Connection {
    /// Header block of the first request, until it is sent.
    first_headers: Option<Vec<u8>>,
    output: Vec<u8>,
    input: Vec<u8>,
    input_len: usize,
    message: Vec<u8>,
    send_window: usize,
    /// Received data for which the window has not been opened again, in bytes.
    consumed_bytes: usize,
    /// Streams in the order of their ids. **Invariant:** the first one is open.
    streams: VecDeque<Option<Stream>>,
    next_stream_id: u32,
}

impl Connection {
    /// Creates a connection for a method such as `KV/Put`. The server is told the timeout of the calls.
    pub(crate) fn new(method: &str, timeout: Duration) -> Self {
        let mut output = PREFACE.to_vec();
        write_frame(&mut output, SETTINGS, 0, 0, &LARGEST_STREAM_WINDOW);
        let increment = RECEIVE_WINDOW_BYTES - INITIAL_WINDOW_BYTES;
        write_frame(&mut output, WINDOW_UPDATE, 0, 0, &increment.to_be_bytes());
        Self {
            first_headers: Some(literal_headers(method, timeout)),
            output,
            input: vec![0; INPUT_BYTES],
            input_len: 0,
            message: Vec::new(),
            send_window: INITIAL_WINDOW_BYTES as usize,
            consumed_bytes: 0,
            streams: VecDeque::new(),
            next_stream_id: 1,
        }
    }

    /// Returns true if the window and the output have room for a request.
    pub(crate) fn can_send(&self) -> bool {
        self.send_window >= PREFIX_BYTES + REQUEST_MAX_BYTES && self.output.len() < OUTPUT_MAX_BYTES
    }

    /// Adds the request that `encode` appends to a buffer to the output. [`Connection::can_send`] must be true.
    pub(crate) fn send(&mut self, call: Call, encode: impl FnOnce(&mut Vec<u8>)) {
        self.message.clear();
        self.message.extend_from_slice(&[0; PREFIX_BYTES]);
        encode(&mut self.message);
        let length = self.message.len() - PREFIX_BYTES;
        assert!(length <= REQUEST_MAX_BYTES, "a request has {length} bytes");
        self.message[1..PREFIX_BYTES].copy_from_slice(&to_u32(length).to_be_bytes());
        self.send_window -= self.message.len();

        let id = self.next_stream_id;
        let first = self.first_headers.take();
        let headers = first.as_deref().unwrap_or(&INDEXED_HEADERS);
        write_frame(&mut self.output, HEADERS, END_HEADERS, id, headers);
        let mut chunks = self.message.chunks(PAYLOAD_MAX_BYTES);
        while let Some(chunk) = chunks.next() {
            let flags = if chunks.len() == 0 { END_STREAM } else { 0 };
            write_frame(&mut self.output, DATA, flags, id, chunk);
        }
        self.next_stream_id += 2;
        self.streams.push_back(Some(Stream {
            call,
            prefix: [0; PREFIX_BYTES],
            received_bytes: 0,
        }));
    }

    /// Returns the oldest call that waits for its response.
    pub(crate) fn oldest(&self) -> Option<Call> {
        Some(self.streams.front()?.as_ref()?.call)
    }

    /// Resets the stream of the oldest call, and returns the call.
    pub(crate) fn cancel_oldest(&mut self) -> Option<Call> {
        let id = self.first_stream_id();
        let stream = self.remove(id)?;
        write_frame(&mut self.output, RST_STREAM, 0, id, &CANCEL);
        Some(stream.call)
    }

    /// Returns the bytes to write, and the space to read into.
    pub(crate) fn buffers(&mut self) -> (&[u8], &mut [u8]) {
        (&self.output, &mut self.input[self.input_len..])
    }

    /// Removes written bytes from the output.
    pub(crate) fn handle_written(&mut self, bytes: usize) {
        self.output.drain(..bytes);
    }

    /// Processes bytes that were read, and passes each call that has ended to `ended`, with true if it has succeeded.
    ///
    /// # Errors
    /// Returns an error if the server has ended the connection.
    pub(crate) fn handle_read(
        &mut self,
        bytes: usize,
        mut ended: impl FnMut(Call, bool),
    ) -> io::Result<()> {
        if bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut input = std::mem::take(&mut self.input);
        let end = self.input_len + bytes;
        let mut rest = &input[..end];
        while let Some((header, after)) = rest.split_first_chunk::<FRAME_HEADER_BYTES>() {
            let [high, middle, low, kind, flags, id @ ..] = *header;
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            let Some((payload, after)) = after.split_at_checked(length) else {
                break;
            };
            let id = u32::from_be_bytes(id);
            if let Some((call, is_success)) = self.handle_frame(kind, flags, id, payload)? {
                ended(call, is_success);
            }
            rest = after;
        }
        self.input_len = rest.len();
        input.copy_within(end - self.input_len..end, 0);
        self.input = input;
        Ok(())
    }

    fn handle_frame(
        &mut self,
        kind: u8,
        flags: u8,
        id: u32,
        payload: &[u8],
    ) -> io::Result<Option<(Call, bool)>> {
        match kind {
            DATA => self.handle_data(id, payload),
            HEADERS if flags & END_STREAM != 0 => {
                return Ok(self.remove(id).map(|s| (s.call, s.has_whole_message())));
            }
            RST_STREAM => return Ok(self.remove(id).map(|stream| (stream.call, false))),
            SETTINGS if flags & ACK == 0 => write_frame(&mut self.output, SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => write_frame(&mut self.output, PING, ACK, 0, payload),
            WINDOW_UPDATE if id == 0 => {
                let increment = payload.try_into().map_err(io::Error::other)?;
                self.send_window += u32::from_be_bytes(increment) as usize;
            }
            GOAWAY => return Err(io::Error::other("the server has sent GOAWAY")),
            _ => {}
        }
        Ok(None)
    }

    fn handle_data(&mut self, id: u32, data: &[u8]) {
        if let Some(Some(stream)) = self.slot(id) {
            stream.count_data(data);
        }
        self.consumed_bytes += data.len();
        if self.consumed_bytes >= RECEIVE_WINDOW_BYTES as usize / 4 {
            let increment = to_u32(std::mem::take(&mut self.consumed_bytes)).to_be_bytes();
            write_frame(&mut self.output, WINDOW_UPDATE, 0, 0, &increment);
        }
    }

    fn first_stream_id(&self) -> u32 {
        self.next_stream_id - 2 * to_u32(self.streams.len())
    }

    fn slot(&mut self, id: u32) -> Option<&mut Option<Stream>> {
        let place = id.checked_sub(self.first_stream_id())? / 2;
        self.streams.get_mut(place as usize)
    }

    fn remove(&mut self, id: u32) -> Option<Stream> {
        let stream = self.slot(id)?.take();
        while let Some(None) = self.streams.front() {
            self.streams.pop_front();
        }
        stream
    }
}

/// Begins HTTP/2 on a new transport, and makes one call. The transport can stay open as an idle connection.
///
/// # Errors
/// Returns an error if the call or the connection fails.
///
/// # Cancel safety
/// The transport of a cancelled call cannot be used further.
pub async fn call_once(
    transport: &mut dyn Transport,
    method: &str,
    request: &[u8],
) -> io::Result<()> {
    let mut connection = Connection::new(method, Duration::from_secs(60));
    let now = Instant::now();
    let call = Call {
        number: 0,
        begun: now,
        attempted: now,
    };
    connection.send(call, |out| out.extend_from_slice(request));
    let mut outcome = None;
    loop {
        transport.write_all(&connection.output).await?;
        transport.flush().await?;
        connection.output.clear();
        match outcome {
            Some(true) => return Ok(()),
            Some(false) => return Err(io::Error::other(format!("{method} has failed"))),
            None => {}
        }
        let bytes = transport.read(connection.buffers().1).await?;
        connection.handle_read(bytes, |_, is_success| outcome = Some(is_success))?;
    }
}

/// Returns the header block of the first request, which adds its fields to the server's table.
fn literal_headers(method: &str, timeout: Duration) -> Vec<u8> {
    let path = format!("/etcdserverpb.{method}");
    let timeout = format!("{}m", timeout.as_millis());
    // The first three names are in the static table: `:path`, `:authority` and `content-type`.
    let fields: [(u8, &[&str]); 5] = [
        (4, &[&path]),
        (1, &["localhost"]),
        (31, &["application/grpc"]),
        (0, &["te", "trailers"]),
        (0, &["grpc-timeout", &timeout]),
    ];
    let mut block = INDEXED_HEADERS[..2].to_vec();
    for (name_index, texts) in fields {
        block.push(0x40 | name_index);
        for text in texts {
            let length = u8::try_from(text.len()).ok().filter(|length| *length < 127);
            block.push(length.expect("names of methods are short"));
            block.extend_from_slice(text.as_bytes());
        }
    }
    block
}

fn write_frame(output: &mut Vec<u8>, kind: u8, flags: u8, id: u32, payload: &[u8]) {
    let [.., high, middle, low] = payload.len().to_be_bytes();
    let [id0, id1, id2, id3] = id.to_be_bytes();
    output.extend_from_slice(&[high, middle, low, kind, flags, id0, id1, id2, id3]);
    output.extend_from_slice(payload);
}

fn to_u32(count: usize) -> u32 {
    u32::try_from(count).expect("windows and stream ids have 31 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection_with_calls(count: u64) -> Connection {
        let mut connection = Connection::new("KV/Put", Duration::from_secs(2));
        for number in 0..count {
            let now = Instant::now();
            let call = Call {
                number,
                begun: now,
                attempted: now,
            };
            connection.send(call, |out| out.resize(out.len() + 10_000, 0));
        }
        connection
    }

    /// Passes frames to the connection one byte at a time, and returns the calls that ended.
    fn receive(connection: &mut Connection, frames: &[(u8, u8, u32, &[u8])]) -> Vec<(u64, bool)> {
        let mut bytes = Vec::new();
        let mut ended = Vec::new();
        for (kind, flags, id, payload) in frames {
            write_frame(&mut bytes, *kind, *flags, *id, payload);
        }
        for byte in bytes {
            connection.buffers().1[0] = byte;
            let note = |call: Call, is_success| ended.push((call.number, is_success));
            connection.handle_read(1, note).unwrap();
        }
        ended
    }

    #[test]
    fn only_a_whole_message_with_trailers_is_a_success() {
        let mut connection = connection_with_calls(4);
        let ended = receive(
            &mut connection,
            &[
                (HEADERS, END_STREAM, 3, &[]),
                (HEADERS, END_HEADERS, 1, &[]),
                (DATA, 0, 1, &[0, 0, 0]),
                (DATA, 0, 5, &[0, 0, 0, 0, 2, 7]),
                (DATA, 0, 1, &[0, 2, 7, 7]),
                (HEADERS, END_STREAM, 5, &[]),
                (HEADERS, END_STREAM, 1, &[]),
                (RST_STREAM, 0, 7, &CANCEL),
            ],
        );
        assert_eq!(ended, [(1, false), (2, false), (0, true), (3, false)]);
        assert!(connection.oldest().is_none());
    }

    #[test]
    fn response_to_a_cancelled_call_is_ignored() {
        let mut connection = connection_with_calls(2);
        assert_eq!(connection.cancel_oldest().unwrap().number, 0);
        assert_eq!(
            receive(&mut connection, &[(HEADERS, END_STREAM, 1, &[])]),
            []
        );
        assert_eq!(connection.oldest().unwrap().number, 1);
    }

    #[test]
    fn requests_wait_for_the_window() {
        let mut connection = connection_with_calls(4);
        assert!(!connection.can_send());
        receive(&mut connection, &[(WINDOW_UPDATE, 0, 0, &[0, 1, 0, 0])]);
        assert!(connection.can_send());
    }
}
