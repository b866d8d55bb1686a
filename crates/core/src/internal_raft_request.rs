//! Data of a normal log entry: etcd's `InternalRaftRequest`.
use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use quorate_auth::Identity;
use quorate_proto::etcdserverpb::{DowngradeVersionTestRequest, RequestHeader};

use crate::Request;
use crate::v2_request::{METHOD_FIELD, V2Request};
use crate::versions::Version;

const HEADER_FIELD: u32 = 100;
/// A Protobuf key has the wire type in its lowest bits, and the field number above them.
const WIRE_TYPE_BITS: u32 = 3;
const WIRE_TYPE_MASK: u64 = (1 << WIRE_TYPE_BITS) - 1;
const WIRE_VARINT: u64 = 0;
const WIRE_LEN: u64 = 2;
/// Room for the keys and lengths of the header and the request, in bytes.
const FRAMING_BYTES_MAX: usize = 24;

/// Encodes the data of an entry: the request in its field and the header in field 100, the lower field number first.
///
/// Uses `raw` as the request's bytes if given, else encodes `request`. The field order is etcd's, so a request from a
/// Go client produces the same bytes as in etcd. Source: etcd v3.7.1 api/etcdserverpb/raft_internal.proto
/// InternalRaftRequest.
pub(crate) fn encode(
    id: u64,
    identity: &Identity,
    request: &Request,
    raw: Option<&Bytes>,
) -> Bytes {
    let header = RequestHeader {
        id,
        username: identity.username.clone(),
        auth_revision: identity.revision,
    };
    let body_len = raw.map_or_else(|| request.encoded_len(), Bytes::len);
    let field = request.field();
    let header_len = header.encoded_len();
    let mut data = BytesMut::with_capacity(body_len + header_len + FRAMING_BYTES_MAX);
    let header_first = field > HEADER_FIELD;
    if header_first {
        put_header(&header, header_len, &mut data);
    }
    prost::encoding::encode_key(field, prost::encoding::WireType::LengthDelimited, &mut data);
    prost::encoding::encode_varint(body_len as u64, &mut data);
    match raw {
        Some(raw) => data.put_slice(raw),
        None => request.encode(&mut data),
    }
    if !header_first {
        put_header(&header, header_len, &mut data);
    }
    data.freeze()
}

fn put_header(header: &RequestHeader, len: usize, data: &mut BytesMut) {
    prost::encoding::encode_key(
        HEADER_FIELD,
        prost::encoding::WireType::LengthDelimited,
        data,
    );
    prost::encoding::encode_varint(len as u64, data);
    header.encode(data).expect("a growing buffer has room");
}

/// Decoded data of an entry.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) identity: Identity,
    pub(crate) content: Content,
}

/// Request in an entry.
#[derive(Debug, PartialEq)]
pub(crate) enum Content {
    /// A request to apply.
    Request(Box<Request>),
    /// A request without effect: a read from an old log, a request to the v2 API, or etcd's downgrade test.
    NoOp,
    /// A request of a newer version. This version cannot apply it.
    Unknown,
}

/// Fields of requests without effect: `range` and `downgrade_version_test`.
const NO_OP_FIELDS: [u64; 2] = [3, DOWNGRADE_TEST_FIELD];
const DOWNGRADE_TEST_FIELD: u64 = 9900;
/// Fields `put`, `delete_range` and `txn`. They precede the header.
const KEY_WRITE_FIELDS: [u64; 3] = [4, 5, 6];
/// Field of the old request id, which is not a request.
const ID_FIELD: u64 = 1;

/// Decodes the data of an entry into the proposer's identity and the request. The content is `Unknown` if no field
/// holds a request that this version knows.
///
/// Decodes the request from its own bytes, as the API server did, and not as part of the whole message. So it accepts
/// every request that any member accepted from a client.
///
/// # Errors
/// Returns an error if the data is not a Protobuf message of this format.
pub(crate) fn decode(data: &Bytes) -> Result<Envelope, String> {
    let mut envelope = Envelope {
        identity: Identity {
            username: String::new(),
            revision: 0,
        },
        content: Content::Unknown,
    };
    let mut rest = &data[..];
    while !rest.is_empty() {
        let (field, bytes, after) = split_field(rest)?;
        rest = after;
        if field == u64::from(HEADER_FIELD) {
            let header = RequestHeader::decode(bytes).map_err(|e| e.to_string())?;
            envelope.identity = identity_of(header);
        } else if field == METHOD_FIELD {
            // This field shows that the entry is a v2 request. Its other fields have the numbers of unrelated v3
            // requests, so the whole entry is decoded again as v2.
            envelope.content = match V2Request::decode(data) {
                Some(V2Request::Attributes(r)) => {
                    Content::Request(Box::new(Request::ClusterMemberAttrSet(r)))
                }
                Some(V2Request::Version(r)) => {
                    Content::Request(Box::new(Request::ClusterVersionSet(r)))
                }
                Some(V2Request::KeyWrite | V2Request::Other) => Content::NoOp,
                None => Content::Unknown,
            };
            break;
        } else if NO_OP_FIELDS.contains(&field) {
            envelope.content = Content::NoOp;
        } else if field != ID_FIELD
            && let Some(request) = Request::decode_field(field, data.slice_ref(bytes))?
        {
            envelope.content = Content::Request(Box::new(request));
        }
    }
    Ok(envelope)
}

/// Returns the version that an entry of etcd's downgrade test requires, or `None` for any other entry.
///
/// Source: etcd v3.7.1 server/storage/wal/version.go visitEntryData.
pub(crate) fn downgrade_test_version(data: &[u8]) -> Option<Version> {
    let mut rest = data;
    while !rest.is_empty() {
        let (field, bytes, after) = split_field(rest).ok()?;
        if field == DOWNGRADE_TEST_FIELD {
            let test = DowngradeVersionTestRequest::decode(bytes).ok()?;
            return Version::parse(&test.ver);
        }
        rest = after;
    }
    None
}

/// Splits the first field off a message. Returns its number, its bytes (empty for a varint), and the rest of the
/// message. Fails if the field is damaged, or is neither a varint nor length-delimited.
fn split_field(mut data: &[u8]) -> Result<(u64, &[u8], &[u8]), String> {
    let key = prost::encoding::decode_varint(&mut data).map_err(|e| e.to_string())?;
    let value = prost::encoding::decode_varint(&mut data).map_err(|e| e.to_string())?;
    let field = key >> WIRE_TYPE_BITS;
    match key & WIRE_TYPE_MASK {
        WIRE_VARINT => Ok((field, &[], data)),
        WIRE_LEN => {
            let len = usize::try_from(value).unwrap_or(usize::MAX);
            match data.split_at_checked(len) {
                Some((bytes, rest)) => Ok((field, bytes, rest)),
                None => Err("a field ends after the data".to_owned()),
            }
        }
        _ => Err("a field of fixed size".to_owned()),
    }
}

/// Returns true if an entry is a put, a deletion or a transaction, without decoding it.
pub(crate) fn is_key_write(data: &[u8]) -> bool {
    split_field(data).is_ok_and(|(field, ..)| KEY_WRITE_FIELDS.contains(&field))
}

/// Decodes the header of an entry, but not its request. Returns `None` if there is no header or the data is damaged.
pub(crate) fn header(data: &[u8]) -> Option<RequestHeader> {
    RequestHeader::decode(find_header(data)?).ok()
}

/// Returns the identity of the proposer of an entry.
pub(crate) fn identity_of(header: RequestHeader) -> Identity {
    Identity {
        username: header.username,
        revision: header.auth_revision,
    }
}

/// Returns the request id of an entry, or 0 if there is none or the data is damaged.
pub(crate) fn peek_id(data: &[u8]) -> u64 {
    header(data).map_or(0, |header| header.id)
}

/// Returns the encoded header in the data of an entry, or `None` if there is none or the data is damaged.
fn find_header(mut data: &[u8]) -> Option<&[u8]> {
    while !data.is_empty() {
        let (field, bytes, rest) = split_field(data).ok()?;
        if field == u64::from(HEADER_FIELD) {
            return Some(bytes);
        }
        data = rest;
    }
    None
}

macro_rules! requests {
    ($($number:literal $variant:ident;)*) => {
        impl Request {
            /// Returns the request's field number in `InternalRaftRequest`.
            pub(crate) fn field(&self) -> u32 {
                match self {
                    $(Self::$variant(_) => $number,)*
                }
            }

            /// Returns the size of the request's own message.
            pub fn encoded_len(&self) -> usize {
                match self {
                    $(Self::$variant(m) => m.encoded_len(),)*
                }
            }

            fn encode(&self, data: &mut BytesMut) {
                match self {
                    $(Self::$variant(m) => m.encode_raw(data),)*
                }
            }

            /// Decodes the request in a field. Returns `None` if the field is not a known request.
            fn decode_field(field: u64, bytes: Bytes) -> Result<Option<Self>, String> {
                Ok(Some(match field {
                    $($number => Self::$variant(quorate_proto::decode(&bytes).map_err(|e| e.to_string())?),)*
                    _ => return Ok(None),
                }))
            }

            /// Returns the request's name in etcd's metrics and logs.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => stringify!($variant),)*
                }
            }
        }
    };
}

requests! {
    4 Put;
    5 DeleteRange;
    6 Txn;
    7 Compaction;
    8 LeaseGrant;
    9 LeaseRevoke;
    10 Alarm;
    11 LeaseCheckpoint;
    1000 AuthEnable;
    1011 AuthDisable;
    1012 Authenticate;
    1013 AuthStatus;
    1100 AuthUserAdd;
    1101 AuthUserDelete;
    1102 AuthUserGet;
    1103 AuthUserChangePassword;
    1104 AuthUserGrantRole;
    1105 AuthUserRevokeRole;
    1106 AuthUserList;
    1107 AuthRoleList;
    1200 AuthRoleAdd;
    1201 AuthRoleDelete;
    1202 AuthRoleGet;
    1203 AuthRoleGrantPermission;
    1204 AuthRoleRevokePermission;
    1300 ClusterVersionSet;
    1301 ClusterMemberAttrSet;
    1302 DowngradeInfoSet;
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb as pb;
    use quorate_proto::etcdserverpb::InternalRaftRequest;
    use quorate_proto::etcdserverpb::request_op;

    use super::*;

    fn identity() -> Identity {
        Identity {
            username: "u".into(),
            revision: 3,
        }
    }

    #[test]
    fn encoded_request_equals_protobuf_encoding() {
        let put = pb::PutRequest {
            key: "k".into(),
            value: "v".into(),
            lease: -1,
            ..Default::default()
        };
        let raw = Bytes::from(put.encode_to_vec());
        let header = Some(RequestHeader {
            id: 7,
            username: "u".into(),
            auth_revision: 3,
        });
        let whole = InternalRaftRequest {
            header: header.clone(),
            put: Some(put.clone()),
            ..Default::default()
        };
        assert_eq!(
            encode(7, &identity(), &Request::Put(put), Some(&raw)),
            whole.encode_to_vec()
        );
        let list = pb::AuthUserListRequest {};
        let whole = InternalRaftRequest {
            header,
            auth_user_list: Some(list),
            ..Default::default()
        };
        assert_eq!(
            encode(7, &identity(), &Request::AuthUserList(list), None),
            whole.encode_to_vec()
        );
    }

    #[test]
    fn decode_returns_encoded_id_identity_and_request() {
        let request = Request::LeaseRevoke(pb::LeaseRevokeRequest { id: -5 });
        let data = encode(u64::MAX, &identity(), &request, None);
        assert_eq!(peek_id(&data), u64::MAX);
        let envelope = decode(&data).unwrap();
        assert_eq!(envelope.identity, identity());
        assert_eq!(envelope.content, Content::Request(Box::new(request)));
    }

    #[test]
    fn peek_id_does_not_panic_on_truncated_data() {
        let put = pb::PutRequest {
            key: "k".into(),
            value: vec![7; 200].into(),
            ..Default::default()
        };
        let data = encode(9, &identity(), &Request::Put(put), None);
        for end in 0..data.len() {
            let _ = peek_id(&data[..end]);
        }
        assert_eq!(peek_id(&data), 9);
    }

    /// etcd writes to the log what its clients sent, and its decoder accepts more than prost does.
    #[test]
    fn requests_accepted_by_etcd_can_be_decoded_from_log() {
        let body = Bytes::from_static(b"\x08\x05\x0a\x01k");
        let put = Request::Put(pb::PutRequest {
            key: "k".into(),
            ..Default::default()
        });
        let content = decode(&encode(1, &identity(), &put, Some(&body)));
        assert_eq!(content.unwrap().content, Content::Request(Box::new(put)));
        let deep = (0..128).fold(pb::TxnRequest::default(), |inner, _| pb::TxnRequest {
            success: vec![pb::RequestOp {
                request: Some(request_op::Request::RequestTxn(inner)),
            }],
            ..Default::default()
        });
        let deep = Request::Txn(deep);
        let content = decode(&encode(1, &identity(), &deep, None));
        assert_eq!(content.unwrap().content, Content::Request(Box::new(deep)));
    }

    #[test]
    fn unknown_requests_are_not_treated_as_no_ops() {
        let of = |field: u32| {
            let mut data = Vec::new();
            prost::encoding::encode_key(
                field,
                prost::encoding::WireType::LengthDelimited,
                &mut data,
            );
            data.push(0);
            decode(&data.into()).unwrap().content
        };
        assert_eq!(of(3), Content::NoOp);
        assert_eq!(of(9900), Content::NoOp);
        assert_eq!(of(777), Content::Unknown);
        assert!(decode(&Bytes::from_static(&[0x22, 0x7f])).is_err());
    }
}
