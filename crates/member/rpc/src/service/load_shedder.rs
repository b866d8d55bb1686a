//! Refusal of writes during an overload, before they become calls.
//!
//! A call that admission refuses has cost a quarter of one that is done, so four times the possible load would leave no time
//! for any work. Here the same decision is made from the received bytes, without a stream or a call. Such a write is not
//! validated, and has no trace span and no duration in the metrics.
use std::borrow::Cow;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use quorate_frontend::shedder::WriteFilter;
use quorate_frontend::{Call, LoadShedder, Method};
use quorate_insight::traffic::Counts;
use quorate_mvcc::is_read_only;
use quorate_proto::etcdserverpb as pb;

use super::context::{Context, decode};
use super::insight::{amount, count_traffic};
use crate::raft_client::{PassedWrites, WriteSource, first_key_of_txn};

/// First byte of a put or a delete as clients encode them: the tag of the key.
const KEY_TAG: u8 = 1 << 3 | 2;

/// Filter that selects the writes which admission would refuse on arrival.
struct AdmissionFilter {
    context: Rc<Context>,
    passed: PassedWrites,
}

/// Creates a shedder, or returns `None` if the thread is not overloaded. Also returns `None` without a leader: calls
/// must then fail with "no leader" instead of "too many requests", because only that makes clients switch to another
/// member.
pub(super) fn during_overload(context: &Rc<Context>) -> Option<LoadShedder> {
    if !context.raft_client.is_overloaded() || context.handles.view.leader().0 == 0 {
        return None;
    }
    context.raft_client.set_time(Instant::now());
    Some(LoadShedder::new(AdmissionFilter {
        context: context.clone(),
        passed: PassedWrites::default(),
    }))
}

impl WriteFilter for AdmissionFilter {
    fn user(&self, call: &Call) -> Option<String> {
        Some(self.context.try_identity(call)?.ok()?.username)
    }

    /// Returns true if `message` is a write that admission would refuse, so that the caller rejects it without starting
    /// a call. The refused write still counts in the traffic statistics.
    fn try_refuse(&mut self, call: &Call, user: &str, method: Method, message: &[u8]) -> bool {
        let Some(key) = key_of_write(method, message) else {
            return false;
        };
        let write = WriteSource {
            origin: call.origin(),
            user,
            key: &key,
        };
        let is_shed = self.context.raft_client.try_shed(&write, &mut self.passed);
        if is_shed {
            let counts = Counts {
                writes: 1.0,
                bytes: amount(message.len()),
                ..Counts::default()
            };
            count_traffic(&self.context, call, &[(&key, &[])], counts);
        }
        is_shed
    }
}

/// Returns the first key of an encoded put, delete or writing transaction. Returns `None` for any other or a malformed
/// request, and for a put or delete that does not begin with its key.
fn key_of_write(method: Method, message: &[u8]) -> Option<Cow<'_, [u8]>> {
    match method {
        Method::KvPut | Method::KvDeleteRange => leading_key(message).map(Cow::from),
        Method::KvTxn => {
            let txn: pb::TxnRequest = decode(Bytes::copy_from_slice(message)).ok()?;
            (!is_read_only(&txn)).then(|| first_key_of_txn(&txn).to_vec().into())
        }
        _ => None,
    }
}

/// Returns the key of an encoded put or delete, if it is the first field.
fn leading_key(message: &[u8]) -> Option<&[u8]> {
    let mut rest = message.strip_prefix(&[KEY_TAG])?;
    let len = prost::decode_length_delimiter(&mut rest).ok()?;
    rest.get(..len)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn transaction_counts_only_if_it_writes() {
        use pb::request_op::Request;
        let key_of = |request| {
            let txn = pb::TxnRequest {
                success: vec![pb::RequestOp {
                    request: Some(request),
                }],
                ..Default::default()
            };
            key_of_write(Method::KvTxn, &txn.encode_to_vec()).map(Cow::into_owned)
        };
        let put = pb::PutRequest {
            key: "a".into(),
            ..Default::default()
        };
        let range = pb::RangeRequest {
            key: "a".into(),
            ..Default::default()
        };
        assert_eq!(key_of_write(Method::KvRange, &range.encode_to_vec()), None);
        assert_eq!(key_of(Request::RequestPut(put)), Some(b"a".to_vec()));
        assert_eq!(key_of(Request::RequestRange(range)), None);
    }

    #[test]
    fn key_is_found_without_decoding_the_rest() {
        for key in [vec![b'k'], vec![b'k'; 300]] {
            let put = pb::PutRequest {
                key: key.clone().into(),
                value: "value".into(),
                ..Default::default()
            };
            let delete = pb::DeleteRangeRequest {
                key: key.clone().into(),
                ..Default::default()
            };
            assert_eq!(leading_key(&put.encode_to_vec()), Some(&key[..]));
            let delete = delete.encode_to_vec();
            assert_eq!(leading_key(&delete), Some(&key[..]));
            assert_eq!(leading_key(&delete[..delete.len() - 1]), None);
        }
        assert_eq!(leading_key(&[]), None);
        assert_eq!(leading_key(&[2 << 3 | 2, 1, b'v']), None);
    }
}
