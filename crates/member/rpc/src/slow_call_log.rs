//! Log lines for slow calls, health checks and other reports of the API server.
use std::net::SocketAddr;
use std::time::Duration;

use quorate_go_std::GoDuration;
use quorate_log::{Level, Record};

use quorate_frontend::{HealthReport, Report};

/// Returns the log line for a slow call, refused writes or a health check. Source: etcd
/// v3.7.1 server/etcdserver/txn/util.go, v3rpc/interceptor.go.
pub fn report_record(report: Report) -> Record {
    match report {
        Report::SlowCall {
            took,
            remote,
            method,
            request_count,
            request_bytes,
            response_count,
            response_bytes,
            request,
            is_routine,
        } => {
            let level = if is_routine {
                Level::Debug
            } else {
                Level::Warn
            };
            Record::new(level, "request stats")
                .time("start time", start_time_micros(took))
                .text("time spent", GoDuration::from(took).to_string())
                .text("remote", format_address(remote))
                .text("response type", method)
                .int("request count", request_count)
                .int("request size", request_bytes)
                .int("response count", response_count)
                .int("response size", response_bytes)
                .text("request content", request)
        }
        Report::SlowRead {
            took,
            expected,
            prefix,
            request,
            response,
            error,
        } => slow_apply_record(
            GoDuration::from(took),
            GoDuration::from(expected),
            prefix,
            request,
            response,
            error,
        ),
        Report::Refused {
            counts,
            remote,
            user,
            prefix,
        } => {
            let mut record = Record::new(Level::Warn, "refused writes; too many requests")
                .text("remote", format_address(remote))
                .text("user", user)
                .text("key-prefix", prefix);
            for (reason, count) in counts {
                record = record.uint(reason, count);
            }
            record
        }
        Report::Health(report) => health_record(report),
    }
}

/// Formats a client's address as Go does: as IPv4 if it is one, even on an IPv6 socket, and as `@` for the client of a
/// Unix socket.
fn format_address(remote: SocketAddr) -> String {
    if remote.ip().is_unspecified() {
        return "@".to_owned();
    }
    SocketAddr::new(remote.ip().to_canonical(), remote.port()).to_string()
}

/// Returns the log line about the health of the member. Source: etcd v3.7.1 server/etcdserver/api/etcdhttp/health.go.
fn health_record(report: HealthReport) -> Record {
    let debug = Level::Debug;
    let warn = Level::Warn;
    match report {
        HealthReport::AlarmExcluded(alarm) => {
            Record::new(debug, "/health excluded alarm").text("alarm", alarm)
        }
        HealthReport::Alarm(alarm) => {
            Record::new(warn, "serving /health false due to an alarm").text("alarm", alarm)
        }
        HealthReport::NoLeader => Record::new(warn, "serving /health false; no leader"),
        HealthReport::ReadFailed(error) => {
            Record::new(warn, "serving /health false; Range fails").text("error", error)
        }
        HealthReport::Healthy => Record::new(debug, "serving /health true"),
        HealthReport::Answered {
            path,
            status,
            output,
        } => health_response_record(path, status, output),
        HealthReport::UnknownExcluded(names) => {
            Record::new(warn, "some health checks cannot be excluded")
                .text("missing-health-checks", names)
        }
    }
}

/// Returns the log line about the response to a health check.
fn health_response_record(path: String, status: u16, output: Option<String>) -> Record {
    // The other paths are those of `/livez` and `/readyz`.
    let is_health = path == "/health";
    let (level, message) = match status {
        200 if is_health => (Level::Debug, "/health OK"),
        _ if is_health => (Level::Warn, "/health error"),
        200 => (Level::Debug, "Health check OK"),
        405 => (Level::Warn, "Health request error"),
        _ => (Level::Error, "Health check error"),
    };
    let mut record = Record::new(level, message);
    if !is_health {
        record = record.text("path", path);
    }
    if let Some(output) = output {
        let field = if is_health { "output" } else { "reason" };
        record = record.text(field, output);
    }
    record.int("status-code", status.into())
}

/// Returns the log line about a read or a request that took too long.
fn slow_apply_record(
    took: GoDuration,
    expected: GoDuration,
    prefix: &str,
    request: String,
    response: String,
    error: Option<String>,
) -> Record {
    let record = Record::new(Level::Warn, "apply request took too long")
        .text("took", took.to_string())
        .text("expected-duration", expected.to_string())
        .text("prefix", prefix)
        .text("request", request)
        .text("response", response);
    match error {
        Some(error) => record.text("error", error),
        None => record,
    }
}

/// Returns the start time of something that took this long until now, in microseconds since 1970.
fn start_time_micros(took: Duration) -> u64 {
    let now = Duration::from_nanos(quorate_net::unix_time_ns().unsigned_abs());
    let started = now.saturating_sub(took);
    u64::try_from(started.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_calls_and_reads_are_logged_as_in_etcd() {
        let call = Report::SlowCall {
            took: Duration::from_millis(301),
            remote: "[::ffff:10.0.0.1]:7".parse().unwrap(),
            method: "/etcdserverpb.KV/Range",
            request_count: 0,
            request_bytes: 5,
            response_count: 2,
            response_bytes: 40,
            request: "key:\"k\"".to_owned(),
            is_routine: false,
        };
        let record = report_record(call);
        assert_eq!(
            (record.level(), record.message()),
            (Level::Warn, "request stats")
        );
        let fields: serde_json::Value = serde_json::from_str(&record.fields_json()).unwrap();
        assert_eq!(fields["time spent"], "301ms");
        assert_eq!(fields["response type"], "/etcdserverpb.KV/Range");
        assert_eq!(fields["response count"], 2);
        assert_eq!(fields["remote"], "10.0.0.1:7");
        assert!(fields["start time"].as_str().unwrap().ends_with('Z'));

        let read = Report::SlowRead {
            took: Duration::from_millis(150),
            expected: Duration::from_millis(100),
            prefix: "read-only range ",
            request: "key:\"k\"".to_owned(),
            response: "range_response_count:2 size:40".to_owned(),
            error: None,
        };
        assert_eq!(
            report_record(read).fields_json(),
            r#"{"took":"150ms","expected-duration":"100ms","prefix":"read-only range ","request":"key:\"k\"","response":"range_response_count:2 size:40"}"#
        );
    }
    #[test]
    fn health_checks_are_logged_as_in_etcd() {
        let answered = |path: &str, status, output: Option<&str>| HealthReport::Answered {
            path: path.to_owned(),
            status,
            output: output.map(str::to_owned),
        };
        let debug = Level::Debug;
        let warn = Level::Warn;
        for (report, level, message, fields) in [
            (
                HealthReport::Alarm("memberID:5  alarm:NOSPACE".to_owned()),
                warn,
                "serving /health false due to an alarm",
                r#"{"alarm":"memberID:5  alarm:NOSPACE"}"#,
            ),
            (
                answered("/health", 503, Some("{}")),
                warn,
                "/health error",
                r#"{"output":"{}","status-code":503}"#,
            ),
            (
                answered("/health", 405, None),
                warn,
                "/health error",
                r#"{"status-code":405}"#,
            ),
            (
                answered("/health", 200, None),
                debug,
                "/health OK",
                r#"{"status-code":200}"#,
            ),
            (
                answered("/livez", 200, Some("[+]a ok\n")),
                debug,
                "Health check OK",
                r#"{"path":"/livez","reason":"[+]a ok\n","status-code":200}"#,
            ),
            (
                answered("/readyz", 503, Some("[-]a")),
                Level::Error,
                "Health check error",
                r#"{"path":"/readyz","reason":"[-]a","status-code":503}"#,
            ),
            (
                answered("/livez", 405, None),
                warn,
                "Health request error",
                r#"{"path":"/livez","status-code":405}"#,
            ),
        ] {
            let record = report_record(Report::Health(report));
            assert_eq!((record.level(), record.message()), (level, message));
            assert_eq!(record.fields_json(), fields);
        }
    }
}
