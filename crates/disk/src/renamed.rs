//! Former names of public items, for programs that still use them. An enum is exported a second time, because its variants
//! cannot be imported through a type alias.

use std::ffi::OsStr;
use std::io;
use std::path::Path;

use crate::{FaultEvent, SimDisk};

/// Former name of [`FaultEvent`].
#[doc(hidden)]
pub use crate::FaultEvent as Mishap;

/// Former name of [`is_volume_metadata`](crate::is_volume_metadata).
#[doc(hidden)]
#[deprecated(note = "renamed to `is_volume_metadata`")]
#[must_use]
pub fn is_of_volume(name: &OsStr) -> bool {
    crate::is_volume_metadata(name)
}

impl SimDisk {
    /// Former name of [`take_fault_events`](Self::take_fault_events).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `take_fault_events`")]
    #[must_use]
    pub fn take_mishaps(&self) -> Vec<FaultEvent> {
        self.take_fault_events()
    }

    /// Former name of [`make_sector_unreadable`](Self::make_sector_unreadable).
    ///
    /// # Errors
    /// Those of [`make_sector_unreadable`](Self::make_sector_unreadable).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `make_sector_unreadable`")]
    pub fn spoil_sector(&self, path: &Path, sector: usize) -> io::Result<()> {
        self.make_sector_unreadable(path, sector)
    }
}
