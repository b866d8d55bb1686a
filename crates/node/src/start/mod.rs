//! The start of a member: one table decides, and one loop carries its plans out.
//!
//! ```text
//! Flags + Facts + last failure + Answers -> Situation -> table -> Plan -> its effect, or an opened directory
//! ```
//!
//! | step | code |
//! |---|---|
//! | lock the directory, and read it | `data_dir/mod.rs` |
//! | ask the other members for their lists and history summaries | `ask.rs` |
//! | sum that up | `survey.rs`, with `start/applicant.rs` |
//! | decide | `table.rs`; `planner.rs` keeps the state between two decisions |
//! | carry the plan out, and decide again | `starter.rs` and `starter/plans.rs`, with `repair/`, `rejoin/` and `initial_cluster.rs` |
//!
//! Reading, summing up and deciding use no clock and no socket, and run in the simulator too.
pub(crate) mod applicant;
mod ask;
mod check;
pub(crate) mod checks;
mod fetch;
mod flags;
mod founding;
pub mod initial_cluster;
mod mounts;
mod planner;
pub mod platform_check;
mod refusal;
mod rejoin;
mod repair;
mod situation;
mod starter;
mod survey;
mod table;

pub use applicant::{Reply, Voter};
pub(crate) use ask::Asker;
pub use check::{Check, check};
pub use flags::{FirstState, Flags};
pub use planner::{Decision, Now, Planner, VoterReply};
pub use situation::{
    Force, HistoryMatch, Initial, LastFailure, Others, Place, Rejoin, Repair, Shadowing, Situation,
};
pub use starter::{Host, OpenedDir, StartContext, Starter, Stop};
pub use survey::Answer;
pub use table::{Plan, Refusal, Row, decide, plans};
