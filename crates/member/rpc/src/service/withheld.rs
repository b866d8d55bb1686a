//! Keys that this member keeps from v3 clients although its users and roles do not, because they are protected elsewhere.
//!
//! A shadow withholds all keys while it lacks a protection of its source. Any member withholds the keys of the v2 API while only v2
//! authentication is on: etcd has these in a separate store.
use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use quorate_auth::{AuthReader, KeyRange, Operation, RootKey};
use quorate_core::{CurrentStores, Handles};
use quorate_frontend::{Code, Status};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{RequestOp, TxnRequest};
use quorate_v2::{Error, Layout, Tree};

use super::{Extras, ShadowLink};

const V2_DATA: &str = "the request includes the keys of the v2 API, which v2 authentication protects; enable v3 authentication to \
    use them as a v3 client";

/// The warning in the member's status.
pub(super) const V2_WARNING: &str = "only v2 authentication is enabled, so snapshots and v3 requests that include the v2 keys are \
    refused; enable v3 authentication too";

/// All keys.
const EVERYTHING: KeyRange<'static> = KeyRange {
    key: &[0],
    range_end: &[0],
};

/// Returns the error for a request that includes protected keys of the v2 API.
pub(super) fn v2_denial() -> Status {
    Status::new(Code::PermissionDenied, V2_DATA)
}

pub(crate) struct Withheld {
    shadow: Option<Arc<dyn ShadowLink>>,
    auth: AuthReader,
    stores: CurrentStores,
    layout: Layout,
    v2_ranges: [(Bytes, Bytes); 2],
    /// True once a watcher has included the keys of the v2 API.
    has_watched_v2: Cell<bool>,
}

impl Withheld {
    pub(super) fn new(handles: &Handles, extras: &Extras) -> Self {
        let layout = extras
            .v2_prefix
            .as_deref()
            .map(Layout::new)
            .unwrap_or_default();
        Self {
            shadow: extras.shadow.clone(),
            auth: handles.auth.clone(),
            stores: handles.live.clone(),
            v2_ranges: layout.ranges(),
            layout,
            has_watched_v2: Cell::new(false),
        }
    }

    /// Fails if this member is a shadow that withholds all keys.
    pub(super) fn check_shadow(&self) -> Result<(), Status> {
        match self.shadow.as_ref().and_then(|shadow| shadow.refusal()) {
            Some(reason) => Err(Status::new(Code::PermissionDenied, reason)),
            None => Ok(()),
        }
    }

    /// Fails if any key is withheld.
    pub(super) fn check_all(&self) -> Result<(), Status> {
        self.check_range(EVERYTHING)
    }

    /// Fails if a range includes withheld keys, whether these exist or not.
    pub(super) fn check_range(&self, range: KeyRange<'_>) -> Result<(), Status> {
        self.check_keys(self.includes_v2(range.key, range.range_end))
    }

    /// Fails if an operation names withheld keys.
    pub(super) fn check(&self, operation: &Operation<'_>) -> Result<(), Status> {
        let Some(names_v2) = self.names_v2_if_keys(operation) else {
            return Ok(());
        };
        if names_v2 && matches!(operation, Operation::Watch(_)) {
            self.has_watched_v2.set(true);
        }
        self.check_keys(names_v2)
    }

    /// Returns true if an operation names keys of the v2 API, whether these are withheld or not.
    pub(super) fn names_v2(&self, operation: &Operation<'_>) -> bool {
        self.names_v2_if_keys(operation) == Some(true)
    }

    /// Returns true if a watcher of this thread may include keys that are withheld now.
    pub(super) fn concerns_watchers(&self) -> bool {
        self.check_shadow().is_err() || (self.has_watched_v2.get() && self.protects_v2())
    }

    fn check_keys(&self, includes_v2: bool) -> Result<(), Status> {
        self.check_shadow()?;
        if includes_v2 && self.protects_v2() {
            return Err(v2_denial());
        }
        Ok(())
    }

    /// Works like [`Self::names_v2`], but returns `None` for an operation that is not about keys.
    fn names_v2_if_keys(&self, operation: &Operation<'_>) -> Option<bool> {
        Some(match *operation {
            Operation::Range(range) => self.includes_v2(&range.key, &range.range_end),
            Operation::Put(put) => self.includes_v2(&put.key, &[]),
            Operation::DeleteRange(delete) => self.includes_v2(&delete.key, &delete.range_end),
            Operation::ReadOnlyTxn(txn) | Operation::Txn(txn) => self.txn_names_v2(txn),
            Operation::Watch(watch) => self.includes_v2(&watch.key, &watch.range_end),
            _ => return None,
        })
    }

    /// Looks at all compares, and at the operations of both branches. The decoder limits the depth.
    fn txn_names_v2(&self, txn: &TxnRequest) -> bool {
        let mut compares = txn.compare.iter();
        let mut ops = txn.success.iter().chain(&txn.failure);
        compares.any(|compare| self.includes_v2(&compare.key, &compare.range_end))
            || ops.any(|op| match &op.request {
                Some(Request::RequestRange(range)) => self.names_v2(&Operation::Range(range)),
                Some(Request::RequestPut(put)) => self.names_v2(&Operation::Put(put)),
                Some(Request::RequestDeleteRange(delete)) => {
                    self.names_v2(&Operation::DeleteRange(delete))
                }
                Some(Request::RequestTxn(txn)) => self.txn_names_v2(txn),
                None => false,
            })
    }

    fn includes_v2(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.v2_ranges.iter().any(|(first, end)| {
            let reaches_first = match range_end {
                [] => key >= &first[..],
                [0] => true,
                range_end => range_end > &first[..],
            };
            reaches_first && key < &end[..]
        })
    }

    /// Returns true if only v2 authentication is on, or the store cannot tell.
    ///
    /// Reads a value only if v2 authentication was ever on, and the cache then keeps it.
    pub(super) fn protects_v2(&self) -> bool {
        !self.auth.is_enabled() && self.read_v2(|tree| tree.is_auth_enabled()).unwrap_or(true)
    }

    pub(super) fn v2_prefix(&self) -> String {
        String::from_utf8_lossy(self.layout.prefix()).into_owned()
    }

    /// Returns an operation that fails its transaction if v2 authentication is on.
    pub(super) fn v2_guard(&self) -> RequestOp {
        self.layout.fail_if_auth_enabled()
    }

    /// Returns the key of the v2 user `root`, if that exists.
    pub(super) fn v2_root_key(&self) -> Option<RootKey> {
        let root = self.read_v2(|tree| tree.user("root")).ok()??;
        RootKey::of_hash(root.password.as_bytes())
    }

    fn read_v2<T>(&self, read: impl Fn(&Tree<'_>) -> Result<T, Error>) -> Result<T, Error> {
        let reader = self.stores.reader();
        quorate_backend::permit_file_read(|| Tree::read_accounts(&self.layout, &reader, read))
    }
}
