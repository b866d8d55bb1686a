//! All that a shadow remembers beside its data.
use serde::{Deserialize, Serialize};

use crate::{AuthState, Now, Origin};

/// Time in which a member starts on a new copy and reaches its source, in milliseconds.
const FRESH_MS: u64 = 300_000;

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
    /// True if the source may have users or passwords that the copy lacks.
    pub lacks_passwords: bool,
    /// True if the source has authentication on, as far as it has told.
    pub source_needs_login: bool,
    /// True if the source has denied a call, and the copy's users have not been found equal since.
    pub is_denied: bool,
    /// True if the shadow has had a client certificate, and the source has not served it without one since.
    pub source_needs_certificate: bool,
    /// Time at which the last snapshot was installed.
    pub copied_unix_ms: u64,
    /// Number of revisions that the source wrote while that snapshot was fetched and installed, once it is known.
    pub copy_gap: Option<i64>,
    /// Size in use of the source when the copy was last current, in bytes; 0 if it is unknown.
    pub source_bytes: i64,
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
    /// Returns true if a snapshot has just been installed, and the source has not been probed since.
    pub(crate) fn is_fresh(&self, now: Now) -> bool {
        self.copy_gap.is_none() && now.unix_ms.abs_diff(self.copied_unix_ms) < FRESH_MS
    }

    /// Records that the copy was filled from a snapshot at `unix_ms`. `origin` is the snapshot's position in the
    /// source's history, and `auth` its auth state. Resets what was known about the previous copy.
    pub fn note_copy(&mut self, origin: Origin, auth: AuthState, unix_ms: u64) {
        self.lacks_passwords = false;
        self.source_bytes = 0;
        self.copied_unix_ms = unix_ms;
        self.copy_gap = None;
        self.origin = origin;
        self.auth = auth;
        self.copies += 1;
        self.compared = Compared {
            count: self.compared.count,
            ..Compared::default()
        };
    }
}
