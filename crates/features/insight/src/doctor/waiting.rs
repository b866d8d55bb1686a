//! The data of a member that serves no clients yet. It reports that to its peers, which pass it on.

use quorate_core::LineageSummary;
use serde::{Deserialize, Serialize};

/// The data of a member that waits for a quorum, or for the end of its startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Waiting {
    /// Its revision; 0 if it has no readable database.
    pub revision: i64,
    /// Index of its last committed entry.
    pub index: u64,
    /// Highest revision that the rest of its WAL can lead to; `None` if that is unknown. After a restart, a member may not know that its
    /// last entries are committed.
    pub revision_max: Option<i64>,
    /// True if it has data, and all its files.
    pub is_intact: bool,
}

impl Waiting {
    /// A member that has never had data.
    pub const EMPTY: Self = Self {
        revision: 0,
        index: 0,
        revision_max: Some(0),
        is_intact: false,
    };

    /// Returns what a member's lineage summary says. Returns `None` if the member has a leader, so that its data still changes.
    #[must_use]
    pub fn of(summary: &LineageSummary) -> Option<Self> {
        if summary.has_leader {
            return None;
        }
        // A starting member that may not vote can have files that it cannot read.
        let later_writes = match summary.is_running {
            true => summary.unapplied_entries,
            false if summary.may_vote => u64::try_from(summary.later_writes).ok(),
            false => None,
        };
        Some(Self {
            revision: summary.revision,
            index: summary.end(),
            revision_max: later_writes.map(|count| summary.revision.saturating_add_unsigned(count)),
            is_intact: summary.may_vote && summary.end() > 0 && !summary.history.is_blank,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rest_of_the_wal_counts_unless_it_is_known() {
        for (fields, revision_max) in [
            (r#""is_running":true,"unapplied_entries":2"#, Some(7)),
            (r#""is_running":true,"may_vote":true"#, None),
            (r#""may_vote":true,"later_writes":1"#, Some(6)),
            (r#""may_vote":false"#, None),
        ] {
            let summary = serde_json::from_str(&format!(r#"{{"revision":5,{fields}}}"#)).unwrap();
            let waiting = Waiting::of(&summary).unwrap();
            assert_eq!(waiting.revision_max, revision_max, "{fields}");
        }
    }
}
