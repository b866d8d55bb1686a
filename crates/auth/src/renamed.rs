//! Former names of public items, for programs that still use them.

use bytes::Bytes;
use quorate_proto::LeaseId;

use crate::{Access, AuthReader, AuthStore, Error, Identity, KeyRange, Operation, Stage};

/// Former name of [`KeyRange`].
#[doc(hidden)]
#[deprecated(note = "renamed to `KeyRange`")]
pub type Span<'a> = KeyRange<'a>;

impl AuthReader {
    /// Former name of [`authorize`](Self::authorize).
    ///
    /// # Errors
    /// Those of [`authorize`](Self::authorize).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `authorize`")]
    pub fn gate(
        &self,
        identity: &Identity,
        stage: Stage,
        operation: &Operation<'_>,
        keys_of_lease: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Error> {
        self.authorize(identity, stage, operation, keys_of_lease)
    }

    /// Former name of [`authorize_accesses`](Self::authorize_accesses).
    ///
    /// # Errors
    /// Those of [`authorize_accesses`](Self::authorize_accesses).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `authorize_accesses`")]
    pub fn check(
        &self,
        identity: &Identity,
        accesses: &[Access<'_>],
        keys_of_lease: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Error> {
        self.authorize_accesses(identity, accesses, keys_of_lease)
    }
}

impl AuthStore {
    /// Former name of [`authorize`](Self::authorize).
    ///
    /// # Errors
    /// Those of [`authorize`](Self::authorize).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `authorize`")]
    pub fn gate(
        &self,
        identity: &Identity,
        stage: Stage,
        operation: &Operation<'_>,
        keys_of_lease: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Error> {
        self.authorize(identity, stage, operation, keys_of_lease)
    }

    /// Former name of [`authorize_accesses`](Self::authorize_accesses).
    ///
    /// # Errors
    /// Those of [`authorize_accesses`](Self::authorize_accesses).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `authorize_accesses`")]
    pub fn check(
        &self,
        identity: &Identity,
        accesses: &[Access<'_>],
        keys_of_lease: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Error> {
        self.authorize_accesses(identity, accesses, keys_of_lease)
    }
}
