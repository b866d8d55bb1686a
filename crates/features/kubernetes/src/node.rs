//! The tree between the decoders and YAML. It borrows from the value, and is much smaller than `serde_json::Value`.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Serialize, Serializer};

pub(crate) type Entry<'a> = (Cow<'a, str>, Node<'a>);

#[derive(Debug)]
pub(crate) enum Node<'a> {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(Cow<'a, str>),
    /// Binary or malformed data, which is shown in base64.
    Bytes(&'a [u8]),
    /// Size in bytes of data that is not shown.
    Hidden(usize),
    List(Vec<Node<'a>>),
    Map(Vec<Entry<'a>>),
}

/// Number of nodes that the tree of a value may still get. A node can need 50 times the bytes that it is decoded from.
#[derive(Clone, Copy)]
pub(crate) struct NodesLeft<'l>(pub(crate) &'l Cell<usize>);

impl NodesLeft<'_> {
    /// Counts a node. Returns `None` if none is left.
    pub(crate) fn take(self) -> Option<()> {
        self.0.set(self.0.get().checked_sub(1)?);
        Some(())
    }
}

impl<'a> Node<'a> {
    /// Parses JSON. `serde_json` limits the depth to 128.
    pub(crate) fn from_json(json: &'a [u8], left: NodesLeft) -> Option<Self> {
        let mut parser = serde_json::Deserializer::from_slice(json);
        let node = left.deserialize(&mut parser).ok()?;
        parser.end().ok().map(|()| node)
    }

    /// Returns a map that is sorted by key. Of equal keys, the last one stays.
    pub(crate) fn map(mut entries: Vec<Entry<'a>>) -> Self {
        // The entries are reversed first, because the sort is stable and `dedup_by` keeps the first of equal keys.
        entries.reverse();
        entries.sort_by(|(a, _), (b, _)| a.cmp(b));
        entries.dedup_by(|(a, _), (b, _)| a == b);
        entries.shrink_to_fit();
        Self::Map(entries)
    }

    /// Returns the value at `key`, if this is a map and that value is a text.
    pub(crate) fn text_at(&self, key: &str) -> Option<&str> {
        let Self::Map(entries) = self else {
            return None;
        };
        match entries.iter().find(|(name, _)| name == key)? {
            (_, Self::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// Returns true for the zero value of a Go type.
    pub(crate) fn is_zero(&self) -> bool {
        match self {
            Self::Null | Self::Bool(false) | Self::Int(0) | Self::Bytes([]) => true,
            Self::Text(text) => text.is_empty(),
            Self::List(items) => items.is_empty(),
            Self::Map(entries) => entries.is_empty(),
            _ => false,
        }
    }
}

impl Serialize for Node<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => out.serialize_unit(),
            Self::Bool(value) => out.serialize_bool(*value),
            Self::Int(value) => out.serialize_i128(*value),
            Self::Float(value) => out.serialize_f64(*value),
            Self::Text(text) => out.serialize_str(text),
            Self::Bytes(bytes) => out.serialize_str(&STANDARD.encode(bytes)),
            Self::Hidden(size) => out.serialize_str(&hidden_text(*size)),
            Self::List(items) => out.collect_seq(items),
            Self::Map(entries) => out.collect_map(entries.iter().map(|(key, value)| (key, value))),
        }
    }
}

/// Returns the text in place of hidden data of this size.
pub(crate) fn hidden_text(bytes: usize) -> String {
    format!("<hidden: {bytes} bytes>")
}

impl<'a> DeserializeSeed<'a> for NodesLeft<'_> {
    type Value = Node<'a>;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Node<'a>, D::Error> {
        self.take()
            .ok_or_else(|| D::Error::custom("too many nodes"))?;
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for NodesLeft<'_> {
    type Value = Node<'a>;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Node<'a>, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node<'a>, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node<'a>, E> {
        Ok(Node::Int(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node<'a>, E> {
        Ok(Node::Int(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Node<'a>, E> {
        Ok(Node::Float(value))
    }

    fn visit_borrowed_str<E>(self, value: &'a str) -> Result<Node<'a>, E> {
        Ok(Node::Text(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node<'a>, E> {
        Ok(Node::Text(value.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut access: A) -> Result<Node<'a>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self)? {
            items.push(item);
        }
        items.shrink_to_fit();
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut access: A) -> Result<Node<'a>, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = access.next_key::<String>()? {
            entries.push((key.into(), access.next_value_seed(self)?));
        }
        Ok(Node::map(entries))
    }
}
