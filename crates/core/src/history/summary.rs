//! The account that members give each other, and that a person reads.
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Branch, Lineage, Step};

/// Mount point of the file system that holds each directory of a member.
pub type Volumes = BTreeMap<String, String>;

/// A member's account of its copy, for another member.
///
/// **Shape** on the wire: JSON. Unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LineageSummary {
    /// Id of its cluster.
    pub cluster_id: u64,
    /// Its own id.
    pub member_id: u64,
    /// Its first peer URL, for reports. It is empty if that is unknown.
    pub peer_url: String,
    /// Its lineage, or in a message an excerpt of that.
    pub history: Lineage,
    /// Index at which its lineage ends, if `history` is an excerpt.
    pub last_index: u64,
    /// True if it knows branches before that excerpt.
    pub omits_branches: bool,
    /// Its oldest branch, if that is not the first of the history.
    pub lacks_before: Option<Branch>,
    /// In a response, the excerpt that ends with the branch in the request's `lacks_before`. In a request, the one for a receiver that is
    /// far behind.
    pub earlier: Option<Lineage>,
    /// Its current revision; 0 if its database cannot be read.
    pub revision: i64,
    /// Number of clients' requests in its log that this revision does not include yet.
    pub later_writes: usize,
    /// Number of entries in its log that it has not applied, if it runs raft. `None` before release 0.1.7.
    pub unapplied_entries: Option<u64>,
    /// True if it runs raft, and false while it decides how to start.
    pub is_running: bool,
    /// True if it may vote under its id.
    pub may_vote: bool,
    /// True if it has a leader.
    pub has_leader: bool,
    /// True if it is the only voter of its cluster.
    pub is_sole_voter: bool,
    /// In a response, true if the asker is known to be a member of its cluster. Release 0.1.6 never says so.
    pub lists_asker: bool,
    /// Checksum of its `--initial-cluster-token`.
    pub token: Option<u32>,
    /// Peer URLs by member name, as its `--update-peer-urls` lists them; empty without that flag. `None` if it does not tell.
    pub new_peer_urls: Option<BTreeMap<String, Vec<String>>>,
    /// Peer URLs by member name in its `--initial-cluster`.
    pub initial_cluster: BTreeMap<String, Vec<String>>,
    /// Peer URLs by member id, from the updates in its log that it has not applied. It is empty before release 0.1.7.
    pub logged_peer_urls: BTreeMap<u64, Vec<String>>,
    /// Volumes by member id, as far as it knows them. It is empty before release 0.1.7.
    pub volumes: BTreeMap<u64, Volumes>,
}

impl LineageSummary {
    /// Counts the requests of clients among the entries after the index `applied`.
    #[must_use]
    pub fn count_writes(entries: &[quorate_wal::Entry], applied: u64) -> usize {
        let later = entries.iter().filter(|entry| entry.index > applied);
        later.filter(|entry| !Step::from(*entry).is_blank()).count()
    }

    /// Describes the copy to an operator who must choose between it and the `other` lineage. The text gives its
    /// revision and last entry, and the first branch that `other` lacks, if there is one.
    #[must_use]
    pub fn describe(&self, other: &Lineage) -> String {
        let revision = self.revision;
        let index = self.end();
        let end = if revision == 0 {
            format!("has no readable database, and ends at entry {index}")
        } else if self.later_writes == 0 {
            format!("has revision {revision}, and ends at entry {index}")
        } else {
            format!("has revision {revision} or a later one, and ends at entry {index}")
        };
        let Some(Branch {
            id, first, begun, ..
        }) = self.history.parting_from(other)
        else {
            return format!("it {end}");
        };
        let begun_unix_s = begun.unix_ms / 1_000;
        // Only an origin has the first index 0. A time of 0 is unknown.
        let beginning = if first == 0 {
            "was restored from a snapshot".to_owned()
        } else if begun_unix_s == 0 {
            format!("began at entry {first}")
        } else {
            let time = quorate_go_std::time::format_rfc3339_seconds(begun_unix_s.cast_signed());
            format!("began on {time}")
        };
        format!("history {id:016x} {beginning}, {end}")
    }
}
