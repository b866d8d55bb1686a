//! Registry of all metrics and debug variables of a member.
use std::time::SystemTime;

use quorate_frontend::{MetricsOptions, Registry};
use quorate_metrics::ProcessSource;
use quorate_node::Node;
use quorate_rpc::{add_debug_vars, report_record};

use crate::config::{Config, MetricsLevel as MetricsFlag};
use crate::log::{Level, Logger};
use crate::observability::command_line;

/// Creates the registry of all metrics. `threads` is the number of threads that serve requests.
pub(crate) fn registry(config: &Config, logger: &Logger, node: &Node, threads: usize) -> Registry {
    let handles = node.handles();
    let sink = logger.clone();
    let metrics_options = MetricsOptions {
        times_calls: config.metrics == MetricsFlag::Extensive,
        reports_calls: config.log.level == Level::Debug,
        slow_call: config.warning_unary_request_duration,
        slow_read: config.warning_apply_duration,
        reporter: Box::new(move |report| {
            sink.write(&report_record(report));
        }),
    };
    let mut registry = Registry::with_options(threads, metrics_options);
    let version = config.platform.version.server.to_owned();
    registry.add_source(quorate_rpc::member_source(handles.clone(), version));
    let process = ProcessSource::new(SystemTime::now());
    registry.add_source(move |text| process.render(text));
    for source in node.metrics(config) {
        registry.add_source(source);
    }
    add_debug_vars(&mut registry, handles.clone(), command_line());
    registry
}
