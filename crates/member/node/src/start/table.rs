//! The decision of a start. The first row that applies has the plan.
use super::{
    Absence, Force, HistoryMatch, Initial, LastFailure, Others, Place, Rejoin, Repair, Shadowing,
    Situation,
};
use crate::data_dir::{Content, OldFiles};

#[cfg(test)]
mod tests;
#[cfg(test)]
mod troubleshooting_tests;

/// Next step of a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// End with the last failure.
    Exit,
    /// End without an error, as a member that was removed.
    Leave,
    /// End with an error of its own, and change nothing.
    Refuse(Refusal),
    /// Ask the other members for their lists and lineage summaries.
    Ask,
    /// Ask again after a pause.
    Wait,
    /// Wait until the disk has room.
    WaitForRoom,
    /// Convert the files of etcd.
    TakeOver,
    /// Find out whether the archive has data.
    ReadArchive,
    /// Fill the directory from the archive, or from a snapshot file.
    Restore,
    /// Fetch the first snapshot of a shadow's source.
    CopySource,
    /// Make the snapshot of the source the member's database.
    InstallCopy,
    /// Raise the revision of a shadow that was promoted by force.
    RaiseRevision,
    /// Store that the member has lost data.
    NoteLoss,
    /// Move the files away, and go on without any.
    SetAside(OldFiles),
    /// Replace the database with that of a source.
    Repair(OldFiles),
    /// Go on as if there were no repairs.
    GiveUpRepair,
    /// Ask the voters for an id, move the files away, and join.
    Rejoin(OldFiles),
    /// Have a voter add this member as a learner, and join.
    AddItself,
    /// Open the files, and go on as the only member.
    Force,
    /// Open the files.
    Restart,
    /// Join under the id of an initial member, without a log, so that the state comes from the leader.
    TakeState,
    /// Join the running cluster of the flags.
    Join,
    /// Bootstrap the cluster of the flags.
    Bootstrap,
}

/// Reason of a [`Plan::Refuse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// See [`HistoryMatch::Another`].
    AnotherHistory,
    /// See [`Force::Behind`].
    Behind,
    /// The copy must be kept, and the disk has no room for it.
    NoRoom,
    /// The member has the note of a loss, and gets no new id.
    Lost,
    /// See [`Absence::Unmounted`].
    Unmounted,
    /// See [`Absence::Unfinished`].
    Unfinished,
    /// See [`Rejoin::Barred`].
    Barred,
    /// See [`Place::NotListed`].
    NotListed,
    /// See [`Place::Unconfirmed`].
    Unconfirmed,
    /// See [`Initial::Invalid`].
    InvalidFlags,
    /// See [`Shadowing::Misplaced`].
    NoShadow,
    /// See [`Shadowing::Unwanted`].
    Shadow,
}

/// Row of the table.
#[derive(Debug)]
pub struct Row {
    applies: fn(&Situation) -> bool,
    /// The plan.
    pub plan: Plan,
    /// The condition in words, given that no earlier row applies. It is logged with the plan.
    pub reason: &'static str,
}

const fn row(applies: fn(&Situation) -> bool, plan: Plan, reason: &'static str) -> Row {
    Row {
        applies,
        plan,
        reason,
    }
}

/// Returns the row that applies.
#[must_use]
pub fn decide(situation: &Situation) -> &'static Row {
    let find = |phase: &&'static [Row]| phase.iter().find(|row| (row.applies)(situation));
    PHASES.iter().find_map(find).unwrap_or(&LAST_ROW)
}

/// Returns the plan of each row.
pub fn plans() -> impl Iterator<Item = Plan> {
    rows().chain([&LAST_ROW]).map(|row| row.plan)
}

fn is_contained(situation: &Situation) -> bool {
    situation.history_match == HistoryMatch::Contained
}

/// Returns the rows of all phases, in their order.
fn rows() -> impl Iterator<Item = &'static Row> {
    PHASES.into_iter().flatten()
}

static PHASES: [&[Row]; 5] = [LOCAL, HISTORY, REPAIR, REJOIN, OPEN];

/// Rows that need only the flags, the files and the last failure.
#[rustfmt::skip]
static LOCAL: &[Row] = &[
    row(|s| s.last == LastFailure::Fatal, Plan::Exit,
        "the last failure cannot be fixed automatically"),
    row(|s| s.last == LastFailure::FullDisk, Plan::WaitForRoom,
        "a write has failed on a full disk"),
    row(|s| s.is_empty() && s.absence == Absence::Unmounted, Plan::Refuse(Refusal::Unmounted),
        "the member is empty, and its volume is in /etc/fstab but is not mounted"),
    row(|s| s.shadow == Shadowing::Misplaced, Plan::Refuse(Refusal::NoShadow),
        "--shadow-of is set, and the member has data or peers of its own"),
    row(|s| s.shadow == Shadowing::Unwanted, Plan::Refuse(Refusal::Shadow),
        "the member is a shadow, but --shadow-of is missing or its shadow state is damaged"),
    row(|s| s.shadow == Shadowing::Arrived, Plan::InstallCopy,
        "a snapshot of the source cluster has been downloaded"),
    row(|s| s.shadow == Shadowing::Empty, Plan::CopySource,
        "the member is empty, and --shadow-of is set"),
    row(|s| s.shadow == Shadowing::Forced, Plan::RaiseRevision,
        "the shadow was promoted by force"),
    row(|s| s.content == Content::Moving, Plan::SetAside(OldFiles::Kept),
        "a crash interrupted moving the old files aside"),
    row(|s| s.content == Content::Etcd, Plan::TakeOver,
        "the data directory contains etcd files"),
    row(|s| s.content == Content::Restoring && s.restores, Plan::Restore,
        "a crash interrupted the last step of a restore"),
    row(|s| s.force == Force::Flag && s.has_data(), Plan::Force,
        "--force-new-cluster is set, and the member has data"),
];

/// Rows that choose between the member's history and that of its cluster.
#[rustfmt::skip]
static HISTORY: &[Row] = &[
    row(|s| s.others == Others::Unasked, Plan::Ask,
        "the other members have not been queried yet"),

    row(|s| s.force == Force::Behind && s.has_data(), Plan::Refuse(Refusal::Behind),
        "this member is the survivor, but another member has more data"),
    row(|s| s.force == Force::Listening && s.has_data(), Plan::Wait,
        "this member is the survivor, and is giving the others two election timeouts to respond"),
    row(|s| s.force == Force::Due && s.has_data(), Plan::Force,
        "this member is the survivor, and finds neither a leader nor a quorum that elects one"),

    row(|s| s.others == Others::Restored && s.is_empty(), Plan::TakeState,
        "another initial member was restored from a backup, and this one is empty"),
    row(|s| s.others == Others::Restored && is_contained(s), Plan::SetAside(OldFiles::Evidence),
        "another initial member was restored from a backup, and no client has written to this one"),
    row(|s| s.history_match == HistoryMatch::Disowned && s.has_room, Plan::SetAside(OldFiles::Kept),
        "the cluster has a different lineage, and --set-aside matches this member's lineage"),
    row(|s| s.history_match == HistoryMatch::Disowned, Plan::Refuse(Refusal::NoRoom),
        "--set-aside matches this member's lineage, but there is not enough free space to keep its files"),
    row(|s| s.force == Force::Yielding && s.others != Others::Led, Plan::Wait,
        "--set-aside matches this member's lineage, but the survivor has no leader yet"),
    row(|s| s.history_match == HistoryMatch::Another, Plan::Refuse(Refusal::AnotherHistory),
        "the cluster has a leader and a different lineage"),
    row(|s| s.last == LastFailure::OtherHistory && !s.is_lost && !s.is_empty() && (is_contained(s) || s.history_match == HistoryMatch::Parted), Plan::NoteLoss,
        "the member stopped because of a different lineage, and is not known to have writes that the cluster lacks"),
    row(|s| s.last == LastFailure::OtherHistory && !s.is_lost && !s.is_empty() && s.others == Others::Led, Plan::Exit,
        "the member stopped because of a different lineage, and the lineages cannot be compared now"),
];

/// Rows for a database that must be replaced.
#[rustfmt::skip]
static REPAIR: &[Row] = &[
    row(|s| s.needs_repair() && s.repair == Repair::Source && is_contained(s) && s.last != LastFailure::Divergence, Plan::Repair(OldFiles::Evidence),
        "the database is damaged, and a repair source has the same lineage and a leader"),
    row(|s| s.needs_repair() && s.repair == Repair::Source && s.has_room, Plan::Repair(OldFiles::Kept),
        "the database has diverged, or it is damaged and no leader confirms its lineage"),
    row(|s| s.needs_repair() && s.repair == Repair::Source && s.last != LastFailure::BearableDamage, Plan::Refuse(Refusal::NoRoom),
        "the database needs a repair, but there is not enough free space to keep the old one"),
    row(|s| s.needs_repair() && s.repair == Repair::Waiting, Plan::Wait,
        "the database needs a repair, but no repair source has responded yet"),
    row(|s| s.needs_repair() && (s.repair != Repair::Off || s.last != LastFailure::Unopenable), Plan::GiveUpRepair,
        "the database needs a repair, but none is possible"),
];

/// Rows for a member that needs a new id.
#[rustfmt::skip]
static REJOIN: &[Row] = &[
    row(|s| s.last == LastFailure::Removed && (s.rejoin == Rejoin::Off || s.place == Place::NotListed), Plan::Leave,
        "the member was removed, and cannot rejoin under a new ID"),
    row(|s| s.is_lost && (s.rejoin == Rejoin::Off || s.place == Place::Nobody), Plan::Refuse(Refusal::Lost),
        "the member has recorded a data loss, and cannot rejoin"),
    row(|s| s.needs_id() && (s.rejoin == Rejoin::Off || s.place == Place::Nobody), Plan::Exit,
        "the member needs a new ID, but cannot rejoin"),
    row(|s| s.seeks_place() && s.rejoin == Rejoin::Barred, Plan::Refuse(Refusal::Barred),
        "the member has no usable data, and a volume is not mounted or it has rejoined too often"),
    row(|s| s.seeks_place() && s.place == Place::NotListed, Plan::Refuse(Refusal::NotListed),
        "the member has no usable data, and its cluster does not list it"),
    row(|s| s.seeks_place() && s.place == Place::Unclear || s.needs_id() && s.place == Place::Free, Plan::Wait,
        "the member has no usable data, and cannot tell yet whether to join or bootstrap"),
    row(|s| s.is_empty() && s.seeks_place() && s.place == Place::Wanted, Plan::AddItself,
        "the member is empty and not listed, and its flags let it add itself"),
    row(|s| s.is_empty() && s.seeks_place() && s.place == Place::Voters, Plan::Rejoin(OldFiles::Kept),
        "the member is empty, and its cluster is running"),
    row(|s| s.needs_id() && s.others != Others::Led, Plan::Wait,
        "the member needs a new ID, but the other members have no quorum without it"),
    row(|s| s.needs_id() && is_contained(s), Plan::Rejoin(OldFiles::Evidence),
        "the member needs a new ID, and the cluster has all its data"),
    row(|s| s.needs_id() && s.has_room, Plan::Rejoin(OldFiles::Kept),
        "the member needs a new ID, and the cluster may lack some of its data"),
    row(|s| s.needs_id(), Plan::Refuse(Refusal::NoRoom),
        "the member needs a new ID, but there is not enough free space to keep its old files"),
];

/// Rows of an ordinary restart, and of a first start.
#[rustfmt::skip]
static OPEN: &[Row] = &[
    row(|s| !s.is_empty(), Plan::Restart,
        "the member has a WAL or a database"),
    row(|s| s.initial == Initial::Join, Plan::AddItself,
        "the member is empty, and --join is set"),
    row(|s| s.initial == Initial::Existing, Plan::Join,
        "the member is empty, and the initial cluster exists"),
    row(|s| s.initial == Initial::Invalid, Plan::Refuse(Refusal::InvalidFlags),
        "the member is empty, and its initial cluster is invalid"),
    row(|s| s.force == Force::Other && s.others != Others::Led, Plan::Wait,
        "the member is empty, and must not bootstrap a cluster while --survivor is set"),
    row(|s| s.restores, Plan::Restore,
        "the member is empty, it is the first initial member, and --backup-restore or --initial-snapshot is set"),
    row(|s| s.absence == Absence::Unfinished, Plan::Refuse(Refusal::Unfinished),
        "the member is empty because a restore, a salvage or a rejoin was interrupted"),
    row(|s| s.place == Place::Unconfirmed, Plan::Refuse(Refusal::Unconfirmed),
        "the member is empty, --rejoin is set, and no other initial member can confirm that the cluster is new"),
    row(|s| s.place == Place::NearArchive, Plan::ReadArchive,
        "the member is empty, and must not bootstrap a cluster if its archive has data"),
];

static LAST_ROW: Row = row(
    |_| true,
    Plan::Bootstrap,
    "the member is empty, and the initial cluster is new",
);

impl Plan {
    /// Returns what happens to the files that the plan replaces.
    #[must_use]
    pub fn old_files(self) -> OldFiles {
        match self {
            Self::SetAside(old_files) | Self::Repair(old_files) | Self::Rejoin(old_files) => {
                old_files
            }
            _ => OldFiles::Kept,
        }
    }

    /// Returns the plan in words.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::Exit => "exit with that failure",
            Self::Leave => "exit as a removed member",
            Self::Refuse(_) => "exit without changing any files",
            Self::Ask => "query the other members",
            Self::Wait => "wait",
            Self::WaitForRoom => "wait for free space",
            Self::TakeOver => "convert the etcd files",
            Self::ReadArchive => "read the archive, and wait for a restore if it has data",
            Self::Restore => "restore the backup",
            Self::CopySource => "fetch a snapshot of the source",
            Self::InstallCopy => "install the snapshot, and keep the previous copy",
            Self::RaiseRevision => "raise the revision, and compact the history",
            Self::NoteLoss => "record the data loss",
            Self::SetAside(OldFiles::Kept) => "move the files aside, and keep them",
            Self::SetAside(OldFiles::Evidence) => "move the files aside",
            Self::Repair(OldFiles::Kept) => "repair, and keep the old database",
            Self::Repair(OldFiles::Evidence) => "repair",
            Self::GiveUpRepair => {
                "restart if the member can run with the damage, and otherwise exit"
            }
            Self::Rejoin(OldFiles::Kept) => "rejoin, and keep any old files",
            Self::Rejoin(OldFiles::Evidence) => "rejoin",
            Self::AddItself => "add itself as a learner, and join",
            Self::Force => "become a single-member cluster",
            Self::Restart => "restart",
            Self::TakeState => "join, and receive the restored state",
            Self::Join => "join",
            Self::Bootstrap => "bootstrap the cluster",
        }
    }
}
