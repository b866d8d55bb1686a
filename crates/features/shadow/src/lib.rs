//! The decisions of a shadow: a cluster of one whose only writer copies the revisions of another cluster, its source.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! A [`Follower`] takes [`Event`]s and returns [`Action`]s. It reads no clock and has no connection. The node and the simulator drive it.
//! The place in the source's history is the revision of the copy, so there is no cursor that a crash could separate from the data.
//!
//! | job | file |
//! |---|---|
//! | prove that the source still has the history of the copy | `proof.rs` |
//! | collect the events of the watch into whole revisions | `queue.rs` |
//! | turn a revision into one transaction | `transaction.rs` |
//! | grant and revoke leases | `leases.rs` |
//! | find the source's compact revision | `compactions.rs` |
//! | copy users and roles | `accounts.rs` |
//! | follow the source's version | `version.rs` |
//! | know how current the copy is | `polls.rs` |
//! | compare hashes | `comparison.rs` |
//! | choose and pace the reads that are costly for the source | `cost.rs`, `scheduler.rs` |
//! | run these in order, and end as an ordinary member | `follower.rs` |

mod accounts;
mod compactions;
mod comparison;
mod cost;
mod error;
mod follower;
mod leases;
mod messages;
mod pace;
mod polls;
mod proof;
mod queue;
mod record;
mod scheduler;
mod transaction;
mod version;

pub use accounts::{Accounts, AuthState, Listing};
pub use cost::snapshot_size_limit;
pub use error::Error;
pub use follower::{Follower, Options, Progress, SourceStatus, State};
pub use leases::stored_leases;
pub use messages::{
    Action, Call, DENIED, Download, End, Event, Found, Now, Probe, Purpose, Reply, WatchMessage,
};
pub use proof::{Origin, Verdict, judge};
pub use record::{Compared, Promotion, Record};
pub use version::check_version;
