//! Directories of the simulated disk: current names, durable names, and the changes that are not durable yet.

use super::file::Content;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Component, Path};

/// Number of a file or directory, never reused.
pub(super) type NodeId = u64;

const ROOT: NodeId = 0;

/// A file or directory, independent of its names.
#[derive(Debug, Clone)]
pub(super) enum Node {
    File(FileNode),
    Dir(DirNode),
}

#[derive(Debug, Clone, Default)]
pub(super) struct FileNode {
    pub(super) content: Content,
    /// Handle that holds the lock.
    pub(super) locked_by: Option<u64>,
    /// Number of open handles.
    pub(super) handles: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct DirNode {
    current: BTreeMap<OsString, NodeId>,
    durable: BTreeMap<OsString, NodeId>,
}

/// One change of one name in a directory. `to` is the new node, or none if the name was removed.
#[derive(Debug, Clone)]
struct NameChange {
    dir: NodeId,
    name: OsString,
    to: Option<NodeId>,
}

/// Name changes that happen atomically, such as both names of a rename.
#[derive(Debug, Clone)]
struct DirChange(Vec<NameChange>);

/// The whole directory tree.
#[derive(Debug, Clone)]
pub(super) struct Tree {
    nodes: BTreeMap<NodeId, Node>,
    next: NodeId,
    /// Changes that are not durable yet, oldest first.
    pending: Vec<DirChange>,
}

impl Tree {
    pub(super) fn new() -> Tree {
        let root = Node::Dir(DirNode::default());
        Tree {
            nodes: BTreeMap::from([(ROOT, root)]),
            next: ROOT + 1,
            pending: Vec::new(),
        }
    }

    /// Returns the node at a path, by the current names.
    pub(super) fn find(&self, path: &Path) -> io::Result<NodeId> {
        let mut id = ROOT;
        for name in names_of(path)? {
            let child = self.dir(id)?.current.get(name).copied();
            id = child.ok_or_else(|| not_found(path))?;
        }
        Ok(id)
    }

    /// Returns the directory that holds the last name of the path, and that name.
    fn find_parent<'a>(&self, path: &'a Path) -> io::Result<(NodeId, &'a OsStr)> {
        let mut names = names_of(path)?;
        let last = names
            .pop()
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the root has no name"))?;
        let mut parent = ROOT;
        for name in names {
            let child = self.dir(parent)?.current.get(name).copied();
            parent = child.ok_or_else(|| not_found(path))?;
        }
        // The parent must be a directory too.
        self.dir(parent)?;
        Ok((parent, last))
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        self.find(path).is_ok()
    }

    /// Returns true if the path leads to a file with an open handle.
    pub(super) fn is_open(&self, path: &Path) -> bool {
        let file = self.find(path).and_then(|id| self.file(id));
        file.is_ok_and(|file| file.handles > 0)
    }

    pub(super) fn file(&self, id: NodeId) -> io::Result<&FileNode> {
        match self.nodes.get(&id) {
            Some(Node::File(file)) => Ok(file),
            _ => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    pub(super) fn file_mut(&mut self, id: NodeId) -> io::Result<&mut FileNode> {
        match self.nodes.get_mut(&id) {
            Some(Node::File(file)) => Ok(file),
            _ => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn dir(&self, id: NodeId) -> io::Result<&DirNode> {
        match self.nodes.get(&id) {
            Some(Node::Dir(dir)) => Ok(dir),
            _ => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    pub(super) fn names(&self, path: &Path) -> io::Result<Vec<OsString>> {
        Ok(self
            .dir(self.find(path)?)?
            .current
            .keys()
            .cloned()
            .collect())
    }

    /// Creates a file. The name must not exist.
    pub(super) fn create_file(&mut self, path: &Path, content: Content) -> io::Result<NodeId> {
        let (dir, name) = self.find_parent(path)?;
        if self.dir(dir)?.current.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let id = self.add(Node::File(FileNode {
            content,
            ..FileNode::default()
        }));
        self.change(vec![change(dir, name, Some(id))]);
        Ok(id)
    }

    /// Creates the missing directories of a path. Fails if one of its names is a file.
    pub(super) fn create_dir_all(&mut self, path: &Path) -> io::Result<()> {
        let mut dir = ROOT;
        for name in names_of(path)? {
            dir = match self.dir(dir)?.current.get(name) {
                Some(existing) => *existing,
                None => {
                    let created = self.add(Node::Dir(DirNode::default()));
                    self.change(vec![change(dir, name, Some(created))]);
                    created
                }
            };
        }
        self.dir(dir).map(|_| ())
    }

    /// Renames a file or directory, replacing the target as `rename(2)` does. Both names change as one unit, so a power
    /// loss keeps either the old name or the new one.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (from_dir, from_name) = self.find_parent(from)?;
        let (to_dir, to_name) = self.find_parent(to)?;
        let id = self.dir(from_dir)?.current.get(from_name).copied();
        let id = id.ok_or_else(|| not_found(from))?;
        let target = self.dir(to_dir)?.current.get(to_name).copied();
        if target == Some(id) {
            return Ok(());
        }
        if let Some(target) = target {
            self.check_replaceable(id, target)?;
        }
        self.change(vec![
            change(from_dir, from_name, None),
            change(to_dir, to_name, Some(id)),
        ]);
        Ok(())
    }

    /// Fails unless a rename of the node `id` may replace the node `target`: both are files, or both are directories
    /// and `target` is empty.
    fn check_replaceable(&self, id: NodeId, target: NodeId) -> io::Result<()> {
        let is_source_dir = self.dir(id).is_ok();
        match self.dir(target) {
            Ok(_) if !is_source_dir => Err(io::ErrorKind::IsADirectory.into()),
            Ok(dir) if !dir.current.is_empty() => Err(io::ErrorKind::DirectoryNotEmpty.into()),
            Err(_) if is_source_dir => Err(io::ErrorKind::NotADirectory.into()),
            _ => Ok(()),
        }
    }

    pub(super) fn remove_file(&mut self, path: &Path) -> io::Result<()> {
        let (dir, name) = self.find_parent(path)?;
        let id = self.dir(dir)?.current.get(name).copied();
        self.file(id.ok_or_else(|| not_found(path))?)?;
        self.change(vec![change(dir, name, None)]);
        Ok(())
    }

    pub(super) fn remove_dir(&mut self, path: &Path) -> io::Result<()> {
        let (dir, name) = self.find_parent(path)?;
        if !self.names(path)?.is_empty() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        self.change(vec![change(dir, name, None)]);
        Ok(())
    }

    /// Makes the pending changes of a directory durable. A rename from or to another directory becomes durable in both.
    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        let id = self.find(path)?;
        // Fail unless it is a directory.
        self.dir(id)?;
        for change in std::mem::take(&mut self.pending) {
            let touches_dir = change.0.iter().any(|name| name.dir == id);
            if touches_dir {
                self.make_durable(&change);
            } else {
                self.pending.push(change);
            }
        }
        self.forget_unreachable();
        Ok(())
    }

    /// Returns the number of name changes that are not durable.
    pub(super) fn pending_changes(&self) -> usize {
        self.pending.len()
    }

    /// Returns the name that the unsynced change at `position` sets or removes; for a rename, the new name.
    pub(super) fn pending_name(&self, position: usize) -> OsString {
        let change = self.pending.get(position);
        let name = change.and_then(|change| change.0.last());
        name.map(|name| name.name.clone()).unwrap_or_default()
    }

    /// Returns all files, ordered by number.
    pub(super) fn files(&self) -> impl Iterator<Item = (NodeId, &FileNode)> {
        self.nodes.iter().filter_map(|(id, node)| match node {
            Node::File(file) => Some((*id, file)),
            Node::Dir(_) => None,
        })
    }

    pub(super) fn drop_page_cache(&mut self) {
        for node in self.nodes.values_mut() {
            if let Node::File(file) = node {
                file.content.drop_page_cache();
            }
        }
    }

    /// Returns the tree after all file handles were closed. Names, content and their durability stay the same.
    pub(super) fn with_closed_files(&self) -> Tree {
        let mut tree = self.clone();
        for node in tree.nodes.values_mut() {
            if let Node::File(file) = node {
                file.locked_by = None;
                file.handles = 0;
            }
        }
        tree.forget_unreachable();
        tree
    }

    /// Returns the tree after a power loss, in which everything is durable. `keep` gets the position of each pending
    /// name change, and returns true if it survives. `content` returns the surviving bytes of each file.
    pub(super) fn after_power_loss(
        &self,
        mut keep: impl FnMut(usize) -> bool,
        mut content: impl FnMut(NodeId, &Content) -> Vec<u8>,
    ) -> Tree {
        let mut tree = Tree {
            nodes: BTreeMap::new(),
            next: self.next,
            pending: Vec::new(),
        };
        for (id, node) in &self.nodes {
            let node = match node {
                Node::Dir(dir) => Node::Dir(dir.clone()),
                Node::File(file) => Node::File(FileNode {
                    content: Content::durable(content(*id, &file.content))
                        .with_unreadable_sectors_of(&file.content),
                    ..FileNode::default()
                }),
            };
            tree.nodes.insert(*id, node);
        }
        for (position, change) in self.pending.iter().enumerate() {
            if keep(position) {
                tree.make_durable(change);
            }
        }
        for node in tree.nodes.values_mut() {
            if let Node::Dir(dir) = node {
                dir.current = dir.durable.clone();
            }
        }
        tree.forget_unreachable();
        tree
    }

    /// Stores a node without a name, and returns its new id.
    fn add(&mut self, node: Node) -> NodeId {
        let id = self.next;
        self.next += 1;
        self.nodes.insert(id, node);
        id
    }

    /// Applies name changes to the current directories, and records them as one atomic change that is not durable yet.
    fn change(&mut self, names: Vec<NameChange>) {
        for name in &names {
            if let Some(Node::Dir(dir)) = self.nodes.get_mut(&name.dir) {
                set(&mut dir.current, name);
            }
        }
        self.pending.push(DirChange(names));
    }

    fn make_durable(&mut self, change: &DirChange) {
        for name in &change.0 {
            if let Some(Node::Dir(dir)) = self.nodes.get_mut(&name.dir) {
                set(&mut dir.durable, name);
            }
        }
    }

    /// Removes nodes that have no current, durable or pending name and no open handle.
    fn forget_unreachable(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        let mut to_visit = vec![ROOT];
        let pending = self.pending.iter().flat_map(|change| &change.0);
        to_visit.extend(pending.filter_map(|name| name.to));
        while let Some(id) = to_visit.pop() {
            reached.insert(id);
            if let Some(Node::Dir(dir)) = self.nodes.get(&id) {
                let names = dir.current.values().chain(dir.durable.values());
                to_visit.extend(names.filter(|id| !reached.contains(id)));
            }
        }
        self.nodes.retain(|id, node| {
            reached.contains(id) || matches!(node, Node::File(file) if file.handles > 0)
        });
    }
}

/// Adds, replaces or removes one name in a directory's map.
fn set(names: &mut BTreeMap<OsString, NodeId>, change: &NameChange) {
    match change.to {
        Some(id) => {
            names.insert(change.name.clone(), id);
        }
        None => {
            names.remove(&change.name);
        }
    }
}

fn change(dir: NodeId, name: &OsStr, to: Option<NodeId>) -> NameChange {
    NameChange {
        dir,
        name: name.to_owned(),
        to,
    }
}

fn not_found(path: &Path) -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        format!("{} does not exist", path.display()),
    )
}

/// Splits a path into names. Relative paths start at the root.
fn names_of(path: &Path) -> io::Result<Vec<&OsStr>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name),
            Component::ParentDir => {
                names.pop();
            }
            Component::RootDir | Component::CurDir => {}
            Component::Prefix(_) => return Err(io::ErrorKind::InvalidInput.into()),
        }
    }
    Ok(names)
}
