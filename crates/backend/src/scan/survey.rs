//! Reads all nodes of a file, and describes its damage.

use super::Scanner;
use super::tree_reader::Walk;
use crate::damage::{DamagedValue, PageDamage};
use crate::error::Error;
use crate::paged_file::{Condition, corrupt};
use crate::redb_file::{CHUNKS_TABLE, LIVE_BYTES_TABLE};
use crate::revision::Revision;
use crate::row_head::{Head, key_of};
use crate::table::Table;
use crate::tree::Link;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Advice for a file in which all rows can be recovered.
const LOSSLESS_REMEDY: &str = "`quoratectl data salvage` repairs this without loss";

/// Damage that a [`Backend`](crate::Backend) would meet, even if a [`Scanner`] recovers from it.
#[derive(Debug)]
pub struct Finding {
    /// Position, description and remedy.
    pub error: Error,
    /// True if no member starts on the file.
    pub is_fatal: bool,
    /// The affected keys, as far as they are known.
    pub keys: Vec<Bytes>,
}

/// The damage of a whole file.
#[derive(Default)]
pub(super) struct Survey {
    /// Damaged nodes by their position, except those that `values` describe.
    nodes: BTreeMap<u64, DamagedNode>,
    values: Vec<DamagedValue>,
    /// True if a node disagrees with its intact pages, or the reverse. A slow copy has such nodes.
    may_mix_commits: bool,
    pub(super) has_lost_rows: bool,
}

struct DamagedNode {
    damage: PageDamage,
    table: Option<Table>,
    keys: Vec<Bytes>,
}

impl Survey {
    /// Reads the chunks, both directories of tables, redb's own tables and all others. If a chunk is damaged, also finds the values
    /// in it.
    pub(super) fn run(scanner: &mut Scanner) -> Survey {
        let mut survey = Survey::default();
        survey.add_tree(scanner, scanner.root(CHUNKS_TABLE), None);
        let has_damaged_chunks = !survey.nodes.is_empty();
        // `add_tree` returns the roots that a directory lists. Those of the first one are already in `scanner.roots`.
        survey.add_tree(scanner, scanner.trees.commit.tables, None);
        let system_roots = survey.add_tree(scanner, scanner.trees.commit.system_tables, None);
        for root in system_roots {
            survey.add_tree(scanner, Some(root), None);
        }
        for (name, root) in scanner.roots.clone() {
            if name != CHUNKS_TABLE {
                let table = Table::ALL.into_iter().find(|table| table.name() == name);
                survey.add_tree(scanner, Some(root), table);
            }
        }
        if has_damaged_chunks {
            survey.add_values(scanner);
        }
        survey
    }

    /// Describes the damage: a wrong length of the file, then the damaged nodes, then the damaged values.
    pub(super) fn findings(&self, scanner: &Scanner) -> Vec<Finding> {
        let file = &scanner.trees.file;
        // If no row is lost, the errors recommend a salvage instead of the usual remedy.
        let lossless_error = |offset, what: &dyn std::fmt::Display| Error::Corrupt {
            path: file.path().to_owned(),
            offset: Some(offset),
            what: format!("{what}; {LOSSLESS_REMEDY}"),
        };
        let mut findings = Vec::new();
        if let Err(error) = file.check_length() {
            findings.push(Finding {
                error,
                is_fatal: true,
                keys: Vec::new(),
            });
        }
        for (&offset, node) in &self.nodes {
            let error = if self.has_lost_rows {
                corrupt(file.path(), Some(offset), node.damage.to_string())
            } else {
                lossless_error(offset, &node.damage)
            };
            findings.push(Finding {
                error,
                // A damaged node counts as fatal only in one of etcd's tables. Other trees have no `table`.
                is_fatal: node.table.is_some(),
                keys: node.keys.clone(),
            });
        }
        for value in &self.values {
            let error = if self.has_lost_rows {
                value.to_error(file.path())
            } else {
                lossless_error(value.page.offset, value)
            };
            findings.push(Finding {
                error,
                is_fatal: false,
                keys: vec![value.key.clone()],
            });
        }
        findings
    }

    /// Records the damaged nodes of a tree, and whether rows are lost. `table` is `None` unless the tree holds one of
    /// etcd's tables. If the tree is a directory of tables, returns their roots.
    fn add_tree(
        &mut self,
        scanner: &mut Scanner,
        root: Option<Link>,
        table: Option<Table>,
    ) -> Vec<Link> {
        let mut walk = Walk::new(root);
        let mut roots = Vec::new();
        while let Some(leaf) = scanner.trees.next_leaf(&mut walk) {
            let node = leaf.node().ok();
            match node {
                Some(node) => roots.extend(scanner.trees.commit.links(node)),
                None => self.has_lost_rows |= table.is_some(),
            }
            for raw in leaf.path() {
                let Some(damage) = raw.damage else { continue };
                self.may_mix_commits |= matches!(
                    raw.condition,
                    Condition::Stale | Condition::WrongPageChecksum
                );
                let damaged = self.nodes.entry(damage.offset).or_insert(DamagedNode {
                    damage,
                    table,
                    keys: Vec::new(),
                });
                // Damage anywhere on the way to a leaf affects all keys in it.
                if table == Some(Table::Key)
                    && let Some(node) = node
                {
                    damaged
                        .keys
                        .extend(node.rows().map(|(_, row)| key_of_row(row)));
                }
            }
        }
        roots
    }

    /// Reads all large values, and records those that lie in damaged chunks, and whether any is lost.
    fn add_values(&mut self, scanner: &mut Scanner) {
        // A page checksum cannot show which commit a page belongs to. So the intact pages of a damaged chunk are
        // trusted only if nothing suggests that the file mixes commits.
        if !self.may_mix_commits {
            let live_bytes = scanner.root(LIVE_BYTES_TABLE);
            scanner
                .values
                .use_intact_pages(&mut scanner.trees, live_bytes);
        }
        let mut walk = Walk::new(scanner.root(Table::Key.name()));
        while let Some(leaf) = scanner.trees.next_leaf(&mut walk) {
            let Ok(node) = leaf.node() else { continue };
            for (key, row) in node.rows() {
                let Some(head) = Head::decode(row) else {
                    continue;
                };
                let value = scanner.values.read(&mut scanner.trees, &head);
                self.has_lost_rows |= value.record.is_none();
                let Some(page) = value.damage else { continue };
                // The finding for the value replaces that for its node.
                self.nodes.remove(&page.offset);
                let (revision, _) = Revision::from_table_key(key).unwrap_or_default();
                self.values.push(DamagedValue {
                    revision,
                    key: key_of_row(row),
                    page,
                });
            }
        }
    }
}

/// Returns the key in a stored row of [`Table::Key`].
pub(super) fn key_of_row(row: &[u8]) -> Bytes {
    let record = Head::decode(row).map_or(row, |head| head.without_value());
    Bytes::copy_from_slice(key_of(record))
}
