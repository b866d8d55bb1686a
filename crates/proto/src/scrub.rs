//! Fields that Quorate adds to the messages of `Maintenance/Status`, for `quoratectl scrub`. etcd ignores them.
//!
//! They are part of that method because it is authenticated.

/// Request for the state of the scrubber.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ScrubRequest {
    /// True if a round is to begin; absent in an ordinary request for the status.
    #[prost(bool, optional, tag = "1000")]
    pub begins: Option<bool>,
}

/// Response to a [`ScrubRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScrubResponse {
    /// Absent if the member has no scrubber.
    #[prost(message, optional, tag = "1000")]
    pub status: Option<ScrubStatus>,
}

/// State of a member's scrubber.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScrubStatus {
    /// True from the request for a round until its end.
    #[prost(bool, tag = "1")]
    pub is_busy: bool,
    /// Bytes that the current or last round has read.
    #[prost(uint64, tag = "2")]
    pub read_bytes: u64,
    /// Estimate of the bytes that it reads in all.
    #[prost(uint64, tag = "3")]
    pub total_bytes: u64,
    /// End of the last complete round, in milliseconds since 1970; 0 if there was none.
    #[prost(uint64, tag = "4")]
    pub ended_ms: u64,
    /// Damage that it has found.
    #[prost(string, repeated, tag = "5")]
    pub findings: Vec<String>,
    /// Errors that have kept it from checking a file. They are no sign of damage.
    #[prost(string, repeated, tag = "6")]
    pub errors: Vec<String>,
}
