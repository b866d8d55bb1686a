//! The thread `shadow`: passes events to the follower, and performs its actions.
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::{Quota, humanized};
use quorate_disk::Disk;
use quorate_insight::events::Kind;
use quorate_insight::operator::ShadowPromoteResponse;
use quorate_insight::text::escape;
use quorate_net::{Clock, ms, unix_time_ms};
use quorate_shadow::{
    Accounts, Action, Download, End, Event, Follower, Now, Options, Purpose, Record, State,
    Verdict, judge,
};
use quorate_threads::ThreadPool;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::MissedTickBehavior;

use super::copy::OwnMember;
use super::source::Source;
use super::{PromoteRequest, Shadow, Shared, accounts, download, files, report};
use crate::config::ShadowOptions;
use crate::data_dir::options::min_ttl_s;
use crate::data_dir::reserve::plain_disk;
use crate::extras::StartArgs;
use crate::extras::insight::SharedInsight;
use crate::storage::restore::REVISION_BUMP;
use crate::tasks;

/// Largest size of the revisions that wait, in bytes. The log takes an entry of that size.
const QUEUE_BYTES_MAX: usize = 256 << 20;
/// Most revisions that are replayed. etcd then decodes each of them up to five times.
const REPLAY_REVISIONS_MAX: i64 = 5_000;

/// The running follower. Dropping it ends its thread.
pub(crate) struct Running {
    pub(crate) handle: Shadow,
    /// The record at the start.
    pub(crate) record: Record,
    stop: oneshot::Sender<()>,
    /// The record at the end of the thread.
    last: std::sync::mpsc::Receiver<Record>,
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
}

/// The part of the driver that can be sent to its thread.
struct Parts {
    shared: Arc<Shared>,
    follower: Follower,
    options: ShadowOptions,
    message_bytes: usize,
    copy: OwnMember,
    pool: ThreadPool,
    quota: Quota,
    insight: SharedInsight,
    clock: Clock,
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    on_end: Arc<dyn Fn() + Send + Sync>,
    /// True if the member has a backup whose writer treats the copy as part of the source's history. The writer learns
    /// that the shadow has stopped following only at a start.
    is_archived: bool,
}

struct Driver {
    parts: Parts,
    source: Rc<Source>,
    /// Number of the connections so far.
    turn: usize,
    /// Calls and downloads, which end with their connection.
    calls: JoinSet<Event>,
    /// The task of the watch, and its responses.
    watch: Option<(JoinSet<()>, mpsc::Receiver<Event>)>,
    /// Work on the copy.
    work: JoinSet<Event>,
    /// Held by the download that uses the temporary file. One that may replace the copy keeps it.
    download: Arc<tokio::sync::Mutex<Option<download::Download>>>,
    promotion: Option<oneshot::Sender<Result<ShadowPromoteResponse, String>>>,
    /// The state and the reason that were logged last.
    logged: (State, String),
    end: Option<End>,
}

impl Running {
    /// Starts the thread that follows the source, from the state in `record`. Its proposals wait until the raft loop
    /// runs.
    pub(super) fn start(
        options: &ShadowOptions,
        record: Record,
        args: &StartArgs<'_>,
    ) -> std::io::Result<Self> {
        let follower_options = Options {
            queue_bytes: args.budgets.log.min(QUEUE_BYTES_MAX),
            replay_revisions_max: REPLAY_REVISIONS_MAX,
            compare_interval_ms: options.compare_interval.map(ms),
            spares_leader: !options.is_compare_interval_given && options.endpoints.len() == 1,
            logs_in: options.user.is_some(),
            has_certificate: options.cert.is_some(),
            min_ttl_s: min_ttl_s(
                ms(args.config.heartbeat_interval),
                args.config.election_ticks.into(),
            ),
        };
        let follower = Follower::new(follower_options, record.clone(), now(args.clock));
        let (promotions, requests) = mpsc::channel(1);
        let shared = Arc::new(Shared {
            progress: watch::Sender::new(follower.progress()),
            read: Notify::new(),
            promotions,
            status: Mutex::default(),
            compare_interval: options.compare_interval,
            copied_unix_ms: record.copied_unix_ms,
            demands_certificates: super::demands_certificates(args.config),
            auth: args.handles.auth.clone(),
        });
        let disk: Arc<dyn Disk> = plain_disk(args.config, &args.cluster.disk);
        let data_dir = args.config.data_dir.clone();
        let dirs = args.config.wal_dir.iter().chain([&data_dir]);
        let parts = Parts {
            shared: shared.clone(),
            follower,
            options: options.clone(),
            message_bytes: follower_options.message_bytes(),
            copy: OwnMember {
                handles: args.handles.clone(),
                client: args.cluster.local_client.clone(),
                disk: args.cluster.disk.clone(),
                dirs: dirs.cloned().collect(),
            },
            pool: args.cluster.pool.clone(),
            quota: Quota::new(args.handles.live.backend(), args.config.quota_backend_bytes),
            insight: args.insight.clone(),
            clock: args.clock,
            disk: disk.clone(),
            data_dir: data_dir.clone(),
            on_end: args.restart.clone(),
            is_archived: record.halt.is_none() && args.config.backup.is_some(),
        };
        parts.publish_status();
        // A crash may have left a partial download.
        let _ = disk.remove_file(&files::temporary_snapshot(&data_dir));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (stop, stopped) = oneshot::channel();
        let (record_sender, last) = std::sync::mpsc::channel();
        args.workers.spawn(tasks::SHADOW, move || {
            let record = LocalSet::new().block_on(&runtime, async {
                Driver::new(parts).run(requests, stopped).await
            });
            let _ = record_sender.send(record);
        })?;
        Ok(Self {
            handle: Shadow(shared),
            record,
            stop,
            last,
            disk,
            data_dir,
        })
    }

    /// Ends the follower. The returned function stores its last record. Call it only after the database is flushed: a
    /// stored promotion makes the next start compact revisions that a WAL replay would apply again.
    pub(crate) fn stop(self) -> impl FnOnce() {
        drop(self.stop);
        let record = self.last.recv().ok();
        let disk = self.disk;
        let data_dir = self.data_dir;
        move || {
            if let Some(record) = record
                && let Err(error) = files::store(&*disk, &data_dir, &record)
            {
                tracing::error!(%error, "cannot save the shadow's state");
            }
        }
    }
}

fn now(clock: Clock) -> Now {
    Now {
        ms: clock.now_ms(),
        unix_ms: unix_time_ms(),
    }
}

impl Parts {
    /// Returns a client of the source for the connection with the number `turn`.
    fn source(&self, turn: usize) -> Rc<Source> {
        let cluster_id = Some(self.follower.record().cluster_id);
        Rc::new(Source::new(
            &self.options,
            cluster_id,
            turn,
            self.message_bytes,
        ))
    }

    fn publish_status(&self) {
        let stores = self.copy.handles.live.current();
        *self.shared.status.lock() =
            report::status(&self.follower, &self.options, &stores, &self.quota);
    }
}

impl Driver {
    fn new(parts: Parts) -> Self {
        Self {
            source: parts.source(0),
            parts,
            turn: 0,
            calls: JoinSet::new(),
            watch: None,
            work: JoinSet::new(),
            download: Arc::default(),
            promotion: None,
            logged: (State::Disconnected, String::new()),
            end: None,
        }
    }

    /// Passes events to the follower until `stopped` resolves. Returns the record for the next start, which includes
    /// the promotion if one was decided.
    async fn run(
        mut self,
        mut requests: mpsc::Receiver<PromoteRequest>,
        mut stopped: oneshot::Receiver<()>,
    ) -> Record {
        let mut ticks = tokio::time::interval(tasks::SHADOW.period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let watched = async {
                let (_, events) = self.watch.as_mut()?;
                events.recv().await
            };
            let event = tokio::select! {
                _ = &mut stopped => break,
                Some(event) = watched => event,
                Some(joined) = self.calls.join_next() => unwrap_task(joined),
                Some(joined) = self.work.join_next() => unwrap_task(joined),
                () = self.parts.shared.read.notified() => Event::Read,
                Some(request) = requests.recv() => self.take_promotion(request),
                // A promotion is cancelled if its caller no longer waits for the reply.
                _ = ticks.tick() => match self.promotion.take_if(|reply| reply.is_closed()) {
                    Some(_) => Event::CancelPromotion,
                    None => Event::Tick,
                },
            };
            self.handle(event);
        }
        let promotion = match self.end {
            Some(End::Promote(promotion)) => Some(promotion),
            _ => None,
        };
        Record {
            promotion,
            ..self.parts.follower.record().clone()
        }
    }

    /// Passes an event to the follower, publishes its progress, and performs its actions. Also updates the status and
    /// logs a new state, except after the frequent events of the data path.
    fn handle(&mut self, event: Event) {
        let is_frequent = matches!(event, Event::Watched(_) | Event::Written(_) | Event::Read);
        let parts = &mut self.parts;
        let actions =
            parts
                .follower
                .handle(now(parts.clock), event, &parts.copy.handles.live.reader());
        let progress = parts.follower.progress();
        parts.shared.progress.send_if_modified(|published| {
            let has_changed = *published != progress;
            *published = progress;
            has_changed
        });
        actions.into_iter().for_each(|action| self.perform(action));
        if !is_frequent {
            self.parts.publish_status();
            self.handle_new_state();
        }
    }

    /// Performs an action of the follower. A slow one runs as a task, whose result is a later event.
    fn perform(&mut self, action: Action) {
        let source = self.source.clone();
        let copy = self.parts.copy.clone();
        match action {
            Action::Call(call) => spawn(&mut self.calls, async move {
                source
                    .call(call)
                    .await
                    .map_or_else(Event::Failed, Event::Replied)
            }),
            Action::Watch {
                revision,
                has_fragments,
            } => {
                let (sender, events) = mpsc::channel(1);
                let mut task = JoinSet::new();
                task.spawn_local(async move {
                    let end = source.watch(revision, has_fragments, &sender).await;
                    let _ = sender.send(end).await;
                });
                self.watch = Some((task, events));
            }
            Action::CloseWatch => self.watch = None,
            Action::Disconnect => {
                self.calls = JoinSet::new();
                self.watch = None;
                self.turn += 1;
                self.source = self.parts.source(self.turn);
            }
            Action::ListAccounts => spawn(&mut self.calls, async move {
                let listed = accounts::list(&source)
                    .await
                    .and_then(|listing| Ok(Event::Listed(listing, copy.accounts()?)));
                listed.unwrap_or_else(Event::Failed)
            }),
            Action::Download(purpose) => self.download(purpose),
            Action::Settle => spawn(&mut self.work, async move {
                Event::Settled(copy.settle().await)
            }),
            Action::Write(requests) => spawn(&mut self.work, async move {
                Event::Written(copy.write(requests).await)
            }),
            Action::FindUnused(ids) => spawn(&mut self.work, async move {
                Event::Unused(copy.unused(ids).await)
            }),
            Action::Hash(revision) => {
                let reader = copy.handles.live.reader();
                let hash = self.parts.pool.run(move || reader.hash_kv(revision).ok());
                spawn(&mut self.work, async {
                    Event::Hashed(hash.await.unwrap_or(None))
                });
            }
            Action::Store(record) => {
                if let Err(error) = files::store(&*self.parts.disk, &self.parts.data_dir, &record) {
                    tracing::warn!(%error, "cannot save the shadow's state");
                }
            }
            Action::Refuse(reason) => {
                if let Some(reply) = self.promotion.take() {
                    let _ = reply.send(Err(reason));
                }
            }
            Action::End(end) => self.finish(end),
        }
    }

    /// Starts a task that downloads a snapshot of the source, and reads its accounts or compares its data with the
    /// copy.
    fn download(&mut self, purpose: Purpose) {
        tracing::info!(purpose = ?purpose, "fetching a snapshot of the source");
        let parts = &self.parts;
        let slot = self.download.clone();
        let turn = self.turn;
        let options = parts.options.clone();
        let stores = parts.copy.handles.live.current();
        let dir = parts.data_dir.clone();
        let Record {
            cluster_id, origin, ..
        } = parts.follower.record().clone();
        let disk = parts.copy.disk.clone();
        let pool = parts.pool.clone();
        let fetch = async move {
            let mut slot = slot.lock_owned().await;
            // An abandoned download may have left its file, which has the same path.
            *slot = None;
            let mut file = download::Download::new(disk, &dir);
            // A snapshot that may replace the copy also needs room for the database that is built from it.
            let copies = if purpose == Purpose::Data { 2 } else { 1 };
            file.receive(&options, turn, Some(cluster_id), copies)
                .await?;
            let examine = move || {
                let image = file.open()?;
                let result = match purpose {
                    Purpose::Data => judge(&image, origin, &stores.reader).map(Download::Data),
                    Purpose::Accounts => Accounts::of_image(&image).map(Download::Accounts),
                };
                // The file is kept only if it may replace the copy. Dropping it removes it.
                let continues_copy = matches!(result, Ok(Download::Data(Verdict::Continues)));
                *slot = continues_copy.then_some(file);
                result.map_err(|error| error.to_string())
            };
            pool.run(examine).await.map_err(|error| error.to_string())?
        };
        spawn(&mut self.calls, async move {
            Event::Downloaded(purpose, fetch.await)
        });
    }

    /// Accepts a promotion request and returns its event. If it is refused, replies with the reason and returns a tick.
    fn take_promotion(&mut self, (is_forced, reply): PromoteRequest) -> Event {
        let quota = &self.parts.quota;
        let refusal = if self.end.is_some() {
            "the shadow is restarting; retry in a moment".to_owned()
        } else if self.promotion.is_some() && !is_forced {
            "another promotion is in progress".to_owned()
        } else if !quota.check_room(1) {
            let limit = humanized(quota.limit_bytes().unwrap_or(0).unsigned_abs());
            format!(
                "the data exceeds the quota of {limit}, so each write would fail; start the shadow with a higher --quota-backend-bytes"
            )
        } else {
            if let Some(earlier) = self.promotion.replace(reply) {
                let _ = earlier.send(Err("a forced promotion superseded this one".to_owned()));
            }
            return Event::Promote { is_forced };
        };
        let _ = reply.send(Err(refusal));
        Event::Tick
    }

    /// Ends this run of the shadow for a new copy or a promotion, and makes the member restart.
    fn finish(&mut self, end: End) {
        // The caller of a promotion asks for the status next.
        self.parts.publish_status();
        let text = match end {
            End::Replace => {
                // Give the download the name under which the next start installs it.
                if let Err(error) =
                    files::accept_snapshot(&*self.parts.copy.disk, &self.parts.data_dir)
                {
                    tracing::error!(%error, "cannot save the source's snapshot");
                }
                format!(
                    "the shadow is taking a new copy of its source: {}",
                    self.parts.follower.reason()
                )
            }
            End::Promote(promotion) => {
                let bump = if promotion.needs_bump {
                    REVISION_BUMP.cast_signed()
                } else {
                    0
                };
                let response = ShadowPromoteResponse {
                    copied_revision: promotion.revision,
                    revision: promotion.revision.saturating_add(bump),
                    age_ms: unix_time_ms()
                        .saturating_sub(self.parts.follower.record().complete_unix_ms),
                };
                if let Some(reply) = self.promotion.take() {
                    let _ = reply.send(Ok(response));
                }
                let how = if promotion.needs_bump {
                    "by force"
                } else {
                    "as planned"
                };
                format!(
                    "the shadow was promoted {how} after revision {}",
                    promotion.revision
                )
            }
        };
        tracing::warn!("{text}");
        self.record_event(&text);
        self.end = Some(end);
        (self.parts.on_end)();
    }

    /// Logs a change of the follower's state or reason. If it has stopped following, a member with a backup restarts,
    /// so that the archive's writer learns of it.
    fn handle_new_state(&mut self) {
        let state = self.parts.follower.state();
        let reason = self.parts.follower.reason();
        let (logged_state, logged_reason) = &self.logged;
        let is_logged = *logged_state == state && logged_reason == reason;
        if is_logged || self.end.is_some() {
            return;
        }
        match state {
            State::Following if *logged_state == state => tracing::warn!(
                reason,
                "the shadow is following its source, but a step failed"
            ),
            State::Following | State::Promoting => {
                tracing::info!("the shadow is following its source")
            }
            State::Disconnected => {
                tracing::warn!(reason, "the shadow is not following its source; retrying")
            }
            State::Copying => tracing::warn!(reason, "the shadow needs a new copy of its source"),
            State::Stopped => {
                tracing::error!(
                    reason,
                    "the shadow has stopped following its source; its data is unchanged"
                );
                self.record_event(&format!(
                    "the shadow has stopped following its source: {reason}"
                ));
                if self.parts.is_archived {
                    (self.parts.on_end)();
                }
            }
        }
        self.logged = (state, reason.to_owned());
    }

    fn record_event(&self, text: &str) {
        self.parts
            .insight
            .recorder
            .add(Kind::Shadow, String::new(), escape(text.as_bytes()));
    }
}

/// Runs a task. It is boxed, so that tokio's code is compiled once for all of them.
fn spawn(tasks: &mut JoinSet<Event>, task: impl Future<Output = Event> + 'static) {
    let task: Pin<Box<dyn Future<Output = Event>>> = Box::pin(task);
    tasks.spawn_local(task);
}

/// Returns the result of a task that nobody has aborted, or goes on with its panic.
fn unwrap_task<T>(joined: Result<T, tokio::task::JoinError>) -> T {
    joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
