//! Reads of a whole file that continue behind damage.
//!
//! They follow redb's trees without redb, which stops at the first bad page, and does not open without its own tables.

use crate::error::Error;
use crate::options::Identity;
use crate::paged_file::{RawFile, corrupt};
use crate::redb_file::{CHUNKS_TABLE, DIGEST_KEY, STATE_KEY, STATE_TABLE};
use crate::revision::Revision;
use crate::row_head::Head;
use crate::state::{Applied, StateRow};
use crate::table::{Table, TableRow};
use crate::tree::Link;
use bytes::Bytes;
use quorate_disk::Disk;
use std::collections::BTreeMap;
use std::path::Path;

mod survey;
mod tree_reader;
mod values;

pub use survey::Finding;
use survey::{Survey, key_of_row};
use tree_reader::{TreeReader, Walk};
use values::ValueReader;

/// Reader of all rows of a file that may be damaged. It returns only what a checksum proves, and never changes the file.
pub struct Scanner {
    trees: TreeReader,
    /// Roots of the tables that are not empty, by name.
    roots: BTreeMap<String, Link>,
    values: ValueReader,
    applied: Applied,
    survey: Survey,
}

/// A row of [`Table::Key`], or a gap among them.
#[derive(Debug)]
pub enum Scanned {
    /// A row, without its value.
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
    },
}

impl Scanner {
    /// Opens a file, whatever its identity is, and reads all of it.
    ///
    /// # Errors
    /// Same as [`Backend::open`](crate::Backend::open). Damage is an error only if the list of tables or the log position is lost.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Scanner, Error> {
        Scanner::new(RawFile::open(disk, path)?)
    }

    /// Returns the cluster and the member that a file belongs to. Reads only its header.
    ///
    /// # Errors
    /// The file has no intact header, or cannot be opened.
    pub fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Option<Identity>, Error> {
        Ok(RawFile::open(disk, path)?.identity())
    }

    /// Reads the list of tables and the log position of a file, and surveys its damage.
    pub(crate) fn new(file: RawFile) -> Result<Scanner, Error> {
        let mut scanner = Scanner {
            trees: TreeReader::new(file),
            roots: BTreeMap::new(),
            values: ValueReader::new(None),
            applied: Applied::default(),
            survey: Survey::default(),
        };
        let surveyed = scanner.survey_file();
        scanner.trees.file.check_not_refused()?;
        surveyed.map(|()| scanner)
    }

    fn survey_file(&mut self) -> Result<(), Error> {
        let commit = self.trees.commit;
        for (name, definition) in self.rows(commit.tables)? {
            if let Some(root) = commit.table_root(&definition) {
                let name = String::from_utf8_lossy(&name).into_owned();
                self.roots.insert(name, root);
            }
        }
        self.values = ValueReader::new(self.root(CHUNKS_TABLE));
        let state_rows = BTreeMap::from_iter(self.rows(self.root(STATE_TABLE))?);
        let row_or_empty = |key: &[u8]| state_rows.get(key).map_or(&[][..], |row| row);
        let state = StateRow::decode(row_or_empty(STATE_KEY));
        let state = state.ok_or_else(|| self.error(None, &"bad state row"))?;
        self.applied = state.with_digest(row_or_empty(DIGEST_KEY)).applied;
        self.survey = Survey::run(self);
        Ok(())
    }

    /// Returns the cluster and the member that the file belongs to.
    #[must_use]
    pub fn identity(&self) -> Option<Identity> {
        self.trees.file.identity()
    }

    /// Returns the log position of the file.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.applied
    }

    /// Returns all damage in pages that are in use.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        self.survey.findings(self)
    }

    /// Returns true if all rows and values can be read, despite any [findings](Self::findings).
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.survey.has_lost_rows
    }

    /// Returns the rows of all tables but [`Table::Key`].
    ///
    /// # Errors
    /// One of them is lost.
    pub fn other_rows(&mut self) -> Result<Vec<TableRow>, Error> {
        let mut all = Vec::new();
        for table in Table::ALL.into_iter().filter(|table| *table != Table::Key) {
            let rows = self.rows(self.root(table.name()))?;
            all.extend(rows.into_iter().map(|(key, value)| (table, key, value)));
        }
        Ok(all)
    }

    /// Calls a function with each row of [`Table::Key`] and each gap, in order. Reads no large value.
    pub fn visit_keys(&mut self, mut visitor: impl FnMut(Scanned)) {
        let mut walk = Walk::new(self.root(Table::Key.name()));
        let mut previous = None;
        let mut is_in_gap = false;
        while let Some(leaf) = self.trees.next_leaf(&mut walk) {
            let Ok(node) = leaf.node() else {
                is_in_gap = true;
                continue;
            };
            for (key, row) in node.rows() {
                // A row counts as lost if its key is not a revision, or is out of order.
                let parsed = Revision::from_table_key(key);
                let in_order = parsed.filter(|(revision, _)| Some(*revision) > previous);
                let Some((revision, tombstone)) = in_order else {
                    is_in_gap = true;
                    continue;
                };
                if is_in_gap {
                    visitor(Scanned::Gap {
                        after: previous,
                        before: Some(revision),
                    });
                    is_in_gap = false;
                }
                previous = Some(revision);
                visitor(Scanned::Row {
                    revision,
                    tombstone,
                    key: key_of_row(row),
                });
            }
        }
        if is_in_gap {
            visitor(Scanned::Gap {
                after: previous,
                before: None,
            });
        }
    }

    /// Returns the whole record of a revision; `None` if it is lost or does not exist.
    pub fn record(&mut self, revision: Revision) -> Option<Bytes> {
        let root = self.root(Table::Key.name())?;
        let row = self
            .find_row(root, revision.table_key(false).as_bytes())
            .or_else(|| self.find_row(root, revision.table_key(true).as_bytes()))?;
        match Head::decode(&row) {
            Some(head) if self.trees.file.has_chunks() => {
                let value = self.values.read(&mut self.trees, &head);
                value.record.map(Bytes::from)
            }
            _ => Some(row),
        }
    }

    /// Returns the stored row with the key `wanted` in a tree; `None` if it is lost or does not exist.
    fn find_row(&mut self, root: Link, wanted: &[u8]) -> Option<Bytes> {
        let is_before = |key: &[u8]| key < wanted;
        let leaf = self.trees.find(root, is_before);
        let node = leaf.node().ok()?;
        let (key, row) = node.row(node.partition_point(is_before))?;
        (key == wanted).then(|| Bytes::copy_from_slice(row))
    }

    fn root(&self, table: &str) -> Option<Link> {
        self.roots.get(table).copied()
    }

    /// Returns all rows of a tree. Fails if one is lost.
    fn rows(&mut self, root: Option<Link>) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let mut walk = Walk::new(root);
        let mut rows = Vec::new();
        while let Some(leaf) = self.trees.next_leaf(&mut walk) {
            let node = leaf
                .node()
                .map_err(|damage| self.error(Some(damage.offset), &damage))?;
            let copy = Bytes::copy_from_slice;
            rows.extend(node.rows().map(|(key, value)| (copy(key), copy(value))));
        }
        Ok(rows)
    }

    fn error(&self, offset: Option<u64>, what: &dyn ToString) -> Error {
        corrupt(self.trees.file.path(), offset, what.to_string())
    }
}
