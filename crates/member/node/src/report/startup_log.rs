//! Log lines about the start, in the words of etcd's log, because tools search for them.
//!
//! Source: etcd v3.7.1 server/embed/etcd.go, server/etcdserver/bootstrap.go, server/etcdserver/server.go.
use std::time::Duration;

use quorate_core::{ClusterMember, DEFAULT_QUOTA_BYTES, humanized, request_timeout_ms};
use quorate_net::ms;

use crate::config::{Config, url_texts};
use crate::data_dir::bootstrap::Opened;
use crate::log::{Level, Logger, Record};
use crate::report::operator_log::{OperatorLog, without_patch_version};

/// Logs the configuration, and the state found in the data directory: a repaired log, ids, indexes, members and cluster
/// version.
pub(crate) fn log_data_dir(config: &Config, logger: &Logger, opened: &Opened) {
    logger.write(&config.startup_record(!opened.is_new));
    if let Some(torn) = &opened.torn_tail {
        // etcd logs this at the info level. Here it is a warning, because sectors that the disk has lost after a sync
        // look like a torn tail too.
        logger.write(
            &Record::new(Level::Warn, "repaired WAL")
                .text("path", torn.path.to_string_lossy())
                .uint("offset", torn.offset)
                .uint("bytes", torn.bytes),
        );
    }
    let member_id = opened.member_id.to_string();
    let cluster_id = opened.cluster_id.to_string();
    let applied = opened.stores.backend.applied().index;
    let record = if opened.is_new {
        Record::new(Level::Info, "starting local member")
            .text("local-member-id", member_id.as_str())
            .text("cluster-id", cluster_id.as_str())
    } else {
        Record::new(Level::Info, "restarting local member")
            .text("cluster-id", cluster_id.as_str())
            .text("local-member-id", member_id.as_str())
            .uint("commit-index", opened.log.hard_state.commit)
    };
    logger.write(
        &record
            .uint("applied-index", applied)
            .text("wal-dir", opened.wal_dir.to_string_lossy()),
    );
    let cluster = &opened.stores.cluster;
    let recovered = |member: &ClusterMember| {
        Record::new(Level::Info, "recovered/added member from store")
            .text("cluster-id", cluster_id.as_str())
            .text("local-member-id", member_id.as_str())
            .text("recovered-remote-peer-id", format!("{:x}", member.id))
            .list(
                "recovered-remote-peer-urls",
                member.peer_urls.iter().cloned(),
            )
            .bool("recovered-remote-peer-is-learner", member.is_learner)
    };
    cluster.members().for_each(|m| logger.write(&recovered(m)));
    if !cluster.version().is_empty() {
        logger.write(
            &Record::new(Level::Info, "set cluster version from store")
                .text("cluster-version", without_patch_version(cluster.version())),
        );
    }
}

/// Logs the size limit of the database. Source: etcd v3.7.1 server/storage/quota.go NewBackendQuota.
fn log_quota(config: &Config, logger: &Logger) {
    const RECOMMENDED_BYTES: i64 = 8 << 30;
    let line = |level, message, bytes: i64| {
        Record::new(level, message)
            .text("quota-name", "v3-applier")
            .int("quota-size-bytes", bytes)
    };
    let size = |bytes: i64| humanized(bytes.cast_unsigned());
    let bytes = config.quota_backend_bytes;
    if bytes > RECOMMENDED_BYTES {
        logger.write(
            &line(Level::Warn, "quota exceeds the maximum value", bytes)
                .text("quota-size", size(bytes))
                .int("quota-maximum-size-bytes", RECOMMENDED_BYTES)
                .text("quota-maximum-size", size(RECOMMENDED_BYTES)),
        );
    }
    logger.write(&match bytes {
        ..0 => line(Level::Info, "disabled backend quota", bytes),
        0 => line(
            Level::Info,
            "enabled backend quota with default value",
            DEFAULT_QUOTA_BYTES,
        )
        .text("quota-size", size(DEFAULT_QUOTA_BYTES)),
        1.. => line(Level::Info, "enabled backend quota", bytes).text("quota-size", size(bytes)),
    });
}

/// Logs the quota, the versions and the URLs with which the member starts to serve.
pub(crate) fn log_serving(config: &Config, logger: &Logger, opened: &Opened) {
    log_quota(config, logger);
    let member_id = opened.member_id.to_string();
    let version = match opened.stores.cluster.version() {
        "" => "to_be_decided",
        version => without_patch_version(version),
    };
    logger.write(
        &Record::new(Level::Info, "starting etcd server")
            .text("local-member-id", member_id.as_str())
            .text("local-server-version", config.platform.version.server)
            .text("cluster-id", opened.cluster_id.to_string())
            .text("cluster-version", version),
    );
    logger.write(
        &Record::new(Level::Info, "now serving peer/client/metrics")
            .text("local-member-id", member_id)
            .list(
                "initial-advertise-peer-urls",
                url_texts(&config.initial_advertise_peer_urls),
            )
            .list("listen-peer-urls", url_texts(&config.listen_peer_urls))
            .list(
                "advertise-client-urls",
                url_texts(&config.advertise_client_urls),
            )
            .list("listen-client-urls", url_texts(&config.listen_client_urls))
            .list(
                "listen-metrics-urls",
                url_texts(&config.listen_metrics_urls),
            ),
    );
    if config.initial_election_tick_advance {
        logger.write(
            &Record::new(Level::Info, "starting initial election tick advance")
                .uint("election-ticks", config.election_ticks.into()),
        );
    }
}

/// Returns the log for events of the running member.
pub(crate) fn operator_log(config: &Config, logger: &Logger, opened: &Opened) -> OperatorLog {
    OperatorLog {
        logger: logger.clone(),
        cluster_id: opened.cluster_id,
        member_id: opened.member_id,
        name: config.name.clone(),
        client_urls: url_texts(&config.advertise_client_urls),
        tick: config.heartbeat_interval,
        election_ticks: config.election_ticks as usize,
        snapshot_count: config.snapshot_count,
        request_timeout: Duration::from_millis(request_timeout_ms(ms(config.election_timeout()))),
        auto_compaction: config.auto_compaction,
        quota_bytes: config.quota_backend_bytes,
        version: config.platform.version,
    }
}
