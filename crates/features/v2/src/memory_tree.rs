//! The rules of the tree without a store.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::{Action, Error, ErrorCode, Event, KeyPath, Node, Operation, Write};

/// A tree in memory with the rules of etcd's v2 store. It replays the log of an old data directory, and is the model in tests.
///
/// Source: etcd v3.4.16 etcdserver/api/v2store/store.go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryTree {
    /// Index of the last change.
    pub index: u64,
    /// All nodes but the root, without children.
    nodes: BTreeMap<KeyPath, Node>,
    by_expiration: BTreeSet<(i64, KeyPath)>,
}

impl MemoryTree {
    /// Returns all nodes but the root, without children, ordered by path.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// Adds or replaces a node without children, and checks nothing.
    pub fn insert(&mut self, node: Node) {
        self.take(&node.path);
        if let Some(expiration_ns) = node.expiration_ns {
            self.by_expiration
                .insert((expiration_ns, node.path.clone()));
        }
        self.nodes.insert(node.path.clone(), node);
    }

    /// Reads a node as [`Tree::get`](crate::Tree::get) does.
    ///
    /// # Errors
    /// [`ErrorCode::KeyNotFound`], [`ErrorCode::NotDirectory`].
    pub fn get(&self, now_ns: i64, path: &KeyPath, is_recursive: bool) -> Result<Event, Error> {
        let mut node = self.existing(path)?;
        node.children = self.children(path, is_recursive);
        Ok(self.event(now_ns, Action::Get, node, None))
    }

    /// Applies a write to the tree, and returns its event.
    ///
    /// # Errors
    /// The error of the write, which then changes nothing.
    pub fn write(&mut self, now_ns: i64, write: &Write) -> Result<Event, Error> {
        let path = &write.path;
        let action = write.operation.action();
        // Creations are handled by `create`. All other operations need an existing node, and may have a condition.
        let condition = match &write.operation {
            Operation::CreateInOrder => {
                let path = path.numbered_child(self.index.saturating_add(1))?;
                return self.create(now_ns, path, write);
            }
            // As in etcd, this operation is not rejected for the root here. It fails below, as the root is not a file.
            Operation::CompareAndDelete(condition) => Some(condition),
            _ if path.is_root() => return Err(self.error(ErrorCode::RootReadOnly, "/")),
            Operation::Set | Operation::Create => return self.create(now_ns, path.clone(), write),
            Operation::CompareAndSwap(condition) => Some(condition),
            Operation::Update | Operation::Delete | Operation::DeleteRecursively => None,
        };
        let prev = self.existing(path)?;
        let needs_file = match write.operation {
            Operation::Update => !write.value.is_empty(),
            Operation::Delete => !write.is_dir,
            _ => condition.is_some(),
        };
        if prev.is_dir && needs_file {
            return Err(self.error(ErrorCode::NotFile, path));
        }
        let prev_value = prev.value.clone().unwrap_or_default();
        if let Some(condition) = condition
            && let Some(cause) = condition.mismatch(&prev_value, prev.modified_index)
        {
            return Err(self.error(ErrorCode::CompareFailed, cause));
        }
        if write.operation == Operation::Delete && self.descendants(path).next().is_some() {
            return Err(self.error(ErrorCode::DirectoryNotEmpty, path));
        }
        if action.is_removal() {
            return Ok(self.remove(now_ns, action, prev));
        }
        self.index = self.index.saturating_add(1);
        let mut node = prev.clone();
        node.expiration_ns = write.expiration_ns(now_ns);
        if !node.is_dir {
            node.modified_index = self.index;
            node.value = Some(if write.is_refresh {
                prev_value
            } else {
                write.value.clone()
            });
        }
        self.insert(node.clone());
        // A directory keeps its index when it is updated, but the event has the new one.
        node.modified_index = self.index;
        Ok(self.event(now_ns, action, node, Some(prev)))
    }

    /// Returns the node that expires first, if its time is over.
    pub fn next_due(&self, now_ns: i64) -> Option<KeyPath> {
        let (expiration_ns, path) = self.by_expiration.first()?;
        (*expiration_ns <= now_ns).then(|| path.clone())
    }

    /// Removes a node with its descendants and returns the event; `None` if the node is missing or has not expired.
    pub fn expire(&mut self, now_ns: i64, path: &KeyPath) -> Option<Event> {
        let node = self.nodes.get(path)?.clone();
        (node.expiration_ns? <= now_ns).then(|| self.remove(now_ns, Action::Expire, node))
    }

    /// Creates a node at `path` with its missing ancestors. A set may also replace a file. A set with `refresh` needs
    /// an existing file, and keeps its value.
    fn create(&mut self, now_ns: i64, path: KeyPath, write: &Write) -> Result<Event, Error> {
        let action = write.operation.action();
        let is_refresh = action == Action::Set && write.is_refresh;
        let prev = match self.existing(&path) {
            Ok(_) if action == Action::Create => {
                return Err(self.error(ErrorCode::NodeExists, path));
            }
            Ok(prev) if prev.is_dir => return Err(self.error(ErrorCode::NotFile, path)),
            Ok(prev) => Some(prev),
            Err(error) if error.code() == Some(ErrorCode::KeyNotFound) && !is_refresh => None,
            Err(error) => return Err(error),
        };
        self.index = self.index.saturating_add(1);
        let directory = Node {
            is_dir: true,
            modified_index: self.index,
            created_index: self.index,
            ..Node::default()
        };
        for path in path.ancestors() {
            let ancestor = self.nodes.entry(path.clone());
            ancestor.or_insert_with(|| Node {
                path,
                ..directory.clone()
            });
        }
        let value = match &prev {
            Some(Node {
                value: Some(prev_value),
                ..
            }) if is_refresh => prev_value,
            _ => &write.value,
        };
        let node = Node {
            path,
            value: (!write.is_dir).then(|| value.clone()),
            is_dir: write.is_dir,
            expiration_ns: write.expiration_ns(now_ns),
            ..directory
        };
        self.insert(node.clone());
        Ok(self.event(now_ns, action, node, prev))
    }

    /// Removes the node `prev` with its descendants, increments the index, and returns the event.
    fn remove(&mut self, now_ns: i64, action: Action, prev: Node) -> Event {
        let descendants = self.descendants(&prev.path).map(|node| node.path.clone());
        for path in descendants.collect::<Vec<_>>() {
            self.take(&path);
        }
        self.take(&prev.path);
        self.index = self.index.saturating_add(1);
        self.event(now_ns, action, prev.removed_at(self.index), Some(prev))
    }

    /// Removes one node and its expiration, but not its descendants.
    fn take(&mut self, path: &KeyPath) {
        if let Some(expiration_ns) = self.nodes.remove(path).and_then(|node| node.expiration_ns) {
            self.by_expiration.remove(&(expiration_ns, path.clone()));
        }
    }

    /// Returns a node without children, or the error for the first name of the path that is missing or a file.
    fn existing(&self, path: &KeyPath) -> Result<Node, Error> {
        let root = Node {
            is_dir: true,
            ..Node::default()
        };
        if path.is_root() {
            return Ok(root);
        }
        let mut node = &root;
        for next in path.ancestors().chain([path.clone()]) {
            if !node.is_dir {
                return Err(self.error(ErrorCode::NotDirectory, &node.path));
            }
            node = self
                .nodes
                .get(&next)
                .ok_or_else(|| self.error(ErrorCode::KeyNotFound, next))?;
        }
        Ok(node.clone())
    }

    fn descendants(&self, dir: &KeyPath) -> impl Iterator<Item = &Node> {
        let (first, end) = dir.descendant_range();
        let below = (Bound::Included(&first[..]), Bound::Excluded(&end[..]));
        self.nodes.range::<[u8], _>(below).map(|(_, node)| node)
    }

    /// Returns the children of a directory that are not hidden, with their own descendants if `is_recursive`.
    fn children(&self, dir: &KeyPath, is_recursive: bool) -> Vec<Node> {
        let is_listed = |node: &&Node| node.path.parent() == *dir && !node.path.is_hidden_from(dir);
        let mut children: Vec<Node> = self.descendants(dir).filter(is_listed).cloned().collect();
        if is_recursive {
            for child in &mut children {
                child.children = self.children(&child.path, true);
            }
        }
        children
    }

    fn event(&self, time_ns: i64, action: Action, node: Node, prev_node: Option<Node>) -> Event {
        Event {
            action,
            node,
            prev_node,
            index: self.index,
            time_ns,
        }
    }

    fn error(&self, code: ErrorCode, cause: impl AsRef<[u8]>) -> Error {
        Error::key_at(self.index, code, cause)
    }
}
