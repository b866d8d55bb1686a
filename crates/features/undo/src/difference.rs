//! The difference that a mistake has made to one key.
use bytes::Bytes;
use quorate_kubernetes::{
    Encoding, Identity, is_edit, is_same_content, is_terminating, is_workload,
};
use quorate_proto::mvccpb::KeyValue;

/// A key that the mistake has changed, and that is not back yet. `None` stands for a key that does not exist.
#[derive(Clone, Debug)]
pub struct Difference {
    pub(crate) key: Bytes,
    /// The version to go back to.
    pub(crate) old: Option<KeyValue>,
    pub(crate) now: Option<KeyValue>,
    pub(crate) later: Later,
    /// True if the key was changed between `old` and its deletion.
    pub(crate) is_rewound: bool,
    /// True if the key was created after the target.
    pub(crate) is_young: bool,
    /// True if the mistake has begun the deletion of an object, and that is still running.
    pub(crate) is_ending: bool,
    /// True for a pod of a namespace whose deletion an earlier undo has stopped.
    pub(crate) is_missed: bool,
}

/// The history of a key since the mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Later {
    Untouched,
    Changed,
    /// It has come back several times, and was deleted each time.
    DeletedAgain,
}

impl Difference {
    /// Compares a key before the mistake, right after it, and now.
    #[must_use]
    pub fn of_changes(
        key: Bytes,
        old: Option<KeyValue>,
        mistaken: Option<&KeyValue>,
        now: Option<KeyValue>,
    ) -> Option<Self> {
        if contents(mistaken) == contents(old.as_ref()) {
            return None;
        }
        if contents(mistaken) == contents(now.as_ref()) {
            return Self::new(key, old, now, Later::Untouched);
        }
        if is_gone(mistaken) && is_back(old.as_ref(), now.as_ref()) {
            return None;
        }
        // Any other status may hold data.
        let differs_only_in_status =
            |earlier| is_workload(&key) && has_same_content(earlier, now.as_ref());
        if differs_only_in_status(old.as_ref()) {
            return None;
        }
        let later = match differs_only_in_status(mistaken) {
            true => Later::Untouched,
            false => Later::Changed,
        };
        let mut difference = Self::new(key, old, now, later)?;
        difference.is_ending &= is_gone(mistaken);
        Some(difference)
    }

    /// Works like [`Self::of_changes`], if only the keys that a user has overwritten go back.
    #[must_use]
    pub fn of_edit(
        key: Bytes,
        old: Option<KeyValue>,
        mistaken: Option<&KeyValue>,
        now: Option<KeyValue>,
    ) -> Option<Self> {
        let (before, after) = old.as_ref().zip(mistaken)?;
        let is_overwritten = before.create_revision == after.create_revision
            && is_edit(&key, &before.value, &after.value);
        if !is_overwritten {
            return None;
        }
        Self::of_changes(key, old, mistaken, now)
    }

    /// Returns the version to go back to.
    #[must_use]
    pub fn into_old(self) -> Option<KeyValue> {
        self.old
    }

    /// Compares a key with its version in a snapshot, if only missing keys come back.
    #[must_use]
    pub fn of_missing(key: Bytes, old: Option<KeyValue>, now: Option<KeyValue>) -> Option<Self> {
        if old.is_none() || !is_gone(now.as_ref()) {
            return None;
        }
        Self::new(key, old, now, Later::Untouched)
    }

    pub(crate) fn new(
        key: Bytes,
        old: Option<KeyValue>,
        now: Option<KeyValue>,
        later: Later,
    ) -> Option<Self> {
        if contents(old.as_ref()) == contents(now.as_ref()) {
            return None;
        }
        let is_ending = now.is_some() && is_gone(now.as_ref()) && !is_gone(old.as_ref());
        Some(Self {
            key,
            old,
            now,
            later,
            is_rewound: false,
            is_young: false,
            is_ending,
            is_missed: false,
        })
    }

    /// Returns the old version, or else the one that would be deleted.
    pub(crate) fn either(&self) -> &KeyValue {
        let either = self.old.as_ref().or(self.now.as_ref());
        either.expect("the two differ, so one exists")
    }
}

/// Returns the value and the lease of a key that exists.
pub(crate) fn contents(kv: Option<&KeyValue>) -> Option<(&[u8], i64)> {
    kv.map(|kv| (&kv.value[..], kv.lease))
}

/// Returns true if a key is missing, or is an object whose deletion has begun.
pub(crate) fn is_gone(kv: Option<&KeyValue>) -> bool {
    kv.is_none_or(|kv| is_terminating(&kv.value))
}

/// Returns true if a deleted object exists again with its UID. Its controllers may have changed it since.
pub(crate) fn is_back(old: Option<&KeyValue>, now: Option<&KeyValue>) -> bool {
    let identity = |kv: Option<&KeyValue>| Identity::of(&kv?.value);
    match (identity(old), identity(now)) {
        (Some(old), Some(now)) => old.uid == now.uid && !now.is_terminating,
        _ => false,
    }
}

/// Returns true for two versions of one object of Kubernetes that differ only in its status.
fn has_same_content(earlier: Option<&KeyValue>, now: Option<&KeyValue>) -> bool {
    let both = earlier.zip(now);
    both.is_some_and(|(earlier, now)| is_same_content(&earlier.value, &now.value))
}

/// Returns true if `old` is an object of Kubernetes, and `now` may be another one with its name.
pub(crate) fn is_displaced(old: &KeyValue, now: &KeyValue) -> bool {
    match (Identity::of(&old.value), Identity::of(&now.value)) {
        (Some(old), Some(now)) => old.uid != now.uid,
        _ => {
            let is_object = |kv: &KeyValue| Encoding::of(&kv.value).is_some();
            is_object(old) && is_object(now) && old.create_revision != now.create_revision
        }
    }
}

/// Returns true for an object whose metadata cannot be read.
pub(crate) fn is_opaque(kv: &KeyValue) -> bool {
    Encoding::of(&kv.value).is_some_and(|encoding| encoding != Encoding::Plain)
}
