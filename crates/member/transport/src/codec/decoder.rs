//! Decodes messages from the bytes of a stream, however the bytes are split.
use bytes::{Buf, Bytes};
use prost::Message as _;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Entry, Message, MessageType};

use super::{MESSAGE_BYTES_MAX, StreamKind, received};
use crate::Error;

const TYPE_HEARTBEAT: u8 = 0;
const TYPE_ENTRIES: u8 = 1;
const TYPE_MSG_APP: u8 = 2;

/// Approximate memory of an entry in addition to its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// Numbers of the repeated message fields in `raft.proto`.
const FIELD_ENTRIES: u32 = 7;
const FIELD_RESPONSES: u32 = 14;

/// Next expected part of the stream.
#[derive(Debug)]
enum State {
    Start,
    MessageLength,
    Message {
        bytes: usize,
    },
    EntryCount,
    EntryLength(PartialAppend),
    Entry {
        bytes: usize,
        so_far: PartialAppend,
    },
    Commit(PartialAppend),
    /// The stream had an invalid format. Nothing more can be decoded.
    Broken,
}

/// Incomplete message that continues the previous one.
#[derive(Debug, Default)]
struct PartialAppend {
    entries: Vec<Entry>,
    entries_left: u64,
    /// Size of the entries so far in bytes, including [`ENTRY_OVERHEAD_BYTES`] for each.
    bytes: usize,
}

/// Decodes the messages of a stream. Its memory is limited by the received bytes, not by announced lengths.
#[derive(Debug)]
pub(crate) struct Decoder {
    kind: StreamKind,
    local: MemberId,
    remote: MemberId,
    bytes_max: usize,
    buffer: Bytes,
    /// True if the buffer is a batch that has its memory to itself.
    is_batch: bool,
    state: State,
    /// Term and index of the last entry. A continuing message starts after it.
    term: u64,
    index: u64,
}

impl Decoder {
    pub(crate) fn new(kind: StreamKind, local: MemberId, remote: MemberId) -> Self {
        Self {
            kind,
            local,
            remote,
            bytes_max: MESSAGE_BYTES_MAX,
            buffer: Bytes::new(),
            is_batch: false,
            state: State::Start,
            term: 0,
            index: 0,
        }
    }

    /// Sets a lower limit for the size of a message.
    pub(crate) fn with_limit(mut self, bytes_max: usize) -> Self {
        self.bytes_max = bytes_max;
        self
    }

    pub(crate) fn push(&mut self, bytes: Bytes) {
        self.is_batch = false;
        received::append(&mut self.buffer, bytes);
    }

    /// Takes a batch that has its memory to itself. Its entries share that memory, if all earlier bytes are decoded.
    pub(crate) fn push_batch(&mut self, batch: Bytes) {
        self.is_batch = self.buffer.is_empty();
        received::append(&mut self.buffer, batch);
    }

    /// Returns true if the stream may end here.
    pub(crate) fn is_between_messages(&self) -> bool {
        let is_at_begin = match self.state {
            State::Start => true,
            State::MessageLength => self.kind == StreamKind::Message,
            _ => false,
        };
        is_at_begin && self.buffer.is_empty()
    }

    /// Returns the bytes after the last message.
    pub(crate) fn into_rest(self) -> Bytes {
        self.buffer
    }

    /// Returns the next message, or `None` if more bytes are needed. Link heartbeats are returned as well.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] and [`Error::TooLarge`]. All later calls fail as well.
    pub(crate) fn next(&mut self) -> Result<Option<Message>, Error> {
        match self.step() {
            Err(error) => {
                self.state = State::Broken;
                self.buffer = Bytes::new();
                Err(error)
            }
            step => {
                received::release_if_empty(&mut self.buffer);
                step
            }
        }
    }

    /// Runs the state machine until a message is complete. Returns `None` if more bytes are needed.
    fn step(&mut self) -> Result<Option<Message>, Error> {
        loop {
            // Each arm sets the next state. If it fails instead, the stream stays broken.
            match std::mem::replace(&mut self.state, State::Broken) {
                State::Start => match self.read_start()? {
                    Some(StartResult::Continue) => {}
                    Some(StartResult::Heartbeat) => return Ok(Some(link_heartbeat())),
                    None => return Ok(None),
                },
                State::MessageLength => match self.read_length()? {
                    Some(bytes) => self.state = State::Message { bytes },
                    None => return self.wait_in_state(State::MessageLength),
                },
                State::Message { bytes } => {
                    if self.buffer.len() < bytes {
                        return self.wait_in_state(State::Message { bytes });
                    }
                    return self.read_message(bytes).map(Some);
                }
                State::EntryCount => match self.read_u64() {
                    Some(count) => self.begin_entries(count)?,
                    None => return self.wait_in_state(State::EntryCount),
                },
                State::EntryLength(so_far) => match self.read_length()? {
                    Some(bytes) => self.state = State::Entry { bytes, so_far },
                    None => return self.wait_in_state(State::EntryLength(so_far)),
                },
                State::Entry { bytes, so_far } => {
                    if self.buffer.len() < bytes {
                        return self.wait_in_state(State::Entry { bytes, so_far });
                    }
                    self.read_entry(bytes, so_far)?;
                }
                State::Commit(so_far) => match self.read_u64() {
                    Some(commit) => return Ok(Some(self.finish_append(so_far, commit))),
                    None => return self.wait_in_state(State::Commit(so_far)),
                },
                State::Broken => return Err(Error::Malformed("the stream is broken")),
            }
        }
    }

    /// Stores the state in which decoding resumes, and returns `Ok(None)`: more bytes are needed.
    fn wait_in_state(&mut self, state: State) -> Result<Option<Message>, Error> {
        self.state = state;
        Ok(None)
    }

    /// Begins a message: reads its type byte, which only a `MsgApp` stream has. Returns `None` if more bytes are
    /// needed.
    fn read_start(&mut self) -> Result<Option<StartResult>, Error> {
        if self.kind == StreamKind::Message {
            self.state = State::MessageLength;
            return Ok(Some(StartResult::Continue));
        }
        if self.buffer.is_empty() {
            self.state = State::Start;
            return Ok(None);
        }
        match self.buffer.get_u8() {
            TYPE_HEARTBEAT => {
                self.state = State::Start;
                return Ok(Some(StartResult::Heartbeat));
            }
            TYPE_ENTRIES if self.term == 0 => {
                return Err(Error::Malformed("entries without a preceding message"));
            }
            TYPE_ENTRIES => self.state = State::EntryCount,
            TYPE_MSG_APP => self.state = State::MessageLength,
            _ => return Err(Error::Malformed("unknown type on a msgapp stream")),
        }
        Ok(Some(StartResult::Continue))
    }

    fn read_u64(&mut self) -> Option<u64> {
        (self.buffer.len() >= 8).then(|| self.buffer.get_u64())
    }

    /// Reads the length of a message or an entry and checks it against the limit. Returns `None` if more bytes are
    /// needed.
    fn read_length(&mut self) -> Result<Option<usize>, Error> {
        let Some(bytes) = self.read_u64() else {
            return Ok(None);
        };
        match usize::try_from(bytes) {
            Ok(len) if len <= self.bytes_max => Ok(Some(len)),
            _ => Err(Error::TooLarge {
                bytes,
                limit: self.bytes_max as u64,
            }),
        }
    }

    /// Decodes a message of `bytes` bytes, which must be in the buffer. On a `MsgApp` stream it also records the term and the
    /// last index, because the next message may be sent in the short form that omits both.
    fn read_message(&mut self, bytes: usize) -> Result<Message, Error> {
        let encoded = self.buffer.split_to(bytes);
        // Entries share the memory of a batch. Out of any other buffer they are copied, so that they do not keep it alive.
        let message = if self.is_batch {
            decode_message(encoded, self.bytes_max)?
        } else {
            decode_message(&encoded[..], self.bytes_max)?
        };
        self.state = State::Start;
        if self.kind == StreamKind::MsgApp {
            self.term = message.term();
            self.index = message
                .entries
                .last()
                .map_or_else(|| message.index(), Entry::index);
        }
        Ok(message)
    }

    /// Begins a message that continues the previous one and has `count` entries. Fails if they are too many.
    fn begin_entries(&mut self, count: u64) -> Result<(), Error> {
        let count_max = (self.bytes_max / ENTRY_OVERHEAD_BYTES) as u64;
        if count > count_max {
            return Err(Error::TooLarge {
                bytes: count.saturating_mul(ENTRY_OVERHEAD_BYTES as u64),
                limit: self.bytes_max as u64,
            });
        }
        self.expect_next_entry(PartialAppend {
            entries_left: count,
            ..PartialAppend::default()
        });
        Ok(())
    }

    /// Sets the next state: the length of an entry, or the commit index after the last entry.
    fn expect_next_entry(&mut self, so_far: PartialAppend) {
        self.state = if so_far.entries_left == 0 {
            State::Commit(so_far)
        } else {
            State::EntryLength(so_far)
        };
    }

    /// Decodes an entry of `bytes` bytes, which must be in the buffer, and adds it to the incomplete message.
    fn read_entry(&mut self, bytes: usize, mut so_far: PartialAppend) -> Result<(), Error> {
        so_far.bytes += bytes + ENTRY_OVERHEAD_BYTES;
        if so_far.bytes > self.bytes_max {
            return Err(Error::TooLarge {
                bytes: so_far.bytes as u64,
                limit: self.bytes_max as u64,
            });
        }
        let entry = Entry::decode(&self.buffer[..bytes])
            .map_err(|_| Error::Malformed("not a raft entry"))?;
        self.buffer.advance(bytes);
        so_far.entries.push(entry);
        so_far.entries_left -= 1;
        self.expect_next_entry(so_far);
        Ok(())
    }

    /// Builds the `MsgApp` for entries that continue the previous message, which gives the term and the index.
    fn finish_append(&mut self, so_far: PartialAppend, commit: u64) -> Message {
        self.state = State::Start;
        let previous_index = self.index;
        self.index = previous_index.saturating_add(so_far.entries.len() as u64);
        Message {
            r#type: Some(MessageType::MsgApp.into()),
            from: Some(self.remote.0),
            to: Some(self.local.0),
            term: Some(self.term),
            log_term: Some(self.term),
            index: Some(previous_index),
            entries: so_far.entries,
            commit: Some(commit),
            ..Message::default()
        }
    }
}

/// Decodes one message. If `bytes` is a [`Bytes`], the entries share its memory. If it is a slice, they are copied, so
/// that they do not keep a read buffer alive.
///
/// # Errors
///
/// [`Error::Malformed`] for invalid messages, and for messages with fields that raft only uses between local threads;
/// [`Error::TooLarge`] if the entries would need far more memory than their bytes.
pub(crate) fn decode_message(
    bytes: impl Buf + AsRef<[u8]>,
    memory_max: usize,
) -> Result<Message, Error> {
    let malformed = |_| Error::Malformed("not a raft message");
    // A first pass over the fields estimates the memory, before anything is allocated.
    let mut unread = bytes.as_ref();
    let mut memory = unread.len();
    while !unread.is_empty() {
        let (field, wire_type) = decode_key(&mut unread).map_err(malformed)?;
        match field {
            FIELD_ENTRIES => memory += ENTRY_OVERHEAD_BYTES,
            FIELD_RESPONSES => return Err(Error::Malformed("a message with nested responses")),
            _ => {}
        }
        skip_field(wire_type, field, &mut unread, DecodeContext::default()).map_err(malformed)?;
    }
    // The margin lets a message of the maximum size pass with the overhead of its entries.
    let margin = memory_max / 8;
    if memory > memory_max.saturating_add(margin) {
        return Err(Error::TooLarge {
            bytes: memory as u64,
            limit: memory_max as u64,
        });
    }
    Message::decode(bytes).map_err(malformed)
}

enum StartResult {
    Continue,
    Heartbeat,
}

fn link_heartbeat() -> Message {
    Message {
        r#type: Some(MessageType::MsgHeartbeat.into()),
        ..Message::default()
    }
}
