//! The list of the sources of a node's metrics.
use std::sync::Arc;

use quorate_config::AutoCompaction;
use quorate_core::CurrentStores;
use quorate_disk::{Disk as _, PinnedDisk};
use quorate_insight::Insight;
use quorate_metrics::TextEncoder;

use super::Node;
use crate::config::Config;
use crate::extras::MetricsSource;
use crate::healing::{repair, scrub, survivor};
use crate::peers;
use crate::report::{passes, turns};

/// Returns the sources of all metrics of a node.
pub(super) fn sources(node: &Node, config: &Config) -> Vec<MetricsSource> {
    let node_metrics = node.metrics.clone();
    let insight = node.insight.clone();
    let transport = node.transport.clone();
    let view = node.handles.view.clone();
    let live = node.handles.live.clone();
    let mut sources: Vec<MetricsSource> = vec![
        Box::new(peers::metrics_source(transport.clone(), view.member_id())),
        Box::new(repair::metrics(&*node.disk, config, node.transfers.clone())),
        Box::new(survivor::metrics(config, view.clone(), node.is_forced)),
        Box::new(shared_settings(config)),
        feature_gates(config),
        disk_space(config, node.disk.clone(), live.clone()),
        Box::new(move |text| {
            node_metrics.render(text);
            peers::render_foreign_peers(&view, &transport, text);
            scrub::render_metrics(&view, text);
            render_damage(&live, text);
            passes::render_metrics(&live.backend(), text);
            render_audit(&insight, text);
            turns::render_metrics(&insight.stalls, text);
        }),
    ];
    sources.extend(node.extras.metrics());
    sources
}

fn feature_gates(config: &Config) -> MetricsSource {
    let gates = config.feature_gates.clone();
    Box::new(move |text| {
        text.etcd_metric("etcd_server_feature_enabled");
        for (name, stage, is_enabled) in gates.stages() {
            text.labelled_sample(&[name, stage], u64::from(is_enabled));
        }
    })
}

fn disk_space(config: &Config, disk: Arc<PinnedDisk>, stores: CurrentStores) -> MetricsSource {
    let dirs = [("data", config.data_dir.clone()), ("wal", config.wal_dir())];
    Box::new(move |text| {
        text.own_metric("quorate_disk_free_bytes");
        for (name, dir) in &dirs {
            if let Ok(Some(free)) = disk.free_space(dir) {
                text.labelled_sample(&[name], free.bytes);
            }
        }
        text.own_metric("quorate_disk_size_bytes");
        for (name, dir) in &dirs {
            if let Some(bytes) = disk.size_bytes(dir) {
                text.labelled_sample(&[name], bytes);
            }
        }
        if let Ok(bytes) = stores.backend().disk_bytes() {
            text.own_metric("quorate_backend_file_bytes")
                .sample(&[], bytes);
        }
    })
}

fn render_damage(stores: &CurrentStores, text: &mut TextEncoder) {
    let backend = stores.backend().memory_only();
    let pages = usize::from(backend.damaged_page().is_some());
    let count = (backend.damaged_values().len() + pages) as u64;
    text.own_metric("quorate_backend_damaged_values")
        .sample(&[], count);
}

fn render_audit(insight: &Insight, text: &mut TextEncoder) {
    if let Some(log) = &insight.audit {
        text.own_metric("quorate_audit_dropped_lines_total")
            .sample(&[], log.dropped());
    }
}

/// Returns the source of the settings that should be equal on all members.
fn shared_settings(config: &Config) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
    let ms = |time| quorate_net::ms(time).to_string();
    let retention = match config.auto_compaction {
        AutoCompaction::Off => "0".to_owned(),
        AutoCompaction::Periodic(period) => format!("{}s", period.as_secs_f64()),
        AutoCompaction::Revision(count) => count.to_string(),
    };
    let settings = [
        ("auto-compaction-retention", retention),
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
