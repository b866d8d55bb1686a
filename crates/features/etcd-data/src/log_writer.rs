//! Writer of etcd's log.
//!
//! Source: etcd v3.7.1 server/storage/wal/wal.go `Create`, `cut`, `Save`, `SaveSnapshot`.
use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::Metadata;
use quorate_proto::{raftpb, walpb};
use quorate_wal::{Entry, HardState, Identity, SnapshotMark};

use crate::record;

/// Returns the file name of a segment. `index` is that of the next entry, or 0 in the first segment.
pub(crate) fn segment_name(sequence: u64, index: u64) -> String {
    format!("{sequence:016x}-{index:016x}.wal")
}

/// Encoder of the records of a log.
#[derive(Debug)]
pub(crate) struct LogWriter {
    identity: Identity,
    crc: u32,
    /// Encoded bytes that the caller has not taken yet.
    pub(crate) output: Vec<u8>,
}

impl LogWriter {
    /// Begins the first segment of a log, with the empty snapshot record that etcd expects there.
    pub(crate) fn new(identity: Identity) -> Self {
        let mut writer = Self {
            identity,
            crc: 0,
            output: Vec::new(),
        };
        writer.begin_segment();
        writer.snapshot(SnapshotMark::default(), None);
        writer
    }

    /// Writes the records with which each segment begins.
    pub(crate) fn begin_segment(&mut self) {
        record::encode(&mut self.output, &mut self.crc, record::CHECKSUM, None);
        let metadata = Metadata {
            node_id: Some(self.identity.member_id),
            cluster_id: Some(self.identity.cluster_id),
        };
        self.write(record::METADATA, &metadata);
    }

    /// Appends a snapshot record to the output.
    pub(crate) fn snapshot(&mut self, mark: SnapshotMark, conf_state: Option<raftpb::ConfState>) {
        let snapshot = walpb::Snapshot {
            index: Some(mark.index),
            term: Some(mark.term),
            conf_state,
        };
        self.write(record::SNAPSHOT, &snapshot);
    }

    /// Appends the record of an entry to the output.
    pub(crate) fn entry(&mut self, entry: &Entry) {
        let entry = raftpb::Entry {
            term: Some(entry.term),
            index: Some(entry.index),
            r#type: Some(entry.kind.into()),
            data: Some(entry.data.clone()).filter(|data| !data.is_empty()),
        };
        self.write(record::ENTRY, &entry);
    }

    /// Appends the record of a hard state to the output.
    pub(crate) fn hard_state(&mut self, state: HardState) {
        let state = raftpb::HardState {
            term: Some(state.term),
            vote: Some(state.vote),
            commit: Some(state.commit),
        };
        self.write(record::HARD_STATE, &state);
    }

    fn write(&mut self, kind: i64, message: &impl Message) {
        self.record(kind, message.encode_to_vec().into());
    }

    /// Appends a record of the type `kind` to the output, and continues the checksum.
    pub(crate) fn record(&mut self, kind: i64, data: Bytes) {
        record::encode(&mut self.output, &mut self.crc, kind, Some(data));
    }
}
