//! Turns the history of some keys into a plan that undoes a mistake, and applies that plan to a store.
//!
//! **This crate is not offered**, and may change with any release. It has no I/O of its own: the caller passes a [`Store`] and
//! temporary files.
//!
//! | step | rules |
//! |---|---|
//! | find the [`Difference`] that the mistake has made to each key | `difference.rs`, `deleted_keys.rs` |
//! | wait while Kubernetes empties a namespace | `pass.rs` |
//! | decide whether the key is written: [`Planner`] | `plan/keys.rs` for any key, `plan/objects.rs` for objects of Kubernetes |
//! | order the writes | `plan/order.rs` |
//! | write them: [`apply`], and then [`replace_pods`] | `apply.rs` |
//!
//! Each key gets one put or one deletion, which succeeds only if the key is as the plan has seen it. So an undo that ends early has
//! lost nothing, and a second one does the rest.

mod apply;
mod change_file;
mod decision;
mod deleted_keys;
mod difference;
mod pass;
mod plan;
mod store;

pub use apply::{Observer, apply, replace_pods};
pub use change_file::{FileError, TemporaryFile};
pub use decision::{Decision, Reason, Warning};
pub use deleted_keys::{DeletedKeys, Mistake};
pub use difference::Difference;
pub use pass::PassProgress;
pub use plan::{Options, Plan, Planner};
pub use store::{Sent, Store};
