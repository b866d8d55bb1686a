//! `--rejoin`: a member that has lost its disk or its log leaves under its old id, and joins under a new one.
//!
//! | step | decides | runs in |
//! |---|---|---|
//! | the member reads the lists of the others, to find out whether it has run before | `start/applicant.rs` | `start/ask.rs` |
//! | it asks the voters in turn, until one finds that its old id may go | `admission.rs` | `start/rejoin.rs`, `voter.rs` |
//! | it notes that, and asks again | | `start/starter.rs` |
//! | the voter removes the old id, and adds a learner | `admission.rs` | `voter.rs` |
//! | the member moves its old files away, and joins | `start/table.rs` | `data_dir/set_aside.rs` |
//!
//! A start after a crash begins at the first step again. A learner that was added meanwhile is replaced like the old id.
mod admission;
pub(crate) mod voter;

pub use self::admission::{Findings, Refusal, Request, Verdict, judge};
