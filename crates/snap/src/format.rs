//! Format of snapshot files and of their names.

use crate::Damage;
use bytes::Bytes;
use prost::encoding::decode_varint;
use std::ffi::OsStr;
use std::fmt;

/// First bytes of every snapshot file.
const MAGIC: [u8; 8] = *b"QRTESNP\n";
/// Format version that this release writes, and the newest one that it reads.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// Number of bytes before the body.
pub(crate) const HEADER_BYTES: u64 = 64;
const HEADER_LEN: usize = 64;
/// Number of bytes before the checksum.
const PREFIX_LEN: usize = 12;
/// Offsets of fields, for reports of damage.
const VERSION_AT: u64 = 8;
const BODY_LEN_AT: u64 = 48;
/// Maximum size of the body in bytes. It contains metadata and membership, never a database.
pub(crate) const BODY_BYTES_MAX: u64 = 64 << 20;
/// Suffix of snapshot files.
const SUFFIX: &str = ".snap";

/// Owner of snapshot files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Identity {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the member.
    pub member_id: u64,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "member {:x} of cluster {:x}",
            self.member_id, self.cluster_id
        )
    }
}

/// Identifies a snapshot. A later snapshot compares greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId {
    /// Term of the last entry in the snapshot.
    pub term: u64,
    /// Index of the last entry in the snapshot.
    pub index: u64,
}

/// Snapshot without the database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// Term and index of the snapshot.
    pub id: SnapshotId,
    /// Raft's metadata and the membership. This crate does not interpret it.
    pub body: Bytes,
}

impl SnapshotId {
    /// Returns the name of the snapshot file.
    pub(crate) fn file_name(self) -> String {
        format!("{:016x}-{:016x}{SUFFIX}", self.term, self.index)
    }

    /// Parses the name of a snapshot file.
    pub(crate) fn parse_file_name(name: &OsStr) -> Option<SnapshotId> {
        let (term, index) = name.to_str()?.strip_suffix(SUFFIX)?.split_once('-')?;
        let number = |part: &str| {
            let is_hex = part.bytes().all(|digit| digit.is_ascii_hexdigit());
            if !is_hex || part.len() != 16 {
                return None;
            }
            u64::from_str_radix(part, 16).ok()
        };
        Some(SnapshotId {
            term: number(term)?,
            index: number(index)?,
        })
    }
}

/// Result of decoding a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decoded {
    Whole(Identity, Snapshot),
    Newer(u32),
    /// File in etcd's own format.
    Etcd,
    Damaged(Damage),
}

/// Encodes a snapshot file.
pub(crate) fn encode(identity: Identity, snapshot: &Snapshot) -> Vec<u8> {
    let body_len = u64::try_from(snapshot.body.len()).unwrap_or(u64::MAX);
    let mut after_checksum = Vec::with_capacity(HEADER_LEN + snapshot.body.len());
    for word in [
        identity.cluster_id,
        identity.member_id,
        snapshot.id.term,
        snapshot.id.index,
        body_len,
        0,
    ] {
        after_checksum.extend_from_slice(&word.to_le_bytes());
    }
    after_checksum.extend_from_slice(&snapshot.body);
    let mut bytes = Vec::with_capacity(PREFIX_LEN + 4 + after_checksum.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    let crc = checksum(&bytes, &after_checksum);
    bytes.extend_from_slice(&crc.to_le_bytes());
    bytes.append(&mut after_checksum);
    bytes
}

/// Decodes a snapshot file. The checksum is verified before the version, so that a damaged version field does not look
/// like a newer format.
pub(crate) fn decode(bytes: &Bytes) -> Decoded {
    let len = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
    if has_etcd_format(bytes) {
        return Decoded::Etcd;
    }
    let Some((prefix, after)) = bytes.split_at_checked(PREFIX_LEN) else {
        return damaged("file is too short", 0, HEADER_BYTES, len);
    };
    if !prefix.starts_with(&MAGIC) {
        return damaged("magic", 0, read_u64(&MAGIC), read_u64(prefix));
    }
    let Some((crc, rest)) = after.split_first_chunk() else {
        return damaged("file is too short", 0, HEADER_BYTES, len);
    };
    let expected = u32::from_le_bytes(*crc);
    let found = checksum(prefix, rest);
    if expected != found {
        let offset = u64::try_from(PREFIX_LEN).unwrap_or(0);
        return damaged("checksum", offset, u64::from(expected), u64::from(found));
    }
    let version = prefix.get(MAGIC.len()..).and_then(<[u8]>::first_chunk);
    match version.map_or(0, |version| u32::from_le_bytes(*version)) {
        FORMAT_VERSION => decode_fields(bytes, rest, len),
        version if version > FORMAT_VERSION => Decoded::Newer(version),
        version => damaged(
            "version",
            VERSION_AT,
            u64::from(FORMAT_VERSION),
            u64::from(version),
        ),
    }
}

/// Decodes a file of `len` bytes whose checksum is correct. `rest` is the part of `bytes` after the checksum.
fn decode_fields(bytes: &Bytes, rest: &[u8], len: u64) -> Decoded {
    let (words, _) = rest.as_chunks::<8>();
    let Some(fields) = words.first_chunk::<6>() else {
        return damaged("file is too short", 0, HEADER_BYTES, len);
    };
    let [cluster_id, member_id, term, index, body_len, _reserved] = fields.map(u64::from_le_bytes);
    let expected = len.saturating_sub(HEADER_BYTES);
    if body_len != expected {
        return damaged("length of the body", BODY_LEN_AT, expected, body_len);
    }
    let identity = Identity {
        cluster_id,
        member_id,
    };
    let body = bytes.slice(HEADER_LEN.min(bytes.len())..);
    let id = SnapshotId { term, index };
    Decoded::Whole(identity, Snapshot { id, body })
}

fn damaged(what: &'static str, offset: u64, expected: u64, found: u64) -> Decoded {
    Decoded::Damaged(Damage {
        what,
        offset,
        expected,
        found,
    })
}

/// Reads the first eight bytes as a little-endian number. Returns 0 if there are fewer.
fn read_u64(bytes: &[u8]) -> u64 {
    bytes
        .first_chunk()
        .map_or(0, |chunk| u64::from_le_bytes(*chunk))
}

fn checksum(prefix: &[u8], rest: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(prefix);
    hasher.update(rest);
    hasher.finalize()
}

/// Returns true if the bytes look like a snapshot file of etcd: a Protobuf checksum field, then a data field that reaches the
/// end of the file. The checksum is not verified.
///
/// Source: etcd 3.7.1 `server/etcdserver/api/snap/snappb/snap.proto`, message `snapshot`: field 1 `crc`, field 2 `data`.
fn has_etcd_format(bytes: &[u8]) -> bool {
    const CRC_TAG: u8 = 0x08;
    const DATA_TAG: u8 = 0x12;
    let Some(([CRC_TAG], mut rest)) = bytes.split_first_chunk() else {
        return false;
    };
    let Ok(_crc) = decode_varint(&mut rest) else {
        return false;
    };
    let Some(([DATA_TAG], mut rest)) = rest.split_first_chunk() else {
        return false;
    };
    decode_varint(&mut rest).is_ok_and(|len| len == rest.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot() -> (Identity, Snapshot) {
        let identity = Identity {
            cluster_id: 0x0102_0304_0506_0708,
            member_id: 0xf1f2_f3f4_f5f6_f7f8,
        };
        let id = SnapshotId { term: 5, index: 99 };
        let body = Bytes::from_static(b"body");
        (identity, Snapshot { id, body })
    }

    #[test]
    fn snapshot_file_has_expected_bytes() {
        let (identity, snapshot) = snapshot();
        let bytes = encode(identity, &snapshot);
        let found: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let golden = "51525445534e500a010000001fefb7330807060504030201f8f7f6f5f4f3f2f1\
            0500000000000000630000000000000004000000000000000000000000000000626f6479";
        assert_eq!(found, golden);
        assert_eq!(decode(&bytes.into()), Decoded::Whole(identity, snapshot));
    }

    #[test]
    fn every_flipped_bit_and_truncation_is_detected() {
        let (identity, snapshot) = snapshot();
        let bytes = encode(identity, &snapshot);
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                matches!(decode(&bytes.into()), Decoded::Damaged(_)),
                "{bit}"
            );
        }
        for len in 0..bytes.len() {
            let cut = Bytes::copy_from_slice(&bytes[..len]);
            assert!(matches!(decode(&cut), Decoded::Damaged(_)), "{len}");
        }
        let mut longer = bytes.clone();
        longer.push(0);
        assert!(matches!(decode(&longer.into()), Decoded::Damaged(_)));
    }

    #[test]
    fn newer_format_and_etcd_file_are_not_reported_as_damaged() {
        let (identity, snapshot) = snapshot();
        let mut bytes = encode(identity, &snapshot);
        bytes[8] = 7;
        let crc = checksum(&bytes[..12], &bytes[16..]);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(decode(&bytes.into()), Decoded::Newer(7));
        let etcd = [0x08, 0xb9, 0xd5, 0xa4, 0xed, 0x0c, 0x12, 3, 1, 2, 3];
        assert_eq!(decode(&Bytes::copy_from_slice(&etcd)), Decoded::Etcd);
        let cut = Bytes::copy_from_slice(&etcd[..10]);
        assert!(matches!(decode(&cut), Decoded::Damaged(_)));
    }

    #[test]
    fn only_snapshot_file_names_are_parsed() {
        let id = SnapshotId {
            term: 0x1f,
            index: 0xabc,
        };
        assert_eq!(id.file_name(), "000000000000001f-0000000000000abc.snap");
        let read = |name: &str| SnapshotId::parse_file_name(OsStr::new(name));
        assert_eq!(read(&id.file_name()), Some(id));
        for other in [
            "db",
            "0000000000000abc.snap.db",
            "1f-abc.snap",
            "000000000000001f-0000000000000abc.snap.tmp",
            "000000000000001f-0000000000000abc.snap.broken",
            "+00000000000001f-0000000000000abc.snap",
        ] {
            assert_eq!(read(other), None, "{other}");
        }
    }
}
