//! Keys and requests of locks and elections.
//!
//! A queue consists of the keys that begin with its name and a slash. The id of a lease follows in hexadecimal, so each lease has
//! at most one key in a queue. The oldest key holds the lock, or leads. Each other key waits until the next older one is deleted,
//! so that a deletion wakes only one waiter.
//!
//! Clients of etcd create the same keys, so all locks and elections with the same name exclude each other.
//!
//! Source: etcd v3.7.1 `client/v3/concurrency/{key,mutex,election}.go`.
use bytes::Bytes;

use crate::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::response_op::Response;
use crate::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
    TxnResponse,
};
use crate::mvccpb::KeyValue;

/// Queue of a lock or an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyQueue {
    /// Name with the slash.
    prefix: Bytes,
}

/// Key in a queue, as long as it is not deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedKey {
    /// The key.
    pub key: Bytes,
    /// Revision at which the key was created. A key that is deleted and created again has another one.
    pub create_revision: i64,
}

/// State of a queue after [`KeyQueue::add`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Added {
    /// Key of the lease.
    pub key: QueuedKey,
    /// Header of the response.
    pub header: ResponseHeader,
    /// True if the key is the oldest one.
    pub is_first: bool,
    /// Value of the key if it was in the queue before.
    pub old_value: Option<Bytes>,
}

/// Position of a key in its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    /// The key is the oldest one. Contains the header of the response.
    First(ResponseHeader),
    /// The key was deleted, for example with its lease.
    Deleted,
    /// Another key is the next older one.
    Behind {
        /// The next older key.
        key: Bytes,
        /// Revision of the read.
        revision: i64,
    },
}

impl KeyQueue {
    /// Creates the queue of the lock or election with this name.
    pub fn new(name: &[u8]) -> Self {
        Self {
            prefix: [name, b"/"].concat().into(),
        }
    }

    /// Returns the range of all keys in the queue: its start, and its exclusive end.
    pub fn range(&self) -> (Bytes, Bytes) {
        let name = &self.prefix[..self.prefix.len() - 1];
        // `0` follows the slash.
        (self.prefix.clone(), [name, b"0"].concat().into())
    }

    /// Returns the key that a lease has in this queue: the name, a slash and the lease id in hexadecimal.
    pub fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let id = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.prefix, id.as_bytes()].concat().into()
    }

    /// Creates a request for the oldest key.
    pub fn oldest(&self) -> RangeRequest {
        let (key, range_end) = self.range();
        RangeRequest {
            key,
            range_end,
            limit: 1,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        }
    }

    /// Creates a transaction that adds the lease's key unless it exists, and reads the oldest key of the queue.
    pub fn add(&self, lease: i64, value: Bytes) -> TxnRequest {
        let key = self.key(lease);
        let oldest = op(Request::RequestRange(self.oldest()));
        let get = op(Request::RequestRange(get(&key)));
        // The create revision 0 makes the condition true only if the key does not exist.
        let entry = QueuedKey {
            key,
            create_revision: 0,
        };
        let put = op(entry.put_request(lease, value));
        TxnRequest {
            compare: vec![entry.is_unchanged()],
            success: vec![put, oldest.clone()],
            failure: vec![get, oldest],
        }
    }

    /// Interprets the response to [`KeyQueue::add`]: returns the lease's key, whether it is the oldest one in the
    /// queue, and its value if it already existed.
    pub fn added(&self, lease: i64, response: &TxnResponse) -> Added {
        let header = response.header.unwrap_or_default();
        // The first operation returns a key only in the failure branch, where it already existed. Otherwise this
        // transaction has created the key, at the revision in the header.
        let existing = first_kv(response, 0);
        let create_revision = existing.map_or(header.revision, |kv| kv.create_revision);
        let oldest = first_kv(response, 1);
        Added {
            key: QueuedKey {
                key: self.key(lease),
                create_revision,
            },
            header,
            is_first: oldest.is_none_or(|oldest| oldest.create_revision == create_revision),
            old_value: existing.map(|kv| kv.value.clone()),
        }
    }

    /// Creates a transaction that reads a key and the next older one in the queue. `QueuedKey::position` interprets the
    /// response.
    pub fn find(&self, entry: &QueuedKey) -> TxnRequest {
        let next_older = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: entry.create_revision - 1,
            ..self.oldest()
        };
        let reads = [get(&entry.key), next_older];
        TxnRequest {
            success: reads.map(|read| op(Request::RequestRange(read))).into(),
            ..Default::default()
        }
    }
}

impl QueuedKey {
    /// Reads from the response to [`KeyQueue::find`] whether this key is the oldest, is deleted, or waits for another.
    pub fn position(&self, response: &TxnResponse) -> Position {
        let own = first_kv(response, 0);
        // A key with another create revision was deleted and created again, and has lost its place in the queue.
        if own.is_none_or(|own| own.create_revision != self.create_revision) {
            return Position::Deleted;
        }
        let header = response.header.unwrap_or_default();
        match first_kv(response, 1) {
            None => Position::First(header),
            Some(older) => Position::Behind {
                key: older.key.clone(),
                revision: header.revision,
            },
        }
    }

    /// Creates a transaction that changes the value of the key. It does not succeed if the key was deleted.
    pub fn put(&self, lease: i64, value: Bytes) -> TxnRequest {
        self.run_if_unchanged(self.put_request(lease, value))
    }

    /// Creates a transaction that deletes the key. It does not succeed if the key was deleted before.
    pub fn delete(&self) -> TxnRequest {
        self.run_if_unchanged(Request::RequestDeleteRange(DeleteRangeRequest {
            key: self.key.clone(),
            ..Default::default()
        }))
    }

    fn put_request(&self, lease: i64, value: Bytes) -> Request {
        Request::RequestPut(PutRequest {
            key: self.key.clone(),
            value,
            lease,
            ..Default::default()
        })
    }

    /// Creates a transaction that runs the request only if the key still has its create revision.
    fn run_if_unchanged(&self, request: Request) -> TxnRequest {
        TxnRequest {
            compare: vec![self.is_unchanged()],
            success: vec![op(request)],
            failure: Vec::new(),
        }
    }

    /// Creates the condition that the key has its create revision; 0 means that it does not exist.
    fn is_unchanged(&self) -> Compare {
        Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Create.into(),
            key: self.key.clone(),
            range_end: Bytes::new(),
            target_union: Some(TargetUnion::CreateRevision(self.create_revision)),
        }
    }
}

fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

/// Creates a request that reads one key.
fn get(key: &Bytes) -> RangeRequest {
    RangeRequest {
        key: key.clone(),
        ..Default::default()
    }
}

/// Returns the first key-value of the operation at this position in a transaction's response, if that is a range.
fn first_kv(response: &TxnResponse, operation: usize) -> Option<&KeyValue> {
    match response.responses.get(operation)?.response.as_ref()? {
        Response::ResponseRange(range) => range.kvs.first(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_names_that_clients_of_etcd_give_them() {
        let queue = KeyQueue::new(b"a\xff");
        assert_eq!(queue.key(0x0abc), b"a\xff/abc"[..]);
        assert_eq!(queue.key(-5), b"a\xff/-5"[..]);
        assert_eq!(queue.key(i64::MIN), b"a\xff/-8000000000000000"[..]);
        let (start, end) = queue.range();
        assert_eq!((&start[..], &end[..]), (&b"a\xff/"[..], &b"a\xff0"[..]));
    }
}
