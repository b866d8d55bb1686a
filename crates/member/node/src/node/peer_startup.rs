//! Starts the connections to other members, and the tasks on their runtime.
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::Handles;
use quorate_disk::PinnedDisk;
use quorate_net::{Clock, Dialer, Listener, ms};
use quorate_proto::{ClusterId, MemberId, etcdserverpb as pb};
use quorate_tls::ClientTls;
use quorate_transport::{Parts, PeerClient, Transport};
use tokio::runtime::Handle;

use super::peer_service::PeerService;
use super::topics::Topics;
use crate::config::{Config, Gate, url_texts};
use crate::error::StartError;
use crate::extras::insight::{RevisionLog, SharedInsight, acts};
use crate::extras::root_user::RootUser;
use crate::healing::comparison::Comparer;
use crate::healing::hash_checks::{self, HashChecker};
use crate::healing::moves::{Move, Search};
use crate::healing::rejoin::voter::{RejoinService, watch_learner_limit};
use crate::healing::repair::source::{RepairSource, Transfers};
use crate::healing::repair::watch::{DamageWatch, store_source_urls};
use crate::healing::states::StateSummaries;
use crate::healing::{lag, learners, moves};
use crate::peers::guard::PeerGuard;
use crate::peers::member_list_probe::MemberListProbe;
use crate::peers::message_handler::PeerMessageHandler;
use crate::peers::reachability::wait_until_reached;
use crate::peers::{
    ANSWER_TIMEOUT, ClientApi, ClusterClient, ClusterClock, Handshakes, OwnReport, PeerAddresses,
    PeerCapabilities, PeerConnections, UnansweredRequests,
};
use crate::queue::{LocalClient, Queue};
use crate::report::passes;
use crate::storage::snapshot::{SnapshotEncoder, SnapshotReceiver};
use crate::storage::warm_up::WarmUp;
use crate::tasks::{self, Workers};

/// Parts of the node that the peer connections need.
pub(super) struct StartArgs<'a> {
    pub(super) config: &'a Config,
    pub(super) disk: &'a Arc<PinnedDisk>,
    pub(super) budgets: quorate_config::MemoryBudgets,
    pub(super) handles: &'a Handles,
    pub(super) local_client: &'a LocalClient,
    pub(super) snapshot_receiver: &'a SnapshotReceiver,
    pub(super) queue: &'a Queue,
    pub(super) clock: Clock,
    pub(super) runtime: &'a Handle,
    pub(super) stream_threads: Vec<Handle>,
    pub(super) workers: &'a Workers,
    pub(super) connections_max: usize,
    pub(super) listeners: Vec<Listener>,
    pub(super) tls: &'a ClientTls,
    /// Members of the cluster that this one joins. They are known before the log has arrived.
    pub(super) remotes: &'a [pb::Member],
    /// True if this is the first start of the member.
    pub(super) is_new: bool,
    pub(super) lineage: quorate_core::Lineage,
    /// The state of `--update-peer-urls`, if that is set.
    pub(super) moving: Option<Move>,
    pub(super) insight: &'a SharedInsight,
}

/// The started connections, and the state that their tasks share with other parts of the node.
pub(super) struct Peers {
    pub(super) connections: PeerConnections,
    pub(super) topics: Arc<OnceLock<Topics>>,
    pub(super) cluster_clock: ClusterClock,
    pub(super) backup_report: OwnReport,
    pub(super) transfers: Transfers,
}

/// Starts the transport, serves the peer listeners, runs the initial corruption check if that is enabled, and starts
/// the background tasks.
///
/// # Errors
/// Returns an error if they cannot be started, or if the initial corruption check fails.
pub(super) fn start(args: StartArgs<'_>) -> Result<Peers, StartError> {
    let config = args.config;
    // The transport needs the topics, whose handlers need the transport. So the slot is filled after the transport
    // exists.
    let topics_slot = Arc::default();
    let cluster = start_transport(&args, &topics_slot)?;
    let peers = Peers {
        connections: PeerConnections {
            cluster: cluster.clone(),
            snapshot_encoder: SnapshotEncoder::new(
                cluster.view.clone(),
                args.queue.clone(),
                WarmUp::new(args.disk.clone(), config, args.budgets),
            ),
            handshakes: Handshakes::new(config, cluster.clone(), args.lineage.clone()),
            capabilities: PeerCapabilities::default(),
            leader_priority: config.healing.leader_priority,
            unanswered: UnansweredRequests::default(),
            clock_zero: args.clock.instant_of(0),
        },
        topics: topics_slot,
        cluster_clock: ClusterClock::default(),
        backup_report: OwnReport::default(),
        transfers: Transfers::default(),
    };
    let topics = peers.topics.get_or_init(|| topics(&args, &peers));
    let search = search_for_peers(&args, &peers.connections);
    serve(&cluster.transport, args.listeners)?;
    if search.is_none() {
        // If this member was removed before it received anything, one of these connections reports the removal.
        add_remotes(&cluster, args.remotes);
    }
    let checker = HashChecker::new(cluster.clone());
    if config.feature_gates.is_enabled(Gate::InitialCorruptCheck) && !args.is_new {
        if let Some(search) = &search {
            args.runtime.block_on(search.run_once());
        }
        let checked = args.runtime.block_on(hash_checks::check_at_start(&checker));
        checked.inspect_err(|_| cluster.transport.stop())?;
    }
    start_tasks(config, &peers, topics, checker);
    match search {
        Some(search) => {
            cluster.start(
                tasks::MOVE,
                moves::record(cluster.clone(), search.state.clone()),
            );
            cluster.start(tasks::MOVE, search.run());
        }
        None => cluster.start(tasks::MOVE, moves::advise(config, cluster.clone())),
    }
    Ok(peers)
}

/// Returns the search for the other members, if `--update-peer-urls` is set.
fn search_for_peers(args: &StartArgs<'_>, peers: &PeerConnections) -> Option<Search> {
    let cluster = &peers.cluster;
    let local_address = args.config.links.local_address;
    let tls = Some(args.tls.clone());
    Some(Search {
        cluster: cluster.clone(),
        handshakes: peers.handshakes.clone(),
        state: cluster.addresses.moving.clone()?,
        client: PeerClient::new(Dialer::default(), ANSWER_TIMEOUT, local_address, tls),
        sender: quorate_transport::Config {
            server_version: args.config.platform.version.server.to_owned(),
            ..quorate_transport::Config::new(MemberId(0), ClusterId(0))
        },
        remotes: args.remotes.to_vec(),
        reported: Default::default(),
    })
}

/// Starts the background tasks that the configuration enables, on the peers' runtime.
fn start_tasks(config: &Config, peers: &Peers, topics: &Topics, checker: HashChecker) {
    let PeerConnections {
        cluster,
        capabilities,
        handshakes,
        ..
    } = &peers.connections;
    let extras = config.extras;
    let healing = &config.healing;
    let client = || cluster.clone();
    let view = || cluster.view.clone();
    cluster.start(tasks::CAPABILITIES, capabilities.clone().collect(client()));
    cluster.start(
        tasks::CLOCK,
        peers
            .cluster_clock
            .clone()
            .follow(cluster.transport.clone()),
    );
    cluster.start(
        tasks::PASSES,
        passes::watch(cluster.live.clone(), tasks::PASSES.period),
    );
    cluster.start(tasks::REACHABILITY, wait_until_reached(client()));
    if extras.refuses_when_behind {
        cluster.start(
            tasks::LAG,
            lag::watch(view(), ms(config.election_timeout())),
        );
    }
    if healing.rejoins {
        cluster.start(
            tasks::LEARNER_LIMIT,
            watch_learner_limit(view(), config.max_learners),
        );
    }
    if healing.promotes_itself {
        cluster.start(
            tasks::PROMOTION,
            learners::promote_when_caught_up(
                client(),
                ClientApi::new(config, RootUser::password(config)),
            ),
        );
    }
    cluster.start(
        tasks::REPAIR_SOURCES,
        store_source_urls(client(), config.data_dir.clone()),
    );
    cluster.start(tasks::DAMAGE, DamageWatch::new(config, client()).run());
    if extras.compares_members {
        cluster.start(tasks::COMPARISON, topics.comparer.clone().run());
    }
    if !config.corrupt_check_time.is_zero() {
        cluster.start(
            tasks::HASH_CHECK,
            checker
                .clone()
                .check_periodically(config.corrupt_check_time),
        );
    }
    if config.feature_gates.is_enabled(Gate::CompactHashCheck) {
        cluster.start(
            tasks::COMPACT_HASH_CHECK,
            checker.check_compactions(config.compact_hash_check_time),
        );
    }
    cluster.start(
        tasks::HISTORY_FILE,
        handshakes.clone().store_lineages(cluster.pool.clone()),
    );
    if RevisionLog::is_wanted(config) {
        let period = tasks::DELETIONS.period;
        let record = acts::record(client(), topics.insight.clone(), period);
        cluster.start(tasks::DELETIONS, record);
    }
    let recorder = topics.insight.recorder.clone();
    cluster.start(tasks::EVENTS_FILE, recorder.keep(cluster.pool.clone()));
}

/// Creates the handlers of the requests that Quorate members send each other.
fn topics(args: &StartArgs<'_>, peers: &Peers) -> Topics {
    let client = || peers.connections.cluster.clone();
    Topics {
        cluster: client(),
        guard: PeerGuard::new(args.config, client().auth),
        leader_priority: peers.connections.leader_priority,
        handshakes: peers.connections.handshakes.clone(),
        compares_members: args.config.extras.compares_members,
        comparer: Comparer {
            cluster: client(),
            summaries: StateSummaries::new(client(), args.workers.clone()),
            backup_report: peers.backup_report.clone(),
        },
        repairs: RepairSource {
            cluster: client(),
            encoder: peers.connections.snapshot_encoder.clone(),
            workers: args.workers.clone(),
            transfers: peers.transfers.clone(),
        },
        rejoins: RejoinService::new(args.config, client()),
        backup_report: peers.backup_report.clone(),
        insight: args.insight.clone(),
    }
}

/// Starts the transport without serving its listeners yet, and returns the client that background tasks use. `topics`
/// is the still empty slot for the handlers of Quorate's peer requests.
fn start_transport(
    args: &StartArgs<'_>,
    topics: &Arc<OnceLock<Topics>>,
) -> Result<ClusterClient, StartError> {
    let view = args.handles.view.clone();
    let election_ms = ms(args.config.election_timeout());
    let timeout = Duration::from_millis(quorate_core::request_timeout_ms(election_ms));
    let dialer = Dialer::default();
    let addresses = PeerAddresses::new(view.clone(), args.moving.clone());
    let parts = Parts {
        receiver: Arc::new(message_handler(args, addresses.clone(), dialer.clone())),
        service: Arc::new(PeerService {
            local_client: args.local_client.running_inline(),
            pool: args.workers.pool().clone(),
            view: view.clone(),
            live: args.handles.live.clone(),
            auth: args.handles.auth.clone(),
            clock: args.clock,
            topics: Arc::downgrade(topics),
            timeout,
            members_at_join: args.remotes.into(),
        }),
        store: Arc::new(args.snapshot_receiver.clone()),
    };
    let transport = Transport::start(
        transport_config(args),
        parts,
        args.runtime.clone(),
        Some(args.tls.clone()),
        dialer,
        args.workers.pool().clone(),
    )
    .map_err(StartError::Transport)?;
    transport.set_stream_threads(args.stream_threads.clone());
    transport.set_connections_max(args.connections_max);
    Ok(ClusterClient {
        transport,
        addresses,
        runtime: args.runtime.clone(),
        pool: args.workers.pool().clone(),
        view,
        live: args.handles.live.clone(),
        auth: args.handles.auth.clone(),
        local_client: args.local_client.clone(),
        queue: args.queue.clone(),
        disk: args.disk.clone(),
        timeout,
    })
}

/// Creates the handler that passes the transport's Raft messages and connection events to the raft loop.
fn message_handler(
    args: &StartArgs<'_>,
    addresses: PeerAddresses,
    dialer: Dialer,
) -> PeerMessageHandler {
    PeerMessageHandler {
        queue: args.queue.clone(),
        snapshot_receiver: args.snapshot_receiver.clone(),
        elects_early: args.config.extras.elects_early,
        member_list_probe: MemberListProbe::new(
            args.handles.view.clone(),
            addresses,
            args.local_client.clone(),
            args.queue.clone(),
            args.config.links.local_address,
            args.tls.clone(),
            dialer,
        ),
    }
}

/// Connects to the members of the cluster that this one joins. They are not in its own member list yet.
fn add_remotes(cluster: &ClusterClient, remotes: &[pb::Member]) {
    for member in remotes {
        let id = MemberId(member.id);
        let urls = &member.peer_ur_ls;
        if cluster.transport.add_peer(id, urls).is_err() {
            tracing::warn!("remote-peer-id" = %id, ?urls, "cannot reach a member of the cluster");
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

fn transport_config(args: &StartArgs<'_>) -> quorate_transport::Config {
    let view = &args.handles.view;
    quorate_transport::Config {
        server_version: args.config.platform.version.server.to_owned(),
        peer_urls: url_texts(&args.config.initial_advertise_peer_urls),
        election_timeout: args.config.election_timeout(),
        read_timeout: args.config.links.read_timeout,
        write_timeout: args.config.links.write_timeout,
        local_address: args.config.links.local_address,
        ..quorate_transport::Config::new(view.member_id(), view.cluster_id())
    }
}
