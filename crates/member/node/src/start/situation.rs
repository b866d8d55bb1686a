//! The inputs of the table. Each has few values, so that a test can go through all combinations.
use quorate_core::FailureKind;

use super::Flags;
use super::survey::Survey;
use crate::data_dir::{Content, Facts, Fault, Repairs, bootstrap};
use crate::error::{Failure, JoinError, StartError, is_of_full_disk};

/// All that the table decides by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Situation {
    /// The last failure in this process.
    pub last: LastFailure,
    /// The files.
    pub content: Content,
    /// The reason why they may be missing.
    pub absence: Absence,
    /// True if they have the note that the member has lost data.
    pub is_lost: bool,
    /// True if the disk has room for a second database.
    pub has_room: bool,
    /// The cluster that the flags name.
    pub initial: Initial,
    /// True if the member restores a backup where it would found a cluster.
    pub restores: bool,
    /// The state of `--force-new-cluster` and `--survivor`.
    pub force: Force,
    /// The state of `--repair`.
    pub repair: Repair,
    /// The state of `--rejoin`.
    pub rejoin: Rejoin,
    /// The other members.
    pub others: Others,
    /// The copy, beside the history of the cluster or of the source of a repair.
    pub history_match: HistoryMatch,
    /// The place that the cluster has for a member without usable data.
    pub place: Place,
    /// The state of `--shadow-of`.
    pub shadow: Shadowing,
}

/// Failure that has ended the last start or run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LastFailure {
    /// None.
    #[default]
    Nothing,
    /// One that no start can mend.
    Fatal,
    /// A write to a full disk, after the member had run.
    FullDisk,
    /// The database does not open.
    Unopenable,
    /// The member has needed a damaged page.
    Damage,
    /// The member has stopped for a repair, and could go on without it.
    BearableDamage,
    /// Its state differs from that of a majority.
    Divergence,
    /// Its log is missing, damaged or too old, or the others know of data that it no longer has.
    LostLog,
    /// It has left files that were no longer at their path, because the cluster has all their data.
    LostFiles,
    /// It has given way to a peer with another history.
    OtherHistory,
    /// It was told of its removal before it served.
    Removed,
    /// It is named by `--survivor`, and the majority that it has found has elected nobody.
    NoLeader,
}

/// Sign that a member without files is not a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// There is none.
    Unexplained,
    /// A volume of its directories is in `/etc/fstab`, and is not mounted.
    Unmounted,
    /// A restore, a salvage or a rejoin was interrupted.
    Unfinished,
}

/// Cluster that the flags name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Initial {
    /// A new one of this member alone.
    #[default]
    Alone,
    /// A new one of several members.
    New,
    /// A running one that lists this member.
    Existing,
    /// The one of `--join`.
    Join,
    /// None, because the flags contradict each other.
    Invalid,
}

/// State of the flags that make a member go on alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Force {
    /// None is set, or has an effect any more.
    No,
    /// `--force-new-cluster` is set.
    Flag,
    /// `--survivor` is set, and this member need not or cannot be the one.
    Other,
    /// It names another member, and `--set-aside` names a part of this one's history.
    Yielding,
    /// It names this member, which still listens for the others.
    Listening,
    /// It names this member, and another one has more.
    Behind,
    /// It names this member, and the others are no majority with it, or have elected nobody.
    Due,
}

/// State of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The flag is off, or no member can ever be the source.
    Off,
    /// No source responds yet.
    Waiting,
    /// A source responds.
    Source,
    /// The time is over, or the limit of a day is reached.
    Failed,
}

/// State of `--rejoin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejoin {
    /// The flag is off.
    Off,
    /// It is on.
    On,
    /// It is on, and a volume is not mounted or the limit of a day is reached.
    Barred,
}

/// Summary of the answers of the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// They have not been asked since the last plan.
    Unasked,
    /// None has a leader.
    Leaderless,
    /// One has a leader, or runs and sends no lineage summary.
    Led,
    /// One was restored from a backup, and awaits this member, which has no client's data.
    Restored,
}

/// Result of comparing a member's history with that of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryMatch {
    /// The cluster has all that it has, or there is no copy.
    Contained,
    /// Too little is known.
    Unknown,
    /// It has parted from the cluster's history, and is not known to have writes that this lacks.
    Parted,
    /// It is another history.
    Another,
    /// It is another history, and `--set-aside` names it.
    Disowned,
}

/// Place of a member without usable data in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// It may found or join the cluster like any new member.
    Free,
    /// It would found the cluster, and must first know whether the archive has data.
    NearArchive,
    /// It would found the cluster, and has nobody to ask whether that has grown from it before.
    Unconfirmed,
    /// It must wait for more answers, or for a restore.
    Unclear,
    /// Voters can give it an id.
    Voters,
    /// The cluster does not list it, and its flags let it add itself.
    Wanted,
    /// The cluster does not list it.
    NotListed,
    /// It knows no other member, or none that can give it an id.
    Nobody,
}

/// State of `--shadow-of`, beside the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shadowing {
    /// Nothing is to be done for it: the member is no shadow, or has its copy.
    Settled,
    /// The flag is set, and the member has other data, or other members.
    Misplaced,
    /// The files are those of a shadow, and the flag is not set or their record is damaged.
    Unwanted,
    /// The member has no copy yet.
    Empty,
    /// A snapshot of the source has arrived.
    Arrived,
    /// It was promoted by force, and still has the source's revision.
    Forced,
}

impl Absence {
    pub(super) fn of(flags: &Flags, facts: &Facts) -> Self {
        if flags.missing_volume.is_some() {
            Self::Unmounted
        } else if facts.unfinished.is_some() {
            Self::Unfinished
        } else {
            Self::Unexplained
        }
    }
}

impl Rejoin {
    pub(super) fn of(survey: Survey<'_>, unix_ms: u64) -> Self {
        let Survey { flags, facts, .. } = survey;
        let is_barred =
            survey.missing_volume().is_some() || !facts.repairs.allows(Fault::Loss, unix_ms);
        match (flags.rejoins, is_barred) {
            (false, _) => Self::Off,
            (true, false) => Self::On,
            (true, true) => Self::Barred,
        }
    }
}

impl Shadowing {
    /// Compares `--shadow-of` with the files of a shadow in the data directory.
    pub(super) fn of(flags: &Flags, facts: &Facts) -> Self {
        let files = &facts.shadow;
        let is_empty = facts.content == Content::Empty;
        let would_have_peers = is_empty && flags.initial != Initial::Alone;
        if flags.shadows && (would_have_peers || facts.content == Content::Etcd) {
            return Self::Misplaced;
        }
        let is_unpromoted = files
            .record
            .as_ref()
            .is_some_and(|record| record.promotion.is_none());
        if is_unpromoted && !flags.shadows {
            return Self::Unwanted;
        }
        if is_unpromoted && files.has_snapshot {
            return Self::Arrived;
        }
        if flags.shadows && is_empty {
            return Self::Empty;
        }
        match &files.record {
            Some(record) => {
                let needs_bump = record
                    .promotion
                    .is_some_and(|promotion| promotion.needs_bump);
                if needs_bump && !is_empty {
                    Self::Forced
                } else {
                    Self::Settled
                }
            }
            // The record exists, but is damaged.
            None if files.has_record => Self::Unwanted,
            None if flags.shadows => Self::Misplaced,
            None => Self::Settled,
        }
    }
}

impl LastFailure {
    /// Classifies the error of a start. A full disk is fatal unless a member `has_run` in this process, so that the
    /// operator sees it at once. `repairs` has the IDs that the member has left in earlier rejoins.
    #[must_use]
    pub fn of_start(error: &StartError, repairs: &Repairs, has_run: bool) -> Self {
        match error {
            error if is_of_full_disk(error) && has_run => Self::FullDisk,
            error if is_of_full_disk(error) => Self::Fatal,
            StartError::Open(error) => Self::of_opening(error, repairs),
            StartError::Join(JoinError::AlreadyBootstrapped { .. }) => Self::LostLog,
            _ => Self::Fatal,
        }
    }

    /// Classifies the error of a directory that does not open.
    #[must_use]
    pub fn of_opening(error: &bootstrap::Error, repairs: &Repairs) -> Self {
        use quorate_backend::Error::ForeignIdentity;
        match error {
            // An old WAL volume has come back after a rejoin. Any other foreign WAL may belong to another member.
            bootstrap::Error::Backend(ForeignIdentity { expected, .. })
                if repairs.has_left(expected.member_id) =>
            {
                Self::LostLog
            }
            error if error.is_of_database() => Self::Unopenable,
            error if error.is_of_log() => Self::LostLog,
            _ => Self::Fatal,
        }
    }

    /// Classifies the failure of a member that has run. `is_damaged` is true if a read of its database has failed.
    /// `has_room` is false if its disk is full, which also rules out a repair.
    #[must_use]
    pub fn of_failure(failure: &Failure, is_damaged: bool, has_room: bool) -> Self {
        // After a write has failed for lack of space, later writes and reads of the database fail without naming that
        // cause.
        let is_of_database = matches!(
            failure,
            Failure::Flush(_) | Failure::Read(_) | Failure::Unreadable(..)
        );
        if is_of_full_disk(failure) || (is_of_database && !has_room) {
            return Self::FullDisk;
        }
        match failure {
            Failure::Member(FailureKind::DataLost, _) => Self::LostLog,
            Failure::Member(FailureKind::OtherHistory, _) => Self::OtherHistory,
            Failure::Member(FailureKind::NoLeader, _) => Self::NoLeader,
            Failure::Diverged(_) => Self::Divergence,
            Failure::AwaitsRepair(_) if has_room => Self::BearableDamage,
            Failure::Member(FailureKind::LostFiles, _) => Self::LostFiles,
            Failure::Panic | Failure::Member(FailureKind::Contradicted, _) => Self::Fatal,
            _ if is_damaged && has_room => Self::Damage,
            _ => Self::Fatal,
        }
    }

    /// Returns true if the member cannot go on under its id, unless a repair comes.
    pub(super) fn needs_id(self) -> bool {
        matches!(
            self,
            Self::LostLog | Self::LostFiles | Self::Unopenable | Self::Removed
        )
    }

    /// Returns true if a new database would mend it.
    #[must_use]
    pub fn needs_repair(self) -> bool {
        use LastFailure::{BearableDamage, Damage, Divergence, Unopenable};
        matches!(self, Unopenable | Damage | BearableDamage | Divergence)
    }
}

impl Situation {
    /// Returns true if the member has files that a forced start can go on with.
    pub(super) fn has_data(&self) -> bool {
        matches!(self.content, Content::Data | Content::Database)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.content == Content::Empty
    }

    /// Returns true if a new database would mend the member.
    pub(super) fn needs_repair(&self) -> bool {
        self.last.needs_repair() && !self.is_lost && !self.is_empty()
    }

    /// Returns true if the member cannot go on under its id.
    pub(super) fn needs_id(&self) -> bool {
        self.is_lost || self.last.needs_id()
    }

    /// Returns true if the member asks the cluster for its place.
    pub(super) fn seeks_place(&self) -> bool {
        self.needs_id() || self.is_empty() && self.rejoin != Rejoin::Off
    }
}
