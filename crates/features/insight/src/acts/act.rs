//! One act: its description, and the command that undoes it.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_kubernetes::Container;

use super::scope::{PREFIX_BYTES_MAX, parent_of};
use super::{Before, LARGE_KEYS, Step};
use crate::operator::{DeletedPrefix, DeletionExtent};
use crate::revisions::Revisions;
use crate::selection::Selection;
use crate::text::{escape, escape_start};
use crate::undo::undo_command;

/// Most prefixes that an act lists.
const PREFIXES_MAX: usize = 32;
/// Fewest keys of a large change. Programs often change two keys together.
const CHANGED_KEYS_MIN: usize = 3;

/// The effect of an act on its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// They are deleted.
    Deletion,
    /// They get other values.
    Change,
}

/// Changes that belong together.
#[derive(Clone, Debug)]
pub struct Act {
    /// Its kind.
    pub kind: Kind,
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
    /// Number of its keys.
    pub keys: u64,
    /// Those numbers by prefix. If there are many prefixes, some are missing.
    pub keys_by_prefix: BTreeMap<Vec<u8>, u64>,
    /// The namespace or the definition that was deleted, if it was one.
    pub container: Option<Container>,
    /// Revision that has deleted the key of that.
    pub(super) end_revision: Option<i64>,
    /// A selection that has its keys.
    pub selection: Selection,
    /// The revisions during it in which other acts may have changed selected keys, if these are known.
    pub others: Option<Revisions>,
    /// Number of its keys that existed before it began. A queue deletes few of these.
    old_keys: u64,
    /// Number of those that are not objects with an owner.
    pub(super) unowned_keys: u64,
    /// True if an undo writes any of its keys.
    has_data: bool,
    /// False if the deletion of such a key had begun before its first step.
    has_beginning: bool,
}

/// The acts that a person is most likely to look for.
#[derive(Debug)]
pub struct Largest {
    limit: usize,
    acts: Vec<Act>,
    /// Number of the others.
    pub omitted: u64,
}

impl Act {
    pub(super) fn new(kind: Kind, step: &Step, container: Option<Container>) -> Self {
        Self {
            kind,
            first_revision: step.revision,
            last_revision: step.revision,
            unix_ms: step.unix_ms,
            last_unix_ms: step.unix_ms,
            first_key: step.key.to_vec(),
            keys: 0,
            keys_by_prefix: BTreeMap::new(),
            has_beginning: container.is_none() || step.before == Before::Intact,
            container,
            end_revision: None,
            selection: Selection::Prefix(Vec::new()),
            others: Some(Revisions::default()),
            old_keys: 0,
            unowned_keys: 0,
            has_data: false,
        }
    }

    /// Takes in a step. `is_known` is true if it has an earlier step of the same object.
    pub(super) fn add(&mut self, step: &Step, is_known: bool) {
        self.last_revision = step.revision;
        self.last_unix_ms = step.unix_ms;
        self.has_data |= !step.is_skipped;
        if step.before == Before::Terminating && !step.is_bulk && self.container.is_none() {
            self.has_beginning &= is_known || step.is_skipped;
        }
        let is_old = step.made_revision < self.first_revision;
        let is_counted = match self.kind {
            Kind::Deletion => step.is_deletion,
            Kind::Change => is_old && !is_known,
        };
        if !is_counted {
            return;
        }
        self.keys += step.count;
        if is_old {
            self.old_keys += step.count;
            if step.owners.is_empty() {
                self.unowned_keys += step.count;
            }
        }
        let prefix = parent_of(&step.key);
        if self.keys_by_prefix.len() < PREFIXES_MAX || self.keys_by_prefix.contains_key(prefix) {
            *self.keys_by_prefix.entry(prefix.to_vec()).or_default() += step.count;
        }
    }

    /// Returns false if it is the deletion of a namespace or a definition whose key still exists.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.container.is_none() || self.end_revision.is_some()
    }

    /// Says what it has done, as a phrase that follows its author.
    #[must_use]
    pub fn describe(&self) -> String {
        let text = |bytes: &[u8]| escape_start(bytes, PREFIX_BYTES_MAX);
        let keys = self.keys;
        let verb = match self.kind {
            Kind::Change => "changed",
            Kind::Deletion if self.is_finished() && keys > 0 => "deleted",
            Kind::Deletion => "began to delete",
        };
        match (&self.container, &self.selection) {
            (Some(container), _) => {
                let name = text(container.name().as_bytes());
                format!("{verb} the {} {name}, with {keys} keys", container.kind())
            }
            (_, Selection::Key(key)) => format!("{verb} {}", text(key)),
            _ if keys == 0 => format!("{verb} several objects"),
            _ => format!("{verb} {keys} keys"),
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
            first_key: escape_start(&self.first_key, PREFIX_BYTES_MAX),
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

    /// Returns true if it deserves an event, given the number of keys that it has spared. The work of controllers alone never does.
    #[must_use]
    pub fn is_large(&self, spared_keys: usize) -> bool {
        let least = LARGE_KEYS.min(spared_keys).max(match self.kind {
            Kind::Deletion => 2,
            Kind::Change => CHANGED_KEYS_MIN,
        });
        self.container.is_some() || (self.has_unowned_keys() && self.old_keys >= least as u64)
    }

    /// Returns true if it has an older key that is not an object with an owner.
    #[must_use]
    pub fn has_unowned_keys(&self) -> bool {
        self.unowned_keys > 0
    }

    /// Returns the command that undoes it and nothing else, without the flags that lead to the cluster, if there is such a command.
    #[must_use]
    pub fn undo_command(&self) -> Option<String> {
        let command =
            |last| undo_command(self.kind, &self.selection, self.first_revision, Some(last));
        if self.container.is_some() {
            // Without revisions, the command searches for the beginning of the deletion.
            let search = || format!("quoratectl undo {}", self.selection.arguments());
            let end = self.end_revision.filter(|_| self.has_beginning);
            return Some(end.map_or_else(search, command));
        }
        if !self.has_data || !self.has_beginning {
            return None;
        }
        let command = command(self.last_revision);
        match (self.others.as_ref()?, self.kind) {
            (others, _) if others.is_empty() => Some(command),
            (others, Kind::Deletion) => Some(format!("{command} --except-revisions {others}")),
            (_, Kind::Change) => None,
        }
    }
}

impl Largest {
    /// Keeps up to `limit` acts.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            acts: Vec::new(),
            omitted: 0,
        }
    }

    /// Takes in acts. Controllers delete owned objects all the time, so these do not count.
    pub fn extend(&mut self, acts: impl IntoIterator<Item = Act>) {
        self.acts.extend(acts);
        if self.acts.len() > self.limit {
            let weight = |act: &Act| {
                (
                    act.container.is_some(),
                    act.unowned_keys,
                    act.first_revision,
                )
            };
            self.acts.sort_by_key(|act| Reverse(weight(act)));
            self.omitted += self.acts.drain(self.limit..).count() as u64;
        }
    }

    /// Returns the acts, the oldest first.
    #[must_use]
    pub fn into_acts(mut self) -> Vec<Act> {
        self.acts.sort_by_key(|act| act.first_revision);
        self.acts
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
