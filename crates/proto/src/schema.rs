//! Fields of all messages, read from the program's own descriptors.
use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use prost::encoding::WireType;

use crate::descriptor_set::{Field, FileSet, MessageType};

/// Type of a known field.
pub(crate) enum FieldKind {
    /// A number with this wire type.
    Number(WireType),
    /// Repeated numbers with this wire type, packed or not.
    Numbers(WireType),
    Text,
    Bytes,
    /// The message with this name.
    Message(String),
}

impl FieldKind {
    /// Returns true if a value of the field may have this wire type.
    pub(crate) fn is_sent_as(&self, wire: WireType) -> bool {
        match *self {
            Self::Number(expected) => wire == expected,
            Self::Numbers(expected) => wire == expected || wire == WireType::LengthDelimited,
            Self::Text | Self::Bytes | Self::Message(_) => wire == WireType::LengthDelimited,
        }
    }
}

/// Fields by number.
pub(crate) type KnownFields = BTreeMap<u32, FieldKind>;

/// Fields of all messages, by message name.
pub(crate) static SCHEMA: LazyLock<HashMap<String, KnownFields>> = LazyLock::new(|| {
    let mut schema = HashMap::new();
    for file in FileSet::of_program().file {
        for message in file.message_type {
            message.add_to(&mut schema, &file.package);
        }
    }
    schema
});

impl MessageType {
    /// Adds the fields of this message and its nested ones to the schema. `scope` is its package or parent message.
    fn add_to(self, schema: &mut HashMap<String, KnownFields>, scope: &str) {
        let name = format!("{scope}.{}", self.name);
        for nested in self.nested_type {
            nested.add_to(schema, &name);
        }
        let fields = self.field.into_iter();
        schema.insert(
            name,
            fields
                .map(|f| (f.number.cast_unsigned(), f.kind()))
                .collect(),
        );
    }
}

impl Field {
    /// Returns the type of the field. The numbers are those of `Type` and `Label` in `FieldDescriptorProto`.
    fn kind(self) -> FieldKind {
        const REPEATED: i32 = 3;
        let wire = match self.r#type {
            9 => return FieldKind::Text,
            11 => return FieldKind::Message(self.type_name.trim_start_matches('.').to_owned()),
            12 => return FieldKind::Bytes,
            // `double`, `fixed64` and `sfixed64`.
            1 | 6 | 16 => WireType::SixtyFourBit,
            // `float`, `fixed32` and `sfixed32`.
            2 | 7 | 15 => WireType::ThirtyTwoBit,
            _ => WireType::Varint,
        };
        if self.label == REPEATED {
            FieldKind::Numbers(wire)
        } else {
            FieldKind::Number(wire)
        }
    }
}
