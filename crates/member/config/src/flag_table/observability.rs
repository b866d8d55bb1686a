//! Flags for logs, metrics, profiles and traces.

use super::{Flag, FlagSupport, Kind, flag};

#[rustfmt::skip]
pub(super) const MONITORING: &[Flag] = &[
    flag("enable-pprof", Kind::Bool, "false", FlagSupport::Supported,
        "Serves CPU and heap profiles at /debug/pprof/ on the client URLs. Also enabled by --log-level=debug."),
    flag("metrics", Kind::Text, "basic", FlagSupport::Supported,
        "Level of detail for metrics: 'basic', or 'extensive' to add gRPC latency histograms."),
    flag("listen-metrics-urls", Kind::Urls, "", FlagSupport::Supported,
        "Additional URLs to listen on for metrics and health checks."),
];

#[rustfmt::skip]
pub(super) const LOGGING: &[Flag] = &[
    flag("logger", Kind::Text, "zap", FlagSupport::Supported,
        "Logger to use. 'zap' writes etcd's log format."),
    flag("log-outputs", Kind::Set, "default", FlagSupport::Supported,
        "Log destinations: default (stderr), stderr, stdout, file paths, or systemd/journal (which must be the only one)."),
    flag("log-level", Kind::Text, "info", FlagSupport::Supported,
        "Minimum log level: debug, info, warn, error, panic or fatal."),
    flag("log-format", Kind::Text, "json", FlagSupport::Supported,
        "Log format: json or console."),
    flag("enable-log-rotation", Kind::Bool, "false", FlagSupport::Supported,
        "Enables log rotation. Requires exactly one file in --log-outputs."),
    flag("log-rotation-config-json", Kind::Text,
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        FlagSupport::Supported,
        "Log rotation settings as JSON: maxsize (MB), maxage (days), maxbackups, localtime (in file names) and compress (gzip)."),
    flag("warning-unary-request-duration", Kind::Duration, "300ms", FlagSupport::Supported,
        "Logs a warning if a unary request takes longer than this (0: 300ms)."),
];

#[rustfmt::skip]
pub(super) const TRACING: &[Flag] = &[
    flag("enable-distributed-tracing", Kind::Bool, "false", FlagSupport::Supported,
        "Sends request traces to an OpenTelemetry collector."),
    flag("distributed-tracing-address", Kind::Text, "localhost:4317", FlagSupport::Supported,
        "Address of the collector (OTLP over gRPC, without TLS)."),
    flag("distributed-tracing-service-name", Kind::Text, "etcd", FlagSupport::Supported,
        "Service name in traces. Use the same name on all members."),
    flag("distributed-tracing-instance-id", Kind::Text, "", FlagSupport::Supported,
        "Instance ID in traces. Use a different ID on each member."),
    flag("distributed-tracing-sampling-rate", Kind::Int, "0", FlagSupport::Supported,
        "Number of requests to sample per million. Applies to requests without a trace context."),
];
