//! Keys and other names in requests, and numbers in responses.
use std::fmt::Write as _;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use quorate_frontend::{Message, Method};
use quorate_insight::audit::{KEY_BYTES_MAX, KEYS_MAX, Level};
use quorate_insight::text::escape_start;
use quorate_mvcc::is_read_only;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::{FieldType, MessageDescriptor, MethodDescriptor, decode};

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
    pub(super) fn of(response: &Message) -> Option<Self> {
        let mut rest = response.first_bytes().strip_prefix(&[1 << 3 | 2])?;
        let header = pb::ResponseHeader::decode_length_delimited(&mut rest).ok()?;
        let number = rest
            .strip_prefix(&[2 << 3])
            .and_then(|mut rest| decode_varint(&mut rest).ok());
        Some(Self {
            revision: Some(header.revision).filter(|revision| *revision != 0),
            number: number.unwrap_or(0),
        })
    }
}

/// Kind and keys of a request.
pub(super) struct Described {
    pub(super) level: Level,
    /// Its first ranges, each with key and end.
    pub(super) ranges: Vec<(Bytes, Bytes)>,
    /// Number of the others.
    pub(super) more_ranges: usize,
    /// True if it has a deletion.
    pub(super) has_deletion: bool,
    /// Ranges of its deletions, without those that are known to have found no key.
    pub(super) deletions: Vec<(Bytes, Bytes)>,
}

/// Returns the lowest level of the audit log that may have calls of a method.
pub(super) fn level_of(method: Method) -> Level {
    use Method as M;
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
    /// Describes a request. Of a transaction with a known outcome only the branches that ran count. `outcomes` are those of the
    /// call's notes.
    pub(super) fn new(
        method: Method,
        body: &Bytes,
        succeeded: Option<bool>,
        outcomes: &[u64],
    ) -> Self {
        let mut this = Self {
            level: level_of(method),
            ranges: Vec::new(),
            more_ranges: 0,
            has_deletion: false,
            deletions: Vec::new(),
        };
        let request = match method {
            Method::KvRange | Method::KvRangeStream => decode(body).ok().map(Request::RequestRange),
            Method::KvPut => decode(body).ok().map(Request::RequestPut),
            Method::KvDeleteRange => decode(body).ok().map(Request::RequestDeleteRange),
            Method::KvTxn => decode(body).ok().map(Request::RequestTxn),
            Method::WatchWatch => {
                let create = pb::WatchCreateRequest::decode(body.clone());
                this.ranges
                    .extend(create.map(|create| (create.key, create.range_end)));
                None
            }
            _ => None,
        };
        let only_reads = match &request {
            Some(Request::RequestTxn(txn)) => is_read_only(txn),
            _ => {
                method == Method::MaintenanceAlarm
                    && decode(body).is_ok_and(|alarm: pb::AlarmRequest| alarm.action == 0)
            }
        };
        if only_reads {
            this.level = Level::All;
        }
        let outcomes = succeeded
            .map(u64::from)
            .into_iter()
            .chain(outcomes.iter().copied());
        this.add(request, &mut outcomes.take_while(|_| succeeded.is_some()));
        this
    }

    fn add(&mut self, request: Option<Request>, outcomes: &mut impl Iterator<Item = u64>) {
        let range = match request {
            None => return,
            Some(Request::RequestRange(range)) => (range.key, range.range_end),
            Some(Request::RequestPut(put)) => (put.key, Bytes::new()),
            Some(Request::RequestDeleteRange(delete)) => {
                let range = (delete.key, delete.range_end);
                self.has_deletion = true;
                if outcomes.next() != Some(0) {
                    self.deletions.push(range.clone());
                }
                range
            }
            Some(Request::RequestTxn(txn)) => {
                let succeeded = outcomes.next().map(|outcome| outcome != 0);
                let branches = [(true, txn.success), (false, txn.failure)].into_iter();
                let taken =
                    branches.filter(|(outcome, _)| succeeded.is_none_or(|known| known == *outcome));
                taken
                    .flat_map(|(_, ops)| ops)
                    .for_each(|op| self.add(op.request, outcomes));
                match txn
                    .compare
                    .into_iter()
                    .next()
                    .filter(|_| self.ranges.is_empty())
                {
                    Some(compare) => (compare.key, compare.range_end),
                    None => return,
                }
            }
        };
        if self.ranges.len() == KEYS_MAX {
            self.more_ranges += 1;
        } else if self.ranges.last() != Some(&range) {
            self.ranges.push(range);
        }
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

fn push_fields(text: &mut String, descriptor: &MessageDescriptor, mut bytes: &[u8]) -> Option<()> {
    while bytes.has_remaining() && text.len() < TARGET_BYTES_MAX {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let value = decode_varint(&mut bytes).ok()?;
        let len = match wire_type {
            WireType::Varint => 0,
            WireType::LengthDelimited => usize::try_from(value).ok()?,
            _ => return None,
        };
        let content;
        (content, bytes) = bytes.split_at_checked(len)?;
        let Some(field) = descriptor
            .field(number)
            .filter(|field| NAMES.iter().chain(&IDS).any(|name| *name == field.name))
        else {
            continue;
        };
        let value = match field.field_type {
            FieldType::Message(inner) => {
                push_fields(text, inner.get(), content);
                continue;
            }
            FieldType::String | FieldType::Bytes => escape_start(content, KEY_BYTES_MAX),
            FieldType::Enum(names) => names.get().name(i32::try_from(value).ok()?)?.to_owned(),
            _ if IDS.contains(&&*field.name) => format!("{value:x}"),
            _ => value.cast_signed().to_string(),
        };
        let _ = write!(text, "{}={value} ", field.name);
    }
    Some(())
}

/// Returns the number of keys in a range, without visiting them.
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
            "name=e lease=ff"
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
                    .map(|(key, _)| key[0])
                    .eq(keys.bytes())
            );
            assert_eq!(
                (described.level, described.deletions),
                (Level::Writes, described.ranges)
            );
        }
    }
}
