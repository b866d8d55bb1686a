//! The errors and warnings of a status. The protocol carries them as text, and only this file interprets that.
use quorate_proto::etcdserverpb::AlarmType;
use quorate_proto::etcdserverpb::StatusResponse;

/// Text between a warning about the backup and its cause.
pub const BACKUP_CAUSE: &str = "; the archive reports: ";

/// Entry of a member whose database is nearly full. etcd has no such warning.
pub const NEARLY_FULL_WARNING: &str = "warning: the database uses 90% of its quota or more";
/// Entry of a member whose disk is nearly full.
pub const DISK_WARNING: &str = "warning: the disk is nearly full";
/// Entry of a member that lags, and the reason of its failed health checks.
pub const BEHIND: &str = "the member does not keep up with its leader";
/// Beginning of the entry of a member whose paths no longer lead to its files. One of these paths may follow.
pub const LOST_FILES: &str =
    "the member accepts no writes, because its files were deleted, moved or hidden by a mount";

/// Kind of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusError {
    /// The member has no leader.
    NoLeader,
    /// This alarm is active.
    Alarm(AlarmType),
    /// The database is near its quota.
    Quota,
    /// The disk is nearly full.
    Disk,
    /// The member lags.
    Behind,
    /// A path no longer leads to the member's files.
    LostFiles,
    /// The backup fails, and the entry names the cause.
    Backup,
    /// Any other entry.
    Other,
}

impl StatusError {
    /// Classifies an entry of etcd or of any Quorate release, whose texts differ in detail.
    #[must_use]
    pub fn of(text: &str) -> Self {
        let kinds = [
            // The first match counts. These two come first, because their paths and causes may contain any of the other
            // words.
            (LOST_FILES, Self::LostFiles),
            (BACKUP_CAUSE, Self::Backup),
            ("no leader", Self::NoLeader),
        ];
        let alarms = AlarmType::ALL.iter();
        let alarms = alarms.map(|&alarm| (alarm.as_str_name(), Self::Alarm(alarm)));
        let others = [
            ("quota", Self::Quota),
            ("disk", Self::Disk),
            (BEHIND, Self::Behind),
        ];
        let found = kinds
            .into_iter()
            .chain(alarms)
            .chain(others)
            .find(|(part, _)| text.contains(part));
        found.map_or(Self::Other, |(_, kind)| kind)
    }

    /// Returns true if a status has an entry of this kind.
    #[must_use]
    pub fn is_in(self, status: &StatusResponse) -> bool {
        status.errors.iter().any(|text| Self::of(text) == self)
    }

    /// Returns true if an entry is an alarm of this kind for the member with this ID.
    pub(crate) fn is_raised_for(self, text: &str, id: u64) -> bool {
        Self::of(text) == self && text.starts_with(&format!("memberID:{id} "))
    }

    /// Returns true for an alarm, which all members report alike.
    #[must_use]
    pub fn is_alarm(self) -> bool {
        matches!(self, Self::Alarm(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_texts_have_their_kinds() {
        use StatusError::{Behind, Disk, Quota};
        assert_eq!(
            [NEARLY_FULL_WARNING, DISK_WARNING, BEHIND].map(StatusError::of),
            [Quota, Disk, Behind]
        );
    }
}
