//! Reads of the tree.
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_mvcc::{Error as StoreError, ReadLimit, Reader, Revision};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;

use crate::layout::{Indexes, Part, decode};
use crate::{Action, DEPTH_MAX, Error, ErrorCode, Event, KeyPath, Layout, Node};

/// Maximum number of attempts of a read that compactions overtake.
const READ_ATTEMPTS_MAX: usize = 8;

/// The tree at one revision of the store.
#[derive(Clone, Copy, Debug)]
pub struct Tree<'a> {
    pub(crate) layout: &'a Layout,
    pub(crate) reader: &'a Reader,
    pub(crate) revision: i64,
    pub(crate) indexes: Indexes,
}

fn retry_if_compacted<T>(mut read: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    for _ in 0..READ_ATTEMPTS_MAX {
        match read() {
            Err(Error::Store(StoreError::Compacted)) => {}
            result => return result,
        }
    }
    Err(StoreError::Compacted.into())
}

impl<'a> Tree<'a> {
    /// Calls `read` with the tree at the current revision. Calls it again, a limited number of times, if a compaction removes
    /// this revision meanwhile.
    ///
    /// # Errors
    /// Those of `read`; [`ErrorCode::RaftInternal`] while an import runs.
    pub fn read<T>(
        layout: &'a Layout,
        reader: &'a Reader,
        mut read: impl FnMut(&Tree<'a>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        retry_if_compacted(|| read(&Self::current(layout, reader)?))
    }

    /// Returns the tree at the current revision of the store. Fails while an import runs.
    fn current(layout: &'a Layout, reader: &'a Reader) -> Result<Self, Error> {
        let mut tree = Self::without_indexes(layout, reader);
        tree.indexes = Indexes::new(tree.record(&layout.import)?.as_ref())?;
        Ok(tree)
    }

    /// Works like [`Self::read`], but also while an import runs. The tree is then incomplete, and its indexes are wrong.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn read_accounts<T>(
        layout: &'a Layout,
        reader: &'a Reader,
        read: impl Fn(&Tree<'a>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        retry_if_compacted(|| read(&Self::without_indexes(layout, reader)))
    }

    fn without_indexes(layout: &'a Layout, reader: &'a Reader) -> Self {
        Self {
            layout,
            reader,
            revision: reader.current_revision(),
            indexes: Indexes::default(),
        }
    }

    /// Returns the tree at an earlier revision.
    pub(crate) fn at(&self, revision: i64) -> Self {
        Self { revision, ..*self }
    }

    /// Returns the index of the tree.
    pub fn index(&self) -> u64 {
        self.indexes.index(self.revision)
    }

    /// Reads a node. A directory has its children that are not hidden, or with `is_recursive` its whole subtree.
    ///
    /// # Errors
    /// [`ErrorCode::KeyNotFound`], [`ErrorCode::NotDirectory`]; `TooLarge` of the store if a listing exceeds `limit`.
    pub fn get(
        &self,
        now_ns: i64,
        path: &KeyPath,
        is_recursive: bool,
        limit: ReadLimit,
    ) -> Result<Event, Error> {
        let (mut node, _mod_revision) = self.existing(path)?;
        if node.is_dir {
            let depth_max = if is_recursive {
                DEPTH_MAX
            } else {
                path.depth() + 1
            };
            node.children = self.list(path, depth_max, limit)?;
        }
        Ok(Event {
            action: Action::Get,
            node,
            prev_node: None,
            index: self.index(),
            time_ns: now_ns,
        })
    }

    pub(crate) fn error(&self, code: ErrorCode, cause: impl AsRef<[u8]>) -> Error {
        Error::key_at(self.index(), code, cause)
    }

    /// Reads a key of the v3 store at this tree's revision. Fails if the key is not found and that revision is
    /// compacted, since the compaction may have removed it.
    pub(crate) fn record(&self, key: &[u8]) -> Result<Option<KeyValue>, Error> {
        match self.reader.value_before(key, self.revision + 1)? {
            Some(record) => decode(&record).map(Some),
            None if self.revision < self.reader.compact_revision() => {
                Err(StoreError::Compacted.into())
            }
            None => Ok(None),
        }
    }

    /// Returns true if `path` has the key of a directory (`is_dir`) or of a file. It reads only the key index.
    pub(crate) fn has_node(&self, path: &KeyPath, is_dir: bool) -> Result<bool, Error> {
        let key = self.layout.node(path, is_dir);
        let state = self
            .reader
            .key_state(&key, Revision::new(self.revision + 1, 0));
        // Checked after the lookup, so that a concurrent compaction is noticed too.
        if self.revision < self.reader.compact_revision() {
            return Err(StoreError::Compacted.into());
        }
        Ok(state.live > 0)
    }

    /// Returns the node at `path` without children, and the mod revision of its key; `None` if it is missing. A directory hides
    /// a file of the same path.
    pub(crate) fn find(&self, path: &KeyPath) -> Result<Option<(Node, i64)>, Error> {
        if path.is_root() {
            let root = Node {
                is_dir: true,
                ..Node::default()
            };
            return Ok(Some((root, 0)));
        }
        let dir_key = self.layout.node(path, true);
        // The key of a file is that of a directory without the slash at its end.
        let file_key = &dir_key[..dir_key.len() - 1];
        for (key, is_dir) in [(&dir_key[..], true), (file_key, false)] {
            if let Some(record) = self.record(key)? {
                let created = self.record(&self.layout.part(Part::Created, path))?;
                let ttl = self.record(&self.layout.part(Part::Ttl, path))?;

                let node = self.indexes.node(
                    path.clone(),
                    is_dir,
                    &record,
                    created.as_ref(),
                    ttl.as_ref(),
                );
                return Ok(Some((node, record.mod_revision)));
            }
        }
        Ok(None)
    }

    /// Returns a node without children and the mod revision of its key, or the error for the first name of the path
    /// that is missing or a file.
    pub(crate) fn existing(&self, path: &KeyPath) -> Result<(Node, i64), Error> {
        if let Some(found) = self.find(path)? {
            return Ok(found);
        }
        for ancestor in path.ancestors() {
            if !self.has_directory(&ancestor)? {
                return Err(self.error(ErrorCode::KeyNotFound, ancestor));
            }
        }
        Err(self.error(ErrorCode::KeyNotFound, path))
    }

    /// Returns true if the node is a directory, false if it is missing, and an error if it is a file.
    pub(crate) fn has_directory(&self, path: &KeyPath) -> Result<bool, Error> {
        let is_dir = self.has_node(path, true)?;
        if !is_dir && self.has_node(path, false)? {
            return Err(self.error(ErrorCode::NotDirectory, path));
        }
        Ok(is_dir)
    }

    /// Reads a key range at this tree's revision, and subtracts the number and size of its records from `limit`. Fails if they
    /// exceed it.
    pub(crate) fn records(
        &self,
        key: Bytes,
        range_end: Bytes,
        keys_only: bool,
        limit: &mut ReadLimit,
    ) -> Result<Vec<KeyValue>, Error> {
        let request = RangeRequest {
            key,
            range_end,
            revision: self.revision,
            keys_only,
            ..RangeRequest::default()
        };
        let records = self.reader.range_within(&request, *limit)?.kvs;
        let bytes = records
            .iter()
            .map(|record| record.len() + size_of::<Node>());
        limit.keys_max = limit.keys_max.saturating_sub(records.len());
        limit.bytes_max = limit.bytes_max.saturating_sub(bytes.sum());
        records.iter().map(decode).collect()
    }

    /// Returns the children of a directory, with their descendants whose paths have up to `depth_max` names. Hidden nodes are
    /// left out. Keys are ordered by depth, so each level is read separately; all of them together must fit into
    /// `limit`.
    fn list(
        &self,
        dir: &KeyPath,
        depth_max: usize,
        mut limit: ReadLimit,
    ) -> Result<Vec<Node>, Error> {
        let mut levels = Vec::new();
        for depth in dir.depth() + 1..=depth_max {
            let mut nodes = self.level(dir, depth, &mut limit)?;
            nodes.retain(|node| !node.path.is_hidden_from(dir));
            let has_directories = nodes.iter().any(|node| node.is_dir);
            levels.push(nodes);
            if !has_directories {
                break;
            }
        }
        // From the deepest level upwards, each node moves into its parent directory. A node without one, which only a
        // v3 client can create, is dropped.
        let mut children = levels.pop().unwrap_or_default();
        while let Some(mut parents) = levels.pop() {
            for child in children {
                let parent_path = child.path.parent();
                let position = parents.binary_search_by(|node| node.path.cmp(&parent_path));
                if let Ok(index) = position
                    && parents[index].is_dir
                {
                    parents[index].children.push(child);
                }
            }
            children = parents;
        }
        Ok(children)
    }

    /// Returns the nodes below `dir` whose whole paths have `depth` names, ordered by path and without children.
    fn level(
        &self,
        dir: &KeyPath,
        depth: usize,
        limit: &mut ReadLimit,
    ) -> Result<Vec<Node>, Error> {
        let mut read = |part| {
            let (key, range_end) = self.layout.level(part, depth, dir);
            self.records(key, range_end, false, limit)
        };
        let nodes = read(Part::Node)?;
        let created = read(Part::Created)?;
        let ttls = read(Part::Ttl)?;
        Ok(assemble(
            self.layout,
            self.indexes,
            [&nodes, &created, &ttls],
        ))
    }
}

/// Creates nodes without children from their own, their `created` and their `ttl` keys, ordered by path. Other keys are ignored.
pub(crate) fn assemble(
    layout: &Layout,
    indexes: Indexes,
    [nodes, created, ttls]: [&[KeyValue]; 3],
) -> Vec<Node> {
    let created = by_path(layout, Part::Created, created);
    let ttls = by_path(layout, Part::Ttl, ttls);
    let node = |record: &KeyValue| {
        let (path, is_dir) = layout.parse(Part::Node, &record.key)?;
        let created = created.get(&path).copied();
        let ttl = ttls.get(&path).copied();
        Some(indexes.node(path, is_dir, record, created, ttl))
    };
    let mut nodes: Vec<Node> = nodes.iter().filter_map(node).collect();
    // A directory hides a file of the same path, so it is sorted first and the file is dropped.
    nodes.sort_by(|a, b| a.path.cmp(&b.path).then(b.is_dir.cmp(&a.is_dir)));
    nodes.dedup_by(|file, dir| file.path == dir.path);
    nodes
}

/// Indexes the records of one `part` by the paths of their nodes. Other keys are ignored.
fn by_path<'r>(
    layout: &Layout,
    part: Part,
    records: &'r [KeyValue],
) -> BTreeMap<KeyPath, &'r KeyValue> {
    let entry = |record: &'r KeyValue| {
        let (path, _is_dir) = layout.parse(part, &record.key)?;
        Some((path, record))
    };
    records.iter().filter_map(entry).collect()
}
