//! Keys and other names in requests, and numbers in responses.
use std::fmt::Write as _;
use std::iter;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use quorate_frontend::{InsightMethod, Message, Method};
use quorate_insight::audit::{KEY_BYTES_MAX, Level};
use quorate_insight::text::escape_start;
use quorate_insight::traffic::{Counts, Share};
use quorate_mvcc::is_read_only;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::{FieldType, MessageDescriptor, MethodDescriptor, decode, etcdserverpb as pb};

use super::observer::amount;
use super::table::rules;
use crate::raft_client::Outcome;
use crate::service::context::Context;

/// Fields of requests that may be logged, and those of them that people know in hexadecimal. No other field is ever shown.
const NAMES: [&str; 15] = [
    "name",
    "user",
    "role",
    "perm",
    "permType",
    "leader",
    "key",
    "range_end",
    "peerURLs",
    "isLearner",
    "revision",
    "version",
    "TTL",
    "action",
    "alarm",
];
const IDS: [&str; 4] = ["ID", "targetID", "memberID", "lease"];
/// Length of a target from which no further field is added, in bytes.
const TARGET_BYTES_MAX: usize = 4 << 10;

/// Numbers at the beginning of a response.
#[derive(Clone, Copy, Default)]
pub(super) struct ResponseHead {
    pub(super) revision: Option<i64>,
    /// The field after the header if it is a number, and otherwise 0: `succeeded`, or the id of a lease.
    pub(super) number: u64,
}

impl ResponseHead {
    /// Decodes the start of an encoded response. Returns `None` if it does not begin with a header.
    pub(super) fn of(response: &Message) -> Option<Self> {
        /// Protobuf tags of field 1 as a message, and of field 2 as a varint.
        const HEADER_TAG: u8 = 1 << 3 | 2;
        const NUMBER_TAG: u8 = 2 << 3;
        let mut unread = response.first_bytes().strip_prefix(&[HEADER_TAG])?;
        let header = pb::ResponseHeader::decode_length_delimited(&mut unread).ok()?;
        let number = match unread.strip_prefix(&[NUMBER_TAG]) {
            Some(mut varint) => decode_varint(&mut varint).unwrap_or(0),
            None => 0,
        };
        Some(Self {
            revision: (header.revision != 0).then_some(header.revision),
            number,
        })
    }
}

/// Kind and keys of a request.
pub(super) struct Described {
    pub(super) level: Level,
    /// Its operations.
    pub(super) ranges: Vec<Operation>,
    /// True if it has a deletion.
    pub(super) has_deletion: bool,
}

/// A read or a write of a range.
pub(super) struct Operation {
    pub(super) key: Bytes,
    pub(super) end: Bytes,
    /// Its own traffic, as far as it is known.
    counts: Counts,
}

/// Returns the lowest level of the audit log that may have calls of a method.
pub(super) fn level_of(method: Method, insight_method: Option<InsightMethod>) -> Level {
    use Method as M;
    if let Some(insight_method) = insight_method {
        return rules(insight_method).audit_level;
    }
    match method {
        M::KvPut | M::KvDeleteRange | M::KvTxn | M::LeaseGrant | M::LeaseRevoke => Level::Writes,
        M::LockLock
        | M::LockUnlock
        | M::ElectionCampaign
        | M::ElectionProclaim
        | M::ElectionResign => Level::Writes,
        M::AuthStatus | M::AuthUserGet | M::AuthUserList | M::AuthRoleGet | M::AuthRoleList => {
            Level::All
        }
        M::ClusterMemberAdd
        | M::ClusterMemberRemove
        | M::ClusterMemberUpdate
        | M::ClusterMemberPromote => Level::Admin,
        M::KvCompact | M::MaintenanceAlarm | M::MaintenanceDefragment | M::MaintenanceSnapshot => {
            Level::Admin
        }
        M::MaintenanceMoveLeader | M::MaintenanceDowngrade => Level::Admin,
        _ if method.path().starts_with("/etcdserverpb.Auth/") => Level::Admin,
        _ => Level::All,
    }
}

impl Described {
    /// Decodes the request in `body` to find its audit level and its key ranges with their traffic.
    ///
    /// `succeeded` is the result of a transaction's compares, if known; then only the branches that ran count.
    /// `outcomes` are the results of its operations in depth-first order. A request that only reads gets `Level::All`.
    pub(super) fn new(
        method: Method,
        body: &Bytes,
        succeeded: Option<bool>,
        outcomes: &[Outcome],
    ) -> Self {
        let mut described = Self {
            level: level_of(method, None),
            ranges: Vec::new(),
            has_deletion: false,
        };
        let request = match method {
            Method::KvRange | Method::KvRangeStream => decode(body).ok().map(Request::RequestRange),
            Method::KvPut => decode(body).ok().map(Request::RequestPut),
            Method::KvDeleteRange => decode(body).ok().map(Request::RequestDeleteRange),
            Method::KvTxn => decode(body).ok().map(Request::RequestTxn),
            Method::WatchWatch => pb::WatchCreateRequest::decode(body.clone())
                .ok()
                .map(|create| {
                    Request::RequestRange(pb::RangeRequest {
                        key: create.key,
                        range_end: create.range_end,
                        ..pb::RangeRequest::default()
                    })
                }),
            _ => None,
        };
        let only_reads = match &request {
            Some(Request::RequestTxn(txn)) => is_read_only(txn),
            _ if method == Method::MaintenanceAlarm => {
                let get = i32::from(pb::alarm_request::AlarmAction::Get);
                decode::<pb::AlarmRequest>(body).is_ok_and(|alarm| alarm.action == get)
            }
            _ => false,
        };
        if only_reads {
            described.level = Level::All;
        }
        match succeeded {
            Some(succeeded) => {
                // The notes have the outcomes of the transaction's operations, but not its own.
                let txn_outcome = iter::once(Outcome::Txn { succeeded });
                described.add(request, &mut txn_outcome.chain(outcomes.iter().copied()));
            }
            None => described.add(request, &mut iter::empty()),
        }
        described
    }

    /// Adds the range of an operation with its traffic, or the ranges of a transaction. Each operation consumes the
    /// next of `outcomes`, which must be in the same order.
    fn add(&mut self, request: Option<Request>, outcomes: &mut impl Iterator<Item = Outcome>) {
        let Some(request) = request else { return };
        let mut counts = Counts::default();
        let (key, end) = match request {
            Request::RequestRange(range) => {
                counts.reads = 1.0;
                (range.key, range.range_end)
            }
            Request::RequestPut(put) => {
                counts.writes = 1.0;
                counts.bytes = amount(put.value.len());
                (put.key, Bytes::new())
            }
            Request::RequestDeleteRange(delete) => {
                counts.writes = 1.0;
                self.has_deletion = true;
                (delete.key, delete.range_end)
            }
            Request::RequestTxn(txn) => return self.add_txn(txn, outcomes),
        };
        counts.bytes += amount(key.len() + end.len());
        if let Some(Outcome::Keys { scanned, bytes }) = outcomes.next() {
            counts.scanned = amount(scanned);
            counts.bytes += amount(bytes);
        }
        self.ranges.push(Operation { key, end, counts });
    }

    /// Adds the operations of the branch that ran, or of both branches if the outcome is unknown.
    fn add_txn(&mut self, txn: pb::TxnRequest, outcomes: &mut impl Iterator<Item = Outcome>) {
        let operations = match outcomes.next() {
            Some(Outcome::Txn { succeeded: true }) => txn.success,
            Some(Outcome::Txn { succeeded: false }) => txn.failure,
            _ => Vec::from_iter(txn.success.into_iter().chain(txn.failure)),
        };
        for operation in operations {
            self.add(operation.request, outcomes);
        }
        // A transaction without operations counts as a read of the range of its first compare.
        if let Some(compare) = txn.compare.into_iter().next()
            && self.ranges.is_empty()
        {
            self.ranges.push(Operation {
                key: compare.key,
                end: compare.range_end,
                counts: Counts {
                    reads: 1.0,
                    ..Counts::default()
                },
            });
        }
    }

    /// Sets the numbers of reads and writes in the counts of the `call`, and splits these counts among its ranges. A
    /// call without ranges counts as one read if it has the audit level of reads (`Level::All`), and as one write
    /// otherwise.
    pub(super) fn shares(&self, call: &mut Counts) -> Vec<Share<'_>> {
        let mut attributed = Counts::default();
        for range in &self.ranges {
            attributed.add(&range.counts, 1.0);
        }
        (call.reads, call.writes) = if !self.ranges.is_empty() {
            (attributed.reads, attributed.writes)
        } else if self.level == Level::All {
            (1.0, 0.0)
        } else {
            (0.0, 1.0)
        };
        // The call also has framing, and maybe a large response whose parts were not noted. The reads share that equally,
        // or the writes if there are no reads.
        let has_reads = attributed.reads > 0.0;
        let sharer_count = if has_reads {
            attributed.reads
        } else {
            attributed.writes
        };
        let extra_bytes = (call.bytes - attributed.bytes).max(0.0) / sharer_count;
        let extra_scanned = (call.scanned - attributed.scanned).max(0.0) / sharer_count;
        let shares = self.ranges.iter().map(|range| {
            let mut counts = range.counts;
            let is_read = counts.reads > 0.0;
            if is_read || !has_reads {
                counts.bytes += extra_bytes;
                counts.scanned += extra_scanned;
            }
            Share {
                key: &range.key,
                end: &range.end,
                counts,
            }
        });
        shares.collect()
    }
}

/// Returns the names in a request that is not about keys, such as `user=alice role=dev`.
pub(super) fn target_of(method: Method, body: &Bytes) -> String {
    let mut text = String::new();
    if let Some(descriptor) = MethodDescriptor::find(method.path()) {
        push_fields(&mut text, descriptor.input, body);
    }
    text.trim_end().to_owned()
}

/// Appends `name=value ` for each field of an encoded message that is listed in [`NAMES`] or [`IDS`], also in nested
/// messages, until the text has `TARGET_BYTES_MAX`. Stops and returns `None` at the first field that cannot be decoded.
fn push_fields(text: &mut String, descriptor: &MessageDescriptor, mut bytes: &[u8]) -> Option<()> {
    while bytes.has_remaining() && text.len() < TARGET_BYTES_MAX {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        // This is the value of a number, or the length of any other content.
        let varint = decode_varint(&mut bytes).ok()?;
        let content_len = match wire_type {
            WireType::Varint => 0,
            WireType::LengthDelimited => usize::try_from(varint).ok()?,
            _ => return None,
        };
        let content = bytes.split_off(..content_len)?;
        let Some(field) = descriptor.field(number) else {
            continue;
        };
        let name: &str = &field.name;
        let is_id = IDS.contains(&name);
        if !is_id && !NAMES.contains(&name) {
            continue;
        }
        let value = match field.field_type {
            FieldType::Message(inner) => {
                push_fields(text, inner.get(), content);
                continue;
            }
            FieldType::String | FieldType::Bytes => escape_start(content, KEY_BYTES_MAX),
            FieldType::Enum(enum_type) => {
                let variant = i32::try_from(varint).ok()?;
                enum_type.get().name(variant)?.to_owned()
            }
            _ if is_id => format!("{varint:016x}"),
            _ => varint.cast_signed().to_string(),
        };
        let _ = write!(text, "{name}={value} ");
    }
    Some(())
}

/// Returns the number of keys in a range, without visiting them. Returns 0 if a small read cannot count them.
pub(in crate::service) fn keys_in(context: &Context, key: &Bytes, end: &Bytes) -> u64 {
    let request = pb::RangeRequest {
        key: key.clone(),
        range_end: end.clone(),
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let counted = context
        .reader()
        .range_within(&request, crate::blocking::SMALL_READ);
    counted.map_or(0, |result| result.count.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_has_names_and_no_secret() {
        let secret = || "opensesame".to_owned();
        let add = pb::AuthUserAddRequest {
            name: "a\n".to_owned(),
            password: secret(),
            hashed_password: secret(),
            options: None,
        };
        assert_eq!(
            target_of(Method::AuthUserAdd, &add.encode_to_vec().into()),
            "name=a\\x0a"
        );
        let campaign = quorate_proto::v3electionpb::CampaignRequest {
            name: "e".into(),
            lease: 255,
            value: secret().into(),
        };
        assert_eq!(
            target_of(Method::ElectionCampaign, &campaign.encode_to_vec().into()),
            "name=e lease=00000000000000ff"
        );
        assert_eq!(
            target_of(Method::AuthUserAdd, &Bytes::from_static(b"\x0a\x7fa")),
            ""
        );
    }

    #[test]
    fn transaction_has_the_keys_of_its_branch() {
        let delete = |key: &'static str| pb::RequestOp {
            request: Some(Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: key.into(),
                ..Default::default()
            })),
        };
        let txn = pb::TxnRequest {
            success: vec![delete("a")],
            failure: vec![delete("b")],
            compare: Vec::new(),
        };
        for (succeeded, keys) in [(Some(true), "a"), (Some(false), "b"), (None, "ab")] {
            let described =
                Described::new(Method::KvTxn, &txn.encode_to_vec().into(), succeeded, &[]);
            assert!(
                described
                    .ranges
                    .iter()
                    .map(|range| range.key[0])
                    .eq(keys.bytes())
            );
            assert_eq!(described.level, Level::Writes);
        }
    }

    #[test]
    fn each_operation_of_a_transaction_counts_with_its_own_size() {
        let put = |bytes| pb::RequestOp {
            request: Some(Request::RequestPut(pb::PutRequest {
                key: "k".into(),
                value: vec![0; bytes].into(),
                ..Default::default()
            })),
        };
        let txn = pb::TxnRequest {
            success: vec![put(1), put(100_000)],
            ..Default::default()
        };
        let described = Described::new(Method::KvTxn, &txn.encode_to_vec().into(), Some(true), &[]);
        let mut call = Counts {
            bytes: 100_043.0,
            ..Counts::default()
        };
        let shares = described.shares(&mut call);
        let sizes = Vec::from_iter(shares.iter().map(|s| (s.counts.writes, s.counts.bytes)));
        assert_eq!(
            (sizes, call.writes),
            (vec![(1.0, 22.0), (1.0, 100_021.0)], 2.0)
        );
    }
}
