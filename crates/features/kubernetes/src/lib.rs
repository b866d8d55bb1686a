//! Shows the objects that Kubernetes stores in etcd as YAML, and knows what deleted ones need to come back.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! ```
//! use quorate_kubernetes::{Secrets, decode};
//!
//! let decoded = decode(br#"{"kind":"Widget","apiVersion":"example.com/v1"}"#, Secrets::Hide).unwrap();
//! assert_eq!(decoded.yaml, "apiVersion: example.com/v1\nkind: Widget\n");
//! ```
//!
//! No value causes a panic. The depth is limited, and the output is at most a constant multiple of the uncompressed input.

mod compressed;
mod content;
mod encoding;
mod identity;
mod keys;
mod manifest;
mod metadata;
mod needs;
mod node;
mod object;
mod origin;
mod protobuf;
mod schema;
mod secret;
mod time;
mod wire;
mod yaml;

pub use content::{Content, is_edit, is_same_content};
pub use encoding::Encoding;
pub use identity::{Identity, is_terminating};
pub use keys::{Container, ObjectKey, Registry, is_workload};
pub use manifest::Manifest;
pub use needs::{Effect, Need, Volume, versions_of_definition};
pub use object::{Decoded, Secrets, View, decode, decode_as, decode_at, decode_within};
pub use origin::{Origin, is_tracked_by_job};
