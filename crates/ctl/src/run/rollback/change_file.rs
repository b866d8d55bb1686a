//! The changes of a rollback in a temporary file, since they may be large.

use std::io::{BufReader, Read as _, Seek as _, SeekFrom, Write as _};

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

/// A temporary file in which each change follows its length.
pub(super) struct ChangeFile {
    file: BufReader<SpooledTempFile>,
    /// Position after the change that was read or appended last.
    position: u64,
    len: u64,
}

impl Default for ChangeFile {
    fn default() -> Self {
        Self {
            file: BufReader::new(spool::new()),
            position: 0,
            len: 0,
        }
    }
}

impl ChangeFile {
    /// Appends a change, and returns its position.
    pub(super) fn append(&mut self, change: &Change) -> Outcome<u64> {
        let mut bytes = (change.encoded_len() as u64).to_le_bytes().to_vec();
        bytes.extend(change.encode_to_vec());
        let position = self.len;
        // At the end of the file, the reader has nothing in its buffer.
        self.seek(position)?;
        self.file.get_mut().write_all(&bytes).map_err(failed)?;
        self.len += bytes.len() as u64;
        self.position = self.len;
        Ok(position)
    }

    /// Lets [`Self::read_next`] begin with the first change.
    pub(super) fn rewind(&mut self) -> Outcome {
        self.seek(0)
    }

    /// Reads the next change. Returns `None` after the last one.
    pub(super) fn read_next(&mut self) -> Outcome<Option<Change>> {
        let has_more = self.position < self.len;
        has_more.then(|| self.read_at(self.position)).transpose()
    }

    /// Reads the change at a position.
    pub(super) fn read_at(&mut self, position: u64) -> Outcome<Change> {
        self.seek(position)?;
        let mut size = [0; 8];
        let mut bytes = Vec::new();
        self.file.read_exact(&mut size).map_err(failed)?;
        let mut encoded = (&mut self.file).take(u64::from_le_bytes(size));
        encoded.read_to_end(&mut bytes).map_err(failed)?;
        self.position = position + (size.len() + bytes.len()) as u64;
        Change::decode(&bytes[..]).map_err(|error| failed(error.into()))
    }

    fn seek(&mut self, position: u64) -> Outcome {
        if position != self.position {
            self.file.seek(SeekFrom::Start(position)).map_err(failed)?;
            self.position = position;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_between_reads_keep_all_changes() {
        let change = |number: i64| Change {
            key: vec![b'k'; 100_000 / usize::try_from(number).unwrap()].into(),
            seen_revision: number,
            ..Change::default()
        };
        let mut file = ChangeFile::default();
        let mut positions = Vec::new();
        for number in 1..=200 {
            positions.push(file.append(&change(number)).unwrap());
            let earlier = (number + 1) / 2;
            let position = positions[usize::try_from(earlier).unwrap() - 1];
            assert_eq!(file.read_at(position).unwrap(), change(earlier));
        }
        file.rewind().unwrap();
        for number in 1..=200 {
            assert_eq!(file.read_next().unwrap(), Some(change(number)));
        }
        assert_eq!(file.read_next().unwrap(), None);
    }
}
