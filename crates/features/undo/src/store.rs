//! The cluster, as an undo uses it.
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest};
use quorate_proto::mvccpb::KeyValue;

use crate::FileError;

/// Number of keys that a scan reads at once. Most scans end at their first key.
const PAGE_KEYS: i64 = 50;

/// The current keys and leases of a cluster. An error ends the undo.
#[expect(async_fn_in_trait, reason = "an undo runs on one thread")]
pub trait Store {
    /// A failure that any other key would get too.
    type Error: From<FileError>;

    /// Reads keys. Returns `None` if the user may not read them.
    async fn range(&self, request: &RangeRequest) -> Result<Option<RangeResponse>, Self::Error>;

    /// Sends a transaction. It may be applied although this fails, and may be sent twice.
    async fn txn(&self, request: &TxnRequest) -> Result<Sent, Self::Error>;

    /// Returns true if a lease exists.
    async fn has_lease(&self, id: i64) -> Result<bool, Self::Error>;

    /// Waits while the controllers of Kubernetes work.
    async fn pause(&self, duration: Duration);
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sent {
    /// It was applied in this revision.
    Written(i64),
    /// A comparison has failed.
    Conflict,
    /// The lease of a key no longer exists.
    LeaseEnded,
    /// One of its keys is refused, with this cause and remedy.
    Refused(String),
}

/// The state of a key.
pub(crate) enum Lookup {
    Found(KeyValue),
    Missing,
    /// The user may not read it.
    Hidden,
}

pub(crate) async fn look_up<S: Store>(store: &S, key: &[u8]) -> Result<Lookup, S::Error> {
    let request = RangeRequest {
        key: Bytes::copy_from_slice(key),
        ..RangeRequest::default()
    };
    Ok(match store.range(&request).await? {
        Some(mut response) => response.kvs.pop().map_or(Lookup::Missing, Lookup::Found),
        None => Lookup::Hidden,
    })
}

/// Shows `visit` the keys with a prefix until it returns false. Returns false if the user may not read them.
pub(crate) async fn scan<S: Store>(
    store: &S,
    prefix: &str,
    mut visit: impl FnMut(&KeyValue) -> bool,
) -> Result<bool, S::Error> {
    let mut request = RangeRequest {
        limit: PAGE_KEYS,
        ..quorate_insight::query::prefix_request(prefix.as_bytes())
    };
    loop {
        let Some(page) = store.range(&request).await? else {
            return Ok(false);
        };
        let wants_more = page.kvs.iter().all(&mut visit);
        match page.kvs.last() {
            Some(last) if wants_more && page.more => {
                request.key = [&last.key[..], b"\0"].concat().into();
            }
            _ => return Ok(true),
        }
    }
}
