//! Limits by prefix, and the guard of the quota.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! A [`Limiter`] decides about a write before it is proposed. Nothing here is replicated, or touches a file or a clock.
//!
//! | job | file |
//! |---|---|
//! | read the rules, and find the one for a key | `rules.rs`, `warnings.rs` |
//! | count each prefix: by a walk over the index, and then by the events | `ledger.rs` |
//! | count the writes under way | `ticket.rs` |
//! | read the stores, and the size in use | `stores.rs` |
//! | find the puts of a request, and decide about each | `branches.rs`, `decision.rs` |
//! | find the dominant prefix, and block it near the quota | `dominant.rs`, `guard.rs` |
//! | tell the log, `du` and the metrics | `reports.rs` |
//! | share these between the threads of a member | `limiter.rs` |

mod branches;
mod decision;
mod dominant;
mod guard;
mod ledger;
mod limiter;
mod reports;
mod rules;
mod stores;
mod ticket;
mod warnings;

pub use guard::GuardMode;
pub use limiter::{Denial, Limiter};
pub use reports::{Notice, RuleFigures};
pub use rules::{Field, Rules};
pub use stores::Stores;
pub use ticket::Ticket;
