//! Names and bytes of the objects. `docs/reference/archive-format.md` describes them for users.
//!
//! ```text
//! content (segment.rs, base.rs) -> frames with zstd and a checksum (envelope.rs) -> encryption.rs, if there are keys
//! ```

pub(crate) mod base;
pub(crate) mod encryption;
pub(crate) mod envelope;
mod keys;
mod name;
mod note;
mod position;
pub(crate) mod restored_from;
pub(crate) mod segment;

pub use keys::{KeyFileError, Keys};
pub use name::{BaseName, Name, SegmentName, Timeline, TimelineId};
pub use note::{Descent, Note, Rehearsed};
pub use position::{Checkpoint, Position};
pub(crate) use position::{is_distinctive, mix};
