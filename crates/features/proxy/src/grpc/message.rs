//! Conversions between bytes and messages.
use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType, skip_field};
use quorate_frontend::{Message, Status};
use quorate_proto::Decodable;

pub(super) fn decode<M: Decodable>(bytes: &Bytes) -> Result<M, Status> {
    Ok(quorate_proto::decode(bytes)?)
}

pub(super) fn encode(message: &impl prost::Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a message, changes it, and encodes it again.
pub(super) fn rewrite<M: Decodable>(
    bytes: &Bytes,
    change: impl FnOnce(&mut M),
) -> Result<Bytes, Status> {
    let mut message = decode(bytes)?;
    change(&mut message);
    Ok(encode(&message))
}

/// Returns a response message that is the concatenation of these already encoded Protobuf fields.
pub(super) fn response(fields: &[&[u8]]) -> Message {
    Message::encode(&Encoded(fields))
}

#[derive(Debug)]
struct Encoded<'a>(&'a [&'a [u8]]);

impl prost::Message for Encoded<'_> {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.0.iter().for_each(|part| buffer.put_slice(part));
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        skip_field(wire_type, tag, buffer, ctx)
    }

    fn encoded_len(&self) -> usize {
        self.0.iter().map(|part| part.len()).sum()
    }

    fn clear(&mut self) {
        self.0 = &[];
    }
}
