//! Archives in the formats tar and ar. Their bytes depend only on the entries and on one time.

use std::collections::BTreeMap;

use tar::EntryType;

use crate::Result;

/// Files, folders and symbolic links, by relative path. Each folder sorts before its contents.
#[derive(Default)]
pub(crate) struct Tree {
    entries: BTreeMap<String, Entry>,
}

struct Entry {
    content: Content,
    mode: u32,
    /// Id of the user and of the group.
    owner: u32,
}

enum Content {
    File(Vec<u8>),
    Folder,
    Link(String),
}

impl Entry {
    fn bytes(&self) -> &[u8] {
        match &self.content {
            Content::File(bytes) => bytes,
            Content::Folder | Content::Link(_) => &[],
        }
    }
}

impl Tree {
    pub(crate) fn add_file(&mut self, path: &str, bytes: impl Into<Vec<u8>>) {
        self.add(path, Content::File(bytes.into()), 0o644, 0);
    }

    pub(crate) fn add_program(&mut self, path: &str, bytes: impl Into<Vec<u8>>) {
        self.add(path, Content::File(bytes.into()), 0o755, 0);
    }

    pub(crate) fn add_link(&mut self, path: &str, target: &str) {
        self.add(path, Content::Link(target.to_owned()), 0o777, 0);
    }

    pub(crate) fn add_folder(&mut self, path: &str, mode: u32, owner: u32) {
        self.add(&format!("{path}/"), Content::Folder, mode, owner);
    }

    /// Returns the regular files with their contents.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let entries = self.entries.iter();
        entries.filter_map(|(path, entry)| match &entry.content {
            Content::File(bytes) => Some((path.as_str(), bytes.as_slice())),
            Content::Folder | Content::Link(_) => None,
        })
    }

    /// Returns a tar archive in which all entries have the time `seconds`.
    pub(crate) fn to_tar(&self, seconds: u64) -> Result<Vec<u8>> {
        let mut tar = tar::Builder::new(Vec::new());
        for (path, entry) in &self.entries {
            let header =
                header(path, entry, seconds).map_err(|error| format!("{path}: {error}"))?;
            tar.append(&header, entry.bytes())?;
        }
        Ok(tar.into_inner()?)
    }

    /// Adds an entry, and the missing folders above it.
    fn add(&mut self, path: &str, content: Content, mode: u32, owner: u32) {
        for (at, _) in path.match_indices('/') {
            self.entries.entry(path[..=at].to_owned()).or_insert(Entry {
                content: Content::Folder,
                mode: 0o755,
                owner: 0,
            });
        }
        let entry = Entry {
            content,
            mode,
            owner,
        };
        self.entries.insert(path.to_owned(), entry);
    }
}

/// Returns an archive in the format of `ar`, which is the outer format of a Debian package.
///
/// Source: deb(5).
pub(crate) fn ar(members: &[(&str, &[u8])], seconds: u64) -> Result<Vec<u8>> {
    let mut ar = ar::Builder::new(Vec::new());
    for (name, bytes) in members {
        let mut header = ar::Header::new(name.as_bytes().to_vec(), bytes.len() as u64);
        header.set_mtime(seconds);
        header.set_mode(0o100_644);
        ar.append(&header, *bytes)?;
    }
    Ok(ar.into_inner()?)
}

fn header(path: &str, entry: &Entry, seconds: u64) -> Result<tar::Header> {
    let mut header = tar::Header::new_ustar();
    // `set_path` would drop the leading `./`, which the paths in a Debian package have.
    let name = header.as_old_mut().name.get_mut(..path.len());
    name.ok_or("the path is too long for a tar header")?
        .copy_from_slice(path.as_bytes());
    match &entry.content {
        Content::File(_) => header.set_entry_type(EntryType::Regular),
        Content::Folder => header.set_entry_type(EntryType::Directory),
        Content::Link(target) => {
            header.set_entry_type(EntryType::Symlink);
            header.set_link_name_literal(target)?;
        }
    }
    header.set_size(entry.bytes().len() as u64);
    header.set_mode(entry.mode);
    header.set_mtime(seconds);
    header.set_uid(entry.owner.into());
    header.set_gid(entry.owner.into());
    if entry.owner == 0 {
        header.set_username("root")?;
        header.set_groupname("root")?;
    }
    header.set_cksum();
    Ok(header)
}
