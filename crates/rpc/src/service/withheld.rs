//! Keys that this member keeps from v3 clients although its users and roles do not, because they are protected elsewhere.
//!
//! A shadow withholds all keys while it lacks a protection of its source. Any member withholds the keys of the v2 API while only v2
//! authentication is on: etcd has these in a separate store.
use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use quorate_auth::{AuthReader, KeyRange, Operation};
use quorate_core::{CurrentStores, Handles};
use quorate_frontend::{Code, Status};
use quorate_proto::etcdserverpb::TxnRequest;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_v2::{Error, Layout, Tree};

use super::v2_root::ROOT;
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

/// State of the v2 API's own authentication.
#[derive(Clone, Copy, PartialEq, Eq)]
enum V2State {
    Open,
    Protected,
    /// It is on in a tree whose import has not finished.
    Importing,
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
        self.check_shadow()?;
        if self.includes_v2(range) && self.protects_v2() {
            return Err(Status::new(Code::PermissionDenied, V2_DATA));
        }
        Ok(())
    }

    /// Fails if an operation names withheld keys.
    pub(super) fn check(&self, operation: &Operation<'_>) -> Result<(), Status> {
        match *operation {
            Operation::Range(range) => self.check_keys(&range.key, &range.range_end),
            Operation::Put(put) => self.check_keys(&put.key, &[]),
            Operation::DeleteRange(delete) => self.check_keys(&delete.key, &delete.range_end),
            Operation::ReadOnlyTxn(txn) => self.check_txn(txn),
            Operation::Txn(txn) => match self.check_txn(txn) {
                // The client of an import writes the keys by transactions.
                Err(_) if !returns_values(txn) && self.v2_state() == V2State::Importing => Ok(()),
                checked => checked,
            },
            Operation::Watch(watch) => {
                let range = KeyRange {
                    key: &watch.key,
                    range_end: &watch.range_end,
                };
                if self.includes_v2(range) {
                    self.has_watched_v2.set(true);
                }
                self.check_range(range)
            }
            _ => Ok(()),
        }
    }

    /// Returns true if a watcher of this thread may include keys that are withheld now.
    pub(super) fn concerns_watchers(&self) -> bool {
        self.check_shadow().is_err() || (self.has_watched_v2.get() && self.protects_v2())
    }

    fn check_keys(&self, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        self.check_range(KeyRange { key, range_end })
    }

    /// Checks all compares, and the operations of both branches. The decoder limits the depth.
    fn check_txn(&self, txn: &TxnRequest) -> Result<(), Status> {
        for compare in &txn.compare {
            self.check_keys(&compare.key, &compare.range_end)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            self.check(&match &op.request {
                Some(Request::RequestRange(range)) => Operation::Range(range),
                Some(Request::RequestPut(put)) => Operation::Put(put),
                Some(Request::RequestDeleteRange(delete)) => Operation::DeleteRange(delete),
                Some(Request::RequestTxn(txn)) => Operation::Txn(txn),
                None => continue,
            })?;
        }
        Ok(())
    }

    fn includes_v2(&self, range: KeyRange<'_>) -> bool {
        self.v2_ranges.iter().any(|(first, end)| {
            let reaches_first = match range.range_end {
                [] => range.key >= &first[..],
                [0] => true,
                range_end => range_end > &first[..],
            };
            reaches_first && range.key < &end[..]
        })
    }

    /// Returns true if only v2 authentication is on, or the store cannot tell.
    pub(super) fn protects_v2(&self) -> bool {
        !self.auth.is_enabled() && self.v2_state() != V2State::Open
    }

    /// Returns the password hash of the v2 user `root`, if only v2 authentication is on.
    pub(super) fn v2_root_hash(&self) -> Option<String> {
        if !self.protects_v2() {
            return None;
        }
        let reader = self.stores.reader();
        let read = || Tree::read(&self.layout, &reader, |tree| tree.user(ROOT));
        let root = quorate_backend::permit_file_read(read).ok()??;
        Some(root.password)
    }

    /// Reads a value only if v2 authentication was ever on or a tree was imported, and the cache then keeps it.
    fn v2_state(&self) -> V2State {
        let reader = self.stores.reader();
        let read = || match Tree::read(&self.layout, &reader, Tree::is_auth_enabled) {
            Ok(false) => V2State::Open,
            Ok(true) | Err(Error::Store(_)) => V2State::Protected,
            Err(_) => match Tree::is_auth_enabled_during_import(&self.layout, &reader) {
                Ok(false) => V2State::Open,
                Ok(true) | Err(_) => V2State::Importing,
            },
        };
        quorate_backend::permit_file_read(read)
    }
}

/// Returns true if the response to a transaction may have values.
fn returns_values(txn: &TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.any(|op| match &op.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestPut(put)) => put.prev_kv,
        Some(Request::RequestDeleteRange(delete)) => delete.prev_kv,
        Some(Request::RequestTxn(txn)) => returns_values(txn),
        None => false,
    })
}
