//! Events that the API server reports to the server's log.
use std::net::SocketAddr;
use std::time::Duration;

/// Event for the log.
#[derive(Clone, Debug, PartialEq)]
pub enum Report {
    /// A unary call was slow, or all calls are reported.
    SlowCall {
        /// Time from the request's header to the response.
        took: Duration,
        /// Address of the caller.
        remote: SocketAddr,
        /// Path of the method.
        method: &'static str,
        /// Number of operations in the request. This and the next three fields are -1 if unknown.
        request_count: i64,
        /// Size of the request, in bytes.
        request_bytes: i64,
        /// Number of keys to which the response applies.
        response_count: i64,
        /// Size of the response, in bytes.
        response_bytes: i64,
        /// Request as text, without values.
        request: String,
        /// True if the call is reported because all calls are.
        is_routine: bool,
    },
    /// A read from the store was slow.
    SlowRead {
        /// Time from the start of the call.
        took: Duration,
        /// Limit that the read exceeded.
        expected: Duration,
        /// Kind of the read, as the log shows it before the request.
        prefix: &'static str,
        /// Request as text, without values.
        request: String,
        /// Summary of the response.
        response: String,
        /// Error text, if the read failed.
        error: Option<String>,
    },
    /// A connection thread has refused writes because of their load. It reports this at most every few seconds.
    Refused {
        /// Numbers of refused writes since the last report, by reason.
        counts: Vec<(&'static str, u64)>,
        /// Address of the caller of one of them. Callers appear here as often as they are refused.
        remote: SocketAddr,
        /// User of that write; empty without authentication.
        user: String,
        /// Key prefix of that write.
        prefix: String,
    },
    /// The health of the member was requested.
    Health(HealthReport),
}

/// Result of a health request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthReport {
    /// `/health` ignores this alarm, as requested.
    AlarmExcluded(String),
    /// `/health` fails because of this alarm.
    Alarm(String),
    /// `/health` fails because there is no leader.
    NoLeader,
    /// `/health` fails because a read failed with this error.
    ReadFailed(String),
    /// `/health` found no problem.
    Healthy,
    /// A request to `/health`, `/livez`, `/readyz` or a single check was answered.
    Answered {
        /// Path of the request.
        path: String,
        /// HTTP status code.
        status: u16,
        /// Output of the checks: the body of `/health` if the member is unhealthy, or a line for each check.
        output: Option<String>,
    },
    /// The request excludes checks that do not exist; their names, quoted.
    UnknownExcluded(String),
}

/// Function that receives reports. The threads of the API server call it, so it must not block.
pub type Reporter = Box<dyn Fn(Report) + Send + Sync>;

/// Options for measuring and reporting.
pub struct MetricsOptions {
    /// True if the duration of every call is recorded (`--metrics=extensive`).
    pub times_calls: bool,
    /// True if every unary call is reported (`--log-level=debug`).
    pub reports_calls: bool,
    /// Duration above which unary calls are reported (`warning-unary-request-duration`).
    pub slow_call: Duration,
    /// Duration above which reads are reported (`warning-apply-duration`).
    pub slow_read: Duration,
    /// Receiver of the reports.
    pub reporter: Reporter,
}

impl Default for MetricsOptions {
    /// Returns etcd's limits and a reporter that does nothing.
    fn default() -> Self {
        Self {
            times_calls: false,
            reports_calls: false,
            slow_call: Duration::from_millis(300),
            slow_read: Duration::from_millis(100),
            reporter: Box::new(|_| {}),
        }
    }
}

impl std::fmt::Debug for MetricsOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsOptions")
            .field("times_calls", &self.times_calls)
            .field("reports_calls", &self.reports_calls)
            .field("slow_call", &self.slow_call)
            .field("slow_read", &self.slow_read)
            .finish_non_exhaustive()
    }
}
