//! Received frames. Source: RFC 9113 section 6.
use bytes::{Buf as _, Bytes, BytesMut};

use super::blocked::PROBE_PING;
use super::refuse::ActiveRefusal;
use super::{Connection, LAST_PING, Refusal};
use crate::error::{Error, ErrorCode};
use crate::frame::{
    FrameHeader, HEADER_BYTES, PAYLOAD_MAX_BYTES, WITHOUT_RESERVED_BIT, flag, kind,
};
use crate::payload::Payload;
use crate::stream::Stream;
use crate::window::{BDP_PING, WINDOW_MAX_BYTES};

// Settings. Source: RFC 9113 section 6.5.2.
const HEADER_TABLE_SIZE: u16 = 1;
const ENABLE_PUSH: u16 = 2;
pub(super) const MAX_CONCURRENT_STREAMS: u16 = 3;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;
pub(super) const MAX_HEADER_LIST_SIZE: u16 = 6;

/// Length of one setting, in bytes: its id in two, and its value in four.
const SETTING_BYTES: usize = 6;

/// Allowed values of `MAX_FRAME_SIZE`, in bytes.
const FRAME_SIZES: std::ops::RangeInclusive<u32> = 0x4000..=0xff_ffff;

/// Most bytes of control frames that may wait for their responses to be written, in addition to the output's limit. Without
/// this limit, the responses would pile up if a peer reads nothing.
const CONTROL_MAX_BYTES: usize = 256 * 1024;

/// Most pieces of unread data on one stream.
const PIECES_MAX: usize = 64 * 1024;

/// Largest piece of data that is joined with the unread piece before it, in bytes.
const COALESCED_BYTES_MAX: usize = 1_024;

impl<B: Payload> Connection<B> {
    /// Consumes the client's preface and all complete frames in `input`, and handles them. Stops at the first error.
    /// With a `refusal`, a request that `input` has completely may be refused before it becomes a stream.
    pub(super) fn receive_frames(
        &mut self,
        input: &mut BytesMut,
        refusal: Option<Refusal<'_>>,
    ) -> Result<(), Error> {
        self.receive_preface(input)?;
        let mut refusal = refusal.map(ActiveRefusal::new);
        while let Some(header) = FrameHeader::parse(input) {
            if header.len > PAYLOAD_MAX_BYTES {
                return Err(Error::frame_size("a frame that is too long"));
            }
            if input.len() < HEADER_BYTES + header.len {
                break;
            }
            input.advance(HEADER_BYTES);
            self.check_is_expected(header)?;
            if let Some(refusal) = &mut refusal
                && self.receive_short_request(header, input, refusal)?
            {
                continue;
            }
            self.receive_frame(header, input)?;
        }
        Ok(())
    }

    /// Consumes as much of the client's preface as `input` has. Fails if the bytes differ.
    fn receive_preface(&mut self, input: &mut BytesMut) -> Result<(), Error> {
        let count = self.preface.len().min(input.len());
        let (begin, rest) = self.preface.split_at(count);
        if *begin != input[..count] {
            return Err(Error::NotHttp2);
        }
        self.preface = rest;
        input.advance(count);
        Ok(())
    }

    /// Rejects a frame that comes before the first SETTINGS frame, or within a header block.
    fn check_is_expected(&self, header: FrameHeader) -> Result<(), Error> {
        let is_expected = match &self.header_block {
            Some(block) => header.kind == kind::CONTINUATION && header.stream_id == block.stream_id,
            None => header.kind != kind::CONTINUATION,
        };
        if !is_expected {
            return Err(Error::protocol("a header block that is interrupted"));
        }
        if !self.has_settings && header.kind != kind::SETTINGS {
            return Err(Error::protocol("the first frame is not SETTINGS"));
        }
        Ok(())
    }

    /// Handles one frame, and consumes its payload from the beginning of `input`. Also fails if the peer has sent too many
    /// control frames.
    fn receive_frame(&mut self, header: FrameHeader, input: &mut BytesMut) -> Result<(), Error> {
        if header.kind == kind::DATA {
            let payload = input.split_to(header.len).freeze();
            self.receive_data(header, payload)?;
        } else {
            self.receive_non_data_frame(header, &input[..header.len])?;
            input.advance(header.len);
        }
        if self.control_bytes > self.config.output_max_bytes + CONTROL_MAX_BYTES {
            return Err(Error::flood("too many control frames"));
        }
        Ok(())
    }

    /// Handles a frame of any type but DATA.
    fn receive_non_data_frame(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), Error> {
        match header.kind {
            kind::HEADERS => self.receive_headers(header, payload)?,
            kind::CONTINUATION => self.receive_continuation(header, payload)?,
            kind::SETTINGS => self.receive_settings(header, payload)?,
            kind::PING => self.receive_ping(header, payload)?,
            kind::WINDOW_UPDATE => self.receive_window_update(header, payload)?,
            kind::RST_STREAM => self.receive_reset(header, payload)?,
            kind::PRIORITY if header.stream_id == 0 => {
                return Err(Error::protocol("PRIORITY without a stream"));
            }
            kind::PRIORITY if header.len != 5 => {
                // An idle stream must not be reset, so the error ends the connection.
                let malformed = |_| Error::frame_size("PRIORITY must be five bytes");
                self.check_is_opened(header.stream_id).map_err(malformed)?;
                self.reset_stream(header.stream_id, ErrorCode::FRAME_SIZE_ERROR);
            }
            kind::PRIORITY => check_priority(header, payload)?,
            kind::PUSH_PROMISE => return Err(Error::protocol("a client cannot push")),
            kind::GOAWAY if header.stream_id != 0 => {
                return Err(Error::protocol("GOAWAY on a stream"));
            }
            kind::GOAWAY if header.len < 8 => {
                return Err(Error::frame_size("GOAWAY must be at least eight bytes"));
            }
            // GOAWAY needs no action, since the client opens no more streams. Unknown frames are ignored.
            _ => {}
        }
        Ok(())
    }

    /// Handles a DATA frame: counts it against the receive windows, removes the padding and queues the rest for its request.
    /// Resets the stream if the frame breaks one of its limits. May also start to measure whether the windows should
    /// grow.
    fn receive_data(&mut self, header: FrameHeader, payload: Bytes) -> Result<(), Error> {
        let id = header.stream_id;
        self.check_is_opened(id)?;
        // Padding counts against the windows as well.
        let payload_len = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        self.receive_into_connection_window(payload_len)?;
        let data = payload.slice_ref(strip_padding(header, &payload)?);
        let is_end = header.has(flag::END_STREAM);
        if data.is_empty() && !is_end {
            // An empty frame uses up no window, so it counts towards the flood limit instead.
            self.control_bytes += HEADER_BYTES;
        }
        let Some(stream) = self.streams.get_mut(id) else {
            // The frame is dropped silently if the peer cannot know yet that the stream is closed.
            if self.is_closed_for_peer(id) {
                self.reset_stream(id, ErrorCode::STREAM_CLOSED);
            }
            return Ok(());
        };
        let grace_bytes = &mut self.grace_bytes;
        if let Err(code) = count_data(stream, grace_bytes, payload_len, data.len(), is_end) {
            self.reset_stream(id, code);
            return Ok(());
        }
        let padding = payload_len - u32::try_from(data.len()).unwrap_or(payload_len);
        self.unread_bytes += data.len();
        if !data.is_empty() {
            let is_new_piece = push_data(stream, data);
            if is_new_piece {
                self.unread += 1;
                self.borrowing.push(id);
            }
        }
        stream.wake();
        if is_end {
            return Ok(());
        }
        // Padding is never read, so it is released at once.
        let increment = stream.window.release(padding);
        let window_left = stream.window.available();
        if let Some(increment) = increment {
            self.send_window_update(id, increment);
        }
        // The measurement starts early: by the time its ping arrives, the client has sent the rest of the stream's
        // window.
        let is_quarter_used = window_left < i64::from(self.initial_stream_window() / 4 * 3);
        if is_quarter_used {
            self.measure_path(payload_len);
        }
        Ok(())
    }

    /// Sends a ping to measure the bandwidth-delay product, starting with a frame of `bytes`. Does nothing if a
    /// measurement is under way or the windows cannot grow.
    fn measure_path(&mut self, bytes: u32) {
        if self.bdp_estimator.begin(bytes) {
            self.output.push_frame(kind::PING, 0, 0, &BDP_PING);
        }
    }

    /// Counts received data against the connection's window, and gives it back at once, so that an unread stream stalls
    /// no other. Fails if the data exceeds the window.
    pub(super) fn receive_into_connection_window(&mut self, bytes: u32) -> Result<(), Error> {
        if !self.window.receive(bytes) {
            return Err(Error::flow_control(
                "more data than the connection's window",
            ));
        }
        self.bdp_estimator.receive(bytes);
        if let Some(increment) = self.window.release(bytes) {
            self.send_window_update(0, increment);
            // The path is measured here too, because many short requests can fill this window without filling any
            // stream's.
            self.measure_path(bytes);
        }
        Ok(())
    }

    /// Applies the peer's SETTINGS frame and acknowledges it. An acknowledgement of this side's settings has no effect.
    fn receive_settings(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), Error> {
        if header.stream_id != 0 {
            return Err(Error::protocol("SETTINGS on a stream"));
        }
        if header.has(flag::ACK) {
            return if payload.is_empty() {
                Ok(())
            } else {
                Err(Error::frame_size("an acknowledgement with settings"))
            };
        }
        let (settings, rest) = payload.as_chunks::<SETTING_BYTES>();
        if !rest.is_empty() {
            return Err(Error::frame_size("SETTINGS of an odd length"));
        }
        let old_window = self.peer_stream_window;
        for &[id_high, id_low, value @ ..] in settings {
            let id = u16::from_be_bytes([id_high, id_low]);
            self.apply_setting(id, u32::from_be_bytes(value))?;
        }
        // A change of the initial window size must visit all streams, so only the frame's last value is applied.
        let change = i64::from(self.peer_stream_window) - i64::from(old_window);
        if change != 0 {
            // Visiting the streams is work that counts towards the peer's limit of control frames.
            self.control_bytes += self.streams.len();
            self.change_send_windows(change)?;
        }
        self.has_settings = true;
        self.control.settings = self.control.settings.saturating_add(1);
        self.control_bytes += HEADER_BYTES;
        self.output.push_frame(kind::SETTINGS, flag::ACK, 0, &[]);
        Ok(())
    }

    /// Applies one setting of the peer. Fails for a value that the protocol forbids, and ignores unknown settings.
    fn apply_setting(&mut self, id: u16, value: u32) -> Result<(), Error> {
        match id {
            HEADER_TABLE_SIZE => self
                .encoder
                .set_table_size_max(usize::try_from(value).unwrap_or(usize::MAX)),
            ENABLE_PUSH if value > 1 => return Err(Error::protocol("ENABLE_PUSH must be 0 or 1")),
            INITIAL_WINDOW_SIZE if value > WINDOW_MAX_BYTES => {
                return Err(Error::flow_control("a window that is too large"));
            }
            INITIAL_WINDOW_SIZE => self.peer_stream_window = value,
            MAX_FRAME_SIZE if !FRAME_SIZES.contains(&value) => {
                return Err(Error::protocol("a frame size that is not allowed"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds `change` bytes to the send windows of all open streams, and queues the streams that can now send.
    fn change_send_windows(&mut self, change: i64) -> Result<(), Error> {
        for (_, stream) in self.streams.iter_mut() {
            stream.send_window += change;
            if stream.send_window > i64::from(WINDOW_MAX_BYTES) {
                return Err(Error::flow_control("a window that is too large"));
            }
        }
        if change > 0 {
            let ids: Vec<u32> = self.streams.iter_mut().map(|(id, _)| id).collect();
            for id in ids {
                self.queue_stream(id);
            }
        }
        Ok(())
    }

    /// Acknowledges a ping of the peer, or handles the ack of one of this side's pings, which its payload identifies.
    /// The ack of a bandwidth measurement may grow the windows, that of a probe is counted, and that of a graceful
    /// shutdown sends the last GOAWAY frame.
    fn receive_ping(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), Error> {
        if header.stream_id != 0 {
            return Err(Error::protocol("PING on a stream"));
        }
        if payload.len() != 8 {
            return Err(Error::frame_size("PING must be eight bytes"));
        }
        if !header.has(flag::ACK) {
            self.control.pings = self.control.pings.saturating_add(1);
            self.control_bytes += HEADER_BYTES + payload.len();
            self.output.push_ping_ack(payload);
        } else if payload == BDP_PING
            && let Some(window) = self.bdp_estimator.finish()
        {
            self.grow_windows(window);
        } else if payload == PROBE_PING {
            self.probes_acknowledged = self.probes_sent.min(self.probes_acknowledged + 1);
        } else if payload == LAST_PING && self.last_served_id.is_none() {
            self.go_away(ErrorCode::NO_ERROR, b"");
        }
        Ok(())
    }

    /// Grows the receive windows of the connection and of all streams to `wanted` bytes, as far as the shared budget
    /// allows.
    fn grow_windows(&mut self, wanted: u32) {
        let increment = wanted.saturating_sub(self.window.size());
        let granted = self.config.window_budget.take(increment);
        self.budgeted += granted;
        let window = wanted.min(self.window.size() + granted);
        if window <= self.stream_window {
            return;
        }
        self.bdp_estimator.set_window(window);
        self.stream_window = window;
        self.resize_stream_windows();
        self.grow_connection_window(window);
    }

    /// Grows the send window of the connection (id 0) or of a stream. An increment of zero or an overflow ends the connection,
    /// or resets that stream.
    fn receive_window_update(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), Error> {
        let Ok(bytes) = <[u8; 4]>::try_from(payload) else {
            return Err(Error::frame_size("WINDOW_UPDATE must be four bytes"));
        };
        let increment = i64::from(u32::from_be_bytes(bytes) & WITHOUT_RESERVED_BIT);
        let id = header.stream_id;
        if id == 0 {
            self.send_window += increment;
            return if increment == 0 {
                Err(Error::protocol("a window increment of zero"))
            } else if self.send_window > i64::from(WINDOW_MAX_BYTES) {
                Err(Error::flow_control("a window that is too large"))
            } else {
                Ok(())
            };
        }
        self.check_is_opened(id)?;
        let Some(stream) = self.streams.get_mut(id) else {
            return Ok(());
        };
        stream.send_window += increment;
        if increment == 0 {
            self.reset_stream(id, ErrorCode::PROTOCOL_ERROR);
        } else if stream.send_window > i64::from(WINDOW_MAX_BYTES) {
            self.reset_stream(id, ErrorCode::FLOW_CONTROL_ERROR);
        } else {
            self.queue_stream(id);
        }
        Ok(())
    }

    /// Handles a RST_STREAM frame: removes the stream.
    ///
    /// Resets do not count towards the flood limit. A request that is reset before it is accepted costs less than one
    /// that is served, and a client whose calls time out during a pause of the server sends thousands.
    fn receive_reset(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), Error> {
        if payload.len() != 4 {
            return Err(Error::frame_size("RST_STREAM must be four bytes"));
        }
        let id = header.stream_id;
        self.check_is_opened(id)?;
        self.remove_stream(id);
        // A request that is not accepted yet is dropped too.
        if let Ok(index) = self
            .requests
            .binary_search_by_key(&id, |(stream, _)| stream.0)
        {
            self.requests.remove(index);
        }
        Ok(())
    }

    /// Fails if `id` is 0 or above that of the last stream that the peer opened. A closed stream passes.
    fn check_is_opened(&self, id: u32) -> Result<(), Error> {
        if id == 0 || id > self.last_stream_id {
            return Err(Error::protocol("a frame for a stream that is not open"));
        }
        Ok(())
    }
}

/// Counts a DATA frame against its stream's window and content length, and records the end of the request. Returns the code
/// with which to reset the stream if the frame breaks a limit or comes after the end.
///
/// `payload_len` includes the padding, and `data_len` does not. `grace_bytes` is the connection's remaining allowance
/// for frames that exceed their stream's window because this side has just reduced it.
fn count_data<B>(
    stream: &mut Stream<B>,
    grace_bytes: &mut u32,
    payload_len: u32,
    data_len: usize,
    is_end: bool,
) -> Result<(), ErrorCode> {
    if stream.is_request_complete {
        return Err(ErrorCode::STREAM_CLOSED);
    }
    let is_within_window = stream.window.receive(payload_len);
    if !is_within_window {
        // The peer may have sent the frame before it learned that the window has become narrow.
        let grace_left = grace_bytes.checked_sub(payload_len);
        *grace_bytes = grace_left.ok_or(ErrorCode::FLOW_CONTROL_ERROR)?;
    }
    if stream.received.len() >= PIECES_MAX {
        return Err(ErrorCode::ENHANCE_YOUR_CALM);
    }
    if let Some(body_left) = &mut stream.body_left {
        let Some(left) = body_left.checked_sub(data_len as u64) else {
            return Err(ErrorCode::PROTOCOL_ERROR);
        };
        if is_end && left > 0 {
            return Err(ErrorCode::PROTOCOL_ERROR);
        }
        *body_left = left;
    }
    stream.is_request_complete = is_end;
    Ok(())
}

/// Queues request data until it is read. Returns true if it became a new entry of the queue, and false if it was joined
/// with the small entry before it.
fn push_data<B>(stream: &mut Stream<B>, data: Bytes) -> bool {
    let is_small = |data: &Bytes| data.len() <= COALESCED_BYTES_MAX;
    match stream.received.back_mut() {
        Some(last) if is_small(last) && is_small(&data) => {
            *last = [&last[..], &data[..]].concat().into();
            false
        }
        _ => {
            stream.received.push_back(data);
            // The new entry shares memory with the input buffer until `detach_unread_data` copies it.
            stream.borrowed += 1;
            true
        }
    }
}

/// Rejects a priority that makes a stream depend on itself. Priorities have no other effect.
pub(super) fn check_priority(header: FrameHeader, priority: &[u8]) -> Result<(), Error> {
    let parent = priority
        .first_chunk()
        .map(|id| u32::from_be_bytes(*id) & WITHOUT_RESERVED_BIT);
    if parent == Some(header.stream_id) {
        return Err(Error::protocol("a stream that depends on itself"));
    }
    Ok(())
}

/// Returns the payload of DATA or HEADERS without its padding.
pub(super) fn strip_padding(header: FrameHeader, payload: &[u8]) -> Result<&[u8], Error> {
    if !header.has(flag::PADDED) {
        return Ok(payload);
    }
    let parts = payload.split_first();
    let (padding, rest) = parts.ok_or(Error::frame_size("a padded frame without a length"))?;
    let len = rest.len().checked_sub(usize::from(*padding));
    let len = len.ok_or(Error::protocol("more padding than there is payload"))?;
    Ok(&rest[..len])
}
