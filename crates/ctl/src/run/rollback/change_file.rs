//! The changes of a rollback in a temporary file, since they may be large.

use std::io::{BufReader, BufWriter, Read as _, Seek as _, SeekFrom, Write as _};

use prost::Message;
use quorate_proto::mvccpb::KeyValue;
use tempfile::SpooledTempFile;

use crate::failure::Outcome;
use crate::spool::{self, failed};

/// One key to put back.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Change {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: bytes::Bytes,
    /// The key as it was; `None` to delete it.
    #[prost(message, optional, tag = "2")]
    pub(super) old: Option<KeyValue>,
    /// Revision of its last change when the difference was computed; 0 if it did not exist.
    #[prost(int64, tag = "3")]
    pub(super) seen_revision: i64,
    /// True if the key belongs to another object now, which must be deleted first.
    #[prost(bool, tag = "4")]
    pub(super) is_replacement: bool,
}

/// A file that is being written. Each change follows its length.
pub(super) struct ChangeWriter {
    file: BufWriter<SpooledTempFile>,
    len: u64,
}

/// A finished file.
pub(super) struct ChangeReader {
    file: BufReader<SpooledTempFile>,
    position: u64,
    len: u64,
}

impl ChangeWriter {
    pub(super) fn new() -> Self {
        Self {
            file: BufWriter::new(spool::new()),
            len: 0,
        }
    }

    /// Appends a change, and returns its position.
    pub(super) fn append(&mut self, change: &Change) -> Outcome<u64> {
        let bytes = change.encode_to_vec();
        let size = (bytes.len() as u64).to_le_bytes();
        self.file.write_all(&size).map_err(failed)?;
        self.file.write_all(&bytes).map_err(failed)?;
        let position = self.len;
        self.len += (size.len() + bytes.len()) as u64;
        Ok(position)
    }

    pub(super) fn finish(self) -> Outcome<ChangeReader> {
        let flushed = self.file.into_inner();
        let mut file = flushed.map_err(|error| failed(error.into()))?;
        file.rewind().map_err(failed)?;
        Ok(ChangeReader {
            file: BufReader::new(file),
            position: 0,
            len: self.len,
        })
    }
}

impl ChangeReader {
    /// Continues the file. Its positions stay valid.
    pub(super) fn into_writer(self) -> Outcome<ChangeWriter> {
        let mut file = self.file.into_inner();
        file.seek(SeekFrom::End(0)).map_err(failed)?;
        Ok(ChangeWriter {
            file: BufWriter::new(file),
            len: self.len,
        })
    }

    /// Reads the next change. Returns `None` after the last one.
    pub(super) fn read_next(&mut self) -> Outcome<Option<Change>> {
        let has_more = self.position < self.len;
        has_more.then(|| self.read_at(self.position)).transpose()
    }

    /// Reads the change at a position.
    pub(super) fn read_at(&mut self, position: u64) -> Outcome<Change> {
        if position != self.position {
            self.file.seek(SeekFrom::Start(position)).map_err(failed)?;
        }
        let mut size = [0; 8];
        let mut bytes = Vec::new();
        self.file.read_exact(&mut size).map_err(failed)?;
        let mut encoded = (&mut self.file).take(u64::from_le_bytes(size));
        encoded.read_to_end(&mut bytes).map_err(failed)?;
        self.position = position + (size.len() + bytes.len()) as u64;
        Change::decode(&bytes[..]).map_err(|error| failed(error.into()))
    }
}
