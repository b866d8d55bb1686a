//! Flags for checks, compaction and limits, and the unsafe flags.

use super::{Flag, FlagSupport, Kind, YamlKey, flag};

#[rustfmt::skip]
pub(super) const FLAGS: &[Flag] = &[
    flag("corrupt-check-time", Kind::Duration, "0s", FlagSupport::Supported,
        "Interval between corruption checks across members (0: disabled)."),
    flag("compact-hash-check-time", Kind::Duration, "1m0s", FlagSupport::Supported,
        "Interval between checks of the members' compaction hashes."),
    flag("compaction-batch-limit", Kind::Int, "0", FlagSupport::Supported,
        "Maximum number of revisions deleted in each compaction batch (0: 1000)."),
    flag("compaction-sleep-interval", Kind::Duration, "0s", FlagSupport::Supported,
        "Pause between compaction batches (0 or 10ms: pause only while compaction slows down writes)."),
    flag("watch-progress-notify-interval", Kind::Duration, "0s", FlagSupport::Supported,
        "Interval between progress notifications for idle watchers that request them (0: 10m; minimum: 100ms)."),
    flag("warning-apply-duration", Kind::Duration, "100ms", FlagSupport::Supported,
        "Logs a warning if an apply or a read takes longer than this."),
    flag("bootstrap-defrag-threshold-megabytes", Kind::Uint, "0", FlagSupport::Supported,
        "Defragments at startup if that would free at least this many megabytes (0: disabled)."),
    flag("max-learners", Kind::Int, "1", FlagSupport::Supported,
        "Maximum number of learners in the cluster."),
    flag("downgrade-check-time", Kind::Duration, "5s", FlagSupport::Supported,
        "Interval between downgrade status checks (0: disabled)."),
];

#[rustfmt::skip]
pub(super) const UNSAFE: &[Flag] = &[
    flag("force-new-cluster", Kind::Bool, "false", FlagSupport::Supported,
        "Forces a single-member cluster by removing all other members."),
    flag("unsafe-no-fsync", Kind::Bool, "false", FlagSupport::Supported,
        "Disables fsync. A power failure can lose acknowledged writes.").with_yaml_key(YamlKey::Same),
];
