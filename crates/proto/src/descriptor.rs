//! Descriptions of messages at run time, with the names that JSON uses.
//!
//! ```
//! use quorate_proto::{FieldType, MethodDescriptor};
//!
//! let put = MethodDescriptor::find("/etcdserverpb.KV/Put").unwrap();
//! let lease = put.input.field_by_name("lease").unwrap();
//! assert_eq!((lease.number, lease.is_repeated), (3, false));
//! assert!(matches!(lease.field_type, FieldType::Int64));
//! ```
use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::descriptor_set::{EnumType, Field, FileSet, MessageType};

/// A message type.
#[derive(Debug)]
pub struct MessageDescriptor {
    /// Full name, such as `etcdserverpb.PutRequest`.
    pub name: String,
    /// Fields, in the order of their numbers.
    fields: Vec<FieldDescriptor>,
    /// Index of each field by its name in Protobuf and in JSON.
    by_name: BTreeMap<String, usize>,
}

/// A field of a message.
#[derive(Debug)]
#[non_exhaustive]
pub struct FieldDescriptor {
    /// Number of the field.
    pub number: u32,
    /// Name in Protobuf, such as `range_end`.
    pub name: String,
    /// Name in JSON, such as `rangeEnd`.
    pub json_name: String,
    /// Type of the value, or of each value if there may be several.
    pub field_type: FieldType,
    /// True if the field may have several values.
    pub is_repeated: bool,
    /// Index of the oneof to which the field belongs.
    pub oneof: Option<u32>,
}

/// Type of a field's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FieldType {
    /// `bool`.
    Bool,
    /// `int32`.
    Int32,
    /// `int64`.
    Int64,
    /// `uint32`.
    Uint32,
    /// `uint64`.
    Uint64,
    /// `string`.
    String,
    /// `bytes`.
    Bytes,
    /// An enum.
    Enum(EnumRef),
    /// A message.
    Message(MessageRef),
    /// A type that no message of clients has.
    Other,
}

/// An enum type.
#[derive(Debug)]
pub struct EnumDescriptor {
    /// Number and name of each value.
    values: Vec<(i32, String)>,
}

/// Reference to the message type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageRef(usize);

/// Reference to the enum type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnumRef(usize);

/// A gRPC method.
#[derive(Clone, Copy, Debug)]
pub struct MethodDescriptor {
    /// Type of the requests.
    pub input: &'static MessageDescriptor,
    /// Type of the responses.
    pub output: &'static MessageDescriptor,
}

static DESCRIPTORS: LazyLock<Descriptors> =
    LazyLock::new(|| Descriptors::build(FileSet::of_program()));

/// All types by name. References are indexes.
#[derive(Default)]
struct Descriptors {
    messages: Vec<MessageDescriptor>,
    enums: Vec<EnumDescriptor>,
    /// Index of the request and of the response of each method, by its path.
    methods: BTreeMap<String, (usize, usize)>,
}

impl MessageDescriptor {
    /// Returns the field with this number.
    pub fn field(&self, number: u32) -> Option<&FieldDescriptor> {
        let at = self.fields.binary_search_by_key(&number, |f| f.number);
        self.fields.get(at.ok()?)
    }

    /// Returns the field with this name, in Protobuf or in JSON.
    pub fn field_by_name(&self, name: &str) -> Option<&FieldDescriptor> {
        self.fields.get(*self.by_name.get(name)?)
    }

    /// Returns all fields, in the order of their numbers.
    pub fn fields(&self) -> &[FieldDescriptor] {
        &self.fields
    }
}

impl MessageRef {
    /// Returns the message type.
    pub fn get(self) -> &'static MessageDescriptor {
        &DESCRIPTORS.messages[self.0]
    }
}

impl EnumRef {
    /// Returns the enum type.
    pub fn get(self) -> &'static EnumDescriptor {
        &DESCRIPTORS.enums[self.0]
    }
}

impl EnumDescriptor {
    /// Returns the name of a value.
    pub fn name(&self, number: i32) -> Option<&str> {
        let value = self.values.iter().find(|(n, _)| *n == number)?;
        Some(&value.1)
    }

    /// Returns the number of the value with this name.
    pub fn number(&self, name: &str) -> Option<i32> {
        let value = self.values.iter().find(|(_, n)| n == name)?;
        Some(value.0)
    }
}

impl MethodDescriptor {
    /// Returns the method with a path of the form `/service/method`.
    pub fn find(path: &str) -> Option<Self> {
        let (input, output) = DESCRIPTORS.methods.get(path)?;
        Some(Self {
            input: &DESCRIPTORS.messages[*input],
            output: &DESCRIPTORS.messages[*output],
        })
    }
}

impl Descriptors {
    /// Indexes all message types, enums and methods of a descriptor set.
    fn build(set: FileSet) -> Self {
        let mut types = Types::default();
        for file in &set.file {
            types.add_enums(&file.package, &file.enum_type);
            for message in &file.message_type {
                types.add(&file.package, message);
            }
        }
        // A descriptor refers to a type by its full name with a leading dot.
        let index_of = |name: &str| types.messages.get(name.trim_start_matches('.')).copied();
        let mut methods = BTreeMap::new();
        for file in &set.file {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package, service.name, method.name);
                    if let Some(input) = index_of(&method.input_type)
                        && let Some(output) = index_of(&method.output_type)
                    {
                        methods.insert(path, (input, output));
                    }
                }
            }
        }
        let messages = types.declared.iter();
        Self {
            messages: messages
                .map(|(name, message)| types.describe(name, message))
                .collect(),
            enums: types.enum_values,
            methods,
        }
    }
}

/// Declared types, before the references between them are resolved.
#[derive(Default)]
struct Types<'a> {
    declared: Vec<(String, &'a MessageType)>,
    /// Index of each message in `declared`.
    messages: BTreeMap<String, usize>,
    enum_values: Vec<EnumDescriptor>,
    /// Index of each enum in `enum_values`.
    enums: BTreeMap<String, usize>,
}

impl<'a> Types<'a> {
    /// Registers a message type and its nested types. `scope` is the full name of its package or parent message.
    fn add(&mut self, scope: &str, message: &'a MessageType) {
        let name = format!("{scope}.{}", message.name);
        self.add_enums(&name, &message.enum_type);
        for nested in &message.nested_type {
            self.add(&name, nested);
        }
        self.messages.insert(name.clone(), self.declared.len());
        self.declared.push((name, message));
    }

    /// Registers enum types. `scope` is the full name of their package or parent message.
    fn add_enums(&mut self, scope: &str, enums: &[EnumType]) {
        for declared in enums {
            let name = format!("{scope}.{}", declared.name);
            self.enums.insert(name, self.enum_values.len());
            let values = declared.value.iter();
            self.enum_values.push(EnumDescriptor {
                values: values.map(|v| (v.number, v.name.clone())).collect(),
            });
        }
    }

    /// Builds the descriptor of the message type with the full name `name`.
    fn describe(&self, name: &str, message: &MessageType) -> MessageDescriptor {
        let mut fields: Vec<FieldDescriptor> = message
            .field
            .iter()
            .map(|f| self.describe_field(f))
            .collect();
        fields.sort_by_key(|field| field.number);
        let mut by_name = BTreeMap::new();
        for (at, field) in fields.iter().enumerate() {
            by_name.insert(field.name.clone(), at);
            by_name.insert(field.json_name.clone(), at);
        }
        MessageDescriptor {
            name: name.to_owned(),
            fields,
            by_name,
        }
    }

    /// Builds the descriptor of a field, and resolves its type.
    fn describe_field(&self, field: &Field) -> FieldDescriptor {
        // `LABEL_REPEATED` in `FieldDescriptorProto`.
        const REPEATED: i32 = 3;
        FieldDescriptor {
            number: field.number.cast_unsigned(),
            name: field.name.clone(),
            json_name: field.json_name.clone(),
            field_type: self.resolve_type(field),
            is_repeated: field.label == REPEATED,
            oneof: field.oneof_index.map(i32::cast_unsigned),
        }
    }

    /// Returns the type of a field. The numbers are those of `Type` in `FieldDescriptorProto`.
    fn resolve_type(&self, field: &Field) -> FieldType {
        let name = field.type_name.trim_start_matches('.');
        let known = match field.r#type {
            3 => Some(FieldType::Int64),
            4 => Some(FieldType::Uint64),
            5 => Some(FieldType::Int32),
            8 => Some(FieldType::Bool),
            9 => Some(FieldType::String),
            11 => self
                .messages
                .get(name)
                .map(|at| FieldType::Message(MessageRef(*at))),
            12 => Some(FieldType::Bytes),
            13 => Some(FieldType::Uint32),
            14 => self.enums.get(name).map(|at| FieldType::Enum(EnumRef(*at))),
            _ => None,
        };
        known.unwrap_or(FieldType::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_number_and_by_both_names() {
        let range = MethodDescriptor::find("/etcdserverpb.KV/Range").unwrap();
        let end = range.input.field(2).unwrap();
        assert_eq!((&*end.name, &*end.json_name), ("range_end", "rangeEnd"));
        for name in ["range_end", "rangeEnd"] {
            assert_eq!(range.input.field_by_name(name).unwrap().number, 2);
        }
        assert!(range.input.field(99).is_none() && range.input.field_by_name("x").is_none());
        let kvs = range.output.field_by_name("kvs").unwrap();
        let FieldType::Message(kv) = kvs.field_type else {
            panic!("{kvs:?}");
        };
        assert!(kvs.is_repeated);
        assert_eq!(kv.get().name, "mvccpb.KeyValue");
        assert!(MethodDescriptor::find("/etcdserverpb.KV/Nope").is_none());
    }

    #[test]
    fn nested_enums_and_oneofs_are_known() {
        let txn = MethodDescriptor::find("/etcdserverpb.KV/Txn").unwrap();
        let FieldType::Message(compare) = txn.input.field(1).unwrap().field_type else {
            panic!("{txn:?}");
        };
        let FieldType::Enum(result) = compare.get().field(1).unwrap().field_type else {
            panic!("{compare:?}");
        };
        assert_eq!(result.get().name(1), Some("GREATER"));
        assert_eq!(result.get().number("NOT_EQUAL"), Some(3));
        assert_eq!(
            (result.get().name(9), result.get().number("x")),
            (None, None)
        );
        let version = compare.get().field_by_name("version").unwrap();
        assert!(version.oneof.is_some() && compare.get().field(1).unwrap().oneof.is_none());
    }
}
