//! Copies the readable rows of a damaged database to a new one.
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{
    Applied, Backend, CONSISTENT_INDEX_KEY, Error, Revision, Scanned, Scanner, TERM_KEY, Table,
    TableRow,
};
use quorate_disk::Disk;

use super::earlier::EarlierState;
use super::{BATCH_BYTES, MARK_KEY, Salvaged, decode_mark};
use crate::database::COMPACTION_KEYS;

/// Writes a new database with the same state as a [complete](Scanner::is_complete) file, including its history.
/// `other_rows` are its rows outside the table of keys.
pub(super) fn copy_all(
    disk: &Arc<dyn Disk>,
    scanner: &mut Scanner,
    other_rows: Vec<TableRow>,
    path: &Path,
) -> Result<Salvaged, Error> {
    let backend = create(disk, scanner, path)?;
    let mut rows = Vec::new();
    let mut has_gap = false;
    scanner.visit_keys(|scanned| match scanned {
        Scanned::Row {
            revision,
            tombstone,
            ..
        } => rows.push((revision, tombstone)),
        Scanned::Gap { .. } => has_gap = true,
    });
    let lost = append(&backend, rows, |revision| scanner.record(revision))?;
    if has_gap || !lost.is_empty() {
        let source = std::io::Error::other("rows that were readable could not be read again");
        let path = path.to_owned();
        return Err(Error::Io { path, source });
    }
    commit(&backend, scanner.applied(), other_rows)?;
    Ok(Salvaged {
        has_history: true,
        ..Salvaged::default()
    })
}

/// Writes a new database with only the current version of each key, and with `other_rows`, the rows of the other
/// tables.
///
/// The keys come from `replayed`, a database rebuilt from the WAL, if there is one, and otherwise from the damaged
/// `scanner`. `earlier` supplies rows that are lost there.
pub(super) fn copy_current(
    disk: &Arc<dyn Disk>,
    scanner: &mut Scanner,
    replayed: Option<&mut Scanner>,
    earlier: Option<EarlierState>,
    mut other_rows: Vec<TableRow>,
    path: &Path,
) -> Result<Salvaged, Error> {
    let backend = create(disk, scanner, path)?;
    let applied = scanner.applied();
    let mut salvaged = copy_keys(replayed.unwrap_or(scanner), earlier, &backend, i64::MAX)?;
    salvaged.revision = salvaged.revision.max(compact_revision(&other_rows));
    // The salvage mark shows that the state has changed outside the log. It must differ from that of any earlier
    // salvage.
    let previous_mark = other_rows
        .iter()
        .find(|(table, key, _)| *table == Table::Meta && key == MARK_KEY)
        .map_or(0, |(_, _, value)| decode_mark(value));
    let mark = previous_mark.max(applied.index).saturating_add(1);
    other_rows.push(meta_row(MARK_KEY, &mark.to_be_bytes()));
    // The copy has no history, so it counts as compacted at its revision.
    let compacted = Revision::new(salvaged.revision, 0).table_key(false);
    for key in COMPACTION_KEYS {
        other_rows.push(meta_row(key, compacted.as_bytes()));
    }
    // The running digest is changed on purpose, so that members that still have the lost keys notice the difference.
    let digest = applied.digest / 2;
    commit(&backend, Applied { digest, ..applied }, other_rows)?;
    Ok(salvaged)
}

fn meta_row(key: &[u8], value: &[u8]) -> TableRow {
    (
        Table::Meta,
        Bytes::copy_from_slice(key),
        Bytes::copy_from_slice(value),
    )
}

/// Copies the keys as they were at revision `end` to an empty database. A value that `scanner` cannot read is taken from `earlier`.
/// Returns the revision reached, and the keys and revisions that are lost.
pub(super) fn copy_keys(
    scanner: &mut Scanner,
    mut earlier: Option<EarlierState>,
    backend: &Backend,
    end: i64,
) -> Result<Salvaged, Error> {
    let mut salvaged = Salvaged::default();
    let mut current = current_versions(scanner, earlier.as_ref(), end, &mut salvaged);
    let rows = current.keys().map(|revision| (*revision, false));
    let lost = append(backend, rows, |revision| {
        scanner
            .record(revision)
            .or_else(|| earlier.as_mut()?.scanner.record(revision))
    })?;
    salvaged.lost_keys =
        Vec::from_iter(lost.iter().filter_map(|revision| current.remove(revision)));
    salvaged.lost_keys.sort();
    Ok(salvaged)
}

fn create(disk: &Arc<dyn Disk>, scanner: &Scanner, path: &Path) -> Result<Backend, Error> {
    let options = quorate_backend::Options {
        identity: scanner.identity(),
        ..quorate_backend::Options::default()
    };
    Backend::open(Arc::clone(disk), path, options)
}

/// Copies rows, each given by its revision and whether it is a tombstone, to an empty database. `read` returns the
/// record of a revision. Returns the revisions for which it has none.
fn append(
    backend: &Backend,
    rows: impl IntoIterator<Item = (Revision, bool)>,
    mut read: impl FnMut(Revision) -> Option<Bytes>,
) -> Result<Vec<Revision>, Error> {
    backend.begin_bulk_load();
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut lost = Vec::new();
    for (revision, tombstone) in rows {
        let Some(record) = read(revision) else {
            lost.push(revision);
            continue;
        };
        bytes += size_of::<TableRow>() + record.len();
        let key = Bytes::copy_from_slice(revision.table_key(tombstone).as_bytes());
        batch.push((Table::Key, key, record));
        if bytes >= BATCH_BYTES {
            backend.append_rows(&std::mem::take(&mut batch))?;
            bytes = 0;
        }
    }
    backend.append_rows(&batch)?;
    Ok(lost)
}

/// Completes a new database: writes `other_rows` and the position `applied`, and flushes it. A later row replaces an
/// earlier one with its key.
fn commit(backend: &Backend, applied: Applied, other_rows: Vec<TableRow>) -> Result<(), Error> {
    let mut txn = backend.begin_apply(applied.index, applied.term);
    for (table, key, value) in other_rows {
        // The transaction writes the index and the term itself.
        let is_position = table == Table::Meta && (key == CONSISTENT_INDEX_KEY || key == TERM_KEY);
        if !is_position {
            txn.put(table, &key, value);
        }
    }
    txn.commit(applied.digest);
    if let Some(flush) = backend.freeze() {
        flush.run()?;
    }
    Ok(())
}

/// Returns the highest revision of a scheduled or finished compaction in these rows, or 0 if there is none.
pub(super) fn compact_revision(rows: &[TableRow]) -> i64 {
    let marks = rows
        .iter()
        .filter(|(table, key, _)| *table == Table::Meta && COMPACTION_KEYS.contains(&&key[..]));
    let revisions = marks.filter_map(|(_, _, value)| Revision::from_table_key(value));
    revisions
        .map(|(revision, _)| revision.main)
        .max()
        .unwrap_or(0)
}

/// Returns the keys that exist at revision `end`, by the revision of their last readable change. `earlier` fills gaps in the scan.
///
/// Records the newest revision and the lost revisions in `salvaged`.
fn current_versions(
    scanner: &mut Scanner,
    earlier: Option<&EarlierState>,
    end: i64,
    salvaged: &mut Salvaged,
) -> BTreeMap<Revision, Bytes> {
    let mut keys = BTreeMap::new();
    let mut apply = |revision: Revision, key, tombstone| {
        salvaged.revision = revision.main;
        match tombstone {
            true => keys.remove(&key),
            false => keys.insert(key, revision),
        };
    };
    // Up to this revision, `earlier` restores the changes in a gap exactly, so they are not reported as lost.
    let exact_revision = earlier.map_or(0, |earlier| earlier.exact_revision);
    scanner.visit_keys(|scanned| match scanned {
        Scanned::Row {
            revision,
            tombstone,
            key,
        } => {
            if revision.main <= end {
                apply(revision, key, tombstone);
            }
        }
        // Unreadable rows lie between the revisions `after` and `before`. `None` is the start or the end of the table.
        Scanned::Gap { after, before } => {
            if after.is_some_and(|previous| previous.main > end) {
                return;
            }
            if let Some(earlier) = earlier {
                for (revision, (key, tombstone)) in earlier.changes_between(after, before) {
                    apply(*revision, key.clone(), *tombstone);
                }
            }
            // A transaction may have further changes in the gap. So the revision before it counts as lost, and so does the one
            // after it, unless the gap ends at its first change.
            let first_lost = after.map_or(1, |previous| previous.main);
            let last_lost = before.map(|next| {
                if next.sub == 0 {
                    next.main - 1
                } else {
                    next.main
                }
            });
            let is_restored_exactly = last_lost.is_some_and(|last| last <= exact_revision);
            if !is_restored_exactly {
                let first_lost = first_lost.max(exact_revision + 1);
                salvaged.lost_revisions.push((first_lost, last_lost));
            }
        }
    });
    keys.into_iter()
        .map(|(key, revision)| (revision, key))
        .collect()
}
