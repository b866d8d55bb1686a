//! Snapshot files of etcd. Their data is the v2 store.
//!
//! **Shape**: a `snappb.snapshot`, which has a `raftpb.Snapshot` and its CRC-32C.
//!
//! Source: etcd v3.7.1 server/etcdserver/api/snap/snapshotter.go `save`, `Read`.
use bytes::Bytes;
use prost::Message as _;
use quorate_backend::crc32c_append;
use quorate_proto::{raftpb, snappb};
use quorate_wal::SnapshotMark;

/// Returns the name of the snapshot file for this term and index.
pub(crate) fn name(mark: SnapshotMark) -> String {
    format!("{:016x}-{:016x}.snap", mark.term, mark.index)
}

/// Returns the content of a snapshot file at `mark`. `data` is the JSON of the v2 store.
pub(crate) fn encode(mark: SnapshotMark, conf_state: raftpb::ConfState, data: Bytes) -> Vec<u8> {
    let snapshot = raftpb::Snapshot {
        data: Some(data),
        metadata: Some(raftpb::SnapshotMetadata {
            conf_state: Some(conf_state),
            index: Some(mark.index),
            term: Some(mark.term),
        }),
    };
    let bytes = snapshot.encode_to_vec();
    let file = snappb::Snapshot {
        crc: Some(crc32c_append(0, &bytes)),
        data: Some(bytes.into()),
    };
    file.encode_to_vec()
}

/// Decodes a snapshot file and returns its data. Checks its checksum, and that it has the index and term of `mark`. The
/// error describes the damage.
pub(crate) fn decode(bytes: &[u8], mark: SnapshotMark) -> Result<Bytes, String> {
    let file = snappb::Snapshot::decode(bytes).map_err(|error| error.to_string())?;
    let found = file.crc();
    let expected = crc32c_append(0, file.data());
    if found != expected {
        return Err(format!(
            "snapshot has checksum {found:08x}, expected {expected:08x}"
        ));
    }
    let snapshot = raftpb::Snapshot::decode(file.data.unwrap_or_default());
    let snapshot = snapshot.map_err(|error| error.to_string())?;
    let metadata = snapshot.metadata.unwrap_or_default();
    if (metadata.index(), metadata.term()) != (mark.index, mark.term) {
        return Err(format!(
            "snapshot has index {} and term {}, expected {} and {}",
            metadata.index(),
            metadata.term(),
            mark.index,
            mark.term
        ));
    }
    Ok(snapshot.data.unwrap_or_default())
}
