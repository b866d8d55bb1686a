//! Changes in a temporary file, since they may be larger than the memory.
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

use bytes::Bytes;
use prost::Message;
use quorate_proto::mvccpb::KeyValue;

/// An empty file for the use of an undo.
pub trait TemporaryFile: Read + Write + Seek + Send {}

impl<T: Read + Write + Seek + Send> TemporaryFile for T {}

/// The failure of a [`TemporaryFile`].
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct FileError(#[from] pub io::Error);

/// The write of one key.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Change {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    /// The key as it was; `None` to delete it.
    #[prost(message, optional, tag = "2")]
    pub(crate) old: Option<KeyValue>,
    /// Revision of its last change when it was planned; 0 if it did not exist.
    #[prost(int64, tag = "3")]
    pub(crate) seen_revision: i64,
}

/// A file in which each change follows its length.
pub(crate) struct ChangeFile {
    file: BufReader<Box<dyn TemporaryFile>>,
    /// Position after the change that was read or appended last.
    position: u64,
    len: u64,
}

impl ChangeFile {
    pub(crate) fn new(file: Box<dyn TemporaryFile>) -> Self {
        Self {
            file: BufReader::new(file),
            position: 0,
            len: 0,
        }
    }

    /// Appends a change, and returns its position.
    pub(crate) fn append(&mut self, change: &Change) -> Result<u64, FileError> {
        let mut bytes = (change.encoded_len() as u64).to_le_bytes().to_vec();
        bytes.extend(change.encode_to_vec());
        let position = self.len;
        // At the end of the file, the reader has nothing in its buffer.
        self.seek(position)?;
        self.file.get_mut().write_all(&bytes)?;
        self.len += bytes.len() as u64;
        self.position = self.len;
        Ok(position)
    }

    /// Reads the change at a position.
    pub(crate) fn read_at(&mut self, position: u64) -> Result<Change, FileError> {
        self.seek(position)?;
        let mut size = [0; 8];
        let mut bytes = Vec::new();
        self.file.read_exact(&mut size)?;
        let mut encoded = (&mut self.file).take(u64::from_le_bytes(size));
        encoded.read_to_end(&mut bytes)?;
        self.position = position + (size.len() + bytes.len()) as u64;
        Ok(Change::decode(&bytes[..]).map_err(io::Error::from)?)
    }

    fn seek(&mut self, position: u64) -> io::Result<()> {
        if position != self.position {
            self.file.seek(SeekFrom::Start(position))?;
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
        let mut file = ChangeFile::new(Box::new(io::Cursor::new(Vec::new())));
        let mut positions = Vec::new();
        for number in 1..=200 {
            positions.push(file.append(&change(number)).unwrap());
            let earlier = (number + 1) / 2;
            let position = positions[usize::try_from(earlier).unwrap() - 1];
            assert_eq!(file.read_at(position).unwrap(), change(earlier));
        }
        for (number, position) in (1..).zip(positions) {
            assert_eq!(file.read_at(position).unwrap(), change(number));
        }
    }
}
