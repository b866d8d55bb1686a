//! Paths of nodes.
use std::borrow::Borrow;
use std::fmt;

use bytes::Bytes;

use crate::{Error, ErrorCode};

/// Maximum number of names in a path.
///
/// Differs from etcd, which has no limit: a write checks every ancestor in one transaction.
pub const DEPTH_MAX: usize = 256;

/// Maximum length of a path, in bytes.
pub const PATH_BYTES_MAX: usize = 16 * 1024;

/// Maximum product of the depth and the length of a new node's path.
///
/// The removal of a directory has its path six times for each level below it, and must fit in a request of the default size.
const DEPTH_TIMES_BYTES_MAX: usize = 128 * 1024;

/// Path of a node: empty for the root, and otherwise a slash before each name. No name is empty, `.` or `..`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyPath(Bytes);

impl KeyPath {
    /// Parses a path: drops empty names and `.`, and resolves `..`.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidField`] above [`DEPTH_MAX`] or [`PATH_BYTES_MAX`].
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        Self(join_names(text).into()).within_limits()
    }

    /// Returns the path in a key of the store, or `None` if it is not clean or exceeds a limit.
    pub(crate) fn from_clean(bytes: Bytes) -> Option<Self> {
        let names = bytes.strip_prefix(b"/")?;
        let is_clean = names
            .split(|byte| *byte == b'/')
            .all(|name| !matches!(name, b"" | b"." | b".."));
        if !is_clean {
            return None;
        }
        Self(bytes).within_limits().ok()
    }

    /// Returns the path, or an error if it exceeds [`PATH_BYTES_MAX`] or [`DEPTH_MAX`].
    fn within_limits(self) -> Result<Self, Error> {
        let cause = if self.0.len() > PATH_BYTES_MAX {
            format!("the key is longer than {PATH_BYTES_MAX} bytes")
        } else if self.depth() > DEPTH_MAX {
            format!("the key has more than {DEPTH_MAX} levels")
        } else {
            return Ok(self);
        };
        Err(Error::key(ErrorCode::InvalidField, cause))
    }

    /// Rejects a path that is so deep and long that the recursive removal of an ancestor might not fit into one
    /// request.
    pub(crate) fn check_removable(&self) -> Result<(), Error> {
        if self.depth() * self.0.len() > DEPTH_TIMES_BYTES_MAX {
            let cause = format!("the key's depth times its length exceeds {DEPTH_TIMES_BYTES_MAX}");
            return Err(Error::key(ErrorCode::InvalidField, cause));
        }
        Ok(())
    }

    /// Returns a copy with its own buffer, so that it does not keep the record that it was sliced from in memory.
    pub(crate) fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Returns the bytes of the path.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns true for the root.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of names.
    pub fn depth(&self) -> usize {
        self.0.iter().filter(|byte| **byte == b'/').count()
    }

    /// Returns the parent; the root is its own parent.
    #[must_use]
    pub fn parent(&self) -> Self {
        let end = self.0.iter().rposition(|byte| *byte == b'/');
        Self(self.0.slice(..end.unwrap_or(0)))
    }

    /// Returns the ancestors without the root, from the top.
    pub fn ancestors(&self) -> impl Iterator<Item = Self> {
        let ends = (1..self.0.len()).filter(|at| self.0[*at] == b'/');
        ends.map(|end| Self(self.0.slice(..end)))
    }

    /// Returns start and end of the byte range with the paths of all descendants.
    pub(crate) fn descendant_range(&self) -> (Vec<u8>, Vec<u8>) {
        // `0` is the byte after `/`.
        (
            [self.as_bytes(), b"/"].concat(),
            [self.as_bytes(), b"0"].concat(),
        )
    }

    /// Returns the rest of the path after an ancestor, or `None` if `ancestor` is not one.
    pub fn below(&self, ancestor: &Self) -> Option<&[u8]> {
        let rest = self.0.strip_prefix(ancestor.as_bytes())?;
        rest.starts_with(b"/").then_some(rest)
    }

    /// Returns true if this path is below `ancestor`, and one of its names below it begins with `_`, which hides a node.
    pub fn is_hidden_from(&self, ancestor: &Self) -> bool {
        self.below(ancestor)
            .is_some_and(|rest| rest.windows(2).any(|pair| pair == b"/_"))
    }

    /// Returns the path of the child that is named by `number`, padded to 20 digits. Fails if the path exceeds a limit.
    pub(crate) fn numbered_child(&self, number: u64) -> Result<Self, Error> {
        let name = format!("/{number:020}");
        Self([self.as_bytes(), name.as_bytes()].concat().into()).within_limits()
    }
}

impl AsRef<[u8]> for KeyPath {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Borrow<[u8]> for KeyPath {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        String::from_utf8_lossy(&self.0).fmt(f)
    }
}

/// Removes empty names and `.` from the path of a URL, and resolves `..`. A slash at the end stays.
///
/// Source: Go 1.12 net/http/server.go `cleanPath`.
pub fn clean_path(path: &[u8]) -> Vec<u8> {
    let mut clean = join_names(path);
    if clean.is_empty() || path.ends_with(b"/") {
        clean.push(b'/');
    }
    clean
}

/// Returns the path with a slash before each name: without empty names and `.`, and with `..` resolved.
fn join_names(text: &[u8]) -> Vec<u8> {
    let mut path = Vec::with_capacity(text.len());
    for name in text.split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." => {
                let last_slash = path.iter().rposition(|byte| *byte == b'/');
                path.truncate(last_slash.unwrap_or(0));
            }
            _ => {
                path.push(b'/');
                path.extend_from_slice(name);
            }
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_and_stay_below_the_root() {
        for (text, path) in [
            ("", ""),
            ("/", ""),
            ("/a//b/", "/a/b"),
            ("/../../2/./x", "/2/x"),
        ] {
            let parsed = KeyPath::parse(text.as_bytes()).unwrap();
            assert_eq!(parsed.as_bytes(), path.as_bytes());
        }
        assert_eq!(clean_path(b"/v2/keys/a/../b/"), b"/v2/keys/b/");
    }

    #[test]
    fn depth_and_length_are_limited() {
        let is_valid = |text: String| KeyPath::parse(text.as_bytes()).is_ok();
        assert!(is_valid("/a".repeat(DEPTH_MAX)));
        assert!(!is_valid("/a".repeat(DEPTH_MAX + 1)));
        assert!(is_valid("a".repeat(PATH_BYTES_MAX - 1)));
        assert!(!is_valid("a".repeat(PATH_BYTES_MAX)));
    }
}
