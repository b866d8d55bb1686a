//! Former names of public items, for programs that still use them.
use std::io;
use std::path::{Path, PathBuf};

use quorate_proto::raftpb::Message;

use crate::data_dir::bootstrap::{SnapshotDir, Start};

impl SnapshotDir {
    /// Former name of [`match_metadata`](Self::match_metadata).
    ///
    /// # Errors
    /// Those of [`match_metadata`](Self::match_metadata).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `match_metadata`")]
    pub fn align(&self, message: &mut Message, image: &Path) -> Result<(), String> {
        self.match_metadata(message, image)
    }

    /// Former name of [`rename_for_removal`](Self::rename_for_removal).
    ///
    /// # Errors
    /// Those of [`rename_for_removal`](Self::rename_for_removal).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `rename_for_removal`")]
    pub fn set_aside(&self, index: u64) -> io::Result<Vec<PathBuf>> {
        self.rename_for_removal(index)
    }
}

impl Start {
    /// Former name of [`new_cluster`](Self::new_cluster).
    ///
    /// # Panics
    /// Panics if `name` is not among the members.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `new_cluster`")]
    pub fn found<'a>(
        members: impl IntoIterator<Item = (&'a str, Vec<String>)>,
        token: &str,
        name: &str,
    ) -> Self {
        Self::new_cluster(members, token, name)
    }
}
