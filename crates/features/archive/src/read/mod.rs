//! The readers: a [`Catalog`] finds the chains in the listings, a [`Plan`] names one moment, a search chooses the objects that
//! lead there, and a [`Replay`] applies them.

pub(crate) mod catalog;
mod chain;
mod plan;
mod rehearsal;
mod relations;
mod replay;
mod restorable;
mod runs;
mod scan;
pub(crate) mod search;
mod time;
mod verify;

pub use catalog::{Catalog, TimelineCatalog};
pub use chain::Chain;
pub use plan::{Plan, Scope, Selector, Target, selectors};
pub use rehearsal::{Rehearsal, last_rehearsal, note_rehearsal};
pub use relations::{Standing, TimelineRelations};
pub use replay::{Replay, ReplayOptions, Stage};
pub use runs::Run;
pub use scan::{Scanned, scan};
pub use verify::{Verified, verify};
