//! Keys and values in the v3 store.
use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;

use crate::form::decimal;
use crate::{Error, ErrorCode, KeyPath, Node};

/// Default prefix of the keys.
pub const PREFIX_DEFAULT: &str = "/v2store";

/// Value of the action key for a change that no watch sees.
pub(crate) const REFRESH: &str = "refresh";

/// Begin of the import key's value while an import runs.
pub(crate) const IMPORT_RUNNING: &str = "running";

/// Names of the keys in the v3 store.
///
/// **Shape**, with the prefix `P`; `DDD` is the number of names in the path plus one:
///
/// | key | value |
/// |---|---|
/// | `P/DDD/k//1/a/b` | value of the file `/a/b` |
/// | `P/DDD/k//1/a/b/` | empty, for the directory `/a/b`. It hides a file of the same path |
/// | `P/created/DDD/a/b` | empty: its mod revision is the creation of the node. After an import: created and modified index |
/// | `P/ttl/DDD/a/b` | expiration in nanoseconds since 1970, and the granted TTL in seconds |
/// | `P/act` | action of the last change. Its version counts the changes |
/// | `P/time` | time of the last change of a node with a TTL, in nanoseconds since 1970 |
/// | `P/last/HHH` | last name that a `POST` has given in the directories whose path has the hash `HHH`, below 256 |
/// | `P/import` | index of the imported tree, or `running` and a token |
/// | `P/003/k//2/users/NAME`, `P/003/k//2/roles/NAME`, `P/002/k//2/enabled` | JSON |
/// | `P-passwords/NAME` | bcrypt hash of a user's password |
///
/// Numbers are decimal, with a blank between them. A `created` key counts only if it is not older than the creation of the
/// node's key, and a `ttl` key only if it is not older than its last change. So v3 clients need not know of them.
///
/// Source: etcd v3.4.16 etcdserver/api/v2v3/store.go `mkPath`, `mkActionKey`, for the keys with `/k/` and `act`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    prefix: Bytes,
    pub(crate) action: Bytes,
    pub(crate) time: Bytes,
    pub(crate) import: Bytes,
    pub(crate) auth_enabled: Bytes,
}

/// Keys that belong to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Node,
    Created,
    Ttl,
}

impl Default for Layout {
    fn default() -> Self {
        Self::new(PREFIX_DEFAULT)
    }
}

impl Layout {
    /// Creates the layout below a prefix.
    pub fn new(prefix: &str) -> Self {
        let key = |name| Bytes::from(format!("{prefix}{name}"));
        Self {
            prefix: key(""),
            action: key("/act"),
            time: key("/time"),
            import: key("/import"),
            auth_enabled: key("/002/k//2/enabled"),
        }
    }

    /// Returns the prefix.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Returns start and end of the ranges with all keys: that of the tree, and that of the passwords.
    pub fn ranges(&self) -> [(Bytes, Bytes); 2] {
        [self.all_of(""), self.all_of("-passwords")]
    }

    /// Returns the key that consists of the prefix and `name`.
    pub(crate) fn named(&self, name: &str) -> Bytes {
        [&self.prefix[..], name.as_bytes()].concat().into()
    }

    /// Returns start and end of the range of all keys that begin with the prefix, `name` and a slash.
    pub(crate) fn all_of(&self, name: &str) -> (Bytes, Bytes) {
        (
            self.named(&format!("{name}/")),
            self.named(&format!("{name}0")),
        )
    }

    /// Returns the key of a user's record.
    pub(crate) fn user(&self, name: &str) -> Bytes {
        self.named(&format!("/003/k//2/users/{name}"))
    }

    /// Returns the key of a role's record.
    pub(crate) fn role(&self, name: &str) -> Bytes {
        self.named(&format!("/003/k//2/roles/{name}"))
    }

    /// Returns start and end of the range of all users' records.
    pub(crate) fn all_users(&self) -> (Bytes, Bytes) {
        self.all_of("/003/k//2/users")
    }

    /// Returns start and end of the range of all roles' records.
    pub(crate) fn all_roles(&self) -> (Bytes, Bytes) {
        self.all_of("/003/k//2/roles")
    }

    /// Returns the key of a user's password hash.
    pub(crate) fn password(&self, name: &str) -> Bytes {
        self.named(&format!("-passwords/{name}"))
    }

    /// Returns the key that stores the last name given to an in-order child of `dir`. Directories share 256 such keys,
    /// so none is removed with its directory.
    pub(crate) fn last_name(&self, dir: &KeyPath) -> Bytes {
        let bytes = dir.as_bytes().iter();
        let hash = bytes.fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(*byte));
        self.named(&format!("/last/{hash:03}"))
    }

    /// Returns the key of a file or a directory.
    pub(crate) fn node(&self, path: &KeyPath, is_dir: bool) -> Bytes {
        let end: &[u8] = if is_dir { b"/" } else { b"" };
        self.key(Part::Node, path.depth(), path, end)
    }

    /// Returns the `created` or `ttl` key of a node; for `Part::Node`, its key as a file.
    pub(crate) fn part(&self, part: Part, path: &KeyPath) -> Bytes {
        self.key(part, path.depth(), path, b"")
    }

    /// Returns the key range of one `part` of all nodes below `dir` whose paths have `depth` names.
    pub(crate) fn level(&self, part: Part, depth: usize, dir: &KeyPath) -> (Bytes, Bytes) {
        (
            self.key(part, depth, dir, b"/"),
            self.key(part, depth, dir, b"0"),
        )
    }

    /// Builds a key from the prefix, the texts of `part`, `depth + 1` in three digits, the path and the suffix `end`.
    pub(crate) fn key(&self, part: Part, depth: usize, path: &KeyPath, end: &[u8]) -> Bytes {
        let (before, after) = part.texts();
        let level = depth + 1;
        let digits = [level / 100, level / 10, level].map(|number| b"0123456789"[number % 10]);
        [&self.prefix, before, &digits, after, path.as_bytes(), end]
            .concat()
            .into()
    }

    /// Returns the node path in a key of the kind `part`, and true if it is the key of a directory. Returns `None` for
    /// other keys.
    pub(crate) fn parse(&self, part: Part, key: &Bytes) -> Option<(KeyPath, bool)> {
        let (before, after) = part.texts();
        let after_prefix = key.strip_prefix(&self.prefix[..])?.strip_prefix(before)?;
        let (digits, after_digits) = after_prefix.split_at_checked(3)?;
        let mut path_bytes = after_digits.strip_prefix(after)?;
        let is_dir = part == Part::Node && path_bytes.ends_with(b"/");
        if is_dir {
            path_bytes = path_bytes.strip_suffix(b"/")?;
        }
        let path = KeyPath::from_clean(key.slice_ref(path_bytes))?;
        let expected_level = path.depth() as u64 + 1;
        if decimal(digits)? != expected_level {
            return None;
        }
        Some((path, is_dir))
    }
}

impl Part {
    /// Returns the texts before and after the depth.
    fn texts(self) -> (&'static [u8], &'static [u8]) {
        match self {
            Self::Node => (b"/", b"/k//1"),
            Self::Created => (b"/created/", b""),
            Self::Ttl => (b"/ttl/", b""),
        }
    }
}

/// Conversion between revisions and indexes. An index is the revision minus one, or more after an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Indexes {
    /// Revision at which the import ended; 0 without one.
    pub(crate) import_revision: i64,
    /// Index of the imported tree.
    pub(crate) import_index: u64,
}

impl Indexes {
    /// Creates the conversion from the record of the import key, if there is one. Fails while an import runs.
    pub(crate) fn new(import: Option<&KeyValue>) -> Result<Self, Error> {
        let Some(import) = import else {
            return Ok(Self::default());
        };
        let cause = "an import of v2 data has not finished";
        Ok(Self {
            import_revision: import.mod_revision,
            import_index: decimal(&import.value)
                .ok_or_else(|| Error::key(ErrorCode::RaftInternal, cause))?,
        })
    }

    /// Returns the amount by which an import has moved indexes ahead of `revision - 1`.
    fn offset(self) -> u64 {
        self.import_index
            .saturating_sub(self.import_revision.unsigned_abs().saturating_sub(1))
    }

    /// Converts a revision of the store into a v2 index.
    pub(crate) fn index(self, revision: i64) -> u64 {
        let index = revision.unsigned_abs().saturating_sub(1);
        index.saturating_add(self.offset())
    }

    /// Converts a v2 index into a revision of the store.
    pub(crate) fn revision(self, index: u64) -> i64 {
        let revision = index.saturating_sub(self.offset()).saturating_add(1);
        i64::try_from(revision).unwrap_or(i64::MAX)
    }

    /// Builds a node without children from the records of its own, its `created` and its `ttl` key.
    ///
    /// A v3 client may change the node's own key without the other two. So a `created` record from before that key's
    /// creation, and a `ttl` record from before its last change, are outdated and ignored.
    pub(crate) fn node(
        self,
        path: KeyPath,
        is_dir: bool,
        node: &KeyValue,
        created: Option<&KeyValue>,
        ttl: Option<&KeyValue>,
    ) -> Node {
        let created = created.filter(|created| created.mod_revision >= node.create_revision);
        let created_revision = created.map_or(node.create_revision, |created| created.mod_revision);
        // Only the `created` key of an imported node has a value: the node's original indexes.
        let imported = created.and_then(|created| parse_pair(&created.value));
        let created_index = match imported {
            Some((created_index, _)) => created_index,
            None => self.index(created_revision),
        };
        // An imported node keeps its original modified index until it changes. An update does not change that of a
        // directory.
        let is_as_created = is_dir || node.mod_revision == created_revision;
        let modified_index = match imported {
            Some((_, modified_index)) if is_as_created => modified_index,
            None if is_dir => created_index,
            _ => self.index(node.mod_revision),
        };
        let ttl = ttl.filter(|ttl| ttl.mod_revision >= node.mod_revision);
        let expiration = ttl.and_then(|ttl| parse_ttl(&ttl.value));
        Node {
            path,
            value: (!is_dir).then(|| node.value.clone()),
            is_dir,
            expiration_ns: expiration.map(|(expiration_ns, _ttl_s)| expiration_ns),
            children: Vec::new(),
            modified_index,
            created_index,
        }
    }
}

/// Encodes the value of a `ttl` key: the expiration in nanoseconds since 1970, and the granted TTL in seconds.
pub(crate) fn format_ttl(expiration_ns: i64, ttl_s: u64) -> Bytes {
    format!("{} {ttl_s}", expiration_ns.max(0)).into()
}

/// Parses the value of a `ttl` key into the expiration in nanoseconds since 1970 and the granted TTL in seconds.
pub(crate) fn parse_ttl(value: &[u8]) -> Option<(i64, u64)> {
    let (expiration_ns, ttl_s) = parse_pair(value)?;
    Some((i64::try_from(expiration_ns).ok()?, ttl_s))
}

/// Parses two decimal numbers with a blank between them.
fn parse_pair(value: &[u8]) -> Option<(u64, u64)> {
    let mut numbers = value.splitn(2, |byte| *byte == b' ').map(decimal);
    numbers.next()?.zip(numbers.next()?)
}

/// Decodes a record of the store.
pub(crate) fn decode(record: &Bytes) -> Result<KeyValue, Error> {
    quorate_proto::decode(record)
        .map_err(|error| Error::key(ErrorCode::RaftInternal, error.to_string()))
}
