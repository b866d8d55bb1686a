//! Statistics of a member, and the queries that `quoratectl` and the console make of them. This crate is not offered.
//!
//! | question | module | source of the data |
//! |---|---|---|
//! | what fills the database | [`space`] | a walk over the key index, which has the size of each version |
//! | which prefix is at its limit | [`limits`] | the counts of `quorate_limits` |
//! | who causes the load | [`traffic`], [`heat`] | a sample of the calls |
//! | why a call was slow | [`slow`], [`stalls`] | its waits, and the long steps of the log and the raft loop |
//! | who changed a key | [`audit`], [`authors`] | each revision, on the member that has proposed it |
//! | what has happened | [`events`], [`day`] | the steps of the member, and its metrics once a minute |
//! | what was deleted or overwritten | [`acts`], [`selection`], [`users`] | the changes in the history or in the archive |
//!
//! Nothing here is replicated, or touches a file or a clock. [`operator`] and [`service`] have the messages, and [`query`] their client side.

pub mod acts;
pub mod audit;
pub mod authors;
pub mod day;
pub mod doctor;
pub mod events;
pub mod heat;
pub mod limits;
mod member;
mod metrics;
pub mod operator;
pub mod pattern;
pub mod query;
pub mod revisions;
mod ring;
pub mod selection;
pub mod service;
pub mod slow;
pub mod space;
pub mod stalls;
pub mod status_error;
pub mod text;
pub mod traffic;
pub mod undo;
pub mod users;

pub use member::Insight;
pub use metrics::{Metrics, select_metrics};
