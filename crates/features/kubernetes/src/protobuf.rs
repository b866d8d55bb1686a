//! Decodes protobuf with the table of field names.

use crate::node::{Entry, Node, NodesLeft};
use crate::schema::{self, FieldSchema, Message, Shape, Type};
use crate::time;
use crate::wire::{Field, Fields, Value};

/// Deepest message that is decoded. A deeper one is shown as bytes. Schemas of custom resources need about 30 levels.
const DEPTH_MAX: usize = 48;

/// Treatment of fields that the table lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownFields {
    /// They are shown as the text, message or bytes that they look like.
    Guessed,
    /// They stay bytes.
    Opaque,
}

#[derive(Clone, Copy)]
pub(crate) struct Decoder<'l> {
    left: NodesLeft<'l>,
    unknown: UnknownFields,
    depth: usize,
}

impl<'l> Decoder<'l> {
    pub(crate) fn new(unknown: UnknownFields, left: NodesLeft<'l>) -> Self {
        Self {
            left,
            unknown,
            depth: 0,
        }
    }

    pub(crate) fn object<'a>(self, known: Option<&Message>, bytes: &'a [u8]) -> Node<'a> {
        self.message(known.unwrap_or(schema::ANY_OBJECT), bytes)
            .unwrap_or(Node::Bytes(bytes))
    }

    /// Decodes `bytes` into a map, with the field names of the schema `message`. Unknown fields are listed by number,
    /// and zero values are mostly left out, as in Go's JSON. The schema may inline a field into this map, or let a
    /// field replace the whole message.
    ///
    /// Returns `None` if the message is malformed, too deep, or has too many fields.
    fn message<'a>(mut self, message: &Message, bytes: &'a [u8]) -> Option<Node<'a>> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return None;
        }
        let mut fields = Vec::new();
        for field in Fields::new(bytes) {
            self.left.take()?;
            fields.push(field.ok()?);
        }
        fields.sort_by_key(|field| field.number);
        let mut entries = Vec::new();
        let mut replacement = None;
        // A run has all occurrences of one field.
        for run in fields.chunk_by(|a, b| a.number == b.number) {
            let number = run.first()?.number;
            let Some(schema) = message.iter().find(|schema| schema.number == number) else {
                entries.push((number.to_string().into(), self.unknown_field(run)));
                continue;
            };
            let node = self.field(schema, run)?;
            if node.is_zero() && !schema.keeps_zero() {
                continue;
            }
            match (schema.name, node) {
                (schema::REPLACES_MESSAGE, node) => replacement = Some(node),
                (schema::INLINED, Node::Map(inlined)) => {
                    entries.extend(inlined.into_iter().map(|entry| inline(number, entry)))
                }
                (schema::INLINED, node) => entries.push((number.to_string().into(), node)),
                (name, node) => entries.push((name.into(), node)),
            }
        }
        Some(replacement.unwrap_or_else(|| Node::map(entries)))
    }

    /// Decodes `run`, all occurrences of one field, as a list, a map, or a single value, for which the last occurrence
    /// counts. Returns `None` if a map entry is malformed.
    fn field<'a>(self, schema: &FieldSchema, run: &[Field<'a>]) -> Option<Node<'a>> {
        let values = run.iter().map(|field| field.value);
        Some(match schema.shape {
            Shape::Plain | Shape::KeepsZero => self.value(schema.of, run.last()?.value),
            Shape::List => Node::List(values.map(|value| self.value(schema.of, value)).collect()),
            Shape::Map => {
                let entries = values.map(|value| self.map_entry(schema.of, value));
                Node::map(entries.collect::<Option<_>>()?)
            }
        })
    }

    /// Decodes an entry of a map field: a message with the key as field 1, and a value of type `of` as field 2.
    fn map_entry<'a>(self, of: Type, entry: Value<'a>) -> Option<Entry<'a>> {
        let Value::Bytes(bytes) = entry else {
            return None;
        };
        let mut fields = Fields::new(bytes);
        let Field {
            number: 1,
            value: Value::Bytes(key),
        } = fields.next()?.ok()?
        else {
            return None;
        };
        // Go leaves out a value that is a nil slice.
        let value = match fields.next() {
            None => Value::Bytes(&[]),
            Some(field) => field.ok().filter(|field| field.number == 2)?.value,
        };
        Some((String::from_utf8_lossy(key), self.value(of, value)))
    }

    /// Decodes a value of type `of`. If it does not fit that type, it is shown as the number or bytes on the wire.
    fn value<'a>(self, of: Type, value: Value<'a>) -> Node<'a> {
        let node = match (of, value) {
            (Type::Bool, Value::Varint(number)) => Some(Node::Bool(number != 0)),
            (Type::Int, Value::Varint(number)) => Some(Node::Int(number.into())),
            (Type::Duration, Value::Varint(nanos)) => {
                Some(Node::Text(time::duration(nanos).into()))
            }
            (Type::Double, Value::Fixed64(bits)) => Some(Node::Float(f64::from_bits(bits))),
            (Type::String, Value::Bytes(bytes)) => str::from_utf8(bytes)
                .ok()
                .map(|text| Node::Text(text.into())),
            // `None` selects the raw form below, which is the right one for bytes.
            (Type::Bytes, Value::Bytes(_)) => None,
            (Type::Json, Value::Bytes(bytes)) => Node::from_json(bytes, self.left),
            (Type::Time | Type::MicroTime, Value::Bytes(bytes)) => timestamp(of, bytes),
            (Type::Message(api_version, name), Value::Bytes(bytes)) => {
                schema::message(api_version, name).and_then(|message| self.message(message, bytes))
            }
            _ => None,
        };
        node.unwrap_or_else(|| raw(value))
    }

    /// Decodes all occurrences of a field that the schema lacks. Several occurrences become a list.
    fn unknown_field<'a>(self, run: &[Field<'a>]) -> Node<'a> {
        let node = |field: &Field<'a>| match (field.value, self.unknown) {
            (Value::Bytes(bytes), UnknownFields::Guessed) => self.guess(bytes),
            (value, _) => raw(value),
        };
        match run {
            [field] => node(field),
            _ => Node::List(run.iter().map(node).collect()),
        }
    }

    /// Decodes bytes of an unknown type as text or as a message, whichever fits. Otherwise they stay bytes.
    fn guess<'a>(self, bytes: &'a [u8]) -> Node<'a> {
        let is_binary = |c: char| c.is_control() && !matches!(c, '\n' | '\t' | '\r');
        let text = str::from_utf8(bytes)
            .ok()
            .filter(|text| !text.contains(is_binary));
        // A line feed is also the tag of field 1, so text that begins with one is first tried as a message.
        if let Some(text) = text
            && !text.starts_with('\n')
        {
            return Node::Text(text.into());
        }
        if let Some(message) = self.message(&[], bytes) {
            return message;
        }
        text.map_or(Node::Bytes(bytes), |text| Node::Text(text.into()))
    }
}

/// Moves an entry into the parent message. The number of an unknown field gets that of the inlined one as a prefix.
fn inline(number: u64, (key, node): Entry) -> Entry {
    match key.starts_with(|c: char| c.is_ascii_digit()) {
        true => (format!("{number}.{key}").into(), node),
        false => (key, node),
    }
}

fn raw(value: Value) -> Node {
    match value {
        Value::Varint(number) => Node::Int(number.into()),
        Value::Fixed64(number) => Node::Int(number.into()),
        Value::Fixed32(number) => Node::Int(number.into()),
        Value::Bytes(bytes) => Node::Bytes(bytes),
    }
}

/// Decodes a `Time` or a `MicroTime`: a message with seconds and nanoseconds. An empty one is null.
fn timestamp(of: Type, bytes: &[u8]) -> Option<Node<'static>> {
    if bytes.is_empty() {
        return Some(Node::Null);
    }
    let mut seconds = 0;
    let mut nanos = 0;
    for field in Fields::new(bytes) {
        match field.ok()? {
            Field {
                number: 1,
                value: Value::Varint(value),
            } => seconds = value,
            Field {
                number: 2,
                value: Value::Varint(value),
            } => nanos = value,
            _ => return None,
        }
    }
    let micros = matches!(of, Type::MicroTime).then_some(nanos / 1_000);
    Some(Node::Text(time::rfc3339(seconds, micros)?.into()))
}
