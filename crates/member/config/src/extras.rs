//! Switches for what a member does by default and etcd does not. etcd has no such flags.

use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("compare-members", Kind::Bool, "true", FlagSupport::Supported,
        "Compares this member's state with its peers, and stops serving if it has diverged from the majority."),
    flag("early-election", Kind::Bool, "true", FlagSupport::Supported,
        "Starts an election as soon as the leader's process exits."),
    flag("hand-over-leadership", Kind::Bool, "true", FlagSupport::Supported,
        "Transfers leadership if the disk is stalled or full, or the database is damaged."),
    flag("refuse-when-behind", Kind::Bool, "true", FlagSupport::Supported,
        "Fails the readiness check while this member lags behind the leader. Requests are still accepted."),
    flag("disk-guard", Kind::Bool, "true", FlagSupport::Supported,
        "Reserves space for writes in case the disk fills up, and warns when free space is low."),
    flag("auto-disarm", Kind::Bool, "true", FlagSupport::Supported,
        "Clears a NOSPACE alarm once space is available."),
    flag("auto-defragment", Kind::Bool, "true", FlagSupport::Supported,
        "Defragments the database in the background if that would free significant space or could remove a damaged page."),
    flag("admission-control", Kind::Bool, "true", FlagSupport::Supported,
        "Shares write capacity equally among connections, and rejects writes early under overload."),
    flag("batch-scheduling", Kind::Bool, "true", FlagSupport::Supported,
        "Uses the SCHED_BATCH scheduling policy and requests a read index at most every 5 ms when many clients are waiting."),
    flag("statistics", Kind::Bool, "true", FlagSupport::Supported,
        "Counts requests by key and client, records the slowest requests, and logs large deletions."),
];

/// Switches for what a member does by default and etcd does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extras {
    /// Value of `--compare-members`.
    pub compares_members: bool,
    /// Value of `--early-election`.
    pub elects_early: bool,
    /// Value of `--hand-over-leadership`.
    pub hands_over_leadership: bool,
    /// Value of `--refuse-when-behind`.
    pub refuses_when_behind: bool,
    /// Value of `--disk-guard`.
    pub guards_disk: bool,
    /// Value of `--auto-disarm`.
    pub disarms: bool,
    /// Value of `--auto-defragment`.
    pub defragments: bool,
    /// Value of `--admission-control`.
    pub controls_admission: bool,
    /// Value of `--batch-scheduling`.
    pub schedules_batches: bool,
    /// Value of `--statistics`.
    pub keeps_statistics: bool,
}

impl Extras {
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        Self {
            compares_members: flags.bool("compare-members"),
            elects_early: flags.bool("early-election"),
            hands_over_leadership: flags.bool("hand-over-leadership"),
            refuses_when_behind: flags.bool("refuse-when-behind"),
            guards_disk: flags.bool("disk-guard"),
            disarms: flags.bool("auto-disarm"),
            defragments: flags.bool("auto-defragment"),
            controls_admission: flags.bool("admission-control"),
            schedules_batches: flags.bool("batch-scheduling"),
            keeps_statistics: flags.bool("statistics"),
        }
    }
}
