//! Builds the key index in ranges of keys, so that several threads can share the work. The caller has the threads.
//!
//! One [`RangeScan`] reads all rows, and deals them out in batches. All batches of a range must go to the same [`RangeIndexes`], in
//! their order.

use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;

use quorate_backend::{Backend, ReadTxn, Revision};

use super::KeyIndexBuilder;
use super::rows::{RowBatch, RowChecker, try_visit_heads};
use crate::index::KeyIndex;
use crate::record::Record;
use crate::{Error, Options};

/// Most ranges. They are many more than the threads, which evens out their sizes.
const RANGES_MAX: usize = 64;
/// Number of rows whose keys are read to choose the ranges.
const SAMPLES: i64 = 256;

/// A scan of the revision rows that sorts them into ranges of keys.
pub struct RangeScan {
    txn: ReadTxn,
    options: Options,
    /// Start of each range but the first.
    separators: Vec<Vec<u8>>,
    checker: RowChecker,
}

/// Rows of one range.
#[derive(Debug)]
pub struct RangeBatch {
    /// Number of the range.
    pub range: usize,
    rows: RowBatch,
}

/// The indexes of some of the ranges.
#[derive(Debug, Default)]
pub struct RangeIndexes {
    by_range: BTreeMap<usize, KeyIndex>,
}

impl RangeScan {
    /// Chooses the ranges from a sample of the rows.
    ///
    /// # Errors
    /// The backend fails, or a row is damaged.
    pub fn new(backend: &Backend, options: &Options) -> Result<RangeScan, Error> {
        let txn = backend.read()?;
        let newest = backend.flushed_revision().unwrap_or_default();
        let mut keys = sample_keys(&txn, newest.main)?;
        keys.sort_unstable();
        keys.dedup();
        let keys_per_range = keys.len().div_ceil(RANGES_MAX).max(1);
        let separators = keys.into_iter().step_by(keys_per_range).skip(1);
        Ok(RangeScan {
            txn,
            options: options.clone(),
            separators: separators.collect(),
            checker: RowChecker::new(),
        })
    }

    /// Reads and checks all rows, and passes them to `send`.
    ///
    /// # Errors
    /// The backend fails, or a row is damaged or out of order.
    pub fn run(&mut self, mut send: impl FnMut(RangeBatch)) -> Result<(), Error> {
        let ranges = self.separators.len() + 1;
        let (rows_max, key_bytes_max) = self.options.restore_batch_max();
        let batch_max = (rows_max / ranges, key_bytes_max / ranges);
        let mut batches = Vec::from_iter((0..ranges).map(|_| RowBatch::default()));
        try_visit_heads(&self.txn, |revision, tombstone, head, len| {
            let (key, row) = self.checker.check(revision, tombstone, head, len)?;
            let range = self.separators.partition_point(|start| start[..] <= *key);
            batches[range].push(key, row);
            if batches[range].is_full(batch_max) {
                let rows = mem::take(&mut batches[range]);
                send(RangeBatch { range, rows });
            }
            Ok(())
        })?;
        for (range, rows) in batches.into_iter().enumerate() {
            send(RangeBatch { range, rows });
        }
        Ok(())
    }

    /// Joins the indexes that have got the batches.
    ///
    /// # Panics
    /// A range is missing, because [`run`](Self::run) has failed or a batch was lost.
    pub fn finish(self, indexes: impl IntoIterator<Item = RangeIndexes>) -> KeyIndexBuilder {
        let by_range = BTreeMap::from_iter(indexes.into_iter().flat_map(|some| some.by_range));
        let parts = by_range.into_values().collect();
        KeyIndexBuilder {
            index: KeyIndex::join(parts, &self.separators, self.options.recent_births_max),
            checker: self.checker,
            ..KeyIndexBuilder::new(&self.options)
        }
    }
}

impl std::fmt::Debug for RangeScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RangeScan")
            .field("newest", &self.checker.newest)
            .finish_non_exhaustive()
    }
}

impl RangeIndexes {
    /// Inserts the next batch of a range.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the rows of a key are out of order.
    pub fn insert(&mut self, mut batch: RangeBatch) -> Result<(), Error> {
        let index = self.by_range.entry(batch.range);
        batch
            .rows
            .insert_into(index.or_insert_with(|| KeyIndex::new(0, 0)))
    }
}

/// Returns the keys of rows that are spread evenly over the revisions up to `newest`. A gap that compactions have left takes only
/// one sample.
fn sample_keys(txn: &ReadTxn, newest: i64) -> Result<Vec<Vec<u8>>, Error> {
    let mut keys = Vec::new();
    let mut from = Revision::MIN;
    for samples_left in (1..=SAMPLES).rev() {
        let mut found = None;
        txn.visit_heads(from, Revision::MAX, |revision, _, head, _| {
            let record = Record::parse_stored(head, revision);
            found = Some((revision, record.map(|record| head[record.key].to_vec())));
            ControlFlow::Break(())
        })?;
        let Some((revision, key)) = found else { break };
        keys.push(key?);
        let step = (newest.saturating_sub(revision.main) / samples_left).max(1);
        from = Revision::new(revision.main.saturating_add(step), 0);
    }
    Ok(keys)
}
