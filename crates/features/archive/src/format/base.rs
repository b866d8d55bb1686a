//! The content and the metadata of a base.
//!
//! The content is etcd's snapshot file: the image, and its SHA-256. **Shape** of the metadata, in little-endian order: term,
//! running digest, shortest TTL of a lease and largest number of learners, 8 bytes each; then 1 byte, which is 1 if checkpoints of
//! leases are stored; then the id of its writer and the salvage mark in 8 bytes each, which earlier releases leave out. Further bytes are ignored.
use std::io::{self, Read as _, Write};

use bytes::{Buf as _, BufMut as _};
use quorate_core::{ApplySettings, BboltEncoder};
use quorate_snap::{IMAGE_HASH_BYTES, ImageHash};

/// Number of bytes of an image in one step.
pub(crate) const STEP_BYTES: usize = 128 << 10;

/// Values that a replay needs, and that are not in the image.
#[derive(Clone, Copy)]
pub(crate) struct Metadata {
    pub(crate) term: u64,
    pub(crate) digest: u64,
    pub(crate) settings: ApplySettings,
    /// Id of the member whose state it has; 0 if that is unknown.
    pub(crate) member_id: u64,
    pub(crate) salvage_mark: u64,
}

impl Metadata {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_u64_le(self.term);
        bytes.put_u64_le(self.digest);
        bytes.put_i64_le(self.settings.min_ttl_s);
        bytes.put_u64_le(self.settings.max_learners as u64);
        bytes.put_u8(self.settings.lease_checkpoint.into());
        bytes.put_u64_le(self.member_id);
        bytes.put_u64_le(self.salvage_mark);
        bytes
    }

    /// Decodes the shape in the header of this module. Returns `None` if a required field is missing.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        Some(Self {
            term: bytes.try_get_u64_le().ok()?,
            digest: bytes.try_get_u64_le().ok()?,
            settings: ApplySettings {
                min_ttl_s: bytes.try_get_i64_le().ok()?,
                max_learners: bytes.try_get_u64_le().ok()?.try_into().ok()?,
                lease_checkpoint: bytes.try_get_u8().ok()? == 1,
            },
            member_id: bytes.try_get_u64_le().unwrap_or(0),
            salvage_mark: bytes.try_get_u64_le().unwrap_or(0),
        })
    }
}

/// Returns the size of the snapshot file with this image, in bytes.
pub(crate) fn snapshot_bytes(image: &BboltEncoder) -> u64 {
    image.image_bytes() + IMAGE_HASH_BYTES as u64
}

/// Writes etcd's snapshot file: the image, followed by its SHA-256. Calls `step` with the size in bytes of each piece
/// that was written; an error from `step` aborts the write.
pub(crate) fn write_snapshot(
    image: &mut BboltEncoder,
    output: &mut dyn Write,
    step: &mut dyn FnMut(usize) -> io::Result<()>,
) -> io::Result<()> {
    let mut hash = ImageHash::default();
    let mut buffer = vec![0; STEP_BYTES];
    loop {
        let piece = match image.read(&mut buffer)? {
            0 => return output.write_all(&hash.finish()),
            count => &buffer[..count],
        };
        hash.update(piece);
        output.write_all(piece)?;
        step(piece.len())?;
    }
}
