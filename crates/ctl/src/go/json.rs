//! Go's `encoding/json` for the generated messages, which lack `Serialize`.

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_go_std::json::escape_html;
use serde::{Serialize, Serializer};

/// Returns the JSON of a value, with Go's escapes.
pub(crate) fn marshal(value: &(impl Serialize + ?Sized)) -> String {
    escape_html(serde_json::to_string(value).expect("all keys are strings"))
}

/// Returns true if Go leaves out a field with this value when it is tagged `omitempty`.
pub(crate) fn is_empty<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A message or one of its fields. [`Go`] serializes it.
pub(crate) trait Json {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;
}

/// A value in the form that Go's `json.Marshal` gives it.
pub(crate) struct Go<'a, T>(pub(crate) &'a T);

impl<T: Json> Serialize for Go<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.write(serializer)
    }
}

/// Implements [`Json`] for a generated message. Each field is given with its JSON name, in the order of the `.proto`
/// file; all fields are `omitempty`.
macro_rules! json_message {
    ($message:ty { $($field:ident $name:literal),* $(,)? }) => {
        impl Json for $message {
            fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut object = serializer.serialize_map(None)?;
                $(if !is_empty(&self.$field) {
                    object.serialize_entry($name, &Go(&self.$field))?;
                })*
                object.end()
            }
        }
    };
}
pub(crate) use json_message;

macro_rules! json_as_in_serde {
    ($($plain:ty)*) => {$(
        impl Json for $plain {
            fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.serialize(serializer)
            }
        }
    )*};
}
json_as_in_serde!(i32 i64 u32 u64 bool String);

impl Json for Bytes {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self, &STANDARD))
    }
}

impl<T: Json> Json for Vec<T> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(Go))
    }
}

impl<T: Json> Json for Option<T> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_ref().map(Go).serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_for_html() {
        assert_eq!(
            marshal("a<b>&\u{2028}\u{2029}"),
            r#""a\u003cb\u003e\u0026\u2028\u2029""#
        );
        assert_eq!(
            marshal("\"\\\n\r\t\u{8}\u{c}\u{1}\u{7f}\u{e9}"),
            "\"\\\"\\\\\\n\\r\\t\\b\\f\\u0001\u{7f}\u{e9}\""
        );
    }

    #[test]
    fn bytes_are_base64() {
        assert_eq!(marshal(&Go(&Bytes::from_static(b"<&>"))), "\"PCY+\"");
    }

    #[test]
    fn large_integers_keep_all_digits() {
        assert_eq!(marshal(&Go(&u64::MAX)), "18446744073709551615");
        assert_eq!(marshal(&Go(&i64::MIN)), "-9223372036854775808");
    }
}
