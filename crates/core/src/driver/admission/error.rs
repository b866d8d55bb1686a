//! Reasons for refusing a write.
use crate::{Error, SubmitResult};

/// Reason why a call is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum AdmissionError {
    /// It has waited too long.
    Late,
    /// Its flow has more waiting calls than it can get served in time.
    OverShare,
    /// The waiting calls take too much memory.
    Full,
    /// Its deadline has passed.
    Expired,
}

impl AdmissionError {
    /// Returns the name in metrics and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Late => "waited-too-long",
            Self::OverShare => "over-share",
            Self::Full => "queue-full",
            Self::Expired => "deadline-exceeded",
        }
    }
}

impl From<AdmissionError> for Error {
    fn from(refusal: AdmissionError) -> Self {
        match refusal {
            AdmissionError::Expired => Self::DeadlineExceeded,
            AdmissionError::Late | AdmissionError::OverShare | AdmissionError::Full => {
                Self::TooManyRequests
            }
        }
    }
}

/// Returns true if a proposal with this result was applied, with or without an error. The listed errors arise outside
/// the log: the proposal was rejected before it got there, or the member stopped waiting for it.
pub(super) fn has_passed_log(outcome: &SubmitResult) -> bool {
    !matches!(
        outcome,
        SubmitResult::Failed(
            Error::TooManyRequests
                | Error::RequestTooLarge
                | Error::ProposalDropped
                | Error::DeadlineExceeded
                | Error::Timeout
                | Error::TimeoutLeaderFail
                | Error::TimeoutConnectionLost
                | Error::Stopped
        )
    )
}
