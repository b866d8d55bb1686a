//! Converts the configuration to the options of the API server.
use std::path::Path;
use std::sync::Arc;

use quorate_auth::AuthReader;
use quorate_core::{backend_path, request_timeout_ms};
use quorate_frontend::HttpOptions;
use quorate_net::ms;
use quorate_node::{log_defragment_finished, log_defragment_started};
use quorate_rpc::{DefragmentEvent, DefragmentLog, ServiceOptions};

use crate::config::{Config, Gate, MemoryBudgets};
use crate::connection_limits::ConnectionLimits;

/// Returns the options of the API server.
pub(crate) fn api_server_options(
    config: &Config,
    budgets: &MemoryBudgets,
    threads: usize,
) -> quorate_frontend::Options {
    let defaults = quorate_frontend::Options::default();
    quorate_frontend::Options {
        threads,
        max_request_bytes: config.max_request_bytes,
        max_concurrent_streams: config.max_concurrent_streams,
        keepalive_min_ms: ms(config.grpc_keepalive_min_time),
        // If either value is 0, the default of grpc-go stays. grpc-go never pings more often than once a second.
        keepalive_interval_ms: config
            .grpc_keepalive
            .map_or(defaults.keepalive_interval_ms, |keepalive| {
                ms(keepalive.interval).max(1_000)
            }),
        keepalive_timeout_ms: config
            .grpc_keepalive
            .map_or(defaults.keepalive_timeout_ms, |keepalive| {
                ms(keepalive.timeout)
            }),
        // Source: etcd v3.7.1 server/embed/etcd.go `Close`.
        drain_ms: request_timeout_ms(ms(config.election_timeout())),
        max_connections: ConnectionLimits::of_process(threads).clients,
        connection_unsent_max_bytes: defaults
            .connection_unsent_max_bytes
            .min(budgets.unread_responses / 2),
        thread_unsent_max_bytes: defaults
            .thread_unsent_max_bytes
            .min(budgets.unread_responses / threads),
        thread_unfinished_max_bytes: defaults
            .thread_unfinished_max_bytes
            .min(budgets.requests / threads),
        window_bytes: budgets.windows,
        response_bytes: budgets.large_responses,
        thread_streams_max: defaults.thread_streams_max.min(budgets.calls / threads),
        ..defaults
    }
}

/// Returns the host names under which browsers may use this member without TLS.
pub(crate) fn own_hosts(config: &Config) -> Vec<String> {
    let urls = config.advertise_client_urls.iter();
    let advertised = urls.map(|url| url.host().to_owned());
    let listed = config.host_whitelist.iter().filter(|host| *host != "*");
    advertised.chain(listed.cloned()).collect()
}

/// Returns the options for HTTP requests other than gRPC.
pub(crate) fn http_options(config: &Config, auth: &AuthReader) -> HttpOptions {
    let mut options = HttpOptions::default();
    options.cors.clone_from(&config.cors);
    options.host_whitelist.clone_from(&config.host_whitelist);
    options.own_hosts = own_hosts(config);
    options.has_gateway = config.enable_grpc_gateway;
    if config.client_tls.options.client_cert_auth {
        options.reject_common_names(auth.clone());
    }
    options
}

/// Returns the options of the services.
pub(crate) fn service_options(config: &Config) -> ServiceOptions {
    ServiceOptions {
        max_txn_ops: config.max_txn_ops,
        max_request_bytes: config.max_request_bytes,
        election_timeout_ms: ms(config.election_timeout()),
        quota_bytes: config.quota_backend_bytes,
        server_version: config.platform.version.server.to_owned(),
        watch_progress_interval_ms: ms(config.watch_progress_notify_interval),
        unhealthy_while_defragmenting: config
            .feature_gates
            .is_enabled(Gate::StopGRPCServiceOnDefrag),
        defragment_log: defragment_log(&config.data_dir),
        seed: quorate_net::unix_time_ns().unsigned_abs(),
        ..ServiceOptions::default()
    }
}

/// Returns a callback that logs defragmentations requested by clients, in etcd's words.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/maintenance.go, server/storage/backend/backend.go.
fn defragment_log(data_dir: &Path) -> DefragmentLog {
    let path = backend_path(data_dir);
    DefragmentLog(Some(Arc::new(move |event| match event {
        DefragmentEvent::Started(sizes) => {
            tracing::info!("starting defragment");
            log_defragment_started(&path, *sizes);
        }
        DefragmentEvent::Finished { what, took } => {
            log_defragment_finished(&path, *what, *took);
            tracing::info!("finished defragment");
        }
        DefragmentEvent::Failed(error) => tracing::warn!(error, "failed to defragment"),
    })))
}
