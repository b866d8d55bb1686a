//! Handles with which other threads read the stores of a member.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use quorate_backend::{Backend, DamagedValue};
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb::RangeRequest;

use crate::quota::Quota;

/// Handles for reading the current stores.
#[derive(Clone)]
pub struct StoreHandles {
    /// Reader of keys, history and hashes.
    pub reader: Reader,
    /// Backend, for sizes and snapshots.
    pub backend: Backend,
    /// Quota, for the check before a proposal.
    pub quota: Quota,
}

impl StoreHandles {
    /// Returns handles whose reads fail instead of waiting for the disk.
    #[must_use]
    pub fn memory_only(self) -> Self {
        Self {
            reader: self.reader.memory_only(),
            backend: self.backend.memory_only(),
            quota: self.quota,
        }
    }

    /// Returns the keys whose current value is known to be damaged.
    pub fn damaged_keys(&self) -> Vec<DamagedValue> {
        let mut values = self.backend.damaged_values();
        values.retain(|value| {
            // The key is found only if it still exists and was not modified after the damaged revision.
            let request = RangeRequest {
                key: value.key.clone(),
                keys_only: true,
                max_mod_revision: value.revision.main,
                ..RangeRequest::default()
            };
            let response = self.reader.range(&request);
            response.is_ok_and(|response| !response.kvs.is_empty())
        });
        values
    }
}

/// Shared access to the current stores. A snapshot installation replaces all of them at once.
#[derive(Clone)]
pub struct CurrentStores {
    shared: Arc<Shared>,
}

struct Shared {
    generation: AtomicU64,
    current: RwLock<StoreHandles>,
}

impl CurrentStores {
    pub(crate) fn new(current: StoreHandles) -> Self {
        Self {
            shared: Arc::new(Shared {
                generation: AtomicU64::new(0),
                current: RwLock::new(current),
            }),
        }
    }

    /// Returns how often the stores were replaced. It costs one atomic load: callers that cache [`Self::current`]
    /// refresh it when this number changes.
    pub fn generation(&self) -> u64 {
        self.shared.generation.load(Ordering::Acquire)
    }

    /// Returns handles for the current stores.
    pub fn current(&self) -> StoreHandles {
        self.shared.current.read().clone()
    }

    /// Returns the reader of keys.
    pub fn reader(&self) -> Reader {
        self.shared.current.read().reader.clone()
    }

    /// Returns the backend.
    pub fn backend(&self) -> Backend {
        self.shared.current.read().backend.clone()
    }

    /// Returns the quota.
    pub fn quota(&self) -> Quota {
        self.shared.current.read().quota.clone()
    }

    /// Replaces the handles of all stores, increments the generation, and signals the watch hubs of the old store.
    pub(crate) fn replace(&self, current: StoreHandles) {
        let old = std::mem::replace(&mut *self.shared.current.write(), current);
        self.shared.generation.fetch_add(1, Ordering::AcqRel);
        old.reader.event_log().signal_subscribers();
    }
}
