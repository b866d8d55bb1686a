//! A prefix that requests get on all their keys, and that responses lose.
//!
//! Source: etcd v3.7.1 client/v3/namespace.
//!
//! Differs from etcd: locks and elections are in the namespace too. Otherwise `Unlock` could delete any key.
use bytes::Bytes;
use quorate_frontend::{Method, Status};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};

use super::message::rewrite;

/// A key prefix. With an empty one, messages are not even decoded.
#[derive(Debug)]
pub(super) struct Namespace(pub(super) Bytes);

impl Namespace {
    /// Adds the prefix to the keys of an encoded KV, lock or election request. Returns others, also `Watch`, unchanged.
    pub(super) fn request(&self, method: Method, body: Bytes) -> Result<Bytes, Status> {
        let leader = |leader: &mut election::LeaderKey| {
            leader.name = self.join(&leader.name);
            self.add(&mut leader.key);
        };
        match method {
            _ if self.0.is_empty() => Ok(body),
            Method::KvRange | Method::KvRangeStream => {
                rewrite(&body, |range: &mut pb::RangeRequest| {
                    self.add_range(&mut range.key, &mut range.range_end)
                })
            }
            Method::KvPut => rewrite(&body, |put: &mut pb::PutRequest| self.add(&mut put.key)),
            Method::KvDeleteRange => rewrite(&body, |delete: &mut pb::DeleteRangeRequest| {
                self.add_range(&mut delete.key, &mut delete.range_end)
            }),
            Method::KvTxn => rewrite(&body, |txn| self.add_txn(txn)),
            Method::LockLock => rewrite(&body, |call: &mut lock::LockRequest| {
                call.name = self.join(&call.name)
            }),
            Method::LockUnlock => rewrite(&body, |call: &mut lock::UnlockRequest| {
                self.add(&mut call.key)
            }),
            Method::ElectionCampaign => rewrite(&body, |call: &mut election::CampaignRequest| {
                call.name = self.join(&call.name)
            }),
            Method::ElectionLeader | Method::ElectionObserve => {
                rewrite(&body, |call: &mut election::LeaderRequest| {
                    call.name = self.join(&call.name)
                })
            }
            Method::ElectionProclaim => rewrite(&body, |call: &mut election::ProclaimRequest| {
                call.leader.iter_mut().for_each(leader)
            }),
            Method::ElectionResign => rewrite(&body, |call: &mut election::ResignRequest| {
                call.leader.iter_mut().for_each(leader)
            }),
            _ => Ok(body),
        }
    }

    /// Removes the prefix from the keys of an encoded response of any method but `Watch`. Also drops a lease's attached
    /// keys that are outside the namespace.
    pub(super) fn response(&self, method: Method, body: Bytes) -> Result<Bytes, Status> {
        match method {
            _ if self.0.is_empty() => Ok(body),
            Method::KvRange => rewrite(&body, |range: &mut pb::RangeResponse| {
                self.strip_all(&mut range.kvs)
            }),
            Method::KvRangeStream => rewrite(&body, |part: &mut pb::RangeStreamResponse| {
                self.strip_all(
                    part.range_response
                        .iter_mut()
                        .flat_map(|range| &mut range.kvs),
                );
            }),
            Method::KvPut => rewrite(&body, |put: &mut pb::PutResponse| {
                self.strip_all(&mut put.prev_kv)
            }),
            Method::KvDeleteRange => rewrite(&body, |delete: &mut pb::DeleteRangeResponse| {
                self.strip_all(&mut delete.prev_kvs)
            }),
            Method::KvTxn => rewrite(&body, |txn| self.strip_txn(txn)),
            Method::LeaseTimeToLive => rewrite(&body, |lease: &mut pb::LeaseTimeToLiveResponse| {
                lease.keys.retain(|key| key.starts_with(&self.0));
                lease.keys.iter_mut().for_each(|key| self.strip(key));
            }),
            Method::LockLock => rewrite(&body, |held: &mut lock::LockResponse| {
                self.strip(&mut held.key)
            }),
            Method::ElectionCampaign => rewrite(&body, |won: &mut election::CampaignResponse| {
                if let Some(leader) = &mut won.leader {
                    self.strip(&mut leader.name);
                    self.strip(&mut leader.key);
                }
            }),
            Method::ElectionLeader | Method::ElectionObserve => {
                rewrite(&body, |leader: &mut election::LeaderResponse| {
                    self.strip_all(&mut leader.kv)
                })
            }
            _ => Ok(body),
        }
    }

    /// Returns a new buffer with the prefix and the key.
    pub(super) fn join(&self, key: &[u8]) -> Bytes {
        [&self.0[..], key].concat().into()
    }

    /// Returns a request's `range_end` inside the namespace. An empty one stays empty, and a zero byte becomes the end
    /// of the namespace.
    pub(super) fn range_end(&self, end: &[u8]) -> Bytes {
        match end {
            [] => Bytes::new(),
            [0] => prefix_end(&self.0),
            _ => self.join(end),
        }
    }

    /// Removes the prefix from the key of each pair. A key without the prefix stays unchanged.
    pub(super) fn strip_all<'a>(&self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        kvs.into_iter().for_each(|kv| self.strip(&mut kv.key));
    }

    /// Adds the prefix. An empty key stays empty, so that the member rejects it.
    fn add(&self, key: &mut Bytes) {
        if !key.is_empty() {
            *key = self.join(key);
        }
    }

    /// Adds the prefix to the `key` and the `range_end` of a request. An empty key stays empty.
    pub(super) fn add_range(&self, key: &mut Bytes, end: &mut Bytes) {
        self.add(key);
        *end = self.range_end(end);
    }

    /// Adds the prefix to the keys of all comparisons and operations, also in nested transactions.
    fn add_txn(&self, txn: &mut pb::TxnRequest) {
        for compare in &mut txn.compare {
            self.add_to_txn(&mut compare.key, &mut compare.range_end);
        }
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut operation.request {
                Some(Request::RequestRange(range)) => {
                    self.add_to_txn(&mut range.key, &mut range.range_end)
                }
                Some(Request::RequestPut(put)) => self.add(&mut put.key),
                Some(Request::RequestDeleteRange(delete)) => {
                    self.add_to_txn(&mut delete.key, &mut delete.range_end)
                }
                Some(Request::RequestTxn(nested)) => self.add_txn(nested),
                None => {}
            }
        }
    }

    /// Adds the prefix to a key range of a transaction, also if the key is empty, as etcd does. A member does not
    /// reject every empty key in a transaction, and such a range would otherwise begin outside the namespace.
    fn add_to_txn(&self, key: &mut Bytes, end: &mut Bytes) {
        *key = self.join(key);
        *end = self.range_end(end);
    }

    fn strip(&self, key: &mut Bytes) {
        if key.starts_with(&self.0) {
            *key = key.slice(self.0.len()..);
        }
    }

    /// Removes the prefix from all keys in the response to a transaction, also in nested transactions.
    fn strip_txn(&self, txn: &mut pb::TxnResponse) {
        for operation in &mut txn.responses {
            match &mut operation.response {
                Some(Response::ResponseRange(range)) => self.strip_all(&mut range.kvs),
                Some(Response::ResponsePut(put)) => self.strip_all(&mut put.prev_kv),
                Some(Response::ResponseDeleteRange(delete)) => self.strip_all(&mut delete.prev_kvs),
                Some(Response::ResponseTxn(nested)) => self.strip_txn(nested),
                None => {}
            }
        }
    }
}

/// Returns the first key after all keys with this prefix, or a zero byte if there is none.
pub(super) fn prefix_end(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|&byte| byte < u8::MAX) {
        Some(at) => [&prefix[..at], &[prefix[at] + 1]].concat().into(),
        None => Bytes::from_static(&[0]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_range_ends_with_the_namespace() {
        let end = |prefix: &'static [u8]| Namespace(prefix.into()).range_end(&[0]);
        assert_eq!(end(b"a/"), "a0");
        assert_eq!(end(b"a\xff"), "b");
        assert_eq!(end(b"\xff"), "\0");
        assert_eq!(end(b""), "\0");
    }
}
