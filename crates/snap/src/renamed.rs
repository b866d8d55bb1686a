//! Former names of public items, for programs that still use them. An enum is exported a second time, because its variants
//! cannot be imported through a type alias.

use crate::{Error, HashStatus, ImageReader, Quarantined};

/// Former name of [`HashStatus`].
#[doc(hidden)]
pub use crate::HashStatus as Seal;

/// Former name of [`Quarantined`].
#[doc(hidden)]
#[deprecated(note = "renamed to `Quarantined`")]
pub type SetAside = Quarantined;

impl ImageReader {
    /// Former name of [`check_hash`](Self::check_hash).
    ///
    /// # Errors
    /// Those of [`check_hash`](Self::check_hash).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_hash`")]
    pub fn check_seal(&self) -> Result<HashStatus, Error> {
        self.check_hash()
    }
}
