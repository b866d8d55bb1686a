//! Joins the deletions of keys into the acts that people remember, such as the deletion of a namespace.
//!
//! Deletions belong together if they are in one revision, or if they are in one *area* and follow each other closely. An area is a
//! namespace of Kubernetes, a resource outside the namespaces, or else the first segment of the keys. Revisions that delete several keys
//! join only each other, so that the routine of an application does not become part of a range deletion.
//!
//! The deletion of a namespace or a definition has an exact beginning and end: it is marked as terminating, and its key is deleted.
mod follower;

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_kubernetes::{Container, Identity, Registry};
use quorate_proto::mvccpb::KeyValue;

use crate::operator::{DeletedPrefix, DeletionExtent};
use crate::selection::Selection;
use crate::text::{escape, escape_start, is_separator};

pub use self::follower::{Follower, Moment};

/// Number of keys from which a deletion is large. A deletion of several keys is also large if they are at least half of all keys.
pub const LARGE_KEYS: usize = 100;
/// Longest pause within a deletion. A pod has 30 s to end.
pub const PAUSE_MS_MAX: u64 = 60_000;
/// Longest deletion of an area. Steady deletions are divided by it.
const LENGTH_MS_MAX: u64 = 600_000;
/// Number of revisions that stands for a pause where times are unknown.
const PAUSE_REVISIONS_MAX: i64 = 1_000;
/// Most deletions that are followed at once, and most prefixes that one lists.
const OPEN_MAX: usize = 1_024;
const PREFIXES_MAX: usize = 32;
/// Most bytes that are kept of a prefix.
const PREFIX_BYTES_MAX: usize = 256;

/// A put or a deletion of a key.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// The key with its new value. After a deletion, its version is 0, and it has only the key and the revision.
    pub kv: KeyValue,
    /// The version before it, if there is one that is not compacted.
    pub previous: Option<KeyValue>,
    /// Its approximate time in milliseconds since 1970, if that is known.
    pub unix_ms: Option<u64>,
    /// True if a client has deleted several keys in its revision. [`Change::mark_bulk`] sets it.
    pub is_bulk: bool,
}

/// Deletions that belong together.
#[derive(Clone, Debug)]
pub struct Deletion {
    /// The keys of Kubernetes, as far as it is concerned.
    pub registry: Registry,
    /// Its first revision.
    pub first_revision: i64,
    /// Its last revision.
    pub last_revision: i64,
    /// Time of its first revision in milliseconds since 1970, if that is known.
    pub unix_ms: Option<u64>,
    /// Time of its last revision.
    pub last_unix_ms: Option<u64>,
    /// The key of its first change.
    pub first_key: Vec<u8>,
    /// Number of its deleted keys.
    pub keys: u64,
    /// Those numbers by prefix. If there are many prefixes, some are missing.
    pub keys_by_prefix: BTreeMap<Vec<u8>, u64>,
    /// The namespace or the definition that was deleted, if it was one.
    pub container: Option<Container>,
    /// False while that is still terminating.
    pub is_finished: bool,
    /// Number of the deleted keys that existed before it began. A queue deletes few of these.
    old_keys: u64,
    /// Number of those that are not objects with an owner.
    unowned_keys: u64,
    /// Length of the beginning of `first_key` that all its keys have.
    common_len: usize,
    /// The namespace that has all its keys, if there is one.
    namespace: Option<Container>,
    has_one_key: bool,
    /// True while all its objects have owners, so that it may be the work of controllers.
    is_all_owned: bool,
    /// False if it had begun before the first change that was added.
    has_beginning: bool,
}

/// The deletions that may still grow.
#[derive(Debug, Default)]
pub struct Deletions {
    registry: Registry,
    open: BTreeMap<Area, Deletion>,
    /// Revision and area of the last change.
    last: Option<(i64, Area)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Area {
    Container(Container),
    Prefix(Vec<u8>),
    /// The revisions that delete several keys, of which the first has this prefix.
    Bulk(Vec<u8>),
}

impl Change {
    /// Decodes the stored records of a change, and of the version before it.
    #[must_use]
    pub fn of_records(
        revision: i64,
        record: Bytes,
        previous: Option<Bytes>,
        unix_ms: Option<u64>,
    ) -> Self {
        let decode = |record: Bytes| KeyValue::decode(record).unwrap_or_default();
        Self {
            kv: KeyValue {
                mod_revision: revision,
                ..decode(record)
            },
            previous: previous.map(decode),
            unix_ms,
            is_bulk: false,
        }
    }

    /// Marks the changes of one revision if they delete several keys. Keys that all had the same lease have ended with it instead.
    pub fn mark_bulk(changes: &mut [Self]) {
        let deletions = changes.iter().filter(|change| change.is_deletion());
        let leases = Vec::from_iter(deletions.map(Self::previous_lease));
        let is_end_of_lease = leases
            .iter()
            .all(|lease| *lease != 0 && *lease == leases[0]);
        for change in changes {
            change.is_bulk = leases.len() > 1 && !is_end_of_lease;
        }
    }

    fn previous_lease(&self) -> i64 {
        self.previous.as_ref().map_or(0, |kv| kv.lease)
    }

    /// Returns true if the version before it is an object with an owner.
    fn was_owned(&self) -> bool {
        let identity = self
            .previous
            .as_ref()
            .and_then(|kv| Identity::of(&kv.value));
        identity.is_some_and(|identity| !identity.owners.is_empty())
    }

    /// Returns true if it has deleted its key.
    #[must_use]
    pub fn is_deletion(&self) -> bool {
        self.kv.version == 0
    }

    /// Returns true if its key has a lease, had one and was not deleted in bulk, or is an event of Kubernetes. Such keys come and go all the time.
    #[must_use]
    pub fn is_routine(&self, registry: &Registry) -> bool {
        let had_lease = self.previous_lease() != 0 && !self.is_bulk;
        let object = registry.parse(&self.kv.key);
        self.kv.lease != 0 || had_lease || object.is_some_and(|object| object.is_event())
    }

    /// Returns true if it has deleted a key, or has left an object of Kubernetes terminating.
    #[must_use]
    pub fn is_part_of_deletion(&self) -> bool {
        self.is_deletion() || quorate_kubernetes::is_terminating(&self.kv.value)
    }

    /// Returns true if the version before it is known, and is the last one before a deletion began.
    #[must_use]
    pub fn begins_deletion(&self) -> bool {
        let was_intact = |kv: &KeyValue| !quorate_kubernetes::is_terminating(&kv.value);
        self.is_part_of_deletion() && self.previous.as_ref().is_some_and(was_intact)
    }
}

impl Deletions {
    /// Begins without deletions. The keys of `registry` are those of Kubernetes.
    #[must_use]
    pub fn new(registry: Registry) -> Self {
        Self {
            registry,
            ..Self::default()
        }
    }

    /// Takes in the next change, in the order of their revisions. Returns the deletion that this has ended.
    pub fn add(&mut self, change: &Change) -> Option<Deletion> {
        self.add_siblings(change, 1)
    }

    /// Works like [`Self::add`] for a change that stands for `count` changes of keys with the same parent.
    fn add_siblings(&mut self, change: &Change, count: u64) -> Option<Deletion> {
        if change.is_routine(&self.registry) {
            return None;
        }
        let object = self.registry.parse(&change.kv.key);
        let container = object.and_then(|object| object.as_container());
        if !change.is_part_of_deletion() {
            // An intact container is not terminating any more.
            return self.open.remove(&Area::Container(container?));
        }
        let area = self.area_of(change);
        let mut ended = None;
        if let Some(open) = self.open.get(&area) {
            // A person deletes an object without an owner, and controllers follow.
            let is_of_person = container.is_some() || (open.is_all_owned && !change.was_owned());
            let is_another = is_of_person && change.begins_deletion() && !change.is_bulk;
            let is_same_revision = open.last_revision == change.kv.mod_revision;
            if !is_same_revision && (is_another || open.has_ended_at(change)) {
                ended = self.open.remove(&area);
            }
        } else if self.open.len() >= OPEN_MAX {
            let oldest = self.open.iter().min_by_key(|(_, open)| open.last_revision);
            let oldest = oldest.map(|(area, _)| area.clone());
            ended = oldest.and_then(|area| self.open.remove(&area));
        }
        let namespace = object.and_then(|object| object.namespace());
        let open = self.open.entry(area.clone());
        let new = || Deletion::new(self.registry.clone(), change, namespace.clone());
        let deletion = open.or_insert_with(new);
        let is_own_container = container.clone().map(Area::Container).as_ref() == Some(&area);
        let began_in_this_revision = deletion.first_revision == change.kv.mod_revision;
        // A container that is deleted without a mark has not been deleted by Kubernetes.
        if is_own_container && !(change.is_deletion() && began_in_this_revision) {
            deletion.has_beginning &= deletion.container.is_some() || began_in_this_revision;
            deletion.container = container;
            deletion.is_finished = change.is_deletion();
        }
        deletion.add(change, count, namespace.as_ref());
        self.last = Some((change.kv.mod_revision, area));
        ended
    }

    /// Returns false if the version before a change is not worth a read: it is routine, or goes on with a deletion that is large already.
    fn needs_previous(&self, change: &Change) -> bool {
        let is_settled =
            |open: &Deletion| open.unowned_keys >= LARGE_KEYS as u64 && !open.has_ended_at(change);
        let open = self.open.get(&self.area_of(change));
        let goes_on = change.is_deletion() && open.is_some_and(is_settled);
        !goes_on && !change.is_routine(&self.registry)
    }

    /// Returns the deletions that may still grow.
    pub fn open(&self) -> impl Iterator<Item = &Deletion> {
        self.open.values()
    }

    /// Removes and returns the deletions for which `has_ended` is true.
    pub fn take_if(&mut self, has_ended: impl Fn(&Deletion) -> bool) -> Vec<Deletion> {
        let ended = self.open.extract_if(.., |_, open| has_ended(open));
        ended.map(|(_, deletion)| deletion).collect()
    }

    fn area_of(&self, change: &Change) -> Area {
        let key = &change.kv.key[..];
        if let Some((revision, area)) = &self.last
            && *revision == change.kv.mod_revision
        {
            return area.clone();
        }
        if change.is_bulk {
            return Area::Bulk(first_segment(key));
        }
        let Some(object) = self.registry.parse(key) else {
            return Area::Prefix(first_segment(key));
        };
        let is_terminating = |area: &Area| self.open.get(area).is_some_and(|d| !d.is_finished);
        let definition = object.definition().map(Area::Container);
        let container = object.as_container().or(object.namespace());
        definition
            .filter(is_terminating)
            .or(container.map(Area::Container))
            .unwrap_or_else(|| Area::Prefix(self.registry.prefix_of(object.resource).into()))
    }
}

impl Deletion {
    fn new(registry: Registry, change: &Change, namespace: Option<Container>) -> Self {
        Self {
            registry,
            first_revision: change.kv.mod_revision,
            last_revision: change.kv.mod_revision,
            unix_ms: change.unix_ms,
            first_key: change.kv.key.to_vec(),
            keys: 0,
            keys_by_prefix: BTreeMap::new(),
            container: None,
            is_finished: true,
            old_keys: 0,
            unowned_keys: 0,
            last_unix_ms: change.unix_ms,
            common_len: change.kv.key.len(),
            namespace,
            has_one_key: true,
            is_all_owned: true,
            has_beginning: change.begins_deletion(),
        }
    }

    fn add(&mut self, change: &Change, count: u64, namespace: Option<&Container>) {
        let key = &change.kv.key[..];
        self.last_revision = change.kv.mod_revision;
        self.last_unix_ms = change.unix_ms;
        self.has_one_key &= key == self.first_key;
        let common = self.first_key[..self.common_len].iter().zip(key);
        self.common_len = common.take_while(|(a, b)| a == b).count();
        self.namespace.take_if(|own| Some(&*own) != namespace);
        let was_owned = change.was_owned();
        self.is_all_owned &= was_owned;
        if !change.is_deletion() {
            return;
        }
        self.keys += count;
        let previous = change.previous.as_ref();
        if previous.is_none_or(|kv| kv.create_revision < self.first_revision) {
            self.old_keys += count;
            if !was_owned {
                self.unowned_keys += count;
            }
        }
        let prefix = parent_of(&key[..key.len().min(PREFIX_BYTES_MAX)]);
        if self.keys_by_prefix.len() < PREFIXES_MAX || self.keys_by_prefix.contains_key(prefix) {
            *self.keys_by_prefix.entry(prefix.to_vec()).or_default() += count;
        }
    }

    /// Returns true if a change of a later revision comes too late to belong to it.
    fn has_ended_at(&self, change: &Change) -> bool {
        if self.container.is_some() {
            return self.is_finished;
        }
        let (Some(last_ms), Some(now_ms)) = (self.last_unix_ms, change.unix_ms) else {
            return change.kv.mod_revision - self.last_revision > PAUSE_REVISIONS_MAX;
        };
        let length_ms = now_ms.saturating_sub(self.unix_ms.unwrap_or(now_ms));
        now_ms.saturating_sub(last_ms) > PAUSE_MS_MAX || length_ms > LENGTH_MS_MAX
    }

    /// Says what it has done, as a phrase that follows its author.
    #[must_use]
    pub fn describe(&self) -> String {
        let text = |bytes: &[u8]| escape_start(bytes, PREFIX_BYTES_MAX);
        let verb = match self.is_finished && self.keys > 0 {
            true => "deleted",
            false => "began to delete",
        };
        let keys = self.keys;
        match &self.container {
            Some(container) => {
                let name = text(container.name().as_bytes());
                format!("{verb} the {} {name}, with {keys} keys", container.kind())
            }
            None if self.has_one_key => format!("{verb} {}", text(&self.first_key)),
            None if keys == 0 => format!("{verb} several objects"),
            None => format!("{verb} {keys} keys"),
        }
    }

    /// Returns its extent without the author, with the prefixes that fit into `bytes_max`.
    #[must_use]
    pub fn extent(&self, bytes_max: usize) -> DeletionExtent {
        let mut prefixes = Vec::new();
        let mut bytes = 0;
        for (prefix, &keys) in &self.keys_by_prefix {
            let prefix = escape(prefix);
            bytes += prefix.len();
            if bytes > bytes_max {
                break;
            }
            prefixes.push(DeletedPrefix { prefix, keys });
        }
        DeletionExtent {
            first_revision: self.first_revision,
            last_revision: self.last_revision,
            author: String::new(),
            keys: self.keys,
            prefixes,
        }
    }

    /// Describes its revisions.
    #[must_use]
    pub fn revisions(&self) -> String {
        match (self.first_revision, self.last_revision) {
            (first, last) if first == last => format!("revision {first}"),
            (first, last) => format!("revisions {first} to {last}"),
        }
    }

    /// Returns true if it deserves an event in a store that has `keys_left`. The work of controllers alone never does.
    #[must_use]
    pub fn is_large(&self, keys_left: usize) -> bool {
        let least = LARGE_KEYS.min(keys_left).max(2) as u64;
        self.container.is_some() || (self.unowned_keys > 0 && self.old_keys >= least)
    }

    /// Returns true if it has deleted an older key that is not an object with an owner.
    #[must_use]
    pub fn has_unowned_keys(&self) -> bool {
        self.unowned_keys > 0
    }

    /// Returns a value that is higher if a person is more likely to look for it. Controllers delete owned objects all the time.
    #[must_use]
    pub fn weight(&self) -> (bool, u64, i64) {
        (
            self.container.is_some(),
            self.unowned_keys,
            self.first_revision,
        )
    }

    /// Returns the smallest selection that has its keys. `within` is the selection whose changes were added.
    #[must_use]
    pub fn selection(&self, within: &Selection) -> Selection {
        let container =
            |container: &Container| Selection::Container(self.registry.clone(), container.clone());
        let common = parent_of(&self.first_key[..self.common_len.min(PREFIX_BYTES_MAX)]);
        match (&self.container, &self.namespace, within) {
            (Some(deleted), ..) => container(deleted),
            _ if self.has_one_key => Selection::Key(self.first_key.clone()),
            (.., Selection::Pattern(pattern)) if !pattern.is_plain() => within.clone(),
            (.., Selection::Container(..)) => within.clone(),
            (_, Some(namespace), _) if self.keys_by_prefix.len() > 1 => container(namespace),
            (.., Selection::Prefix(prefix)) if prefix.len() > common.len() => within.clone(),
            (.., Selection::Pattern(pattern)) if pattern.head().len() > common.len() => {
                within.clone()
            }
            _ => Selection::Prefix(common.to_vec()),
        }
    }

    /// Returns the command that undoes it, without the flags that lead to the cluster.
    #[must_use]
    pub fn undo_command(&self, within: &Selection) -> String {
        let keys = self.selection(within).arguments();
        let before = self.first_revision - 1;
        let last = self.last_revision;
        let revisions = format!("--to-revision {before} --until-revision {last}");
        if self.container.is_some() {
            // Without revisions, the command searches for the beginning of the deletion.
            match self.is_finished && self.has_beginning {
                true => format!("quoratectl undo {keys} --only-deleted {revisions}"),
                false => format!("quoratectl undo {keys}"),
            }
        } else if self.first_revision == last {
            // A transaction is undone as a whole.
            format!("quoratectl rollback {keys} {revisions}")
        } else {
            format!("quoratectl undo {keys} --only-deleted {revisions}")
        }
    }
}

impl DeletionExtent {
    /// Returns a line for each prefix, with its number of keys.
    #[must_use]
    pub fn prefix_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut unlisted = self.keys;
        for DeletedPrefix { prefix, keys } in &self.prefixes {
            lines.push(format!("{keys:>8}  {prefix}*"));
            unlisted = unlisted.saturating_sub(*keys);
        }
        if unlisted > 0 {
            lines.push(format!("{unlisted:>8}  under other prefixes"));
        }
        lines
    }
}

/// Returns a key up to the end of its first segment. That is empty if it has only one.
fn first_segment(key: &[u8]) -> Vec<u8> {
    let end = key.iter().skip(1).position(|byte| is_separator(*byte));
    let len = end.map_or(0, |end| end + 2).min(PREFIX_BYTES_MAX);
    key[..len].to_vec()
}

/// Returns a key up to its last separator.
fn parent_of(key: &[u8]) -> &[u8] {
    let last = key.iter().rposition(|byte| is_separator(*byte));
    &key[..last.map_or(0, |last| last + 1)]
}

#[cfg(test)]
mod tests;
