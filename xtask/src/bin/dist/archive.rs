//! Writers of the formats tar and ar. Their bytes depend only on the entries and on one time.

use std::collections::BTreeMap;

use crate::Result;

/// Size of a header of tar, and the unit of its contents.
const BLOCK_BYTES: usize = 512;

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
    ///
    /// Source: POSIX.1-2017, pax, "ustar Interchange Format".
    pub(crate) fn to_tar(&self, seconds: u64) -> Result<Vec<u8>> {
        let mut tar = Vec::new();
        for (path, entry) in &self.entries {
            tar.extend(header(path, entry, seconds)?);
            if let Content::File(bytes) = &entry.content {
                tar.extend_from_slice(bytes);
                tar.resize(tar.len().next_multiple_of(BLOCK_BYTES), 0);
            }
        }
        tar.extend([0; 2 * BLOCK_BYTES]);
        Ok(tar)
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
pub(crate) fn ar(members: &[(&str, &[u8])], seconds: u64) -> Vec<u8> {
    let mut ar = b"!<arch>\n".to_vec();
    for (name, bytes) in members {
        let size = bytes.len();
        ar.extend(format!("{name:<16}{seconds:<12}0     0     100644  {size:<10}`\n").bytes());
        ar.extend_from_slice(bytes);
        ar.resize(ar.len().next_multiple_of(2), b'\n');
    }
    ar
}

fn header(path: &str, entry: &Entry, seconds: u64) -> Result<[u8; BLOCK_BYTES]> {
    let (kind, size, target) = match &entry.content {
        Content::File(bytes) => ("0", bytes.len(), ""),
        Content::Link(target) => ("2", 0, target.as_str()),
        Content::Folder => ("5", 0, ""),
    };
    let owner_name = if entry.owner == 0 { "root" } else { "" };
    // Offset, size and text of each field. The checksum at offset 148 counts as blanks.
    let fields: [(usize, usize, &str); 13] = [
        (0, 100, path),
        (100, 7, &format!("{:07o}", entry.mode)),
        (108, 7, &format!("{:07o}", entry.owner)),
        (116, 7, &format!("{:07o}", entry.owner)),
        (124, 11, &format!("{size:011o}")),
        (136, 11, &format!("{seconds:011o}")),
        (148, 8, "        "),
        (156, 1, kind),
        (157, 100, target),
        (257, 6, "ustar"),
        (263, 2, "00"),
        (265, 32, owner_name),
        (297, 32, owner_name),
    ];
    let mut header = [0; BLOCK_BYTES];
    for (offset, size, text) in fields {
        if text.len() > size {
            return Err(format!("{path}: {text:?} is too long for a tar header").into());
        }
        header[offset..][..text.len()].copy_from_slice(text.as_bytes());
    }
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    Ok(header)
}
