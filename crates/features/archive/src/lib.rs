//! The archive of the continuous backup: committed log entries and bases, as objects in a [`Store`].
//!
//! **This crate is not offered**, and may change with any release. The stored format does not: see `docs/reference/archive-format.md`.
//!
//! ```text
//! Source -> Writer -> segments -+                 +-> restore: a snapshot file
//!             |                 +-> Store -> Catalog -> Plan -> Replay
//!             +-> BaseJob -> base                 +-> verify
//! ```
//!
//! Objects never change. Each names the [`Position`] at which it ends, and a segment also the one at which it begins. A
//! position identifies a history, so a reader follows only objects that fit together, whoever has written them and whenever they
//! arrived. That is why no lock is needed: the [`Election`] only saves work.
//!
//! The crate reads no clock, starts no thread, and gets its random numbers from the store. Calls block while the store works.

mod archive;
mod error;
mod format;
#[doc(hidden)]
pub mod fuzz;
mod memory_store;
mod page;
mod read;
mod store;
mod write;

pub use archive::{Archive, ListingSizes};
pub use error::{Error, Fault};
pub use format::{
    BaseName, Checkpoint, Descent, KeyFileError, Keys, Name, Note, Position, Rehearsed,
    SegmentName, Timeline, TimelineId,
};
pub use memory_store::MemoryStore;
pub use page::{Page, PageBuilder};
pub use read::{
    Catalog, Chain, Plan, Rehearsal, Replay, ReplayOptions, Run, Scanned, Scope, Selector, Stage,
    Standing, Target, TimelineCatalog, TimelineRelations, Verified, last_rehearsal, note_rehearsal,
    scan, selectors, verify,
};
pub use store::{Store, StoreError, Upload};
pub use write::{
    Archived, BaseJob, BaseOutcome, Duty, Election, LogSpan, Notice, Report, Snapshot, Source,
    SourceError, Writer, WriterOptions,
};
