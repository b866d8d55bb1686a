//! Encodes messages without copying large entries.
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use quorate_proto::raftpb::{Entry, Message, MessageType};

use super::{Chunks, StreamKind};

/// Size in bytes at which a batch is complete.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// Minimum length in bytes of entry data that is not copied. For shorter data, copying is cheaper than another buffer in the
/// write.
const SHARED_BYTES_MIN: usize = 8 << 10;

/// Field numbers in `raft.proto`.
const MESSAGE_ENTRIES: u32 = 7;
const ENTRY_DATA: u32 = 4;

const TYPE_HEARTBEAT: u8 = 0;
const TYPE_MSG_APP: u8 = 2;

/// Collects encoded bytes: small parts are copied into one buffer, large parts are only referenced.
#[derive(Default)]
struct Writer {
    chunks: Chunks,
    buffer: BytesMut,
}

impl Writer {
    /// Appends bytes by reference, without copying them.
    fn append_shared(&mut self, bytes: Bytes) {
        let before = self.buffer.split().freeze();
        self.chunks.push(before);
        self.chunks.push(bytes);
    }

    fn finish(mut self) -> Chunks {
        self.chunks.push(self.buffer.freeze());
        self.chunks
    }
}

/// Returns the approximate size of a message in bytes, without encoding it.
pub(crate) fn approximate_size(message: &Message) -> usize {
    const MESSAGE_BYTES: usize = 64;
    const ENTRY_BYTES: usize = 24;
    let entries = message.entries.iter();
    let data: usize = entries
        .map(|entry| ENTRY_BYTES + entry.data.as_ref().map_or(0, Bytes::len))
        .sum();
    MESSAGE_BYTES + data + message.context.as_ref().map_or(0, Bytes::len)
}

/// Encodes messages for a stream in order. On a `MsgApp` stream each is written in full, never in etcd's short form
/// that continues the previous message.
pub(crate) fn encode_batch(kind: StreamKind, messages: Vec<Message>) -> Chunks {
    let mut writer = Writer::default();
    let total_bytes: usize = messages.iter().map(approximate_size).sum();
    let entries = messages.iter().flat_map(|message| &message.entries);
    let shared_bytes: usize = entries.filter_map(shared_len).sum();
    let copied_bytes = total_bytes - shared_bytes;
    writer.buffer.reserve(copied_bytes.min(BATCH_BYTES_MAX));
    for message in messages {
        if kind == StreamKind::MsgApp {
            writer.buffer.put_u8(TYPE_MSG_APP);
        }
        write_framed(&mut writer, message);
    }
    writer.finish()
}

/// Encodes a link heartbeat.
pub(crate) fn encode_heartbeat(kind: StreamKind) -> Bytes {
    match kind {
        StreamKind::MsgApp => Bytes::from_static(&[TYPE_HEARTBEAT]),
        StreamKind::Message => {
            // Message without sender and receiver: 8 bytes for the length, then only the type.
            Bytes::from_static(&[0, 0, 0, 0, 0, 0, 0, 2, 8, MessageType::MsgHeartbeat as u8])
        }
    }
}

/// Encodes one message with its length before it, as at the beginning of a snapshot.
pub(crate) fn encode_message(message: Message) -> Chunks {
    let mut writer = Writer::default();
    write_framed(&mut writer, message);
    writer.finish()
}

/// Returns the length of an entry's data, if that is too large to be copied.
fn shared_len(entry: &Entry) -> Option<usize> {
    let len = entry.data.as_ref()?.len();
    (len >= SHARED_BYTES_MIN).then_some(len)
}

/// Writes the length of a message and then the message. The data of large entries is not copied.
fn write_framed(writer: &mut Writer, mut message: Message) {
    let has_large_entry = message
        .entries
        .iter()
        .any(|entry| shared_len(entry).is_some());
    if !has_large_entry {
        writer.buffer.put_u64(message.encoded_len() as u64);
        message
            .encode(&mut writer.buffer)
            .expect("a growing buffer has room");
        return;
    }
    // Decoders accept fields in any order. So the entries go last, and their data can be referenced instead of copied.
    let entries = std::mem::take(&mut message.entries);
    let entries: Vec<EntryParts> = entries.into_iter().map(EntryParts::new).collect();
    let entries_len: usize = entries.iter().map(EntryParts::field_len).sum();
    let length = message.encoded_len() + entries_len;
    writer.buffer.put_u64(length as u64);
    message
        .encode(&mut writer.buffer)
        .expect("a growing buffer has room");
    for entry in entries {
        entry.write(writer);
    }
}

/// Entry, split into its data and its other fields.
struct EntryParts {
    head: Entry,
    data: Option<Bytes>,
    /// Encoded size of the whole entry in bytes.
    len: usize,
}

impl EntryParts {
    fn new(mut entry: Entry) -> Self {
        let len = entry.encoded_len();
        let data = entry.data.take();
        Self {
            head: entry,
            data,
            len,
        }
    }

    /// Returns the encoded size of the entry as a field of a message.
    fn field_len(&self) -> usize {
        1 + encoded_len_varint(self.len as u64) + self.len
    }

    /// Writes the entry as a field of a message. Large data is referenced, not copied.
    fn write(self, writer: &mut Writer) {
        encode_key(
            MESSAGE_ENTRIES,
            WireType::LengthDelimited,
            &mut writer.buffer,
        );
        encode_varint(self.len as u64, &mut writer.buffer);
        self.head
            .encode(&mut writer.buffer)
            .expect("a growing buffer has room");
        let Some(data) = self.data else {
            return;
        };
        encode_key(ENTRY_DATA, WireType::LengthDelimited, &mut writer.buffer);
        encode_varint(data.len() as u64, &mut writer.buffer);
        if data.len() < SHARED_BYTES_MIN {
            writer.buffer.put_slice(&data);
        } else {
            writer.append_shared(data);
        }
    }
}
