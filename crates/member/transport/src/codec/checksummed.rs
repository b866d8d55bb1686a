//! Batches with checksums, for streams between Quorate members.
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::{Chunks, MESSAGE_BYTES_MAX, received};
use crate::Error;

/// Number of bytes before a batch.
const HEADER_BYTES: usize = 16;

/// Maximum size of a batch in bytes: a normal batch that ends with a message of the maximum size.
const BATCH_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (4 << 20);

/// Most bytes that are reserved for a batch before they have arrived.
const RESERVED_BYTES_MAX: usize = 4 << 20;

/// Adds the length and the checksums in front of a batch.
///
/// **Shape**: big-endian.
///
/// | offset | size | field |
/// |---|---|---|
/// | 0 | 8 | length of the batch in bytes |
/// | 8 | 4 | crc32 (IEEE) of the length |
/// | 12 | 4 | crc32 (IEEE) of the batch |
/// | 16 | batch | the same bytes as for an etcd member |
///
/// Differs from etcd: its streams have no checksums, so a changed or lost byte in the middle of a value can be applied. The
/// length has its own checksum, so that a stream that lost its position is detected immediately.
pub(crate) fn add_checksum(mut batch: Chunks) -> Chunks {
    let mut hasher = crc32fast::Hasher::new();
    batch.parts().for_each(|part| hasher.update(part));
    let mut header = BytesMut::with_capacity(HEADER_BYTES);
    header.put_u64(batch.remaining() as u64);
    let length_checksum = crc32fast::hash(&header);
    header.put_u32(length_checksum);
    header.put_u32(hasher.finalize());
    batch.push_front(header.freeze());
    batch
}

/// Decodes a checksummed stream into batches. It returns a batch only if its checksum is correct.
///
/// Each batch is copied once, into a buffer of its own size. So its entries can share that buffer for as long as the log has them,
/// and the connection reads into the same memory again.
#[derive(Debug, Default)]
pub(crate) struct ChecksummedDecoder {
    buffer: Bytes,
    /// The incomplete batch, once its header is known.
    batch: Option<PartialBatch>,
}

#[derive(Debug)]
struct PartialBatch {
    received: Vec<u8>,
    len: usize,
    checksum: u32,
}

impl ChecksummedDecoder {
    pub(crate) fn push(&mut self, bytes: Bytes) {
        received::append(&mut self.buffer, bytes);
    }

    /// Returns true if the stream may end here.
    pub(crate) fn is_between_batches(&self) -> bool {
        self.batch.is_none() && self.buffer.is_empty()
    }

    /// Returns the next batch, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] and [`Error::TooLarge`]. The stream must then be closed.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let mut batch = match self.batch.take() {
            Some(batch) => batch,
            None if self.buffer.len() < HEADER_BYTES => return Ok(None),
            None => self.read_header()?,
        };
        let missing = batch.len - batch.received.len();
        let taken = missing.min(self.buffer.len());
        batch.received.extend_from_slice(&self.buffer[..taken]);
        self.buffer.advance(taken);
        received::release_if_empty(&mut self.buffer);
        if batch.received.len() < batch.len {
            self.batch = Some(batch);
            return Ok(None);
        }
        if crc32fast::hash(&batch.received) != batch.checksum {
            return Err(Error::Malformed("checksum of a batch"));
        }
        Ok(Some(batch.received.into_boxed_slice().into()))
    }

    /// Consumes a header, which must be in the buffer, and begins its batch. Fails if the length is damaged or too
    /// large.
    fn read_header(&mut self) -> Result<PartialBatch, Error> {
        let length_checksum = crc32fast::hash(&self.buffer[..size_of::<u64>()]);
        let bytes = self.buffer.get_u64();
        if self.buffer.get_u32() != length_checksum {
            return Err(Error::Malformed("checksum of a batch's length"));
        }
        let checksum = self.buffer.get_u32();
        match usize::try_from(bytes) {
            Ok(len) if len <= BATCH_BYTES_MAX => Ok(PartialBatch {
                received: Vec::with_capacity(len.min(RESERVED_BYTES_MAX)),
                len,
                checksum,
            }),
            _ => Err(Error::TooLarge {
                bytes,
                limit: BATCH_BYTES_MAX as u64,
            }),
        }
    }
}
