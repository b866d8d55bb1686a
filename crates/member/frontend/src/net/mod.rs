//! Protocol detection on new connections.
mod detect;
mod rewind;

pub(crate) use detect::{Protocol, detect, detect_protocol};
pub(crate) use rewind::Rewind;
