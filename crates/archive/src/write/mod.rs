//! The writer: the [`Election`] gives one member the duty, its [`Writer`] finds the end of the archive and appends segments, and
//! a [`BaseJob`] stores a base and deletes what has expired.

mod base_job;
mod election;
mod retention;
mod session;
mod source;
mod takeover;
mod writer;

pub use base_job::{BaseJob, BaseOutcome};
pub use election::{Duty, Election, Report};
pub use source::{Snapshot, Source, SourceError};
pub use writer::{Archived, Notice, Writer, WriterOptions};
