//! All statistics of one member.
use parking_lot::Mutex;

use crate::audit::AuditLog;
use crate::authors::Authors;
use crate::slow::SlowCalls;
use crate::stalls::Stalls;
use crate::traffic::TrafficLog;

/// Statistics that the threads of a member share.
#[derive(Debug)]
pub struct Insight {
    /// Wall clock, in milliseconds since 1970.
    pub unix_time_ms: fn() -> u64,
    /// Samples of the calls.
    pub traffic: Mutex<TrafficLog>,
    /// The slowest calls.
    pub slow_calls: SlowCalls,
    /// Long steps of the log and the raft loop.
    pub stalls: Stalls,
    /// Authors of the revisions that this member has proposed.
    pub authors: Mutex<Authors>,
    /// Lines that wait for the audit log, if there is one.
    pub audit: Option<AuditLog>,
}

impl Insight {
    /// Creates empty statistics.
    #[must_use]
    pub fn new(unix_time_ms: fn() -> u64, audit: Option<AuditLog>) -> Self {
        Self {
            unix_time_ms,
            traffic: Mutex::new(TrafficLog::new(unix_time_ms())),
            slow_calls: SlowCalls::default(),
            stalls: Stalls::default(),
            authors: Mutex::default(),
            audit,
        }
    }
}
