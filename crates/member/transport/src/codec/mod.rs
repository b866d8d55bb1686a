//! Encoding and decoding of messages on streams.
mod checksummed;
mod chunks;
mod decoder;
mod encoder;
mod received;
#[cfg(test)]
mod tests;

pub(crate) use checksummed::{ChecksummedDecoder, add_checksum};
pub(crate) use chunks::Chunks;
pub(crate) use decoder::{Decoder, decode_message};
pub(crate) use encoder::{
    BATCH_BYTES_MAX, approximate_size, encode_batch, encode_heartbeat, encode_message,
};

/// Maximum size of a message on a stream in bytes.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/msg_codec.go `readBytesLimit`.
pub(crate) const MESSAGE_BYTES_MAX: usize = 512 << 20;

/// Kinds of streams. Each member opens one of each kind to every peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StreamKind {
    /// Stream for `MsgApp` messages only.
    ///
    /// **Shape**: a type byte, followed by (big-endian):
    ///
    /// | type | content |
    /// |---|---|
    /// | 0 | none: a link heartbeat |
    /// | 1 | 8 bytes number of entries; 8 bytes length and the entry, for each entry; 8 bytes commit index. Continues the previous message |
    /// | 2 | 8 bytes length, a message |
    ///
    /// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/msgappv2_codec.go.
    MsgApp,
    /// Stream for all other messages except snapshots.
    ///
    /// **Shape**: 8 bytes length (big-endian) and a message. A heartbeat without sender and receiver is a link heartbeat.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/msg_codec.go.
    Message,
}

impl StreamKind {
    /// Returns the name of the stream in the URL path.
    pub(crate) fn path(self) -> &'static str {
        match self {
            StreamKind::MsgApp => "msgapp",
            StreamKind::Message => "message",
        }
    }

    /// Returns etcd's name of the stream for log messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            StreamKind::MsgApp => "stream MsgApp v2",
            StreamKind::Message => "stream Message",
        }
    }
}
