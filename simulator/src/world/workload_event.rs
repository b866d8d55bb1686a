//! Events that the world reports to a workload.
use quorate_core::{MemberChange, SubmitResult, Token};
use quorate_mvcc::StreamId;

use super::CommittedEntry;

/// Event for a workload.
#[derive(Debug)]
pub enum WorkloadEvent {
    /// An entry was committed. Each entry is reported once, in order, and before any response that depends on it.
    Committed(CommittedEntry),
    /// A submission was answered.
    Answered {
        /// Machine of the member.
        machine: u64,
        /// Token of the submission.
        token: Token,
        /// Response.
        outcome: SubmitResult,
    },
    /// A submission will not be answered, because its member stopped. The request may have been applied, or may be applied later.
    Lost {
        /// Machine of the member.
        machine: u64,
        /// Token of the submission.
        token: Token,
    },
    /// An alarm of [`World::set_alarm`](super::World::set_alarm) is due.
    Wake(u64),
    /// Watch streams of a member have output.
    StreamsReady {
        /// Machine of the member.
        machine: u64,
        /// Streams with output.
        streams: Vec<StreamId>,
    },
    /// A membership change of the operator was answered.
    Changed {
        /// Machine of the member.
        machine: u64,
        /// Requested change.
        change: MemberChange,
        /// Number of committed entries at the time of the request.
        since: u64,
        /// Response.
        outcome: SubmitResult,
    },
    /// Clients can now reach a member.
    Ready {
        /// Machine of the member.
        machine: u64,
    },
    /// The connections between clients and a member broke. The member does not notice yet.
    CutOff {
        /// Machine of the member.
        machine: u64,
    },
    /// A member stopped. Its streams are closed and its requests are lost.
    Ended {
        /// Machine of the member.
        machine: u64,
    },
}
