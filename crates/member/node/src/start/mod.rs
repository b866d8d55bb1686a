//! The start of a member: one table decides, and one state machine carries its plans out.
//!
//! ```text
//! Flags + Facts + last failure + Answers -> Situation -> table -> Plan -> its effect, or an opened directory
//! ```
//!
//! | step | code |
//! |---|---|
//! | lock the directory, and read it | `data_dir/mod.rs` |
//! | ask the other members for their lists and lineage summaries | `ask.rs` |
//! | sum that up | `survey.rs`, with `start/applicant.rs` |
//! | decide | `table.rs`; `planner.rs` keeps the state between two decisions |
//! | carry the plan out, and decide again | `machine.rs` |
//! | give it the network and the time | `starter.rs` and `starter/steps.rs`; `check.rs` for `--check` |
//!
//! The machine uses no clock and no socket, and runs in the simulator too.
//!
//! `StartMachine` replans until the directory is open. When it needs the network or the clock, it returns a `Step` to its driver: the
//! server's `Starter`, `--check`, or a simulator world. While it waits for help, it retries files that did not open. If the running member
//! fails, `server/src/lifetime.rs` reruns the machine.
pub(crate) mod applicant;
mod ask;
mod check;
pub(crate) mod checks;
mod fetch;
mod flags;
mod founding;
pub mod initial_cluster;
mod machine;
mod planner;
pub mod platform_check;
mod refusal;
mod rejoin;
mod repair;
mod situation;
mod starter;
mod step;
mod survey;
mod table;

pub use applicant::Voter;
pub(crate) use ask::Asker;
pub use check::{Check, check};
pub use flags::{FirstState, Flags};
pub use machine::StartMachine;
use planner::Planner;
pub use planner::{Decision, Now, VoterReply};
pub use rejoin::Admission;
pub use repair::RepairError;
pub use situation::{
    Absence, Force, HistoryMatch, Initial, LastFailure, Others, Place, Rejoin, Repair, Shadowing,
    Situation,
};
pub use starter::{Host, OpenedDir, StartContext, Starter, Stop};
pub use step::{Inquiry, Step};
pub use table::{Plan, Refusal, Row, decide, plans};

pub use crate::peers::{Answer, Reply};
