//! Snapshots that arrive as rows: each one fills a new database, chunk by chunk.
use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use quorate_backend::TableRow;
use quorate_core::{BulkLoad, RowDecoder};
use quorate_mvcc::KeyIndexBuilder;
use quorate_server::bootstrap::SnapshotDir;

/// Incoming snapshots of a member, as the server's threads handle them.
#[derive(Default)]
pub(crate) struct IncomingSnapshots {
    loading: BTreeMap<u64, IncomingSnapshot>,
    /// Number of the newest snapshot.
    newest: u64,
}

/// Snapshot that is being loaded into a database.
struct IncomingSnapshot {
    reader: RowDecoder,
    bulk_load: BulkLoad,
    key_index: KeyIndexBuilder,
    remaining: Bytes,
    chunk_bytes: usize,
}

/// Sizes of the chunks and batches of a snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunking {
    /// Number of chunks in which it arrives.
    pub(crate) chunks: usize,
    /// Rows per write.
    pub(crate) batch_rows: usize,
}

impl IncomingSnapshots {
    /// Returns true if no snapshot is arriving.
    pub(crate) fn is_empty(&self) -> bool {
        self.loading.is_empty()
    }

    /// Begins to load the encoded rows in `state` into a new database, and returns the number of this transfer. Older
    /// transfers are aborted at their next chunk.
    ///
    /// # Errors
    /// The reason why no database can be created for it.
    pub(crate) fn begin(
        &mut self,
        snapshot_dir: &SnapshotDir,
        kv: &quorate_mvcc::Options,
        state: Bytes,
        chunking: Chunking,
    ) -> Result<u64, String> {
        self.newest += 1;
        let bulk_load = BulkLoad::begin(
            &snapshot_dir.disk,
            &snapshot_dir.snap_dir,
            self.newest,
            snapshot_dir.options,
        );
        let snapshot = IncomingSnapshot {
            reader: RowDecoder::with_batch_rows_max(chunking.batch_rows),
            bulk_load: bulk_load.map_err(|e| e.to_string())?,
            key_index: KeyIndexBuilder::new(kv),
            chunk_bytes: state.len().div_ceil(chunking.chunks).max(1),
            remaining: state,
        };
        self.loading.insert(self.newest, snapshot);
        Ok(self.newest)
    }

    /// Loads the next chunk of a snapshot. Returns true if it was the last one. Also writes the loaded data back to the disk if
    /// `writes_back` is set.
    ///
    /// # Errors
    /// The reason why the snapshot was aborted. Nothing of it is left then.
    pub(crate) fn receive_chunk(&mut self, number: u64, writes_back: bool) -> Result<bool, String> {
        if number != self.newest {
            self.abort(number);
            return Err("another snapshot has begun to arrive".to_owned());
        }
        let arrival = self.loading.get_mut(&number).ok_or("it is gone")?;
        let result = arrival.receive_chunk(writes_back);
        if result.is_err() {
            self.abort(number);
        }
        result
    }

    /// Aborts an incomplete snapshot.
    pub(crate) fn abort(&mut self, number: u64) {
        self.loading.remove(&number);
    }

    /// Makes the database of a complete snapshot durable and returns its path and key index. `index` is the index in the
    /// snapshot message: the state must not be older.
    ///
    /// # Errors
    /// The reason why the database cannot be used. Nothing of it is left then.
    pub(crate) fn persist(
        &mut self,
        number: u64,
        index: u64,
    ) -> Result<(PathBuf, KeyIndexBuilder), String> {
        let mut snapshot = self.loading.remove(&number).ok_or("it is gone")?;
        let reader = std::mem::take(&mut snapshot.reader);
        let (rows, state) = reader.finish().map_err(|e| e.to_string())?;
        if state.applied.index < index {
            return Err("the state is older than its message says".to_owned());
        }
        snapshot.append(&rows)?;
        let path = snapshot
            .bulk_load
            .persist(state)
            .map_err(|e| e.to_string())?;
        Ok((path, snapshot.key_index))
    }
}

impl IncomingSnapshot {
    /// Loads the next chunk, and writes the database back to the disk if `writes_back`. Returns true after the last
    /// chunk.
    fn receive_chunk(&mut self, writes_back: bool) -> Result<bool, String> {
        let piece = self
            .remaining
            .split_to(self.chunk_bytes.min(self.remaining.len()));
        self.reader.push(&piece);
        while let Some(rows) = self.reader.next_batch().map_err(|e| e.to_string())? {
            self.append(&rows)?;
        }
        if writes_back {
            let written = self.bulk_load.backend().write_back();
            written.map_err(|e| e.to_string())?;
        }
        Ok(self.remaining.is_empty())
    }

    fn append(&mut self, rows: &[TableRow]) -> Result<(), String> {
        self.key_index.add_rows(rows).map_err(|e| e.to_string())?;
        self.bulk_load.append(rows).map_err(|e| e.to_string())
    }
}
