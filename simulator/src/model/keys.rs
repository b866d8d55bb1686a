//! Keys with all their versions.
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;

use super::KeyRange;

/// Change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// Changed key.
    pub key: Bytes,
    /// Main revision of the change.
    pub revision: i64,
    /// Position among the changes of that revision, from 0.
    pub sub: i64,
    /// New key-value pair, or `None` for a deletion.
    pub pair: Option<KeyValue>,
}

/// Keys with all versions that they ever had, including compacted ones.
#[derive(Clone, Debug)]
pub struct Keys {
    versions: BTreeMap<Bytes, Vec<Change>>,
    /// Changes by main revision, in order.
    changes: BTreeMap<i64, Vec<Change>>,
    revision: i64,
}

impl Default for Keys {
    fn default() -> Self {
        Self {
            versions: BTreeMap::new(),
            changes: BTreeMap::new(),
            revision: 1,
        }
    }
}

impl Keys {
    /// Returns the revision of the last write, or 1 before the first write.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns a key as it was at a revision.
    pub fn at(&self, key: &[u8], revision: i64) -> Option<&KeyValue> {
        let versions = self.versions.get(key)?;
        let newer = versions.partition_point(|v| v.revision <= revision);
        versions[..newer].last()?.pair.as_ref()
    }

    /// Returns all pairs of a key range as they were at a revision, ordered by key.
    pub fn all_at(&self, span: &KeyRange, revision: i64) -> Vec<KeyValue> {
        self.versions
            .range(span.first().clone()..)
            .take_while(|(key, _)| span.end_exclusive().is_none_or(|beyond| **key < beyond))
            .filter(|(key, _)| span.contains(key))
            .filter_map(|(key, _)| self.at(key, revision).cloned())
            .collect()
    }

    /// Returns the changes of a revision, in order.
    pub fn changes_of(&self, revision: i64) -> &[Change] {
        self.changes.get(&revision).map_or(&[], Vec::as_slice)
    }

    /// Returns the first revision, from `from` on, with a change that matches `wanted`.
    pub fn next_change(&self, from: i64, wanted: impl Fn(&Change) -> bool) -> Option<i64> {
        let mut changes = self.changes.range(from..);
        let found = changes.find(|(_, changes)| changes.iter().any(&wanted));
        found.map(|(revision, _)| *revision)
    }

    /// Returns the keys that are attached to a lease at a revision, sorted.
    pub fn of_lease(&self, lease: i64, revision: i64) -> Vec<Bytes> {
        self.versions
            .keys()
            .filter(|key| self.at(key, revision).is_some_and(|kv| kv.lease == lease))
            .cloned()
            .collect()
    }

    /// Returns all versions of all keys, ordered by key and revision.
    pub fn versions(&self) -> impl Iterator<Item = &Change> {
        self.versions.values().flatten()
    }

    /// Begins a write.
    pub(super) fn write(&mut self) -> KeyWrite<'_> {
        KeyWrite {
            changes: Vec::new(),
            keys: self,
        }
    }
}

/// Changes of a request that is being applied. They share a main revision.
pub(super) struct KeyWrite<'a> {
    keys: &'a mut Keys,
    changes: Vec<Change>,
}

impl KeyWrite<'_> {
    /// Returns the revision that reads within this write use.
    pub(super) fn read_revision(&self) -> i64 {
        self.keys.revision + i64::from(!self.changes.is_empty())
    }

    pub(super) fn keys(&self) -> &Keys {
        self.keys
    }

    /// Returns the current value of a key.
    pub(super) fn get(&self, key: &[u8]) -> Option<KeyValue> {
        self.keys.at(key, self.read_revision()).cloned()
    }

    /// Writes a key and returns the revision.
    pub(super) fn put(&mut self, key: &Bytes, value: Bytes, lease: i64) -> i64 {
        let revision = self.keys.revision + 1;
        let before = self.get(key);
        let pair = KeyValue {
            key: key.clone(),
            create_revision: before.as_ref().map_or(revision, |kv| kv.create_revision),
            mod_revision: revision,
            version: before.map_or(1, |kv| kv.version + 1),
            value,
            lease,
        };
        self.change(key, Some(pair));
        revision
    }

    /// Deletes a key range and returns the deleted pairs.
    pub(super) fn delete(&mut self, span: &KeyRange) -> Vec<KeyValue> {
        let there = self.keys.all_at(span, self.read_revision());
        for pair in &there {
            self.change(&pair.key, None);
        }
        there
    }

    /// Records a new version of `key` in this write: `pair`, or a deletion for `None`.
    fn change(&mut self, key: &Bytes, pair: Option<KeyValue>) {
        let change = Change {
            key: key.clone(),
            revision: self.keys.revision + 1,
            sub: i64::try_from(self.changes.len()).expect("few changes"),
            pair,
        };
        self.keys
            .versions
            .entry(key.clone())
            .or_default()
            .push(change.clone());
        self.changes.push(change);
    }

    /// Finishes the write and returns the new revision of the store.
    pub(super) fn finish(self) -> i64 {
        if !self.changes.is_empty() {
            self.keys.revision += 1;
            self.keys.changes.insert(self.keys.revision, self.changes);
        }
        self.keys.revision
    }

    /// Reverts all changes.
    pub(super) fn undo(self) {
        for change in self.changes.iter().rev() {
            let versions = self.keys.versions.get_mut(&change.key);
            versions.expect("it was put in").pop();
        }
        self.keys
            .versions
            .retain(|_, versions| !versions.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(keys: &mut Keys, key: &'static str, value: &'static str) -> i64 {
        let mut write = keys.write();
        write.put(&key.into(), value.into(), 0);
        write.finish()
    }

    fn delete(keys: &mut Keys, key: &'static str) -> i64 {
        let mut write = keys.write();
        write.delete(&KeyRange::single(&key.into()));
        write.finish()
    }

    #[test]
    fn first_write_has_revision_2_and_old_versions_stay_readable() {
        let mut keys = Keys::default();
        assert_eq!(keys.revision(), 1);
        assert_eq!(put(&mut keys, "a", "1"), 2);
        assert_eq!(put(&mut keys, "a", "2"), 3);
        assert_eq!(delete(&mut keys, "a"), 4);
        assert_eq!(put(&mut keys, "a", "3"), 5);
        let at = |revision| {
            keys.at(b"a", revision)
                .map(|kv| (kv.create_revision, kv.version))
        };
        assert_eq!(at(1), None);
        assert_eq!(at(2), Some((2, 1)));
        assert_eq!(at(3), Some((2, 2)));
        assert_eq!(at(4), None);
        assert_eq!(at(5), Some((5, 1)));
    }

    #[test]
    fn empty_and_undone_writes_use_no_revision() {
        let mut keys = Keys::default();
        assert_eq!(delete(&mut keys, "a"), 1);
        put(&mut keys, "a", "1");
        let mut write = keys.write();
        write.put(&"a".into(), "2".into(), 0);
        write.put(&"b".into(), "2".into(), 0);
        write.undo();
        assert_eq!(keys.revision(), 2);
        assert!(keys.at(b"b", 9).is_none());
        assert_eq!(keys.at(b"a", 9).unwrap().value, "1");
        assert!(keys.changes_of(3).is_empty());
    }

    #[test]
    fn changes_of_one_write_share_a_revision_in_key_order() {
        let mut keys = Keys::default();
        put(&mut keys, "b", "1");
        put(&mut keys, "a", "1");
        let mut write = keys.write();
        assert_eq!(
            write
                .delete(&KeyRange::new(&"a".into(), &"\0".into()))
                .len(),
            2
        );
        assert_eq!(write.finish(), 4);
        let gone: Vec<_> = keys.changes_of(4).iter().map(|c| &c.key[..]).collect();
        assert_eq!(gone, [b"a", b"b"]);
        assert_eq!(keys.next_change(3, |c| c.key == "b"), Some(4));
    }
}
