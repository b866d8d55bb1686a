//! The readers: a [`Catalog`] finds the histories in the listings, a [`Plan`] names the objects that lead to one moment, and a
//! [`Replay`] applies them.

pub(crate) mod catalog;
mod history;
mod plan;
mod replay;
mod verify;

pub use catalog::{Catalog, TimelineCatalog};
pub use history::History;
pub use plan::{Plan, Scope, Selector, Target};
pub use replay::{Replay, ReplayOptions, Stage};
pub use verify::{Verified, verify};
