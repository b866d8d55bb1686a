//! Reads of a whole file that continue behind damage.

use crate::damage::PageDamage;
use crate::error::Error;
use crate::options::{Identity, Options};
use crate::paged_file::PagedFile;
use crate::redb_file::{RedbFile, Snapshot};
use crate::revision::Revision;
use crate::row_head::key_of;
use crate::state::Applied;
use crate::table::{Table, TableRow};
use bytes::Bytes;
use quorate_disk::{CopyOnWriteDisk, Disk};
use std::ops::{Bound, ControlFlow};
use std::path::Path;
use std::sync::Arc;

/// Number of bits of a sub revision in a position.
const SUB_BITS: u32 = 32;
/// Position of the largest revision.
const POSITION_MAX: u128 = (1 << (63 + SUB_BITS)) - 1;

/// Reader of all rows of a file that may be damaged. It never changes the file.
#[doc(hidden)]
pub struct Scanner {
    snapshot: Snapshot,
    applied: Applied,
    /// Damage that hides all large values.
    chunk_root: Option<PageDamage>,
}

/// A row of [`Table::Key`], or a gap among them.
#[doc(hidden)]
#[derive(Debug)]
pub enum Scanned {
    /// A row, without its value if that is large.
    Row {
        /// Revision of the change.
        revision: Revision,
        /// True if the change deleted the key.
        tombstone: bool,
        /// The key.
        key: Bytes,
    },
    /// Rows that cannot be read, not even their keys.
    Gap {
        /// Revision of the row before them.
        after: Option<Revision>,
        /// Revision of the row behind them.
        before: Option<Revision>,
        /// The damage.
        error: Error,
    },
}

impl Scanner {
    /// Opens a file, whatever its identity is.
    ///
    /// # Errors
    /// Same as [`Backend::open`](crate::Backend::open), except for damage in [`Table::Key`] and its large values.
    pub fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<Scanner, Error> {
        let options = Options::default();
        let pages = PagedFile::open(&CopyOnWriteDisk::new(disk), path, &options)?;
        let mut file = Arc::new(RedbFile::with_pages(Arc::new(pages), &options)?);
        let chunk_root = file.chunk_root_damage();
        if file.has_failed() {
            file = file.reopen(&options)?;
        }
        Ok(Scanner {
            applied: file.read_state()?.applied,
            snapshot: file.snapshot_around(chunk_root)?,
            chunk_root,
        })
    }

    /// Returns true if no large value can be read. The file then does not open as a [`Backend`](crate::Backend).
    #[must_use]
    pub fn lacks_large_values(&self) -> bool {
        self.chunk_root.is_some()
    }

    /// Returns the cluster and the member that the file belongs to.
    #[must_use]
    pub fn identity(&self) -> Option<Identity> {
        self.snapshot.file().pages().identity()
    }

    /// Returns the log position of the file.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.applied
    }

    /// Returns the rows of all tables but [`Table::Key`].
    ///
    /// # Errors
    /// One of them cannot be read.
    pub fn other_rows(&mut self) -> Result<Vec<TableRow>, Error> {
        let snapshot = self.snapshot()?;
        let mut rows = Vec::new();
        for table in Table::ALL.into_iter().filter(|table| *table != Table::Key) {
            snapshot.visit(table, Bound::Unbounded, |key, value| {
                let copy = Bytes::copy_from_slice;
                rows.push((table, copy(key), copy(value)));
                ControlFlow::Continue(())
            })?;
        }
        Ok(rows)
    }

    /// Calls a function with each row of [`Table::Key`] and each gap, in order. Reads no large value.
    ///
    /// # Errors
    /// The file cannot be opened again after a failed read.
    pub fn visit_keys(&mut self, mut visitor: impl FnMut(Scanned)) -> Result<(), Error> {
        let (mut from, mut last) = (Some(Revision::MIN), None);
        while let Some(start) = from {
            let row = |revision, tombstone, head: &[u8], _| {
                last = Some(revision);
                visitor(Scanned::Row {
                    revision,
                    tombstone,
                    key: Bytes::copy_from_slice(key_of(head)),
                });
                ControlFlow::Continue(())
            };
            let Err(error) = self.snapshot()?.visit_heads(start, Revision::MAX, row) else {
                break;
            };
            from = self.first_behind_gap(last.map_or(0, |last| position_of(last) + 1))?;
            visitor(Scanned::Gap {
                after: last,
                before: from,
                error,
            });
        }
        Ok(())
    }

    /// Returns the whole record of a revision that `visit_keys` has found, or the reason why it cannot be read.
    ///
    /// # Errors
    /// The outer error means that the file cannot be opened again after a failed read.
    pub fn record(&mut self, revision: Revision) -> Result<Result<Bytes, Error>, Error> {
        let read = self.snapshot()?.revision(revision);
        Ok(read.map(Option::unwrap_or_default))
    }

    /// Reads the pages that hold no row: the use of the chunks, and redb's lists of free pages, which a commit reads.
    ///
    /// # Errors
    /// One of them cannot be read.
    pub fn check_bookkeeping(&mut self) -> Result<(), Error> {
        self.snapshot()?.file().check_bookkeeping()
    }

    /// Returns a snapshot whose reads have not failed.
    fn snapshot(&mut self) -> Result<&Snapshot, Error> {
        if self.snapshot.file().has_failed() {
            self.snapshot = self
                .snapshot
                .file()
                .reopen(&Options::default())?
                .snapshot_around(self.chunk_root)?;
        }
        Ok(&self.snapshot)
    }

    /// Returns the first readable revision behind a position at which reads fail. It doubles the distance until a read succeeds,
    /// and then bisects.
    fn first_behind_gap(&mut self, mut failing: u128) -> Result<Option<Revision>, Error> {
        let mut distance = 1;
        let (mut readable, mut first) = loop {
            let position = POSITION_MAX.min(failing + distance);
            match self.first_from(position)? {
                Ok(first) => break (position, first),
                Err(_) if position == POSITION_MAX => return Ok(None),
                Err(_) => (failing, distance) = (position, distance * 2),
            }
        };
        while readable - failing > 1 {
            let middle = failing.midpoint(readable);
            match self.first_from(middle)? {
                Ok(found) => (readable, first) = (middle, found),
                Err(_) => failing = middle,
            }
        }
        Ok(first)
    }

    /// Returns the first revision from a position on, or the error of that read.
    fn first_from(&mut self, position: u128) -> Result<Result<Option<Revision>, Error>, Error> {
        let mut first = None;
        let row = |revision, _, _: &[u8], _| {
            first = Some(revision);
            ControlFlow::Break(())
        };
        let read = (self.snapshot()?).visit_heads(revision_at(position), Revision::MAX, row);
        Ok(read.map(|()| first))
    }
}

/// Returns a revision as one number with the same order.
fn position_of(revision: Revision) -> u128 {
    let sub = u32::try_from(revision.sub).unwrap_or(u32::MAX);
    u128::from(revision.main.unsigned_abs()) << SUB_BITS | u128::from(sub)
}

fn revision_at(position: u128) -> Revision {
    let number = |part: u128| i64::try_from(part).unwrap_or(i64::MAX);
    Revision::new(
        number(position >> SUB_BITS),
        number(position % (1 << SUB_BITS)),
    )
}
