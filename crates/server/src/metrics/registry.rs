//! Registry of all metrics and debug variables of a member.
use std::time::SystemTime;

use quorate_core::Handles;
use quorate_disk::{Disk as _, RealDisk};
use quorate_metrics::{ProcessSource, open_file_limit};
use quorate_node::Node;
use quorate_rpc::{MetricsOptions, Registry, TextEncoder};

use super::slow_call_log::report_record;
use crate::config::{self, Config, MetricsLevel as MetricsFlag};
use crate::log::{Level, Logger};

/// Creates the registry of all metrics. `threads` is the number of threads that serve requests.
pub(crate) fn registry(config: &Config, logger: &Logger, node: &Node, threads: usize) -> Registry {
    let (handles, sink) = (node.handles(), logger.clone());
    let metrics_options = MetricsOptions {
        times_calls: config.metrics == MetricsFlag::Extensive,
        reports_calls: config.log.level == Level::Debug,
        slow_call: config.warning_unary_request_duration,
        slow_read: config.warning_apply_duration,
        reporter: Box::new(move |report| {
            if let Some(record) = report_record(report) {
                sink.write(&record);
            }
        }),
    };
    let mut registry = Registry::with_options(threads, metrics_options);
    registry.add_source(node.disk_metrics());
    registry.add_source(node.healing_metrics(config));
    registry.add_source(shared_settings(config));
    let insight = node.insight().clone();
    registry.add_source(move |text: &mut TextEncoder| {
        if let Some(log) = &insight.audit {
            text.own_metric("quorate_audit_dropped_lines_total")
                .sample(&[], log.dropped());
        }
    });
    let version = config.platform().version.server.to_owned();
    registry.add_source(quorate_rpc::member_source(handles.clone(), version));
    let process = ProcessSource::new(SystemTime::now());
    registry.add_source(move |text| process.render(text));
    let gates = config.feature_gates.clone();
    registry.add_source(move |text: &mut TextEncoder| {
        text.etcd_metric("etcd_server_feature_enabled");
        for (name, stage, is_enabled) in gates.stages() {
            text.labelled_sample(&[name, stage], u64::from(is_enabled));
        }
    });
    let dirs = [("data", config.data_dir.clone()), ("wal", config.wal_dir())];
    registry.add_source(move |text: &mut TextEncoder| {
        text.own_metric("quorate_disk_free_bytes");
        for (name, dir) in &dirs {
            if let Ok(Some(free)) = RealDisk.free_space(dir) {
                text.labelled_sample(&[name], free.bytes);
            }
        }
    });
    let stores = handles.live.clone();
    registry.add_source(move |text: &mut TextEncoder| {
        let backend = stores.backend();
        let pages = backend.damaged_page().iter().len();
        let count = (backend.damaged_values().len() + pages) as u64;
        text.own_metric("quorate_backend_damaged_values")
            .sample(&[], count);
    });
    registry.add_source(node.peer_metrics());
    for source in node.extras().metrics() {
        registry.add_source(source);
    }
    add_debug_vars(&mut registry, handles.clone());
    registry
}

/// Adds the variables of `/debug/vars`. Source: etcd v3.7.1 server/etcdserver/raft.go, metrics.go; Go's expvar.
fn add_debug_vars(registry: &mut Registry, handles: Handles) {
    registry.add_variable("cmdline", || {
        let args: Vec<String> = std::env::args_os()
            .map(|arg| arg.to_string_lossy().into_owned())
            .collect();
        serde_json::Value::from(config::redact_args(&args)).to_string()
    });
    registry.add_variable("file_descriptor_limit", || open_file_limit().to_string());
    // There is no garbage collector. The metrics show the memory.
    registry.add_variable("memstats", || "{}".to_owned());
    registry.add_variable("raft.status", move || {
        let view = &handles.view;
        let state = if view.leader() == view.member_id() {
            "StateLeader"
        } else {
            "StateFollower"
        };
        serde_json::json!({
            "id": view.member_id().to_string(),
            "term": view.term(),
            "commit": view.committed(),
            "lead": view.leader().to_string(),
            "raftState": state,
            "applied": view.applied(),
        })
        .to_string()
    });
}

/// Returns the source of the settings that should be equal on all members.
fn shared_settings(config: &Config) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
    let ms = |time| quorate_net::ms(time).to_string();
    let settings = [
        ("election-timeout", ms(config.election_timeout())),
        ("heartbeat-interval", ms(config.heartbeat_interval)),
        ("max-learners", config.max_learners.to_string()),
        ("max-request-bytes", config.max_request_bytes.to_string()),
        ("max-txn-ops", config.max_txn_ops.to_string()),
        ("pre-vote", config.pre_vote.to_string()),
        (
            "strict-reconfig-check",
            config.strict_reconfig_check.to_string(),
        ),
    ];
    move |text| {
        text.own_metric("quorate_setting_info");
        for (name, value) in &settings {
            text.labelled_sample(&[name, value], 1);
        }
    }
}
