//! Former names of public items, for programs that still use them.

/// Former names in [`bootstrap`](crate::bootstrap).
pub(crate) mod bootstrap {
    use crate::bootstrap::SnapshotDir;

    /// Former name of [`SnapshotDir`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `SnapshotDir`")]
    pub type Place = SnapshotDir;
}

/// Former names in [`recovery`](crate::recovery).
pub(crate) mod recovery {
    use quorate_backend::Backend;
    use quorate_core::Stores;
    use quorate_mvcc::KeyIndexBuilder;

    use crate::recovery::{Error, Options, restore_with_index};

    /// Former name of [`restore_with_index`].
    ///
    /// # Errors
    /// Those of [`restore_with_index`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `restore_with_index`")]
    pub fn restore_passed(
        backend: &Backend,
        options: &Options,
        key_index: Option<KeyIndexBuilder>,
    ) -> Result<Stores, Error> {
        restore_with_index(backend, options, key_index)
    }
}
