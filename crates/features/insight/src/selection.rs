//! The keys that `history` and `undo` are about.
use bytes::Bytes;
use quorate_kubernetes::{Container, Registry};

use crate::pattern::Pattern;
use crate::query::prefix_request;
use crate::text::{escape, key_argument, quote_word};

/// A set of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// One key.
    Key(Vec<u8>),
    /// The keys with a prefix.
    Prefix(Vec<u8>),
    /// The keys that match a pattern.
    Pattern(Pattern),
    /// A namespace or a definition of Kubernetes, with its objects.
    Container(Registry, Container),
}

impl Selection {
    /// Returns the key and the range end of a request that covers its keys, and maybe others.
    #[must_use]
    pub fn range(&self) -> (Bytes, Bytes) {
        let request = prefix_request(match self {
            Self::Key(key) => return (key.clone().into(), [&key[..], b"\0"].concat().into()),
            Self::Prefix(prefix) => prefix,
            Self::Pattern(pattern) => pattern.head(),
            Self::Container(registry, _) => registry.prefix().as_bytes(),
        });
        (request.key, request.range_end)
    }

    /// Returns true if it has a key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(own) => own == key,
            Self::Prefix(prefix) => key.starts_with(prefix),
            Self::Pattern(pattern) => pattern.matches(key),
            Self::Container(registry, container) => registry.is_in(container, key),
        }
    }

    /// Returns a key after one of its [range](Self::range), such that it has no key between the two.
    #[must_use]
    pub fn skip_to(&self, key: &[u8]) -> Vec<u8> {
        match self {
            Self::Key(_) | Self::Prefix(_) => [key, b"\0"].concat(),
            Self::Pattern(pattern) => pattern.skip_to(key),
            Self::Container(registry, container) => registry.skip_to(container, key),
        }
    }

    /// Returns the arguments of `undo` that select it, quoted for a shell.
    #[must_use]
    pub fn arguments(&self) -> String {
        match self {
            Self::Key(key) => format!("--exact {}", key_argument(key)),
            Self::Prefix(prefix) => key_argument(prefix),
            Self::Pattern(pattern) => quote_word(&pattern.text()),
            Self::Container(registry, container) => {
                let name = quote_word(container.name());
                format!("--{} {name}{}", container.kind(), registry_flag(registry))
            }
        }
    }

    /// Describes it in a sentence.
    #[must_use]
    pub fn describe(&self) -> String {
        match self {
            Self::Key(key) => escape(key),
            Self::Prefix(prefix) => escape(prefix) + "*",
            Self::Pattern(pattern) => pattern.text(),
            Self::Container(registry, container) => {
                let name = escape(container.name().as_bytes());
                let prefix = escape(registry.prefix().as_bytes());
                format!("the {} {name} under {prefix}", container.kind())
            }
        }
    }
}

/// Returns the flag that names a registry with a space before it, unless that is the default one.
fn registry_flag(registry: &Registry) -> String {
    match *registry == Registry::default() {
        true => String::new(),
        false => format!(" --etcd-prefix {}", quote_word(registry.prefix())),
    }
}
