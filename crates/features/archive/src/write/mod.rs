//! The writer: the [`Election`] gives one member the duty, its [`Writer`] finds the end of the archive and appends segments. It
//! checks what the store has. A [`BaseJob`] stores a base and deletes what has expired.

mod base_job;
mod check;
mod descent;
mod election;
mod notice;
mod options;
mod retention;
mod session;
mod source;
mod takeover;
mod writer;

pub use base_job::{BaseJob, BaseOutcome};
pub use election::{Duty, Election, LogSpan, Report};
pub use notice::Notice;
pub use options::WriterOptions;
pub use source::{Snapshot, Source, SourceError};
pub(crate) use takeover::FUTURE_MS_MAX;
pub use writer::{Archived, Writer};
