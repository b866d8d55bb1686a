//! The command that undoes a change of one key.
use quorate_kubernetes::{Registry, is_terminating};

use crate::selection::Selection;
use crate::service::Version;

/// Returns the command that undoes the first of the `versions` of a key, without the flags that lead to the cluster. The newest is first.
///
/// An object of Kubernetes goes back to before its deletion began. Returns `None` unless the version to go back to is among them.
#[must_use]
pub fn undo_last_change(registry: &Registry, key: &[u8], versions: &[Version]) -> Option<String> {
    let is_part_of_deletion =
        |version: &Version| version.version == 0 || is_terminating(&version.value.0);
    let last = versions.first()?;
    let container = registry.parse(key).and_then(|object| object.as_container());
    if let Some(container) = container.filter(|_| is_part_of_deletion(last)) {
        let keys = Selection::Container(registry.clone(), container).arguments();
        return Some(format!("quoratectl undo {keys}"));
    }
    let mut count = 1;
    while is_part_of_deletion(last) && is_terminating(&versions.get(count)?.value.0) {
        count += 1;
    }
    versions.get(count).filter(|earlier| !earlier.is_omitted)?;
    let before = versions[count - 1].revision - 1;
    let keys = Selection::Key(key.to_vec()).arguments();
    Some(format!(
        "quoratectl undo {keys} --to-revision {before} --until-revision {}",
        last.revision
    ))
}
