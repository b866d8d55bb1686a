//! Handles of a member for the API server: the queue for submissions, and the stores and status that it reads directly.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use quorate_auth::AuthReader;
use quorate_backend::{Backend, DamagedValue};
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb::RangeRequest;

use crate::quota::Quota;
use crate::status::MemberStatus;
use crate::{Author, Submission, SubmitResult, Token};

/// Queue of submissions from the API server to the raft loop.
pub trait RequestQueue: Send + Sync {
    /// Moves submissions from the front of `submissions` into the queue, in order, as many as fit, and wakes the raft loop.
    ///
    /// The caller must reject the submissions that remain in the vector with "too many requests". Never blocks.
    fn submit(&self, submissions: &mut Vec<Submission>);

    /// Submits as `submit` does, together with the author of each proposal, in the order of the proposals. Empties
    /// `authors`. This default discards the authors.
    #[doc(hidden)]
    fn submit_with_authors(
        &self,
        submissions: &mut Vec<Submission>,
        authors: &mut Vec<(Token, Author)>,
    ) {
        authors.clear();
        self.submit(submissions);
    }

    /// Stops the member because required state cannot be read. Never blocks.
    fn fail(&self, why: String);

    /// Returns the time that the raft loop has worked since its start, in microseconds; 0 if that is not measured.
    fn busy_us(&self) -> u64 {
        0
    }
}

/// Receiver of the raft loop's results in the API server.
pub trait ReplySink: Send {
    /// Delivers all results of one iteration of the raft loop, and wakes each caller's thread once. Never blocks.
    fn deliver(&mut self, replies: Vec<(Token, SubmitResult)>);

    /// Notifies the watch streams that new events concern. Never blocks.
    fn published(&mut self);
}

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
    #[doc(hidden)]
    #[must_use]
    pub fn memory_only(self) -> Self {
        Self {
            reader: self.reader.memory_only(),
            backend: self.backend.memory_only(),
            quota: self.quota,
        }
    }

    /// Returns the keys whose current value is known to be damaged.
    #[doc(hidden)]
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

/// Everything that the API server needs of a member. It is cheap to clone, and valid as long as the member exists.
#[derive(Clone)]
pub struct Handles {
    /// Queue for requests to the raft loop.
    pub intake: Arc<dyn RequestQueue>,
    /// Ids, term, leader, alarms and members.
    pub view: Arc<MemberStatus>,
    /// Keys, sizes and the quota.
    pub live: CurrentStores,
    /// Auth tokens and permissions.
    pub auth: AuthReader,
}
