//! Converts responses from Protobuf to JSON, piece by piece.
//!
//! The names are those of the `.proto` files, numbers of 64 bits are strings, and default values are left out.
//!
//! Source: etcd v3.7.1 server/embed/serve.go `registerGateway`; protobuf-go v1.36.11 encoding/protojson/encode.go.
use std::fmt::{Display, Write as _};
use std::num::NonZeroUsize;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorate_proto::{FieldDescriptor, FieldType, MessageDescriptor, MethodDescriptor};

use crate::method::Method;

/// Bytes of a value that are encoded at once. **Invariant:** a multiple of 3, so that there is no padding in between.
const BASE64_BYTES: usize = 24 * 1024;

/// Text that the events add to a watch response besides [`events_json_len`], including the end of the response.
const EVENTS_FRAME: &str = r#","events":[}"#;

/// Writer of one message.
#[derive(Clone, Debug)]
pub(crate) struct JsonWriter {
    /// Messages that are not complete, the outermost first. **Limit:** the depth of the response.
    open: Vec<OpenMessage>,
    /// Number of bytes that are left of an incomplete value.
    value_left: Option<usize>,
}

#[derive(Clone, Debug)]
struct OpenMessage {
    descriptor: &'static MessageDescriptor,
    /// Number of encoded bytes that are left.
    left: usize,
    /// Number of the field whose list is open.
    list: Option<u32>,
    has_fields: bool,
}

/// Error for a message that is not encoded correctly.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

impl From<prost::DecodeError> for Malformed {
    fn from(_: prost::DecodeError) -> Self {
        Self
    }
}

impl JsonWriter {
    /// Begins an object for a message of `len` encoded bytes.
    pub(crate) fn new(
        descriptor: &'static MessageDescriptor,
        len: usize,
        out: &mut String,
    ) -> Self {
        let mut writer = Self {
            open: Vec::new(),
            value_left: None,
        };
        writer.open_message(descriptor, len, out);
        writer
    }

    /// Appends text until the object is complete or `out` has at least `max_len` bytes. Returns true if it is complete.
    ///
    /// `source` may end between two fields. The next call then continues with the next piece of the message.
    pub(crate) fn write(
        &mut self,
        source: &mut impl Buf,
        out: &mut String,
        max_len: usize,
    ) -> Result<bool, Malformed> {
        while out.len() < max_len {
            if let Some(left) = self.value_left {
                self.value_left = write_base64(source, left, out)?;
                continue;
            }
            let Some(message) = self.open.last_mut() else {
                return Ok(true);
            };
            if message.left == 0 {
                message.end_list(out);
                out.push('}');
                self.open.pop();
            } else if source.has_remaining() {
                self.write_field(source, out)?;
            } else {
                return Ok(false);
            }
        }
        Ok(self.open.is_empty())
    }

    /// Returns the length of the JSON text that is still to be written, without encoding the bytes values.
    ///
    /// If `source` ends before the message does, the message must be a watch response whose events follow in later
    /// pieces. `events_json_len` is then the length of those events as JSON; without it, the result is `None`.
    pub(super) fn measure(
        mut self,
        mut source: impl Buf,
        events_json_len: Option<NonZeroUsize>,
    ) -> Result<Option<usize>, Malformed> {
        let (len, is_complete) = self.skip(&mut source)?;
        if is_complete {
            return Ok(Some(len));
        }
        Ok(events_json_len.map(|events| len + EVENTS_FRAME.len() + events.get()))
    }

    /// Passes over `source`, or over the rest of the message if that is shorter. Returns the length of the text that
    /// [`JsonWriter::write`] would have appended, and whether the object is complete.
    pub(super) fn skip(&mut self, source: &mut impl Buf) -> Result<(usize, bool), Malformed> {
        let mut len = 0;
        let mut text = String::new();
        loop {
            // `write_field` has checked that the source has the value.
            if let Some(left) = self.value_left.take() {
                source.advance(left);
                let base64_len = left.div_ceil(3) * 4;
                len += base64_len + "\"".len();
            }
            text.clear();
            // With a limit of one byte, `write` stops before it encodes a bytes value.
            let is_complete = self.write(source, &mut text, 1)?;
            len += text.len();
            let has_source_ended = text.is_empty();
            if is_complete || has_source_ended {
                return Ok((len, is_complete));
            }
        }
    }

    /// Begins the JSON object for a message of `left` encoded bytes.
    fn open_message(
        &mut self,
        descriptor: &'static MessageDescriptor,
        left: usize,
        out: &mut String,
    ) {
        out.push('{');
        self.open.push(OpenMessage {
            descriptor,
            left,
            list: None,
            has_fields: false,
        });
    }

    /// Converts the next field in `source` to JSON, and skips it if it is unknown or has its default value. For a
    /// nested message or a bytes value, it writes only the opening character; `write` continues with the content.
    fn write_field(&mut self, source: &mut impl Buf, out: &mut String) -> Result<(), Malformed> {
        let message = self.open.last_mut().ok_or(Malformed)?;
        let remaining_before = source.remaining();
        let (number, wire) = decode_key(source)?;
        let Some(field) = message.descriptor.field(number) else {
            skip_field(wire, number, source, DecodeContext::default())?;
            return message.consume(remaining_before - source.remaining());
        };
        // This is the value of a number, or the length of any other field.
        let value = decode_varint(source)?;
        let len = match wire {
            WireType::Varint => 0,
            WireType::LengthDelimited => usize::try_from(value).map_err(|_| Malformed)?,
            _ => return Err(Malformed),
        };
        // Only a nested message may continue in the next piece.
        let is_message = matches!(field.field_type, FieldType::Message(_));
        if len > source.remaining() && !is_message {
            return Err(Malformed);
        }
        let header_len = remaining_before - source.remaining();
        message.consume(header_len + len)?;
        let omits_default = !field.is_repeated && field.oneof.is_none() && !is_message;
        if value == 0 && omits_default {
            return Ok(());
        }
        message.begin_value(field, out);
        if wire == WireType::Varint {
            return write_number(field.field_type, value, out);
        }
        match field.field_type {
            FieldType::Message(inner) => self.open_message(inner.get(), len, out),
            FieldType::Bytes => {
                out.push('"');
                self.value_left = Some(len);
            }
            FieldType::String => {
                let text = source.copy_to_bytes(len);
                out.push_str(&quote(&String::from_utf8_lossy(&text)));
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }
}

impl OpenMessage {
    /// Counts `bytes` of the encoded message as read. Fails if it has fewer left.
    fn consume(&mut self, bytes: usize) -> Result<(), Malformed> {
        self.left = self.left.checked_sub(bytes).ok_or(Malformed)?;
        Ok(())
    }

    /// Writes the JSON before a value of this field: a comma, the name and the start of a list, as needed.
    fn begin_value(&mut self, field: &FieldDescriptor, out: &mut String) {
        if self.list == Some(field.number) {
            out.push(',');
            return;
        }
        self.end_list(out);
        if self.has_fields {
            out.push(',');
        }
        self.has_fields = true;
        put(out, format_args!("\"{}\":", field.name));
        if field.is_repeated {
            out.push('[');
            self.list = Some(field.number);
        }
    }

    fn end_list(&mut self, out: &mut String) {
        if self.list.take().is_some() {
            out.push(']');
        }
    }
}

/// Returns the length of the encoded `events` fields of a watch response as JSON, each with the comma or bracket after it.
/// Malformed events count as 0, and fail when they are written.
pub(crate) fn events_json_len(events: &[u8]) -> usize {
    let watch =
        MethodDescriptor::find(Method::WatchWatch.path()).expect("each method has a descriptor");
    let mut opening = String::new();
    let writer = JsonWriter::new(watch.output, events.len(), &mut opening);
    let remaining_len = match writer.measure(events, None) {
        Ok(Some(len)) => len,
        Ok(None) | Err(Malformed) => 0,
    };
    // Removes the text around the events. The opening brace is as long as the comma that `EVENTS_FRAME` has in its
    // place.
    (opening.len() + remaining_len).saturating_sub(EVENTS_FRAME.len())
}

/// Returns a text as a JSON string.
pub(super) fn quote(text: &str) -> String {
    // A string can always be written as JSON.
    serde_json::to_string(text).unwrap_or_default()
}

/// Appends formatted text to `out`.
fn put(out: &mut String, text: impl Display) {
    // Writing to a string cannot fail.
    let _ = write!(out, "{text}");
}

/// Writes the varint `value` as JSON for its type: a boolean, a number, a string for 64 bits, or the name of an enum value.
fn write_number(field_type: FieldType, value: u64, out: &mut String) -> Result<(), Malformed> {
    // As Protobuf demands, only the low bits of a short number count.
    let [a, b, c, d, ..] = value.to_le_bytes();
    let low = u32::from_le_bytes([a, b, c, d]);
    match field_type {
        FieldType::Bool => put(out, value != 0),
        FieldType::Uint64 => put(out, format_args!("\"{value}\"")),
        FieldType::Int64 => put(out, format_args!("\"{}\"", value.cast_signed())),
        FieldType::Uint32 => put(out, low),
        FieldType::Int32 => put(out, low.cast_signed()),
        FieldType::Enum(values) => match values.get().name(low.cast_signed()) {
            Some(name) => put(out, format_args!("\"{name}\"")),
            None => put(out, low.cast_signed()),
        },
        _ => return Err(Malformed),
    }
    Ok(())
}

/// Writes some of the `left` remaining bytes of a value as base64. Returns the number still left, or `None` when the
/// value is complete.
fn write_base64(
    source: &mut impl Buf,
    left: usize,
    out: &mut String,
) -> Result<Option<usize>, Malformed> {
    let len = left.min(BASE64_BYTES);
    if source.remaining() < len {
        return Err(Malformed);
    }
    STANDARD.encode_string(source.copy_to_bytes(len), out);
    if len < left {
        return Ok(Some(left - len));
    }
    out.push('"');
    Ok(None)
}

#[cfg(test)]
mod tests {
    use quorate_proto::{etcdserverpb as pb, mvccpb};

    use super::*;

    fn write(method: &str, message: &impl prost::Message, max_len: usize) -> String {
        let output = MethodDescriptor::find(&format!("/etcdserverpb.{method}"))
            .unwrap()
            .output;
        let encoded = message.encode_to_vec();
        let mut source = &encoded[..];
        let mut all = String::new();
        let mut part = String::new();
        let mut writer = JsonWriter::new(output, source.len(), &mut part);
        let mut totals = Vec::new();
        loop {
            let rest = writer.clone().measure(source, None).unwrap().unwrap();
            totals.push(all.len() + part.len() + rest);
            let is_complete = writer.write(&mut source, &mut part, max_len).unwrap();
            all += &std::mem::take(&mut part);
            if is_complete {
                assert!(totals.iter().all(|total| *total == all.len()), "{totals:?}");
                return all;
            }
        }
    }

    #[test]
    fn default_values_are_left_out_and_long_numbers_are_strings() {
        let response = pb::RangeResponse {
            header: Some(pb::ResponseHeader {
                cluster_id: u64::MAX,
                revision: -2,
                ..pb::ResponseHeader::default()
            }),
            kvs: vec![
                mvccpb::KeyValue {
                    key: "a".into(),
                    value: vec![0xff, 0xef].into(),
                    ..mvccpb::KeyValue::default()
                },
                mvccpb::KeyValue::default(),
            ],
            more: true,
            count: 2,
        };
        let expected = r#"{"header":{"cluster_id":"18446744073709551615","revision":"-2"},"kvs":[{"key":"YQ==","value":"/+8="},{}],"more":true,"count":"2"}"#;
        for max_len in [1, 7, 1_000] {
            assert_eq!(write("KV/Range", &response, max_len), expected);
        }
        assert_eq!(write("KV/Range", &pb::RangeResponse::default(), 100), "{}");
    }

    #[test]
    fn names_of_enums_and_lists_of_texts_are_written() {
        let response = pb::AlarmResponse {
            header: None,
            alarms: vec![
                pb::AlarmMember {
                    member_id: 7,
                    alarm: 1,
                },
                pb::AlarmMember {
                    member_id: 0,
                    alarm: 77,
                },
            ],
        };
        let expected = r#"{"alarms":[{"memberID":"7","alarm":"NOSPACE"},{"alarm":77}]}"#;
        assert_eq!(write("Maintenance/Alarm", &response, 100), expected);
        let response = pb::HashKvResponse {
            hash: 4_000_000_000,
            compact_revision: -1,
            ..pb::HashKvResponse::default()
        };
        let expected = r#"{"hash":4000000000,"compact_revision":"-1"}"#;
        assert_eq!(write("Maintenance/HashKV", &response, 100), expected);
        let response = pb::AuthUserGetResponse {
            header: None,
            roles: vec!["a\"\n\u{1}<é".to_owned(), String::new()],
        };
        let expected = r#"{"roles":["a\"\n\u0001<é",""]}"#;
        assert_eq!(write("Auth/UserGet", &response, 100), expected);
    }

    #[test]
    fn default_value_in_a_oneof_and_an_empty_message_are_written() {
        let put = pb::response_op::Response::ResponsePut(pb::PutResponse::default());
        let response = pb::TxnResponse {
            responses: vec![pb::ResponseOp {
                response: Some(put),
            }],
            ..pb::TxnResponse::default()
        };
        let expected = r#"{"responses":[{"response_put":{}}]}"#;
        assert_eq!(write("KV/Txn", &response, 100), expected);
    }

    #[test]
    fn long_value_has_no_padding_inside() {
        let blob: Vec<u8> = (0..=255).cycle().take(2 * BASE64_BYTES + 5).collect();
        let response = pb::SnapshotResponse {
            blob: blob.clone().into(),
            ..pb::SnapshotResponse::default()
        };
        let expected = format!("{{\"blob\":\"{}\"}}", STANDARD.encode(blob));
        assert!(write("Maintenance/Snapshot", &response, 1_000) == expected);
    }

    #[test]
    fn cut_message_is_malformed() {
        let output = MethodDescriptor::find("/etcdserverpb.KV/Put")
            .unwrap()
            .output;
        for bytes in [&[0x0a, 5, 8, 1][..], &[0x0a], &[0x0d, 0, 0, 0, 0]] {
            let mut out = String::new();
            let mut writer = JsonWriter::new(output, bytes.len(), &mut out);
            let result = writer.write(&mut &*bytes, &mut out, 1_000);
            assert_eq!(result, Err(Malformed), "{bytes:?}");
        }
    }
}
