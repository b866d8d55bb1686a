//! The commands that undo an act, and a change of one key. They lack the flags that lead to the cluster.
use prost::Message as _;
use quorate_core::quorate_mvcc::Reader;
use quorate_kubernetes::{Identity, Origin, Registry, is_same_content, is_terminating};
use quorate_proto::mvccpb::KeyValue;

use crate::acts::Kind;
use crate::operator::DeletedKey;
use crate::selection::Selection;
use crate::service::Version;

/// Number of the versions of a key in which the beginning of its deletion is sought.
const MARKED_VERSIONS_MAX: usize = 32;

/// Returns the command that undoes the changes of one kind from the revision `first` on, up to `last` if that is given.
#[must_use]
pub fn undo_command(kind: Kind, keys: &Selection, first: i64, last: Option<i64>) -> String {
    let only = match kind {
        Kind::Deletion => "--only-deleted",
        Kind::Change => "--only-changed",
    };
    let until = last.map(|last| format!(" --until-revision {last}"));
    format!(
        "quoratectl undo {} {only} --to-revision {}{}",
        keys.arguments(),
        first - 1,
        until.unwrap_or_default()
    )
}

/// Returns the command that undoes the first of the `versions` of a key. The newest is first.
///
/// An object of Kubernetes goes back to before its deletion began, or past the updates of its status. Returns `None` unless
/// the version to go back to is among them, and an undo would write it.
#[must_use]
pub fn undo_last_change(registry: &Registry, key: &[u8], versions: &[Version]) -> Option<String> {
    let last = versions.first()?;
    let is_deleted = last.version == 0 || is_terminating(&last.value.0);
    let container = registry.parse(key).and_then(|object| object.as_container());
    if let Some(container) = container.filter(|_| is_deleted) {
        let keys = Selection::Container(registry.clone(), container).arguments();
        return Some(format!("quoratectl undo {keys}"));
    }
    let mut count = 1;
    while is_deleted && is_terminating(&versions.get(count)?.value.0) {
        count += 1;
    }
    while !is_deleted && is_same_content(&versions.get(count)?.value.0, &last.value.0) {
        count += 1;
    }
    let old = versions.get(count).filter(|old| !old.is_omitted)?;
    if old.lease != last.lease || registry.origin(key, &old.value.0) == Origin::Derived {
        return None;
    }
    let keys = Selection::Key(key.to_vec());
    let first = versions[count - 1].revision;
    // Only the undo of a deletion brings back the dependents.
    if is_deleted && Identity::of(&old.value.0).is_some() {
        return Some(undo_command(
            Kind::Deletion,
            &keys,
            first,
            Some(last.revision),
        ));
    }
    Some(format!(
        "quoratectl undo {} --to-revision {} --until-revision {}",
        keys.arguments(),
        first - 1,
        last.revision
    ))
}

/// Describes a key that was deleted in `revision`, by its versions before that. The result has no time.
#[must_use]
pub fn describe_deleted(reader: &Reader, key: &[u8], revision: i64) -> DeletedKey {
    let before = |revision| KeyValue::decode(reader.value_before(key, revision).ok()??).ok();
    let last = before(revision);
    let lease = last.as_ref().map_or(0, |kv| kv.lease);
    let origin_of = |kv: &KeyValue| Registry::default().origin(key, &kv.value);
    let is_derived = last.as_ref().map(origin_of) == Some(Origin::Derived);
    let versions = std::iter::successors(last, |kv| before(kv.mod_revision));
    let marked = versions
        .take(MARKED_VERSIONS_MAX)
        .take_while(|kv| is_terminating(&kv.value));
    DeletedKey {
        key: key.to_vec(),
        revision,
        unix_ms: 0,
        lease,
        marked_revision: marked.last().map_or(0, |kv| kv.mod_revision),
        is_derived,
    }
}
