//! Classification of writes for admission: the cost of each, and its flow, which is the queue that it waits in.
use quorate_core::{Flow, OPERATION_COST, Proposal, Request};
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::{RequestOp, TxnRequest};

/// Numbers of groups into which the users or first key segments of a connection are hashed, and of groups within each of
/// these. They limit the share and the memory that a client gets with many different prefixes.
const GROUPS: u64 = 1_024;
const SUBGROUPS: u64 = 37;

/// Most bytes of a key that are searched for its prefix.
const PREFIX_BYTES_MAX: usize = 128;

/// Returns the cost of a write, from its operations and bytes. Returns `None` for a request that needs no admission,
/// such as a compaction, an alarm, or one of the auth service.
pub(super) fn cost(proposal: &Proposal) -> Option<u64> {
    let (operations, bytes) = match &proposal.request {
        Request::Put(put) => (1, put.key.len() + put.value.len()),
        Request::DeleteRange(delete) => (1, delete.key.len() + delete.range_end.len()),
        Request::Txn(txn) => (
            count_operations(txn).max(1),
            prost::Message::encoded_len(txn),
        ),
        Request::LeaseGrant(_) | Request::LeaseRevoke(_) => (1, 0),
        _ => return None,
    };
    Some(operations * OPERATION_COST + bytes as u64)
}

/// Returns the number of operations in the longer branch, including those of nested transactions.
fn count_operations(txn: &TxnRequest) -> u64 {
    let count = |op: &RequestOp| match &op.request {
        Some(Operation::RequestTxn(nested)) => count_operations(nested),
        _ => 1,
    };
    let success: u64 = txn.success.iter().map(count).sum();
    let failure: u64 = txn.failure.iter().map(count).sum();
    success.max(failure)
}

/// Returns the flow in which a write waits for admission: its connection, and a group by user and key prefix.
/// `connection` must be even, because the odd number after it is used for leases.
///
/// Grants and revocations of leases count as a connection of their own, so that they do not wait behind the client's
/// other writes.
pub(super) fn flow(connection: u64, proposal: &Proposal) -> Flow {
    let is_lease = matches!(
        proposal.request,
        Request::LeaseGrant(_) | Request::LeaseRevoke(_)
    );
    let user = &proposal.identity.username;
    let key = key(&proposal.request);
    of_key(connection + u64::from(is_lease), user, key)
}

/// Returns the flow of a write to `key`. `user` is empty without authentication.
///
/// Writes of a connection share a flow if they have the same user, and `prefixes` returns the same for their keys.
pub(super) fn of_key(connection: u64, user: &str, key: &[u8]) -> Flow {
    let (first_segment, two_segments) = prefixes(key);
    // Without authentication, the first segment of the key stands in for the user.
    let owner = if user.is_empty() {
        first_segment
    } else {
        user.as_bytes()
    };
    let group = hash(owner) % GROUPS;
    let subgroup = hash(two_segments) % SUBGROUPS;
    Flow {
        connection,
        group: group * SUBGROUPS + subgroup,
    }
}

/// Returns a key up to its second slash, not counting a leading one, such as `/registry/pods/`. With fewer slashes, the
/// prefix ends at the last one or is empty.
pub(super) fn prefix(key: &[u8]) -> &[u8] {
    prefixes(key).1
}

/// Returns the first key of a request; empty if it has none.
pub(super) fn key(request: &Request) -> &[u8] {
    match request {
        Request::Put(put) => &put.key,
        Request::DeleteRange(delete) => &delete.key,
        Request::Txn(txn) => first_key_of_txn(txn),
        _ => &[],
    }
}

/// Returns the key of a transaction's first operation. If there is none or it is a nested transaction, returns the key
/// of the first comparison, or else an empty key.
pub(crate) fn first_key_of_txn(txn: &TxnRequest) -> &[u8] {
    let first = txn.success.iter().chain(&txn.failure).next();
    match first.and_then(|op| op.request.as_ref()) {
        Some(Operation::RequestPut(put)) => &put.key,
        Some(Operation::RequestDeleteRange(delete)) => &delete.key,
        Some(Operation::RequestRange(range)) => &range.key,
        _ => txn.compare.first().map_or(&[], |compare| &compare.key),
    }
}

/// Returns a key up to its first and up to its second slash, not counting a leading one: `/registry/` and
/// `/registry/pods/`. With one such slash both are the same, and with none both are empty.
fn prefixes(key: &[u8]) -> (&[u8], &[u8]) {
    let bytes = key.iter().enumerate().take(PREFIX_BYTES_MAX).skip(1);
    let mut ends = bytes.filter_map(|(at, byte)| (*byte == b'/').then_some(at + 1));
    let first_end = ends.next().unwrap_or(0);
    let second_end = ends.next().unwrap_or(first_end);
    (&key[..first_end], &key[..second_end])
}

/// Returns the FNV-1a hash with one more mixing step, because FNV-1a alone spreads the bits of short texts badly.
fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325, step);
    hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_auth::Identity;
    use quorate_core::Token;
    use quorate_proto::etcdserverpb as pb;

    use super::*;

    pub(in crate::raft_client) fn proposal(request: Request) -> Proposal {
        Proposal {
            token: Token(0),
            request,
            raw: None,
            identity: Identity::NONE,
            added_bytes: 0,
        }
    }

    pub(in crate::raft_client) fn put(key: &'static str) -> Proposal {
        proposal(Request::Put(pb::PutRequest {
            key: key.into(),
            ..Default::default()
        }))
    }

    #[test]
    fn writes_are_grouped_by_user_and_by_two_segments_of_their_key() {
        let group = |key| flow(2, &put(key)).group;
        assert_eq!(group("/registry/pods/a/b"), group("/registry/pods/c"));
        assert_ne!(group("/registry/pods/a"), group("/registry/leases/a"));
        assert_ne!(group("/registry/events/a"), group("/registry/leases/a"));
        assert_eq!(group("a/1"), group("a/2"));
        assert_ne!(group("a/1"), group("b/1"));
        assert_eq!(group("plain"), group(""));
        let of_user = |name: &str| {
            let mut put = put("a/1");
            put.identity.username = name.to_owned();
            flow(2, &put).group
        };
        assert_ne!(of_user("alice"), of_user("bob"));
    }

    #[test]
    fn cost_counts_operations_and_bytes() {
        assert_eq!(cost(&put("key")), Some(OPERATION_COST + 3));
        let txn = |success| TxnRequest {
            success,
            failure: vec![RequestOp::default()],
            ..Default::default()
        };
        let nested = RequestOp {
            request: Some(Operation::RequestTxn(txn(vec![RequestOp::default(); 3]))),
        };
        let txn = proposal(Request::Txn(txn(vec![nested; 2])));
        assert_eq!(cost(&txn), Some(6 * OPERATION_COST + 26));
    }
}
