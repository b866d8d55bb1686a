//! Frame headers. Source: RFC 9113 sections 4.1 and 6.

/// The first bytes that a client sends. Source: RFC 9113 section 3.4.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Length of a frame header, in bytes.
pub(crate) const HEADER_BYTES: usize = 9;

/// Longest payload of a frame in both directions, in bytes: the default of `SETTINGS_MAX_FRAME_SIZE`.
pub(crate) const PAYLOAD_MAX_BYTES: usize = 16 * 1024;

/// Mask for a stream id or a window increment, which have only 31 bits.
pub(crate) const WITHOUT_RESERVED_BIT: u32 = 0x7fff_ffff;

/// Frame types.
pub(crate) mod kind {
    pub(crate) const DATA: u8 = 0;
    pub(crate) const HEADERS: u8 = 1;
    pub(crate) const PRIORITY: u8 = 2;
    pub(crate) const RST_STREAM: u8 = 3;
    pub(crate) const SETTINGS: u8 = 4;
    pub(crate) const PUSH_PROMISE: u8 = 5;
    pub(crate) const PING: u8 = 6;
    pub(crate) const GOAWAY: u8 = 7;
    pub(crate) const WINDOW_UPDATE: u8 = 8;
    pub(crate) const CONTINUATION: u8 = 9;
}

/// Frame flags.
pub(crate) mod flag {
    /// Marks a SETTINGS or PING frame as an acknowledgement.
    pub(crate) const ACK: u8 = 0x1;
    /// Marks the last DATA or HEADERS frame of one side of a stream.
    pub(crate) const END_STREAM: u8 = 0x1;
    /// Marks the last HEADERS or CONTINUATION frame of a header block.
    pub(crate) const END_HEADERS: u8 = 0x4;
    /// Marks a DATA or HEADERS frame with padding.
    pub(crate) const PADDED: u8 = 0x8;
    /// Marks a HEADERS frame that begins with a priority.
    pub(crate) const PRIORITY: u8 = 0x20;
}

/// Header of a frame.
///
/// **Shape**: bytes 0 to 2 the length of the payload, 3 the type, 4 the flags, 5 to 8 the stream id without its top bit;
/// big endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) len: usize,
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream_id: u32,
}

impl FrameHeader {
    /// Parses the header at the beginning of `bytes`, or returns `None` if it is incomplete.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let header = bytes.first_chunk::<HEADER_BYTES>()?;
        let [len_high, len_middle, len_low, kind, flags, stream_id @ ..] = *header;
        Some(Self {
            len: u32::from_be_bytes([0, len_high, len_middle, len_low]) as usize,
            kind,
            flags,
            stream_id: u32::from_be_bytes(stream_id) & WITHOUT_RESERVED_BIT,
        })
    }

    /// Returns the bytes of the header. The length must fit 24 bits.
    #[inline]
    pub(crate) fn encode(self) -> [u8; HEADER_BYTES] {
        let [.., l0, l1, l2] = self.len.to_be_bytes();
        let [s0, s1, s2, s3] = self.stream_id.to_be_bytes();
        [l0, l1, l2, self.kind, self.flags, s0, s1, s2, s3]
    }

    /// Returns whether the frame has this flag.
    pub(crate) fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}
