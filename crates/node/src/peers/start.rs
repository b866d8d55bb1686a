//! Starts the connections to other members.
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::Handles;
use quorate_net::Clock;
use quorate_net::Listener;
use quorate_proto::{MemberId, etcdserverpb as pb};
use quorate_tls::ClientTls;
use quorate_transport::{Parts, Transport};
use tokio::runtime::Handle;

use super::member_list_probe::MemberListProbe;
use super::message_handler::PeerMessageHandler;
use super::service::PeerService;
use super::states::LastSummary;
use super::version_and_hash_checks::UnansweredRequests;
use super::{Monitor, PeerCapabilities, PeerConnections, version_and_hash_checks};
use crate::config::{Config, Gate, Url};
use crate::crate_options::ms;
use crate::error::StartError;
use crate::local_client::LocalClient;
use crate::queue::Queue;
use crate::snapshot::{NoSource, SnapshotEncoder, SnapshotReceiver};
use crate::workers::Workers;

/// Parts of the node that the peer connections need.
pub(crate) struct StartArgs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) handles: &'a Handles,
    pub(crate) local_client: &'a LocalClient,
    pub(crate) snapshot_receiver: &'a SnapshotReceiver,
    pub(crate) queue: &'a Queue,
    pub(crate) clock: Clock,
    pub(crate) runtime: &'a Handle,
    pub(crate) workers: &'a Workers,
    pub(crate) connections_max: usize,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) tls: &'a ClientTls,
    /// Members of the cluster that this one joins. They are known before the log has arrived.
    pub(crate) remotes: &'a [pb::Member],
    /// True if this is the first start of the member.
    pub(crate) is_new: bool,
    pub(crate) history: quorate_core::History,
    pub(crate) insight: &'a crate::insight::SharedInsight,
}

/// Starts the connections to other members: the listeners and the periodic checks.
///
/// # Errors
/// Returns an error if they cannot be started, or if the initial corruption check fails.
pub(crate) fn start(args: StartArgs<'_>) -> Result<PeerConnections, StartError> {
    let view = args.handles.view.clone();
    let snapshot_encoder = SnapshotEncoder::new(view.clone(), args.queue.clone());
    let election_ms = ms(args.config.election_timeout());
    let timeout = Duration::from_millis(quorate_core::request_timeout_ms(election_ms));
    let shared_monitor = Arc::new(OnceLock::new());
    let parts = Parts {
        receiver: Arc::new(message_handler(&args)),
        service: Arc::new(PeerService {
            local_client: args.local_client.clone(),
            view: view.clone(),
            live: args.handles.live.clone(),
            auth: args.handles.auth.clone(),
            clock: args.clock,
            monitor: Arc::downgrade(&shared_monitor),
            timeout,
            members_at_join: args.remotes.into(),
            leader_priority: args.config.healing().leader_priority,
        }),
        images: Arc::new(NoSource),
        store: Arc::new(args.snapshot_receiver.clone()),
    };
    let transport = Transport::start_with_tls(
        transport_config(&args),
        parts,
        args.runtime.clone(),
        Some(args.tls.clone()),
    )
    .map_err(StartError::Transport)?;
    transport.set_connections_max(args.connections_max);
    let monitor = Monitor {
        transport: transport.clone(),
        runtime: args.runtime.clone(),
        view: view.clone(),
        live: args.handles.live.clone(),
        auth: args.handles.auth.clone(),
        local_client: args.local_client.clone(),
        queue: args.queue.clone(),
        timeout,
        unanswered: UnansweredRequests::default(),
        last_summary: LastSummary::default(),
        capabilities: PeerCapabilities::default(),
        backup_report: Default::default(),
        workers: args.workers.clone(),
        healing: args.config.healing().clone(),
        extras: args.config.extras(),
        transfers: Default::default(),
        insight: args.insight.clone(),
        max_learners: args.config.max_learners,
        allows_rejoins: args.config.healing().rejoins || authenticates_peers(args.config),
        rejoin_turn: Arc::default(),
        rejoined_ms: crate::repair::last_rejoin_ms(args.config),
        clock: super::ClusterClock::default(),
        handshakes: super::handshakes::Handshakes::new(args.config, args.history.clone()),
    };
    // This cannot fail, because nothing else sets the cell.
    let _ = shared_monitor.set(monitor.clone());
    serve(&transport, args.listeners)?;
    // If this member was removed before it received anything, one of these connections reports the removal.
    add_remotes(&transport, args.remotes, view.member_id());
    start_checks(args.config, &monitor, args.is_new).inspect_err(|_| transport.stop())?;
    Ok(PeerConnections {
        transport,
        snapshot_encoder,
        monitor,
        _service_monitor: shared_monitor,
        clock_zero: args.clock.instant_of(0),
    })
}

fn message_handler(args: &StartArgs<'_>) -> PeerMessageHandler {
    PeerMessageHandler {
        queue: args.queue.clone(),
        snapshot_receiver: args.snapshot_receiver.clone(),
        member_list_probe: MemberListProbe::new(
            args.handles.view.clone(),
            args.local_client.clone(),
            args.queue.clone(),
            args.config.links.local_address,
            args.tls.clone(),
        ),
    }
}

fn authenticates_peers(config: &Config) -> bool {
    let has_tls = config.listen_peer_urls.iter().all(Url::is_tls);
    has_tls && config.peer_tls.options.demands_client_certificate()
}

fn add_remotes(transport: &Transport, remotes: &[pb::Member], own: MemberId) {
    for member in remotes {
        let id = MemberId(member.id);
        if id != own && transport.add_peer(id, &member.peer_ur_ls).is_err() {
            tracing::warn!("remote-peer-id" = %id, urls = ?member.peer_ur_ls, "cannot reach a member of the cluster");
        }
    }
}

fn serve(transport: &Transport, listeners: Vec<Listener>) -> Result<(), StartError> {
    for listener in listeners {
        let address = listener.address();
        let served = transport.serve(listener);
        served.map_err(StartError::ServePeers)?;
        tracing::info!(address, "serving peer traffic");
    }
    Ok(())
}

/// Starts the periodic requests for digests and capabilities, and the hash checks that the configuration enables. On a
/// restart with `InitialCorruptCheck`, first waits for that check and returns its error.
fn start_checks(config: &Config, monitor: &Monitor, is_new: bool) -> Result<(), StartError> {
    if config.feature_gates.is_enabled(Gate::InitialCorruptCheck) && !is_new {
        monitor
            .runtime
            .block_on(version_and_hash_checks::check_at_start(monitor))?;
    }
    if config.extras().compares_members {
        monitor.compare_members();
    }
    if config.extras().refuses_when_behind {
        monitor.watch_lag(ms(config.election_timeout()));
    }
    monitor.collect_capabilities();
    monitor.store_histories();
    monitor.follow_clocks();
    monitor.watch_learners();
    if config.healing().promotes_itself {
        monitor.promote_when_caught_up(crate::client_api::ClientApi::of(config));
    }
    monitor.prepare_repairs(config.data_dir.clone());
    if !config.corrupt_check_time.is_zero() {
        monitor.check_periodically(config.corrupt_check_time);
    }
    if config.feature_gates.is_enabled(Gate::CompactHashCheck) {
        monitor.check_compactions(config.compact_hash_check_time);
    }
    Ok(())
}

fn transport_config(args: &StartArgs<'_>) -> quorate_transport::Config {
    let view = &args.handles.view;
    let urls = &args.config.initial_advertise_peer_urls;
    quorate_transport::Config {
        server_version: args.config.platform().version.server.to_owned(),
        peer_urls: urls
            .iter()
            .map(|url: &Url| url.as_str().to_owned())
            .collect(),
        election_timeout: args.config.election_timeout(),
        read_timeout: args.config.links.read_timeout,
        write_timeout: args.config.links.write_timeout,
        local_address: args.config.links.local_address,
        ..quorate_transport::Config::new(view.member_id(), view.cluster_id())
    }
}
