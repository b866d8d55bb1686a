//! The readers: a [`Catalog`] finds the histories in the listings, a [`Plan`] names one moment, a search chooses the objects that
//! lead there, and a [`Replay`] applies them.

pub(crate) mod catalog;
mod history;
mod lineage;
mod plan;
mod rehearsal;
mod replay;
mod restorable;
pub(crate) mod search;
mod time;
mod verify;

pub use catalog::{Catalog, TimelineCatalog};
pub use history::History;
pub use lineage::{Lineage, Standing};
pub use plan::{Plan, Scope, Selector, Target, selectors};
pub use rehearsal::{Rehearsal, last_rehearsal, note_rehearsal};
pub use replay::{Replay, ReplayOptions, Stage};
pub use verify::{Verified, verify};
