//! Refusal of writes during an overload, before they become calls.
//!
//! A call that admission refuses has cost a quarter of one that is done, so four times the possible load would leave no time
//! for any work. Here the same decision is made from the received bytes, without a stream, a call or an allocation.
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use quorate_core::OPERATION_COST;
use quorate_mvcc::is_read_only;
use quorate_proto::etcdserverpb as pb;

use super::context::{Context, decode};
use super::credentials::Credentials;
use crate::client_certificate::ClientCertificate;
use crate::connection_info::CallOrigin;
use crate::metadata::Metadata;
use crate::method::Method;
use crate::raft_client::{WriteSource, first_key_of_txn};

/// First byte of a put or a delete as clients encode them: the tag of the key.
const KEY_TAG: u8 = 1 << 3 | 2;

/// Judge of the writes that a connection has received with one read. See [`Service::load_shedder`](crate::Service::load_shedder).
pub struct LoadShedder {
    context: Rc<Context>,
    has_client_cert_auth: bool,
    /// Cost of the writes that have passed. Admission learns of them only when their calls start.
    passed_cost: u64,
}

impl std::fmt::Debug for LoadShedder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoadShedder").finish_non_exhaustive()
    }
}

impl LoadShedder {
    /// Methods whose requests may be refused.
    pub(crate) const METHODS: [Method; 3] = [Method::KvPut, Method::KvDeleteRange, Method::KvTxn];

    /// Creates a shedder, or returns `None` if the thread is not overloaded.
    pub(super) fn new(context: &Rc<Context>, has_client_cert_auth: bool) -> Option<Self> {
        context.raft_client.is_overloaded().then(|| {
            context.raft_client.set_time(Instant::now());
            Self {
                context: context.clone(),
                has_client_cert_auth,
                passed_cost: 0,
            }
        })
    }

    /// Returns the name of the calling user, which is empty without authentication. Returns `None` if the credentials are
    /// invalid, or cannot be checked at once.
    pub(crate) fn user(
        &self,
        metadata: Metadata,
        certificate: Option<ClientCertificate>,
    ) -> Option<String> {
        let credentials = Credentials {
            token: metadata.token,
            certificate: certificate.filter(|_| self.has_client_cert_auth),
        };
        Some(self.context.try_identity(&credentials)?.ok()?.username)
    }

    /// Refuses a request if it is a write that admission would refuse on arrival, and returns whether it did.
    pub(crate) fn refuse(
        &mut self,
        origin: CallOrigin,
        user: &str,
        method: Method,
        message: &[u8],
    ) -> bool {
        let mut refuse = |key: &[u8]| {
            let write = WriteSource { origin, user, key };
            let is_refused = self.context.raft_client.shed(&write, self.passed_cost);
            self.passed_cost += if is_refused { 0 } else { OPERATION_COST };
            is_refused
        };
        match method {
            Method::KvPut | Method::KvDeleteRange => leading_key(message).is_some_and(refuse),
            Method::KvTxn => decode::<pb::TxnRequest>(Bytes::copy_from_slice(message))
                .is_ok_and(|txn| !is_read_only(&txn) && refuse(first_key_of_txn(&txn))),
            _ => false,
        }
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
