//! Former names of public items, for programs that still use them. An enum is exported a second time, because its variants
//! cannot be imported through a type alias.

/// Former name of [`PrepareStep`](crate::PrepareStep).
#[doc(hidden)]
pub use crate::PrepareStep as Preparing;
