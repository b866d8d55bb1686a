//! All that a shadow remembers beside its data.
use serde::{Deserialize, Serialize};

use crate::{AuthState, Origin};

/// The file `member/shadow.json`. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// Id of the source.
    pub cluster_id: u64,
    /// Newest place in the source's history that a snapshot or a status has shown.
    pub origin: Origin,
    /// State of the source from which the copy has its users.
    pub auth: AuthState,
    /// Time of the first copy.
    pub since_unix_ms: u64,
    /// Time up to which the copy has all writes of the source, at least.
    pub complete_unix_ms: u64,
    /// Number of snapshots from which it was filled.
    pub copies: u64,
    /// Number of snapshots that were requested for the data since the copy was last complete.
    pub attempts: u32,
    /// The comparisons that have found equal hashes.
    pub compared: Compared,
    /// Reason why the shadow has stopped following for good.
    pub halt: Option<String>,
    /// Set once the member is no shadow any more.
    pub promotion: Option<Promotion>,
}

/// Comparisons that have found equal hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    /// Their number.
    pub count: u64,
    /// Revision of the last one.
    pub revision: i64,
    /// Its time, in milliseconds since 1970; 0 if there was none since the last snapshot.
    pub unix_ms: u64,
}

/// The end of a shadow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// Last revision that came from the source.
    pub revision: i64,
    /// True if the revision has yet to be raised, because the source may have had later ones.
    pub needs_bump: bool,
}

impl Record {
    /// Takes in that the copy was filled from a snapshot.
    pub fn note_copy(&mut self, origin: Origin, auth: AuthState) {
        (self.origin, self.auth) = (origin, auth);
        self.copies += 1;
        self.compared = Compared {
            count: self.compared.count,
            ..Compared::default()
        };
    }
}
