//! Limits by prefix, and the guard of the quota.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! A [`Limiter`] decides about a write before it is proposed. Nothing here is replicated, or touches a file or a clock.
//!
//! | job | file |
//! |---|---|
//! | read the rules, and find the one for a key | `rules.rs`, `amounts.rs` |
//! | count each prefix: by a walk over the index, and then by the events | `ledger.rs` |
//! | decide about one put | `decision.rs` |
//! | find the prefix that has grown most | `guard.rs` |
//! | share these between the threads of a member | `limiter.rs` |

mod amounts;
mod decision;
mod guard;
mod ledger;
mod limiter;
mod rules;
mod ticket;

pub use guard::GuardMode;
pub use limiter::{Denial, Limiter, Notice, RuleFigures, Stores};
pub use rules::{Field, Rules};
pub use ticket::Ticket;
