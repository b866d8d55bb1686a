//! JSON as Go reads and writes it: names of fields in any case, and `null` like a missing field.
//!
//! Values go straight into their types. An untyped tree would take a hundred times the size of its text.
use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Serialize};

/// Result of reading the value of a field.
pub(crate) type FieldResult<'de, A> = Result<(), <A as MapAccess<'de>>::Error>;

/// A struct that is read field by field.
pub(crate) trait GoStruct: Default {
    /// Reads the next value of `object`. `name` is the name of its field in lower case.
    fn read_field<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        object: &mut A,
    ) -> FieldResult<'de, A>;
}

/// Decodes the first JSON value of a text. Returns `None` unless it is `null` or an object that fits `T`.
pub(crate) fn from_go_json<T: GoStruct>(json: &[u8]) -> Option<T> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter();
    let first: Option<Object<T>> = values.next()?.ok()?;
    Some(first.map_or_else(T::default, |object| object.0))
}

/// Encodes a value as Go does.
pub(crate) fn to_go_json(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("structs with strings and lists can be encoded");
    quorate_go_std::json::escape_html(json)
}

/// Reads the next value into `place`. `null` empties it.
pub(crate) fn read_value<'de, T: Deserialize<'de> + Default, A: MapAccess<'de>>(
    place: &mut T,
    object: &mut A,
) -> FieldResult<'de, A> {
    let value: Option<T> = object.next_value()?;
    *place = value.unwrap_or_default();
    Ok(())
}

/// Reads the next value as a struct. Returns `None` for `null`.
pub(crate) fn read_struct<'de, T: GoStruct, A: MapAccess<'de>>(
    object: &mut A,
) -> Result<Option<T>, A::Error> {
    let value: Option<Object<T>> = object.next_value()?;
    Ok(value.map(|object| object.0))
}

pub(crate) fn skip_value<'de, A: MapAccess<'de>>(object: &mut A) -> FieldResult<'de, A> {
    object.next_value::<IgnoredAny>().map(drop)
}

struct Object<T>(T);

impl<'de, T: GoStruct> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_map(ObjectVisitor(PhantomData))
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: GoStruct> Visitor<'de> for ObjectVisitor<T> {
    type Value = Object<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Object<T>, A::Error> {
        let mut value = T::default();
        while let Some(name) = object.next_key::<String>()? {
            value.read_field(&name.to_lowercase(), &mut object)?;
        }
        Ok(Object(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::User;

    #[test]
    fn later_null_empties_a_list() {
        let user: User = from_go_json(br#"{"roles":["root"],"Roles":null}"#).unwrap();
        assert!(user == User::default());
    }
}
