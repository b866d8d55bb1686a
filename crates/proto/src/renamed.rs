//! Former names of public items, for programs that still use them. A trait has no alias, and the variants of an enum cannot
//! be imported through one, so both are exported a second time.

/// Former name of [`Decodable`](crate::Decodable).
#[doc(hidden)]
pub use crate::Decodable as Readable;
/// Former name of [`DecodeError`](crate::DecodeError).
#[doc(hidden)]
pub use crate::DecodeError as Unreadable;

/// Former name of [`TXN_STACK_BYTES`](crate::TXN_STACK_BYTES).
#[doc(hidden)]
#[deprecated(note = "renamed to `TXN_STACK_BYTES`")]
pub const STACK_BYTES: usize = crate::TXN_STACK_BYTES;

/// Former name of [`concurrency`](crate::concurrency).
#[doc(hidden)]
#[deprecated(note = "renamed to `concurrency`")]
pub mod key_queue {
    pub use crate::concurrency::*;
}
