//! Former names of public items, for programs that still use them. An enum is exported a second time, because its variants
//! cannot be imported through a type alias.

use crate::{Backend, DefragmentResult, FlushJob};

/// Former name of [`DefragmentStep`](crate::DefragmentStep).
#[doc(hidden)]
pub use crate::DefragmentStep as Defragmenting;

/// Former name of [`DefragmentResult`].
#[doc(hidden)]
#[deprecated(note = "renamed to `DefragmentResult`")]
pub type Defragmented = DefragmentResult;

impl Backend {
    /// Former name of [`begin_bulk_load`](Self::begin_bulk_load).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `begin_bulk_load`")]
    pub fn begin_filling(&self) {
        self.begin_bulk_load();
    }

    /// Former name of [`release_path`](Self::release_path).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `release_path`")]
    pub fn leave_name(&self) {
        self.release_path();
    }

    /// Former name of [`freeze`](Self::freeze).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `freeze`")]
    #[must_use]
    pub fn seal(&self) -> Option<FlushJob> {
        self.freeze()
    }
}
