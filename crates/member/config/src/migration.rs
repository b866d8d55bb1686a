//! Options for a data directory of etcd. etcd has no such flags.

use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("drop-etcd-files", Kind::Bool, "false", FlagSupport::Supported,
        "Deletes etcd's files after converting its data directory. By default, they are kept in subdirectories."),
    flag("drop-v2-keys", Kind::Bool, "false", FlagSupport::Supported,
        "Converts an etcd data directory even if it contains v2 keys, and discards those keys."),
];

/// Options for a data directory of etcd.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MigrationOptions {
    /// True if etcd's files are removed after the directory was taken over.
    pub drops_etcd_files: bool,
    /// True if a directory with keys of the v2 API is taken over, without these keys.
    pub drops_v2_keys: bool,
}

impl MigrationOptions {
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        Self {
            drops_etcd_files: flags.bool("drop-etcd-files"),
            drops_v2_keys: flags.bool("drop-v2-keys") || is_v2_store_given_up(flags),
        }
    }
}

/// Returns true if `v2-deprecation` names a stage in which etcd starts without the keys of its v2 store.
pub(crate) fn is_v2_store_given_up(flags: &FlagSet) -> bool {
    let mut stages = flags.text("v2-deprecation").split(',');
    stages.any(|stage| {
        matches!(
            stage,
            "write-only-skip-check" | "write-only-drop-data" | "gone"
        )
    })
}
