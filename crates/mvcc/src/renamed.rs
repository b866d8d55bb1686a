//! Former names of public items, for programs that still use them. An enum is exported a second time, because its variants
//! cannot be imported through a type alias.

use bytes::Bytes;
use quorate_backend::{ApplyTxn, Backend};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb::TxnRequest;

use crate::{
    Error, History, KeyIndexBuilder, LeaseChanges, Options, RangeSummary, ReadLimit, Reader, Store,
    TxnResult, WatchHub, WriteResult,
};

/// Former name of [`CompactionProgress`](crate::CompactionProgress).
#[doc(hidden)]
pub use crate::CompactionProgress as Progress;

/// Former name of [`LeaseChanges`].
#[doc(hidden)]
#[deprecated(note = "renamed to `LeaseChanges`")]
pub type Changes = LeaseChanges;

/// Former name of [`RangeSummary`].
#[doc(hidden)]
#[deprecated(note = "renamed to `RangeSummary`")]
pub type RangeEnd = RangeSummary;

/// Former name of [`KeyIndexBuilder`].
#[doc(hidden)]
#[deprecated(note = "renamed to `KeyIndexBuilder`")]
pub type Restoring = KeyIndexBuilder;

/// Former name of [`WriteResult`].
#[doc(hidden)]
#[deprecated(note = "renamed to `WriteResult`")]
pub type Written<R> = WriteResult<R>;

impl Reader {
    /// Former name of [`response_bytes`](Self::response_bytes).
    ///
    /// # Errors
    /// Those of [`response_bytes`](Self::response_bytes).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `response_bytes`")]
    pub fn answer_bytes(&self, request: &TxnRequest, limit: ReadLimit) -> Result<usize, Error> {
        self.response_bytes(request, limit)
    }
}

impl Store {
    /// Former name of [`restore_with_index`](Self::restore_with_index).
    ///
    /// # Errors
    /// Those of [`restore_with_index`](Self::restore_with_index).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `restore_with_index`")]
    pub fn restore_passed(
        backend: &Backend,
        options: Options,
        index_builder: Option<KeyIndexBuilder>,
    ) -> Result<(Store, Vec<(Bytes, LeaseId)>), Error> {
        Self::restore_with_index(backend, options, index_builder)
    }

    /// Former name of [`txn_without_responses`](Self::txn_without_responses).
    ///
    /// # Errors
    /// Those of [`txn_without_responses`](Self::txn_without_responses).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `txn_without_responses`")]
    pub fn txn_without_answers(
        &mut self,
        txn: &mut ApplyTxn,
        request: &TxnRequest,
        lease_exists: impl Fn(i64) -> bool,
    ) -> Result<TxnResult, Error> {
        self.txn_without_responses(txn, request, lease_exists)
    }
}

impl<H: History> WatchHub<H> {
    /// Former name of [`replace_source`](Self::replace_source).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `replace_source`")]
    pub fn restored(&mut self, source: H) {
        self.replace_source(source);
    }
}
