//! Text functions of Go's standard library whose output users see.

pub(crate) mod duration;
pub(crate) mod json;
pub(crate) mod quote;
pub(crate) mod url;
