//! The smallest set of keys that a command can select, and that has some given keys.
use quorate_kubernetes::{Container, Registry};

use crate::selection::Selection;
use crate::text::is_separator;

/// Most bytes that are kept of a prefix.
pub(super) const PREFIX_BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Scope {
    /// The beginning that all keys have.
    common: Vec<u8>,
    /// True if that is the only key.
    is_key: bool,
    /// The namespace that has all keys, if there is one.
    namespace: Option<Container>,
}

impl Scope {
    pub(super) fn new(key: &[u8], registry: &Registry) -> Self {
        Self {
            common: key[..key.len().min(PREFIX_BYTES_MAX)].to_vec(),
            is_key: key.len() <= PREFIX_BYTES_MAX,
            namespace: namespace_of(key, registry),
        }
    }

    pub(super) fn add(&mut self, key: &[u8], registry: &Registry) {
        self.is_key &= key == self.common;
        let pairs = self.common.iter().zip(key);
        self.common
            .truncate(pairs.take_while(|(a, b)| a == b).count());
        self.namespace
            .take_if(|own| namespace_of(key, registry).as_ref() != Some(own));
    }

    /// Returns a selection of its keys. It has no key outside `within`, whose changes nobody has looked at.
    pub(super) fn selection(&self, registry: &Registry, within: &Selection) -> Selection {
        if self.is_key {
            return Selection::Key(self.common.clone());
        }
        let prefix = parent_of(&self.common);
        match &self.namespace {
            Some(namespace)
                if namespace_of(prefix, registry).is_none()
                    && within.contains(registry.prefix().as_bytes()) =>
            {
                Selection::Container(registry.clone(), namespace.clone())
            }
            _ if within.contains(prefix) => Selection::Prefix(prefix.to_vec()),
            _ => within.clone(),
        }
    }

    /// Returns false if a selection has none of its keys.
    pub(super) fn may_overlap(&self, selection: &Selection) -> bool {
        let start = match (selection, &self.namespace) {
            _ if self.is_key => return selection.contains(&self.common),
            (Selection::Container(_, other @ Container::Namespace(_)), Some(own)) => {
                return own == other;
            }
            (Selection::Container(registry, _), _) => registry.prefix().as_bytes(),
            (Selection::Key(start) | Selection::Prefix(start), _) => start,
            (Selection::Pattern(pattern), _) => pattern.head(),
        };
        start.starts_with(&self.common) || self.common.starts_with(start)
    }
}

fn namespace_of(key: &[u8], registry: &Registry) -> Option<Container> {
    registry.parse(key)?.namespace()
}

/// Returns a key up to the end of its first segment. That is empty if it has only one.
pub(super) fn first_segment(key: &[u8]) -> &[u8] {
    let end = key.iter().skip(1).position(|byte| is_separator(*byte));
    &key[..end.map_or(0, |end| end + 2).min(PREFIX_BYTES_MAX)]
}

/// Returns a key up to its last separator within [`PREFIX_BYTES_MAX`].
pub(super) fn parent_of(key: &[u8]) -> &[u8] {
    let start = &key[..key.len().min(PREFIX_BYTES_MAX)];
    let last = start.iter().rposition(|byte| is_separator(*byte));
    &key[..last.map_or(0, |last| last + 1)]
}
