//! Flags for logs, metrics, profiles and traces.

use super::{Flag, FlagSupport, Kind, flag};

#[rustfmt::skip]
pub(super) const MONITORING: &[Flag] = &[
    flag("enable-pprof", Kind::Bool, "false", FlagSupport::Supported,
        "Serves CPU and heap profiles under /debug/pprof/ of the client URLs; also on with --log-level=debug."),
    flag("metrics", Kind::Text, "basic", FlagSupport::Supported,
        "basic, or extensive for times of calls too."),
    flag("listen-metrics-urls", Kind::Urls, "", FlagSupport::Supported,
        "Where else to listen for metrics and health."),
];

#[rustfmt::skip]
pub(super) const LOGGING: &[Flag] = &[
    flag("logger", Kind::Text, "zap", FlagSupport::Supported,
        "zap: lines of etcd's shape."),
    flag("log-outputs", Kind::Set, "default", FlagSupport::Supported,
        "Where to log: default (the standard error), stderr, stdout, files, or systemd/journal alone."),
    flag("log-level", Kind::Text, "info", FlagSupport::Supported,
        "Least level logged: debug, info, warn, error, panic or fatal."),
    flag("log-format", Kind::Text, "json", FlagSupport::Supported,
        "json or console."),
    flag("enable-log-rotation", Kind::Bool, "false", FlagSupport::Supported,
        "Starts a new log file from time to time; needs exactly one file in --log-outputs."),
    flag("log-rotation-config-json", Kind::Text,
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        FlagSupport::Supported,
        "When to start a new log file and how many to keep; localtime for their names, compress for gzip."),
    flag("warning-unary-request-duration", Kind::Duration, "300ms", FlagSupport::Supported,
        "Time above which a call is logged as slow (0: 300ms)."),
];

#[rustfmt::skip]
pub(super) const TRACING: &[Flag] = &[
    flag("enable-distributed-tracing", Kind::Bool, "false", FlagSupport::Supported,
        "Sends traces of requests to an OpenTelemetry collector."),
    flag("distributed-tracing-address", Kind::Text, "localhost:4317", FlagSupport::Supported,
        "Address of the collector, for OTLP over gRPC without TLS."),
    flag("distributed-tracing-service-name", Kind::Text, "etcd", FlagSupport::Supported,
        "Service name in traces, the same for all members."),
    flag("distributed-tracing-instance-id", Kind::Text, "", FlagSupport::Supported,
        "Instance in traces, different for all members."),
    flag("distributed-tracing-sampling-rate", Kind::Int, "0", FlagSupport::Supported,
        "Requests traced of a million, among those that come without a trace context."),
];
