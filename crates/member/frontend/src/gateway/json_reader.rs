//! Converts requests from JSON to Protobuf.
//!
//! Source: protobuf-go v1.36.11 encoding/protojson/decode.go, for the accepted forms of each type.
use std::fmt;

use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorate_proto::{FieldDescriptor, FieldType, MessageDescriptor};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::error::Category;

use super::json_number::{exact_integer, with_plain_integers};
use crate::status::{Code, Status};

/// Decoders for both alphabets, each with padding and without.
///
/// Like Go's, they accept bits after the last byte.
static BASE64: [[GeneralPurpose; 2]; 2] = {
    const PADDED: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical);
    const UNPADDED: GeneralPurposeConfig =
        PADDED.with_decode_padding_mode(DecodePaddingMode::RequireNone);
    [
        [
            GeneralPurpose::new(&STANDARD, PADDED),
            GeneralPurpose::new(&STANDARD, UNPADDED),
        ],
        [
            GeneralPurpose::new(&URL_SAFE, PADDED),
            GeneralPurpose::new(&URL_SAFE, UNPADDED),
        ],
    ]
};

/// Maximum number of objects and lists within one another. Only unknown fields can have that many: they are skipped
/// without recursion, while the JSON library limits all others to 128. Source: Go 1.26 encoding/json/scanner.go `maxNestingDepth`.
const DEPTH_MAX: usize = 10_000;

/// Name of the time to live of a lease, the only field that is also taken in lower case.
/// Differs from etcd, which ignores `ttl` as an unknown field, and grants a lease that ends within seconds. Other names are
/// not guessed: a request that works with etcd could get another effect, such as a key that expires.
const TTL: &str = "TTL";

/// Converts the first JSON value of a text to a message of the given type. Ignores unknown fields, and all text after
/// the value. An empty text is an empty message.
///
/// # Errors
///
/// `InvalidArgument`, with the position of the error.
pub(crate) fn read_message(
    json: &[u8],
    descriptor: &'static MessageDescriptor,
) -> Result<Bytes, Status> {
    if json.iter().all(u8::is_ascii_whitespace) {
        return Ok(Bytes::new());
    }
    if json.len() > DEPTH_MAX && is_too_deep(json) {
        let text = format!("objects and lists are nested more than {DEPTH_MAX} levels deep");
        return Err(Status::new(Code::InvalidArgument, text));
    }
    let read = |json: &[u8]| {
        let mut source = serde_json::Deserializer::from_slice(json);
        MessageSeed(descriptor).deserialize(&mut source)
    };
    // The JSON library reads an integer such as `1e3` as a float, which no field accepts. So a failed request is read
    // once more, with its integers rewritten as plain digits.
    let message = read(json).or_else(|error| match with_plain_integers(json) {
        Some(plain) => read(&plain),
        None => Err(error),
    });
    match message {
        Ok(message) => Ok(message.into()),
        Err(error) => Err(Status::new(Code::InvalidArgument, describe(&error))),
    }
}

/// Returns true if the first value of a text exceeds [`DEPTH_MAX`].
fn is_too_deep(json: &[u8]) -> bool {
    let mut bytes = json.iter();
    let mut depth = 0;
    let mut is_in_string = false;
    while let Some(byte) = bytes.next() {
        match byte {
            // An escaped quote does not end a string.
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' | b'[' if depth == DEPTH_MAX => return true,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth <= 1 => break,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
    }
    false
}

/// Returns the text of a JSON error in the form of protobuf-go: `proto: (line 1:2): ...`, or `unexpected EOF`.
fn describe(error: &serde_json::Error) -> String {
    if error.classify() == Category::Eof {
        return "unexpected EOF".to_owned();
    }
    let line = error.line();
    let column = error.column();
    let text = error.to_string();
    let position = format!(" at line {line} column {column}");
    let text = text.strip_suffix(&position).unwrap_or(&text);
    format!("proto: (line {line}:{column}): {text}")
}

/// Reads an object as a message of this type, and returns its encoded fields.
struct MessageSeed(&'static MessageDescriptor);

impl<'de> DeserializeSeed<'de> for MessageSeed {
    type Value = Vec<u8>;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<Vec<u8>, D::Error> {
        source.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for MessageSeed {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object for {}", self.0.name)
    }

    /// Encodes the known fields of an object. Fails for a duplicate field, and for two fields of the same oneof. The
    /// only misspelling that is accepted is `TTL` in another letter case.
    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Vec<u8>, A::Error> {
        let mut fields: Vec<(u32, Vec<u8>)> = Vec::new();
        let mut oneofs_set = Vec::new();
        let mut misspelled = None;
        while let Some(name) = object.next_key_seed(FieldNameSeed(self.0))? {
            let field = match name {
                FieldName::Known(field) => field,
                FieldName::Misspelled(field) => {
                    misspelled = Some((field, object.next_value_seed(DeferredSeed(field))?));
                    continue;
                }
                FieldName::Unknown => {
                    object.next_value::<IgnoredAny>()?;
                    continue;
                }
            };
            if fields.iter().any(|(number, _)| *number == field.number) {
                return Err(A::Error::custom(format_args!(
                    "duplicate field {:?}",
                    field.name
                )));
            }
            let mut encoded = Vec::new();
            let is_null = object.next_value_seed(FieldSeed {
                field,
                out: &mut encoded,
            })?;
            if !is_null && let Some(oneof) = field.oneof {
                if oneofs_set.contains(&oneof) {
                    return Err(A::Error::custom(format_args!(
                        "error parsing {:?}, its oneof is already set",
                        field.name
                    )));
                }
                oneofs_set.push(oneof);
            }
            fields.push((field.number, encoded));
        }
        // A misspelled field counts, and its value can fail, only if the object lacks the right name.
        if let Some((field, encoded)) = misspelled
            && !fields.iter().any(|(number, _)| *number == field.number)
        {
            fields.push((field.number, encoded.map_err(A::Error::custom)?));
        }
        // The fields get the order in which etcd encodes them.
        fields.sort_by_key(|(number, _)| *number);
        Ok(fields
            .into_iter()
            .flat_map(|(_, encoded)| encoded)
            .collect())
    }
}

/// Meaning of a name in an object.
enum FieldName {
    Known(&'static FieldDescriptor),
    /// [`TTL`] in another letter case. It counts only if the object lacks the right name.
    Misspelled(&'static FieldDescriptor),
    Unknown,
}

/// Reads the name of a field.
struct FieldNameSeed(&'static MessageDescriptor);

impl<'de> DeserializeSeed<'de> for FieldNameSeed {
    type Value = FieldName;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<Self::Value, D::Error> {
        source.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldNameSeed {
    type Value = FieldName;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        if let Some(field) = self.0.field_by_name(name) {
            return Ok(FieldName::Known(field));
        }
        if name.eq_ignore_ascii_case(TTL)
            && let Some(field) = self.0.field_by_name(TTL)
        {
            return Ok(FieldName::Misspelled(field));
        }
        Ok(FieldName::Unknown)
    }
}

/// Reads the value of a field and encodes it with its key. Returns true for `null`, which leaves the field unset.
struct FieldSeed<'a> {
    field: &'static FieldDescriptor,
    out: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for FieldSeed<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<bool, D::Error> {
        source.deserialize_any(self)
    }
}

impl FieldSeed<'_> {
    /// Encodes a scalar as the value of the field, and fails if the field is a list or has another type. Always returns
    /// false, which means that the value is not `null`.
    fn single<E: Error>(self, value: Value<'_>) -> Result<bool, E> {
        if self.field.is_repeated {
            return Err(E::custom(format_args!("unexpected token {value}")));
        }
        let Some(encoded) = encode(self.field, &value)? else {
            // The name of an unknown enum value leaves the field unset.
            return Ok(false);
        };
        // Default values are not encoded, except in a oneof.
        if self.field.oneof.is_some() || !encoded.is_default() {
            encoded.put(Some(self.field.number), self.out);
        }
        Ok(false)
    }
}

/// Implements the methods of `Visitor` for all scalar values by passing them to a method of the type.
macro_rules! visit_scalars {
    ($result:ty, $method:ident) => {
        fn visit_bool<E: Error>(self, value: bool) -> Result<$result, E> {
            self.$method(Value::Bool(value))
        }
        fn visit_i64<E: Error>(self, value: i64) -> Result<$result, E> {
            self.$method(Value::Integer(value.into()))
        }
        fn visit_u64<E: Error>(self, value: u64) -> Result<$result, E> {
            self.$method(Value::Integer(value.into()))
        }
        fn visit_f64<E: Error>(self, value: f64) -> Result<$result, E> {
            self.$method(Value::Float(value))
        }
        fn visit_str<E: Error>(self, value: &str) -> Result<$result, E> {
            self.$method(Value::Text(value))
        }
    };
}

impl<'de> Visitor<'de> for FieldSeed<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value for the field {}", self.field.json_name)
    }

    visit_scalars!(bool, single);

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        Ok(true)
    }

    /// Encodes an object as the value of a message field. Returns false, since the value is not `null`.
    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<bool, A::Error> {
        let FieldType::Message(message) = self.field.field_type else {
            return Err(unexpected(self.field, "{"));
        };
        if self.field.is_repeated {
            return Err(unexpected(self.field, "{"));
        }
        let encoded = MessageSeed(message.get()).visit_map(object)?;
        Encoded::Bytes(encoded).put(Some(self.field.number), self.out);
        Ok(false)
    }

    /// Encodes a list as the values of a repeated field. Returns false, since the value is not `null`.
    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        let field = self.field;
        if !field.is_repeated {
            return Err(unexpected(field, "["));
        }
        let is_packed = !matches!(
            field.field_type,
            FieldType::String | FieldType::Bytes | FieldType::Message(_)
        );
        // A packed list has one key for all its elements. In other lists, each element has a key.
        let number = (!is_packed).then_some(field.number);
        let mut elements = Vec::new();
        while let Some(element) = list.next_element_seed(ElementSeed(field))? {
            // The name of an unknown enum value is left out.
            if let Some(element) = element {
                element.put(number, &mut elements);
            }
        }
        if !is_packed {
            self.out.extend_from_slice(&elements);
        } else if !elements.is_empty() {
            Encoded::Bytes(elements).put(Some(field.number), self.out);
        }
        Ok(false)
    }
}

/// Reads the value of a scalar field that may turn out not to count. Returns the encoded field, or its error for later.
struct DeferredSeed(&'static FieldDescriptor);

type Deferred = Result<Vec<u8>, serde_json::Error>;

impl<'de> DeserializeSeed<'de> for DeferredSeed {
    type Value = Deferred;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<Deferred, D::Error> {
        source.deserialize_any(self)
    }
}

impl DeferredSeed {
    /// Encodes a scalar as the value of the field. An error is returned inside `Ok`, so that reading continues.
    fn single<E: Error>(self, value: Value<'_>) -> Result<Deferred, E> {
        let mut encoded = Vec::new();
        let seed = FieldSeed {
            field: self.0,
            out: &mut encoded,
        };
        Ok(seed.single(value).map(|_| encoded))
    }
}

impl<'de> Visitor<'de> for DeferredSeed {
    type Value = Deferred;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    visit_scalars!(Deferred, single);

    fn visit_unit<E: Error>(self) -> Result<Deferred, E> {
        Ok(Ok(Vec::new()))
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Deferred, A::Error> {
        IgnoredAny.visit_map(object)?;
        Ok(Err(unexpected(self.0, "{")))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Deferred, A::Error> {
        IgnoredAny.visit_seq(list)?;
        Ok(Err(unexpected(self.0, "[")))
    }
}

/// Reads one value of a repeated field.
struct ElementSeed(&'static FieldDescriptor);

impl<'de> DeserializeSeed<'de> for ElementSeed {
    type Value = Option<Encoded>;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<Self::Value, D::Error> {
        source.deserialize_any(self)
    }
}

impl ElementSeed {
    /// Encodes a scalar as an element of the list. Returns `None` for the name of an unknown enum value.
    fn single<E: Error>(self, value: Value<'_>) -> Result<Option<Encoded>, E> {
        encode(self.0, &value)
    }
}

impl<'de> Visitor<'de> for ElementSeed {
    type Value = Option<Encoded>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value in the list of the field {}", self.0.json_name)
    }

    visit_scalars!(Option<Encoded>, single);

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Self::Value, A::Error> {
        let FieldType::Message(message) = self.0.field_type else {
            return Err(unexpected(self.0, "{"));
        };
        let encoded = MessageSeed(message.get()).visit_map(object)?;
        Ok(Some(Encoded::Bytes(encoded)))
    }
}

/// Scalar value in JSON.
enum Value<'a> {
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text(&'a str),
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => write!(f, "{value}"),
            Self::Integer(value) => write!(f, "{value}"),
            Self::Float(value) => write!(f, "{value:e}"),
            Self::Text(value) => write!(f, "{value:?}"),
        }
    }
}

/// Value in Protobuf, without its key.
enum Encoded {
    Number(u64),
    Bytes(Vec<u8>),
}

impl Encoded {
    fn is_default(&self) -> bool {
        match self {
            Self::Number(value) => *value == 0,
            Self::Bytes(value) => value.is_empty(),
        }
    }

    /// Appends the value to `out`, after the key of field `number`. Elements of a packed list have no key: `None`.
    fn put(&self, number: Option<u32>, out: &mut Vec<u8>) {
        let wire = match self {
            Self::Number(_) => WireType::Varint,
            Self::Bytes(_) => WireType::LengthDelimited,
        };
        if let Some(number) = number {
            encode_key(number, wire, out);
        }
        match self {
            Self::Number(value) => encode_varint(*value, out),
            Self::Bytes(value) => {
                encode_varint(value.len() as u64, out);
                out.extend_from_slice(value);
            }
        }
    }
}

/// Converts a scalar to the type of the field. Returns `None` for the name of an unknown enum value.
fn encode<E: Error>(field: &FieldDescriptor, value: &Value<'_>) -> Result<Option<Encoded>, E> {
    let number = |number: Option<u64>| number.map(Encoded::Number);
    let encoded = match (field.field_type, value) {
        (FieldType::Bool, Value::Bool(value)) => Some(Encoded::Number((*value).into())),
        (FieldType::String, Value::Text(text)) => Some(Encoded::Bytes(text.as_bytes().to_vec())),
        (FieldType::Bytes, Value::Text(text)) => decode_base64(text).map(Encoded::Bytes),
        (FieldType::Enum(values), Value::Text(name)) => match values.get().number(name) {
            Some(value) => Some(Encoded::Number(sign_extend(value))),
            None => return Ok(None),
        },
        (FieldType::Int32, value) => number(integer(value).map(sign_extend)),
        (FieldType::Enum(_), Value::Integer(_)) => number(integer(value).map(sign_extend)),
        (FieldType::Int64, value) => number(integer(value).map(i64::cast_unsigned)),
        (FieldType::Uint32, value) => number(integer::<u32>(value).map(u64::from)),
        (FieldType::Uint64, value) => number(integer(value)),
        _ => None,
    };
    match encoded {
        Some(encoded) => Ok(Some(encoded)),
        None => Err(E::custom(format_args!(
            "invalid value for {} field {}: {value}",
            type_name(field.field_type),
            field.json_name
        ))),
    }
}

fn sign_extend(value: i32) -> u64 {
    i64::from(value).cast_unsigned()
}

/// Converts a number, or a string that contains one, to an integer. Returns `None` for any other value, or if the
/// number has a fraction or does not fit `T`.
fn integer<T: TryFrom<i128>>(value: &Value<'_>) -> Option<T> {
    let whole = match value {
        Value::Integer(value) => *value,
        Value::Text(text) => exact_integer(text)?,
        Value::Float(_) | Value::Bool(_) => return None,
    };
    T::try_from(whole).ok()
}

/// Decodes base64 in either alphabet, with padding or without. Line ends are ignored.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let is_url_safe = text.contains(['-', '_']);
    let is_unpadded = !text.len().is_multiple_of(4);
    let engine = &BASE64[usize::from(is_url_safe)][usize::from(is_unpadded)];
    if text.contains(['\r', '\n']) {
        return engine.decode(text.replace(['\r', '\n'], "")).ok();
    }
    engine.decode(text).ok()
}

/// Returns the error for a JSON token that does not fit the type of the field.
fn unexpected<E: Error>(field: &FieldDescriptor, token: &str) -> E {
    E::custom(format_args!(
        "unexpected token {token} for the field {}",
        field.json_name
    ))
}

fn type_name(field_type: FieldType) -> &'static str {
    match field_type {
        FieldType::Bool => "bool",
        FieldType::Int32 => "int32",
        FieldType::Int64 => "int64",
        FieldType::Uint32 => "uint32",
        FieldType::Uint64 => "uint64",
        FieldType::String => "string",
        FieldType::Bytes => "bytes",
        FieldType::Enum(_) => "enum",
        _ => "message",
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::MethodDescriptor;
    use quorate_proto::etcdserverpb as pb;

    use super::*;

    fn read<M: prost::Message + Default>(method: &str, json: &str) -> Result<M, String> {
        let path = format!("/etcdserverpb.{method}");
        let input = MethodDescriptor::find(&path).unwrap().input;
        let bytes = read_message(json.as_bytes(), input).map_err(|e| e.message().to_owned())?;
        let message = M::decode(&*bytes).unwrap();
        assert_eq!(message.encode_to_vec(), bytes, "not the usual encoding");
        Ok(message)
    }

    fn read_range(json: &str) -> Result<pb::RangeRequest, String> {
        read("KV/Range", json)
    }

    #[test]
    fn time_to_live_is_taken_in_lower_case_unless_it_has_its_right_name_too() {
        let grant =
            |json| read("Lease/LeaseGrant", json).map(|r: pb::LeaseGrantRequest| (r.ttl, r.id));
        assert_eq!(grant(r#"{"ttl":60}"#), Ok((60, 0)));
        assert_eq!(grant(r#"{"ID":7,"Ttl":"60"}"#), Ok((60, 7)));
        assert_eq!(grant(r#"{"ttl":"1m","TTL":5,"id":7}"#), Ok((5, 0)));
        assert!(grant(r#"{"ttl":"1m"}"#).unwrap_err().contains("TTL"));
        assert!(read_range(r#"{"ttl":"1m"}"#).is_ok());
    }

    #[test]
    fn unknown_fields_may_be_as_deep_as_in_etcd() {
        let nested = |lists| format!(r#"{{"x":{}{}}}"#, "[".repeat(lists), "]".repeat(lists));
        assert!(read_range(&nested(DEPTH_MAX - 1)).is_ok());
        assert!(read_range(&nested(DEPTH_MAX)).is_err());
        let brackets = "[".repeat(2 * DEPTH_MAX);
        assert!(read_range(&format!(r#"{{"x":"\"{brackets}"}}{brackets}"#)).is_ok());
    }

    #[test]
    fn numbers_enums_and_names_are_accepted_in_all_forms() {
        let expected = pb::RangeRequest {
            key: "foo".into(),
            range_end: "fop".into(),
            limit: 1,
            sort_order: 2,
            sort_target: 4,
            ..pb::RangeRequest::default()
        };
        for json in [
            r#"{"key":"Zm9v","range_end":"Zm9w","limit":"1","sort_order":"DESCEND","sort_target":"VALUE"}"#,
            r#"{"sortTarget":4,"sortOrder":2.0,"limit":1e0,"rangeEnd":"Zm9w","key":"Zm9v"}"#,
            r#" {"key":"Zm9v","range_end":"Zm9w","limit":"1e0","sort_order":2,"sort_target":4,"revision":null,
                "x":[{"y":null}],"keys_only":false,"serializable":null} and more"#,
        ] {
            assert_eq!(read_range(json).as_ref(), Ok(&expected), "{json}");
        }
        let with_unknown_name = read_range(r#"{"sort_order":"NOPE"}"#).unwrap();
        assert_eq!(with_unknown_name, pb::RangeRequest::default());
        assert_eq!(read_range(" \n").unwrap(), pb::RangeRequest::default());
        let grant = r#"{"TTL":"-9223372036854775808","ID":9223372036854775807}"#;
        let grant: pb::LeaseGrantRequest = read("Lease/LeaseGrant", grant).unwrap();
        assert_eq!((grant.ttl, grant.id), (i64::MIN, i64::MAX));
    }

    #[test]
    fn integers_with_a_fraction_are_not_rounded() {
        let id = |text: &str| {
            let grant =
                read::<pb::LeaseGrantRequest>("Lease/LeaseGrant", &format!(r#"{{"ID":{text}}}"#));
            grant.ok().map(|grant| grant.id)
        };
        assert_eq!(id("9007199254740993.0"), Some(9_007_199_254_740_993));
        assert_eq!(id(r#""9007199254740993.0""#), Some(9_007_199_254_740_993));
        assert_eq!(id("5.00000000000000000001"), None);
    }

    #[test]
    fn bytes_are_accepted_in_both_alphabets() {
        let key = |text: &str| read_range(&format!("{{\"key\":\"{text}\"}}")).map(|r| r.key);
        for (text, bytes) in [
            ("", &b""[..]),
            ("/+8=", &[0xff, 0xef]),
            ("_-8=", &[0xff, 0xef]),
            ("_-8", &[0xff, 0xef]),
            ("/+9", &[0xff, 0xef]),
            ("Zm9v\\n", b"foo"),
            ("\\u005am9v", b"foo"),
        ] {
            assert_eq!(key(text).unwrap(), bytes, "{text}");
        }
        for text in ["Zm9v=", "_+8=", "Z", "Zm 9v", "Zm9vYg="] {
            assert!(key(text).is_err(), "{text}");
        }
    }

    #[test]
    fn lists_and_oneofs_are_encoded_as_by_protobuf() {
        let json = r#"{"success":[{"request_put":{"key":"YQ"}},{"requestTxn":{}}],
            "compare":[{"version":"0","target":"VERSION","key":"YQ=="}]}"#;
        let txn: pb::TxnRequest = read("KV/Txn", json).unwrap();
        assert_eq!((txn.compare.len(), txn.success.len()), (1, 2));
        let version = pb::compare::TargetUnion::Version(0);
        assert_eq!(txn.compare[0].target_union, Some(version));
        let json = r#"{"create_request":{"filters":["NODELETE",0,"NOPE"],"prev_kv":true}}"#;
        let watch: pb::WatchRequest = read("Watch/Watch", json).unwrap();
        let Some(pb::watch_request::RequestUnion::CreateRequest(create)) = watch.request_union
        else {
            panic!("{watch:?}");
        };
        assert_eq!((create.filters, create.prev_kv), (vec![1, 0], true));
        let json = r#"{"peerURLs":["http://a","http://b"],"isLearner":true}"#;
        let add: pb::MemberAddRequest = read("Cluster/MemberAdd", json).unwrap();
        assert!(add.peer_ur_ls == ["http://a", "http://b"] && add.is_learner);
    }

    #[test]
    fn wrong_values_are_rejected_with_their_position() {
        for (json, error) in [
            (r#"{"key":1}"#, "invalid value for bytes field key: 1"),
            (
                r#"{"limit":"+5"}"#,
                "invalid value for int64 field limit: \"+5\"",
            ),
            (
                r#"{"limit":" 5"}"#,
                "invalid value for int64 field limit: \" 5\"",
            ),
            (
                r#"{"limit":1.5}"#,
                "invalid value for int64 field limit: 1.5e0",
            ),
            (
                r#"{"limit":9223372036854775808}"#,
                "invalid value for int64 field limit",
            ),
            (
                r#"{"keys_only":"true"}"#,
                "invalid value for bool field keysOnly: \"true\"",
            ),
            (
                r#"{"sort_order":3000000000}"#,
                "invalid value for enum field sortOrder",
            ),
            (r#"{"key":"YQ","key":null}"#, "duplicate field \"key\""),
            (r#"{"key":["YQ"]}"#, "unexpected token [ for the field key"),
            (r#"{"key":"YQ",}"#, "trailing comma"),
            ("[]", "invalid type: sequence"),
            ("null", "invalid type: null"),
        ] {
            let found = read_range(json).unwrap_err();
            assert!(
                found.contains(error) && found.contains("(line 1:"),
                "{json}: {found}"
            );
        }
        assert_eq!(read_range("{").unwrap_err(), "unexpected EOF");
        let txn = |json| read::<pb::TxnRequest>("KV/Txn", json).unwrap_err();
        let both = r#"{"success":[{"request_range":{},"request_put":{}}]}"#;
        assert!(txn(both).contains("oneof is already set"));
        assert!(txn(r#"{"success":[null]}"#).contains("invalid type: null"));
        assert!(txn(r#"{"success":{}}"#).contains("unexpected token {"));
        let deep = r#"{"success":[{"request_txn":"#.repeat(1_000);
        assert!(txn(&deep).contains("recursion limit exceeded"));
    }
}
