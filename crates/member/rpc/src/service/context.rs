//! State that the services of one thread share: raft client, readers of the stores, watch hub.
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use quorate_auth::{AuthReader, Identity, Operation, Stage};
use quorate_core::{
    AdmissionLimits, Handles, StoreHandles, Submission, SubmitResult, request_timeout_ms,
};
use quorate_frontend::call::ClientCertificate;
use quorate_frontend::connection_info::CallOrigin;
use quorate_frontend::metrics::ThreadGauges;
use quorate_frontend::{Call, Clock, Code, Message, Registry, Status, ThreadMetrics};
use quorate_mvcc::validate::Limits;
use quorate_mvcc::{Reader, WatchOptions};
use quorate_proto::Decodable;
use quorate_proto::etcdserverpb::ResponseHeader;
use tokio::sync::futures::Notified;
use tokio::time::sleep;

use super::Extras;
use super::credentials::identify;
use super::defragment::DefragmentLog;
use super::insight::{Observer, TimedWait};
use super::shadow::ShadowLink;
use super::watch_driver::WatchDriver;
use super::watch_owners::WatchOwners;
use super::watchdog::{CommitWatchdog, LeaderWatchdog};
use super::withheld::Withheld;
use crate::blocking::{BlockingPool, drop_on_pool};
use crate::encode::{self, Header};
use crate::file_reads::FileReads;
use crate::leader_client::LeaderLink;
use crate::member_metrics::is_3_8_or_later;
use crate::raft_client::{Mailboxes, RaftClient, unexpected_result_status};
use crate::shared_resources::SharedResources;

/// Interval at which expired tokens are removed, in milliseconds.
const TOKEN_SWEEP_MS: u64 = 1_000;

/// Time that a request waits for the committed entries to be applied, in milliseconds.
///
/// Source: etcd v3.7.1 server.go applyTimeout.
const APPLY_TIMEOUT_MS: u64 = 1_000;
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Shortest and longest interval at which a token polls for the log index that it needs.
const TOKEN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const TOKEN_POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Time after which a member without files refuses a new stream.
///
/// Source: etcd v3.7.1 client/v3/watch.go `maxBackoff`.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// Options of the services.
#[derive(Clone, Debug)]
pub struct ServiceOptions {
    /// Maximum number of operations in a transaction (`max-txn-ops`).
    pub max_txn_ops: usize,
    /// Maximum size of a replicated request, in bytes (`max-request-bytes`).
    pub max_request_bytes: usize,
    /// Election timeout, in milliseconds.
    pub election_timeout_ms: u64,
    /// Quota as configured (`quota-backend-bytes`), in bytes; 0 is the default quota.
    pub quota_bytes: i64,
    /// Reported server version, as `X.Y.Z`.
    pub server_version: String,
    /// Interval of progress notifications on a watch stream (`watch-progress-notify-interval`), in milliseconds.
    pub watch_progress_interval_ms: u64,
    /// Seed for the jitter of the watch hubs.
    pub seed: u64,
    /// Client for requests to the leader of a cluster.
    pub leader: LeaderLink,
    /// True if the health service reports the member as not serving while its database is defragmented
    /// (`StopGRPCServiceOnDefrag`).
    pub unhealthy_while_defragmenting: bool,
    /// Receiver of defragmentation events.
    pub defragment_log: DefragmentLog,
}

impl Default for ServiceOptions {
    fn default() -> Self {
        Self {
            max_txn_ops: 128,
            max_request_bytes: 1536 * 1024,
            election_timeout_ms: 1_000,
            quota_bytes: 0,
            server_version: "3.7.1".to_owned(),
            watch_progress_interval_ms: 10 * 60 * 1_000,
            seed: 0,
            leader: LeaderLink::default(),
            unhealthy_while_defragmenting: false,
            defragment_log: DefragmentLog::default(),
        }
    }
}

/// State that the services of one thread share.
pub(crate) struct Context {
    pub(crate) handles: Handles,
    pub(crate) options: ServiceOptions,
    pub(crate) metrics: Arc<ThreadMetrics>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) raft_client: Rc<RaftClient>,
    pub(crate) watch_driver: WatchDriver,
    pub(crate) file_reads: Rc<FileReads>,
    pub(crate) resources: Arc<SharedResources>,
    /// True if a caller may act as the user of its certificate (`client-cert-auth`).
    pub(crate) has_client_cert_auth: Cell<bool>,
    /// This thread's share of the values that proposed puts with `ignore_value` write again, in thousandths.
    pub(crate) kept_values: tokio::sync::Semaphore,
    /// Statistics and audit log, if the member has them.
    pub(super) observer: Option<Observer>,
    /// Limits by prefix, if the member has them.
    pub(super) limiter: Option<Arc<quorate_limits::Limiter>>,
    pub(super) withheld: Rc<Withheld>,
    /// The follower, if the member is a shadow.
    pub(super) shadow: Option<Arc<dyn ShadowLink>>,
    /// Stores, with the generation at which they were read.
    cached_stores: RefCell<(u64, StoreHandles)>,
    clock: Clock,
    leader_watchdog: LeaderWatchdog,
    commit_watchdog: CommitWatchdog,
    swept_ms: Cell<u64>,
    is_stopping: Cell<bool>,
    /// True if the member had no files at the last check.
    is_suspended: Cell<bool>,
    /// Notified when the member stops, loses its files or gets them back.
    refusal_changed: tokio::sync::Notify,
}

impl Context {
    /// Creates the state of connection thread number `thread`.
    pub(crate) fn new(
        thread: usize,
        handles: Handles,
        mailboxes: Mailboxes,
        registry: Arc<Registry>,
        clock: Clock,
        options: ServiceOptions,
        extras: &Extras,
    ) -> Rc<Self> {
        let observer = extras
            .insight
            .as_ref()
            .map(|insight| Observer::new(thread, options.seed, insight));
        let watch_options = WatchOptions {
            fragment_bytes: options.max_request_bytes + quorate_frontend::GRPC_OVERHEAD_BYTES,
            progress_interval_ms: options
                .watch_progress_interval_ms
                .max(WatchOptions::PROGRESS_INTERVAL_MS_MIN),
            seed: options.seed ^ u64::try_from(thread).unwrap_or(0),
            ..WatchOptions::default()
        };
        // The generation is read first. If the stores change in between, they are only read once more than necessary.
        let generation = handles.live.generation();
        let current = handles.live.current().memory_only();
        let event_log_bytes = current.reader.event_log().bytes_max();
        let resources = mailboxes.resources.share(&registry, event_log_bytes);
        let file_reads = FileReads::new(resources.file_threads.clone());
        // The registry counts one thread more than there are connection threads, for the metrics listeners.
        let threads = registry.threads().saturating_sub(1);
        let limits = AdmissionLimits::new(threads, request_timeout_ms(options.election_timeout_ms));
        let queue = handles.intake.clone();
        let metrics = registry.thread(thread);
        let raft_client =
            RaftClient::new(thread, queue.clone(), mailboxes, limits, metrics.clone());
        let signal = raft_client.event_signal().clone();
        let stores = handles.live.clone();
        let withheld = Rc::new(Withheld::new(&handles, extras));
        let watch_driver = WatchDriver::new(
            signal,
            watch_options,
            queue,
            stores,
            WatchOwners::new(handles.auth.clone(), withheld.clone()),
            file_reads.clone(),
            resources.threads.clone(),
        );
        Rc::new(Self {
            resources,
            file_reads,
            has_client_cert_auth: Cell::new(false),
            raft_client,
            metrics,
            handles,
            options,
            registry,
            watch_driver,
            kept_values: tokio::sync::Semaphore::new(1000),
            observer,
            limiter: extras.limiter.clone(),
            withheld,
            shadow: extras.shadow.clone(),
            cached_stores: RefCell::new((generation, current)),
            clock,
            leader_watchdog: LeaderWatchdog::default(),
            commit_watchdog: CommitWatchdog::default(),
            swept_ms: Cell::new(0),
            is_stopping: Cell::new(false),
            is_suspended: Cell::new(false),
            refusal_changed: tokio::sync::Notify::new(),
        })
    }

    pub(crate) fn auth(&self) -> &AuthReader {
        &self.handles.auth
    }

    /// Returns the current stores, with memory-only handles. Must not be held over an `await`.
    pub(crate) fn stores(&self) -> Ref<'_, StoreHandles> {
        let generation = self.handles.live.generation();
        if self.cached_stores.borrow().0 != generation {
            let current = self.handles.live.current().memory_only();
            let replaced = self.cached_stores.replace((generation, current));
            drop_on_pool(&self.resources.threads, replaced);
        }
        Ref::map(self.cached_stores.borrow(), |(_, current)| current)
    }

    /// Returns the current memory-only reader of keys. Must not be held over an `await`.
    pub(crate) fn reader(&self) -> Ref<'_, Reader> {
        Ref::map(self.stores(), |current| &current.reader)
    }

    /// Runs a small read on this thread. If it needs the database file, runs it again on a file thread. The inner
    /// result is that of the read; the outer one is an error only if the runtime shuts down.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        origin: CallOrigin,
        read: impl Fn(&Reader) -> Result<T, quorate_mvcc::Error> + Send + 'static,
    ) -> Result<Result<T, quorate_mvcc::Error>, Status> {
        let in_memory = read(&self.reader());
        let needs_file = matches!(&in_memory, Err(error) if error.would_block());
        if !needs_file {
            return Ok(in_memory);
        }
        let reader = self.reader().blocking();
        self.file_reads.run(origin, move || read(&reader)).await
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Returns the limits for validating a transaction.
    pub(crate) fn limits(&self) -> Limits {
        Limits {
            txn_ops_max: self.options.max_txn_ops,
        }
    }

    /// Creates a header for our own encoders.
    pub(crate) fn whole_header(&self, revision: i64) -> Header {
        Header::new(&self.handles.view, revision)
    }

    /// Creates a header for a response that [`Self::encode`] gets.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        self.whole_header(revision).public
    }

    /// Encodes a response, and names the leader in its header.
    pub(crate) fn encode(&self, response: &impl prost::Message) -> Message {
        encode::response(response, self.handles.view.header_leader_id())
    }

    /// Creates the header of a response that has one only since etcd 3.8.
    pub(crate) fn header_since_3_8(&self) -> Option<ResponseHeader> {
        is_3_8_or_later(&self.options.server_version).then(|| self.header_now())
    }

    /// Creates a complete response header with the store's current revision.
    pub(crate) fn header_now(&self) -> ResponseHeader {
        self.header(self.reader().current_revision())
    }

    /// Returns the blocking pool for the work of a call.
    pub(crate) fn pool(&self, call: &Call) -> BlockingPool {
        self.resources.pool(call)
    }

    /// Returns the certificate of a call, or `None` without `client-cert-auth`.
    pub(crate) fn certificate<'a>(&self, call: &'a Call) -> Option<&'a ClientCertificate> {
        call.certificate
            .as_ref()
            .filter(|_| self.has_client_cert_auth.get())
    }

    /// Identifies the caller without waiting.
    ///
    /// Returns `None` if more of the log must be applied here before the token can be checked.
    pub(crate) fn try_identity(&self, call: &Call) -> Option<Result<Identity, Status>> {
        let identity = self.try_resolve_identity(call)?;
        Some(identity.map_err(Status::from))
    }

    /// Identifies the caller as [`Context::try_identity`] does, but returns the auth store's error instead of a status.
    /// Returns `None` if the token names a log index that this member has not applied yet.
    pub(super) fn try_resolve_identity(
        &self,
        call: &Call,
    ) -> Option<Result<Identity, quorate_auth::Error>> {
        let auth = self.auth();
        if !auth.is_enabled() {
            return Some(Ok(Identity::NONE));
        }
        let token = call.metadata.token.as_deref();
        let waits_for = token.and_then(|token| auth.token_waits_for(token));
        if waits_for.is_some_and(|index| self.handles.view.applied() < index) {
            return None;
        }
        Some(identify(auth, self.now_ms(), call, self.certificate(call)))
    }

    /// Identifies the caller. If the token is newer than the applied log, waits until this member has caught up with its leader.
    pub(crate) async fn identity(&self, call: &Call) -> Result<Identity, Status> {
        Ok(self.resolve_identity(call).await?)
    }

    /// Identifies the caller as [`Context::identity`] does, but returns the auth store's error instead of a status.
    pub(crate) async fn resolve_identity(
        &self,
        call: &Call,
    ) -> Result<Identity, quorate_auth::Error> {
        let mut pause = TOKEN_POLL_INTERVAL;
        loop {
            if let Some(identity) = self.try_resolve_identity(call) {
                return identity;
            }
            // Catch up with the leader. If the token's index is still not applied then, it is from another log, such as
            // that before a restore or a promotion, and more waiting would not help. Without a read index, poll and try
            // again.
            if Box::pin(self.own_read_index()).await.is_ok() {
                return identify(self.auth(), self.now_ms(), call, self.certificate(call));
            }
            sleep(pause).await;
            pause = (pause * 2).min(TOKEN_POLL_INTERVAL_MAX);
        }
    }

    /// Checks the caller's permission against the local auth store, before the request is proposed or served
    /// (`Stage::Door`). Not for operations that depend on the keys of a lease, since it reports every lease as having
    /// none.
    pub(crate) fn authorize(
        &self,
        identity: &Identity,
        operation: &Operation<'_>,
    ) -> Result<(), Status> {
        self.withheld.check(operation)?;
        Ok(self
            .auth()
            .authorize(identity, Stage::Door, operation, |_| Vec::new())?)
    }

    /// Returns true if the member knows a leader. A shadow, which copies another cluster, must also be in contact with
    /// it.
    pub(crate) fn has_leader(&self) -> bool {
        self.handles.view.leader().0 != 0
            && !self.shadow.as_ref().is_some_and(|link| link.is_cut_off())
    }

    /// Returns true if a linearizable read of keys need not call [`Self::read_index`].
    pub(crate) fn reads_at_once(&self) -> bool {
        let view = &self.handles.view;
        view.reads_are_linearizable() && !view.driver().is_shadow()
    }

    /// Waits until reads of the keys are linearizable with respect to this call. A shadow copies its keys from another
    /// cluster, so it waits until it has caught up with that cluster, instead of for a read index of its own.
    pub(crate) async fn read_index(&self) -> Result<(), Status> {
        let Some(link) = self.shadow.as_ref() else {
            return self.own_read_index().await;
        };
        let _wait = TimedWait::begin(self, |notes| &mut notes.read_index);
        link.catch_up()
            .await
            .map_err(|reason| Status::new(Code::Unavailable, reason))
    }

    /// Waits until this member has applied all that its own cluster had committed at this call. The time of the wait is
    /// added to the call's statistics.
    pub(crate) async fn own_read_index(&self) -> Result<(), Status> {
        if self.handles.view.reads_are_linearizable() {
            return Ok(());
        }
        let _wait = TimedWait::begin(self, |notes| &mut notes.read_index);
        match self
            .raft_client
            .submit(|token| Submission::ReadIndex { token })
            .await
        {
            SubmitResult::ReadReady => Ok(()),
            other => Err(unexpected_result_status(other)),
        }
    }

    /// Waits while the caller has left too many responses unread.
    pub(crate) async fn wait_for_reader(&self, call: &Call) {
        if call.wait_for_reader().now_or_never().is_none() {
            let _wait = TimedWait::begin(self, |notes| &mut notes.held_back);
            call.wait_for_reader().await;
        }
    }

    /// Waits until the entries that are committed now are applied, at most [`APPLY_TIMEOUT_MS`].
    pub(crate) async fn wait_applied_index(&self) -> Result<(), Status> {
        let view = &self.handles.view;
        let committed = view.committed();
        let ends_ms = self.now_ms() + APPLY_TIMEOUT_MS;
        while view.applied() < committed {
            if self.now_ms() >= ends_ms {
                return Err(Status::TIMEOUT_WAIT_APPLIED_INDEX);
            }
            sleep(APPLY_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Runs the periodic work that is due: deadlines of waiting writes, reports of refusals, timers of the watch hub,
    /// watchdogs, the check for lost files, gauges, and the removal of expired tokens and of replaced stores.
    pub(crate) fn tick(&self, now_ms: u64) {
        self.raft_client.tick();
        self.check_suspension();
        self.metrics.report_refusals(now_ms);
        self.watch_driver.check_permissions();
        self.tick_watch_hub(now_ms);
        if now_ms >= self.swept_ms.get() + TOKEN_SWEEP_MS {
            self.swept_ms.set(now_ms);
            self.commit_watchdog.check(now_ms, &self.handles.view);
            self.publish_gauges();
            self.auth().sweep_tokens(now_ms);
            // Otherwise an idle thread would keep the stores that a snapshot has replaced: their memory, and their file.
            drop(self.stores());
        }
        self.leader_watchdog
            .tick(now_ms, self.options.election_timeout_ms, self.has_leader());
    }

    /// Runs the timers of the watch hub if one is due, and schedules the driver to send the resulting responses.
    fn tick_watch_hub(&self, now_ms: u64) {
        let mut hub = self.watch_driver.hub.borrow_mut();
        let is_due = hub.next_tick_ms().is_some_and(|due_ms| due_ms <= now_ms);
        if is_due {
            hub.tick(now_ms);
            drop(hub);
            self.watch_driver.schedule();
        }
    }

    /// Publishes this thread's numbers of tasks, watch streams and watchers, and the lag of its watchers.
    fn publish_gauges(&self) {
        let tasks = tokio::runtime::Handle::current()
            .metrics()
            .num_alive_tasks();
        let stats = self.watch_driver.hub.borrow().stats();
        let lag_ms = match &self.observer {
            Some(observer) => observer.publish_lagging_watchers(self, stats.slow_watchers > 0),
            None => 0,
        };
        self.metrics.set_gauges(ThreadGauges {
            streams: stats.streams as u64,
            watchers: stats.watchers as u64,
            slow_watchers: stats.slow_watchers as u64,
            watch_lag_s: lag_ms / 1000,
            pending_events: stats.pending_events as u64,
            events_sent: stats.events_sent,
            tasks: tasks as u64,
        });
    }

    /// Returns the time at which [`Context::tick`] has work that cannot wait for the tick of an idle thread: now while
    /// writes wait for admission or an overload lasts, else the next timer of the watch hub or, without a leader, the next
    /// check of the leader watchdog if that is earlier. Returns `u64::MAX` if there is no such work.
    pub(crate) fn next_tick_ms(&self, now_ms: u64) -> u64 {
        if self.raft_client.needs_ticks() {
            return now_ms;
        }
        let hub_tick_ms = self.watch_driver.hub.borrow().next_tick_ms();
        let hub_tick_ms = hub_tick_ms.unwrap_or(u64::MAX);
        if self.has_leader() {
            return hub_tick_ms;
        }
        let leader_check_ms =
            self.leader_watchdog.checked_ms.get() + self.options.election_timeout_ms;
        hub_tick_ms.min(leader_check_ms)
    }

    /// Returns the timeout of a request, in milliseconds.
    pub(crate) fn request_timeout_ms(&self) -> u64 {
        request_timeout_ms(self.options.election_timeout_ms)
    }

    /// Returns true if entries wait to be committed and none was committed during the timeout of a request.
    pub(crate) fn is_log_stuck(&self) -> bool {
        self.now_ms() >= self.commit_watchdog.last_progress_ms.get() + self.request_timeout_ms()
    }

    /// Waits for a read index from raft, at most for the timeout of a request, even if this member is the only voter.
    /// This also proves that the raft loop works.
    pub(crate) async fn read_index_through_raft(&self) -> Result<(), Status> {
        let wait = self
            .raft_client
            .submit(|token| Submission::ReadIndex { token });
        let limit = Duration::from_millis(self.request_timeout_ms());
        match tokio::time::timeout(limit, wait).await {
            Ok(SubmitResult::ReadReady) => Ok(()),
            Ok(other) => Err(unexpected_result_status(other)),
            Err(_) => Err(Status::TIMEOUT),
        }
    }

    /// Notifies all streams that the member stops serving.
    pub(crate) fn stop(&self) {
        self.is_stopping.set(true);
        self.refusal_changed.notify_waiters();
    }

    /// Returns true until the member stops serving.
    pub(crate) fn is_serving(&self) -> bool {
        !self.is_stopping.get()
    }

    /// Returns true if the member has lost its files. Notifies the streams if that has changed.
    pub(crate) fn check_suspension(&self) -> bool {
        let is_suspended = self.handles.view.suspension().is_some();
        if self.is_suspended.replace(is_suspended) != is_suspended {
            self.refusal_changed.notify_waiters();
        }
        is_suspended
    }

    /// Returns the status that sends a waiting client to another member, if this one stops or has lost its files. In both cases
    /// the change that the client waits for would never arrive here.
    pub(crate) fn refusal(&self) -> Option<Status> {
        if self.is_stopping.get() {
            return Some(Status::STOPPED);
        }
        self.check_suspension().then_some(Status::BEHIND)
    }

    /// Returns a future that is ready after the next change of [`Self::refusal`].
    pub(crate) fn refusal_changed(&self) -> Notified<'_> {
        self.refusal_changed.notified()
    }

    /// Waits until there is a [`Self::refusal`], and returns it.
    pub(crate) async fn wait_for_refusal(&self) -> Status {
        loop {
            if let Some(status) = self.refusal() {
                return status;
            }
            self.refusal_changed().await;
        }
    }

    /// Fails if a new stream or wait must go to another member. A member without files stays, so it delays its refusal: a client
    /// that has no other endpoint, and no backoff, would spin.
    pub(crate) async fn admit_wait(&self) -> Result<(), Status> {
        let Some(status) = self.refusal() else {
            return Ok(());
        };
        if self.is_serving() {
            sleep(REFUSAL_DELAY).await;
        }
        Err(status)
    }

    /// Waits until there has been no leader for three election timeouts.
    pub(crate) async fn wait_for_leader_loss(&self) {
        self.leader_watchdog.lost.notified().await;
    }
}

/// Decodes a request.
pub(crate) fn decode<M: Decodable>(body: Bytes) -> Result<M, Status> {
    decode_ref(&body)
}

/// Decodes a request that shares the memory of `body`.
pub(crate) fn decode_ref<M: Decodable>(body: &Bytes) -> Result<M, Status> {
    Ok(quorate_proto::decode(body)?)
}
