//! The header of a response, with the field `leader_id` of etcd 3.8, which the public `ResponseHeader` lacks.
//!
//! The field is added during encoding, because applications construct `ResponseHeader` field by field, and a new field would break them.
use quorate_core::MemberStatus;
use quorate_frontend::Message;
use quorate_frontend::message::MessageBuilder;
use quorate_proto::etcdserverpb::ResponseHeader;

use super::{FIXED_BYTES, field_len, number_len, tag, unsigned, write_len, write_number};

/// Fields of a header.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Header {
    pub(crate) public: ResponseHeader,
    /// 0 if no leader is known.
    pub(crate) leader_id: u64,
}

impl Header {
    /// Creates a complete header from the member's status.
    pub(crate) fn new(view: &MemberStatus, revision: i64) -> Self {
        Self {
            public: ResponseHeader {
                cluster_id: view.cluster_id().0,
                member_id: view.member_id().0,
                revision,
                raft_term: view.term(),
            },
            leader_id: view.header_leader_id(),
        }
    }

    pub(crate) fn at(mut self, revision: i64) -> Self {
        self.public.revision = revision;
        self
    }
}

pub(super) fn header_len(header: &Header) -> usize {
    number_len(header.public.cluster_id)
        + number_len(header.public.member_id)
        + number_len(unsigned(header.public.revision))
        + number_len(header.public.raft_term)
        + number_len(header.leader_id)
}

pub(super) fn write_header(out: &mut MessageBuilder, header: &Header) {
    write_len(out, tag::HEADER, header_len(header));
    write_number(out, tag::HEADER_CLUSTER, header.public.cluster_id);
    write_number(out, tag::HEADER_MEMBER, header.public.member_id);
    write_number(out, tag::HEADER_REVISION, unsigned(header.public.revision));
    write_number(out, tag::HEADER_TERM, header.public.raft_term);
    write_number(out, tag::HEADER_LEADER, header.leader_id);
}

/// Encodes a response, and adds `leader_id` to its header in field 1. A response without a header is encoded unchanged.
pub(crate) fn response(response: &impl prost::Message, leader_id: u64) -> Message {
    let bytes = response.encode_to_vec();
    // A header is shorter than 0x80 bytes, so its length is a varint of one byte.
    let [tag::HEADER, len @ ..0x80, after_len @ ..] = &bytes[..] else {
        return Message::encode(response);
    };
    let (header_fields, other_fields) = after_len.split_at(usize::from(*len));
    let header_len = header_fields.len() + number_len(leader_id);
    let mut out = MessageBuilder::with_capacity(FIXED_BYTES + other_fields.len());
    out.begin(field_len(header_len) + other_fields.len());
    write_len(&mut out, tag::HEADER, header_len);
    out.put_slice(header_fields);
    write_number(&mut out, tag::HEADER_LEADER, leader_id);
    out.put_slice(other_fields);
    out.finish()
}
