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
//! | count the writes under way | `ticket.rs` |
//! | read the stores, and the size in use | `stores.rs`, `usage.rs` |
//! | find the puts of a request, and decide about each | `branches.rs`, `decision.rs` |
//! | find the prefix that has grown most, and give it limits | `guard.rs`, `blame.rs`, `held.rs` |
//! | hold all keys just before the alarm | `last_step.rs` |
//! | tell the log, `du` and the metrics | `reports.rs` |
//! | share these between the threads of a member | `limiter.rs` |

mod amounts;
mod blame;
mod branches;
mod decision;
mod guard;
mod held;
mod last_step;
mod ledger;
mod limiter;
mod reports;
mod rules;
mod stores;
mod ticket;
mod usage;

pub use guard::GuardMode;
pub use limiter::{Denial, Limiter};
pub use reports::{Notice, RuleFigures};
pub use rules::{Field, Rules};
pub use stores::Stores;
pub use ticket::Ticket;
