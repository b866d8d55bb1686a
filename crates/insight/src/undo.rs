//! The command that undoes a change of one key.
use quorate_kubernetes::{Registry, is_terminating};

use crate::selection::Selection;
use crate::service::Version;

/// Returns the command that undoes the first of the `versions` of a key, without the flags that lead to the cluster. The newest is first.
///
/// An object of Kubernetes goes back to before its deletion began. Returns `None` unless the version to go back to is among them.
#[must_use]
pub fn undo_last_change(registry: &Registry, key: &[u8], versions: &[Version]) -> Option<String> {
    let last = versions.first()?;
    let container = registry.parse(key).and_then(|object| object.as_container());
    if let Some(container) = container.filter(|_| is_part_of_deletion(last)) {
        let keys = Selection::Container(registry.clone(), container).arguments();
        return Some(format!("quoratectl undo {keys}"));
    }
    let before = beginning_of_last_change(versions)? - 1;
    let keys = Selection::Key(key.to_vec()).arguments();
    Some(format!(
        "quoratectl undo {keys} --to-revision {before} --until-revision {}",
        last.revision
    ))
}

/// Returns the revision of the first of the `versions`, or the one that has marked it as terminating if it is part of a deletion.
///
/// Returns `None` unless the version before that revision is among them.
#[must_use]
pub fn beginning_of_last_change(versions: &[Version]) -> Option<i64> {
    let is_deleted = is_part_of_deletion(versions.first()?);
    let mut count = 1;
    while is_deleted && is_terminating(&versions.get(count)?.value.0) {
        count += 1;
    }
    versions.get(count).filter(|earlier| !earlier.is_omitted)?;
    Some(versions[count - 1].revision)
}

fn is_part_of_deletion(version: &Version) -> bool {
    version.version == 0 || is_terminating(&version.value.0)
}
