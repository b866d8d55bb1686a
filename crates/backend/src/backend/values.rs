//! Reads the records of revisions from the memtables, the cache and the file.

use super::{Backend, FileAccess, Shared};
use crate::error::Error;
use crate::revision::Revision;
use bytes::Bytes;
use std::sync::atomic::Ordering;

impl Backend {
    /// Returns the record of a revision, from a memtable, the cache or the file. Tombstones have a record, too.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or [`Error::Io`] if the file cannot be read.
    pub fn value(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        match self.shared.value_in_memory(rev) {
            Some(value) => Ok(Some(value)),
            None => self
                .access
                .check()
                .and_then(|()| self.shared.value_in_file(rev)),
        }
    }

    /// Returns the records of many revisions, in the given order, like [`value`](Backend::value). Reads neighbouring revisions
    /// from the file in one scan.
    ///
    /// Stops reading the file before the records exceed `bytes_max` bytes, and fills in a repeated revision from the file only
    /// once. So `None` does not mean that a revision has no record: read those revisions again with [`value`](Backend::value).
    ///
    /// # Errors
    /// Same as [`value`](Backend::value).
    pub fn values(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.shared.values(self.access, revisions, bytes_max)
    }

    /// Returns the lengths of the records of many revisions in bytes, in the given order; `None` if a revision has no record. Reads
    /// no large value, and leaves the cache as it is.
    ///
    /// # Errors
    /// Same as [`value`](Backend::value).
    pub fn value_lens(&self, revisions: &[Revision]) -> Result<Vec<Option<usize>>, Error> {
        let len = |rev: &Revision| match self.shared.value_in_memory(*rev) {
            Some(value) => Ok(Some(value.len())),
            None => {
                self.access.check()?;
                self.shared.read_file(|snapshot| snapshot.record_len(*rev))
            }
        };
        revisions.iter().map(len).collect()
    }
}

impl Shared {
    pub(crate) fn value(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        match self.value_in_memory(rev) {
            Some(value) => Ok(Some(value)),
            None => self.value_in_file(rev),
        }
    }

    /// Reads and caches a record that was not found in memory.
    fn value_in_file(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        // The snapshot is taken after the search in the memtables, so it has all rows that were flushed since.
        let block =
            self.read_file(|snapshot| snapshot.blocks().read(rev, &[], self.cache.around(rev)))?;
        Ok(block.and_then(|block| {
            let value = block.record(rev);
            self.cache
                .insert(block, value.as_ref().map_or(0, Bytes::len));
            value
        }))
    }

    /// Returns the record of a revision if a memtable or the cache has it.
    pub(crate) fn value_in_memory(&self, rev: Revision) -> Option<Bytes> {
        if rev.main >= self.pending_main_min.load(Ordering::Acquire) {
            let view = self.view.read();
            for memtable in view.memtables() {
                if let Some(row) = memtable.read().find(rev, usize::MAX) {
                    return Some(row.record.clone());
                }
            }
        }
        self.cache.get(rev)
    }

    fn values(
        &self,
        access: FileAccess,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let mut values: Vec<Option<Bytes>> = revisions
            .iter()
            .map(|rev| self.value_in_memory(*rev))
            .collect();
        let mut missing: Vec<(Revision, usize)> = revisions
            .iter()
            .enumerate()
            .filter(|(at, _)| values[*at].is_none())
            .map(|(at, rev)| (*rev, at))
            .collect();
        if missing.is_empty() {
            return Ok(values);
        }
        access.check()?;
        missing.sort_unstable();
        missing.dedup_by_key(|(rev, _)| *rev);
        let wanted: Vec<Revision> = missing.iter().map(|(rev, _)| *rev).collect();
        let cached_bytes: usize = values.iter().flatten().map(Bytes::len).sum();
        let (mut bytes, mut next) = (cached_bytes, 0);
        self.read_file(|snapshot| {
            let mut blocks = snapshot.blocks();
            while next < wanted.len() && bytes <= bytes_max {
                let around = self.cache.around(wanted[next]);
                let Some(block) = blocks.read(wanted[next], &wanted[next + 1..], around)? else {
                    next += 1;
                    continue;
                };
                let bytes_before = bytes;
                for &(rev, at) in missing[next..]
                    .iter()
                    .take_while(|(rev, _)| *rev <= block.last())
                {
                    let value = block.record(rev);
                    bytes += value.as_ref().map_or(0, Bytes::len);
                    values[at] = value.filter(|_| bytes <= bytes_max);
                    next += 1;
                }
                self.cache.insert(block, bytes - bytes_before);
            }
            Ok(())
        })?;
        Ok(values)
    }
}
