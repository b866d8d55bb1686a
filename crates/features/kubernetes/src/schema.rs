//! The table of field names, `fields.txt`.
//!
//! | line | meaning |
//! |---|---|
//! | `@apps/v1` | API version of the following messages |
//! | `Deployment` | message with the following fields |
//! | ` 2 spec DeploymentSpec` | number, name and type of a field |
//!
//! The name `^` inlines a field. With the name `=`, the last field that is set replaces its message. A type is a [`Type`] in
//! lower case, or a message, with its API version and a dot if that differs. Its prefix is a [`Shape`].

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Name of a field whose own fields appear directly in its message.
pub(crate) const INLINED: &str = "^";
/// Name of a field that is shown in place of its message.
pub(crate) const REPLACES_MESSAGE: &str = "=";

/// Fields of a message, in ascending order of number.
pub(crate) type Message = [FieldSchema];

pub(crate) struct FieldSchema {
    pub(crate) number: u64,
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    pub(crate) of: Type,
}

impl FieldSchema {
    /// Returns true if the field is shown even when it has its zero value: if the table marks it so, or if it is a
    /// struct, which Go's JSON never leaves out.
    pub(crate) fn keeps_zero(&self) -> bool {
        // A message that one of its fields replaces is not written as an object.
        let is_struct =
            |fields: &Message| fields.iter().all(|field| field.name != REPLACES_MESSAGE);
        let has_own_name = !matches!(self.name, REPLACES_MESSAGE | INLINED);
        match (self.shape, self.of) {
            (Shape::KeepsZero, _) => true,
            (Shape::Plain, Type::Message(api_version, name)) if has_own_name => {
                message(api_version, name).is_some_and(is_struct)
            }
            _ => false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// No prefix: one value, left out if it is zero and no struct.
    Plain,
    /// `*`: one value, also shown if it is zero.
    KeepsZero,
    /// `[]`
    List,
    /// `{}`: a map with strings as keys.
    Map,
}

#[derive(Clone, Copy)]
pub(crate) enum Type {
    String,
    Bytes,
    Bool,
    Int,
    Double,
    Time,
    MicroTime,
    Duration,
    Json,
    /// API version and name of a message.
    Message(&'static str, &'static str),
}

/// Fields of an object of an unknown kind. All stored kinds begin with their metadata.
pub(crate) const ANY_OBJECT: &Message = &[FieldSchema {
    number: 1,
    name: "metadata",
    shape: Shape::Plain,
    of: Type::Message("meta", "ObjectMeta"),
}];

pub(crate) fn message(api_version: &str, name: &str) -> Option<&'static Message> {
    Some(TABLE.get(api_version)?.get(name)?)
}

/// Messages by API version and name.
type Table = BTreeMap<&'static str, BTreeMap<&'static str, Vec<FieldSchema>>>;

static TABLE: LazyLock<Table> = LazyLock::new(|| parse(include_str!("fields.txt")));

/// Parses the table in the format of this module's documentation.
fn parse(text: &'static str) -> Table {
    let mut table = Table::new();
    let mut api_version = "";
    let mut message_name = "";
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        if let Some(version) = line.strip_prefix('@') {
            api_version = version;
            continue;
        }
        let field_line = line.strip_prefix(' ');
        if field_line.is_none() {
            message_name = line;
        }
        // This also adds a message that has no fields.
        let messages = table.entry(api_version).or_default();
        let fields = messages.entry(message_name).or_default();
        if let Some(field_line) = field_line {
            fields.extend(parse_field(api_version, field_line));
        }
    }
    table
}

/// Parses a line such as `2 spec DeploymentSpec`. A message type without its own API version belongs to `api_version`.
fn parse_field(api_version: &'static str, line: &'static str) -> Option<FieldSchema> {
    let (number, rest) = line.split_once(' ')?;
    let (name, of) = rest.split_once(' ')?;
    let (shape, of) = if let Some(of) = of.strip_prefix('*') {
        (Shape::KeepsZero, of)
    } else if let Some(of) = of.strip_prefix("[]") {
        (Shape::List, of)
    } else if let Some(of) = of.strip_prefix("{}") {
        (Shape::Map, of)
    } else {
        (Shape::Plain, of)
    };
    let of = match of {
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "double" => Type::Double,
        "time" => Type::Time,
        "microtime" => Type::MicroTime,
        "duration" => Type::Duration,
        "json" => Type::Json,
        _ => {
            let (api_version, name) = of.rsplit_once('.').unwrap_or((api_version, of));
            Type::Message(api_version, name)
        }
    };
    Some(FieldSchema {
        number: number.parse().ok()?,
        name,
        shape,
        of,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_complete_and_sorted() {
        let mut count = 0;
        for fields in TABLE.values().flat_map(BTreeMap::values) {
            assert!(fields.is_sorted_by(|a, b| a.number < b.number));
            count += fields.len();
            for field in fields {
                if let Type::Message(api_version, name) = field.of {
                    assert!(message(api_version, name).is_some(), "{api_version} {name}");
                }
            }
        }
        assert_eq!(count, include_str!("fields.txt").matches("\n ").count());
    }
}
