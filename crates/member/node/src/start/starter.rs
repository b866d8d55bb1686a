//! The server's driver of the [`StartMachine`]. It runs until the data directory is open, or the member must exit.
mod steps;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::{Handles, Lineage};
use quorate_disk::replace::leftovers;
use quorate_disk::{Disk, PinnedDisk};
use quorate_net::{Listener, ms, unix_time_ms};
use quorate_proto::etcdserverpb as pb;
use quorate_shadow::Record;
use quorate_tls::ClientTls;

use super::{Asker, Decision, Flags, LastFailure, Now, Plan, StartMachine, Step};
use crate::config::{Config, LOOKUP_TIMEOUT, MemoryBudgets};
use crate::data_dir::bootstrap::{Opened, Start};
use crate::data_dir::in_use::when_unused;
use crate::data_dir::options::bootstrap_options;
use crate::data_dir::recovery::{self, Restore};
use crate::data_dir::reserve::plain_disk;
use crate::data_dir::{Content, DataDir, Facts, UNFINISHED_SALVAGE};
use crate::error::{ExitReason, StartError};
use crate::extras::backup::OpenArchive;
use crate::extras::shadow::FirstCopy;
use crate::healing::moves::Move;
use crate::report::metrics::Metrics;
use crate::start::checks;
use crate::storage::warm_up::WarmUpGuard;

/// Time between two rounds of a start that waits.
const PAUSE: Duration = Duration::from_millis(500);
/// Number of plans and reasons that are not logged again.
const LOGGED_MAX: usize = 16;

/// The program that starts a member, and owns its ports.
pub trait Host {
    /// Returns listeners for the other members. It opens them if they are closed.
    ///
    /// # Errors
    /// The reason why an address cannot be used.
    fn peer_listeners(&mut self) -> Result<Vec<Listener>, String>;

    /// Hears of a plan and its reason before it is carried out. Returns false if the member was asked to stop.
    fn announce(&mut self, plan: Plan, reason: &str) -> bool;
}

/// Settings and parts with which a [`Starter`] works.
#[derive(Clone, Copy)]
pub struct StartContext<'a> {
    /// Settings of the member.
    pub config: &'a Config,
    /// Its shares of the memory.
    pub budgets: &'a MemoryBudgets,
    /// TLS of the connections to other members.
    pub peer_tls: &'a ClientTls,
    /// Restores the state.
    pub restore: Restore,
    /// True if the start waits while the data directory is in use, and false if it fails.
    pub waits_for_data_dir: bool,
}

/// A data directory that is ready for [`Node::start`](crate::Node::start).
pub struct OpenedDir {
    /// The only way to the member's files.
    pub(crate) disk: Arc<PinnedDisk>,
    pub(crate) opened: Opened,
    pub(crate) lineage: Lineage,
    pub(crate) recovery: recovery::Options,
    /// Members of the cluster that this one joins; empty for other starts.
    pub(crate) remotes: Vec<pb::Member>,
    pub(crate) is_forced: bool,
    /// The record of a member that runs as a shadow.
    pub(crate) shadow: Option<Record>,
    /// The state of `--update-peer-urls`, if that is set.
    pub(crate) moving: Option<Move>,
    pub(crate) leader_within_ms: Option<u64>,
    pub(crate) metrics: Metrics,
    pub(crate) warm_up: Option<WarmUpGuard>,
}

/// Reason why a member ends for good.
#[derive(Debug)]
pub enum Stop {
    /// It did not start.
    Start(StartError),
    /// It has run, and has ended for this reason. It may also have been stopped between two runs.
    Exit(ExitReason),
}

/// All starts of one member in one process.
pub struct Starter {
    machine: StartMachine,
    /// The last failure.
    cause: Option<Stop>,
    zero: Instant,
    opened_at: Instant,
    logged: BTreeSet<String>,
    first_copy: FirstCopy,
    /// The directories of the last run.
    last_disk: Option<Arc<PinnedDisk>>,
}

/// One call of [`Starter::open`].
struct Round<'a> {
    starter: &'a mut Starter,
    host: &'a mut dyn Host,
    ctx: StartContext<'a>,
    asker: Asker<'a>,
    /// The disk below that of `dir`.
    disk: Arc<PinnedDisk>,
    dir: DataDir,
}

impl Default for Starter {
    fn default() -> Self {
        Self {
            machine: StartMachine::default(),
            cause: None,
            zero: Instant::now(),
            opened_at: Instant::now(),
            logged: BTreeSet::new(),
            first_copy: FirstCopy::default(),
            last_disk: None,
        }
    }
}

impl Starter {
    /// Carries out plans until the data directory is open. The calling thread needs a stack of `TXN_STACK_BYTES`, and must not
    /// belong to a tokio runtime.
    ///
    /// # Errors
    /// The reason why the member ends.
    pub fn open(&mut self, ctx: StartContext<'_>, host: &mut dyn Host) -> Result<OpenedDir, Stop> {
        let config = ctx.config;
        // The path may now lead to another directory, or to none. Only a rejoin after that loss may run on it.
        let has_lost_dir = self
            .last_disk
            .take()
            .is_some_and(|disk| disk.has_lost_dir());
        if has_lost_dir && self.machine.last_failure() != LastFailure::LostFiles {
            return Err(Stop::Start(StartError::Refused(format!(
                "{} no longer leads to the directories that this member had open",
                config.data_dir.display()
            ))));
        }
        // This only validates the backup's settings, before anything is changed.
        OpenArchive::open(config).map_err(Stop::Start)?;
        let asker =
            Asker::new(config, ctx.peer_tls).map_err(|e| Stop::Start(StartError::Runtime(e)))?;
        let options = bootstrap_options(config, ctx.budgets, Start::Restart);
        let disk = Arc::new(PinnedDisk::default());
        let mut dir = DataDir::new(plain_disk(config, &disk), options);
        dir.may_shrink = config.extras.defragments;
        let round = Round {
            starter: self,
            host,
            ctx,
            asker,
            disk,
            dir,
        };
        round.run()
    }

    /// Records why a running member has ended. Returns the reason if that is final, and `None` if the caller should
    /// call [`Self::open`] again. `has_served` is true if the member had begun to serve clients.
    pub fn handle_exit(
        &mut self,
        reason: ExitReason,
        handles: &Handles,
        has_served: bool,
    ) -> Option<Stop> {
        let last = match &reason {
            ExitReason::Fatal(failure) => {
                let backend = handles.live.backend();
                let is_damaged =
                    backend.read_failure().is_some() || backend.known_damage().is_some();
                LastFailure::of_failure(failure, is_damaged, handles.view.driver().disk_room() > 0)
            }
            // The files may belong to an earlier ID of this member, so it may still be able to rejoin.
            ExitReason::Removed if !has_served => LastFailure::Removed,
            ExitReason::Removed | ExitReason::Stopped => LastFailure::Fatal,
        };
        let members = handles.view.members();
        self.fail(
            last,
            Stop::Exit(reason),
            members.iter().map(|m| m.peer_ur_ls.clone()),
        )
    }

    /// Records that the member has failed to start after its directory was opened. The result is as for `handle_exit`.
    /// `has_run` is true if the member has run before in this process.
    pub fn handle_failed_start(&mut self, error: StartError, has_run: bool) -> Option<Stop> {
        let last = LastFailure::of_start(&error, &Default::default(), has_run);
        self.fail(last, Stop::Start(error), [])
    }

    /// Passes a failure to the state machine, which chooses the next plan by its `kind`. `cause` is the error to exit
    /// with. It is returned if the failure is final, and is otherwise kept in case the recovery fails.
    ///
    /// `member_urls` has the peer URLs of each member that the ended run knew, or is empty after a failed start. The
    /// next start queries these members, since its own files may no longer be readable.
    fn fail(
        &mut self,
        kind: LastFailure,
        cause: Stop,
        member_urls: impl IntoIterator<Item = Vec<String>>,
    ) -> Option<Stop> {
        let text = match &cause {
            Stop::Start(error) => error.to_string(),
            Stop::Exit(ExitReason::Fatal(failure)) => failure.to_string(),
            Stop::Exit(_) => "the member has been permanently removed from the cluster".to_owned(),
        };
        self.machine.handle_failure(kind, text, member_urls);
        self.keep_cause(cause)
    }

    /// Returns `cause` if the state machine has classified that failure as fatal. Otherwise stores it for a later exit.
    fn keep_cause(&mut self, cause: Stop) -> Option<Stop> {
        self.cause = Some(cause);
        self.cause
            .take_if(|_| self.machine.last_failure() == LastFailure::Fatal)
    }

    /// Returns true if a line is due, because it was not logged lately.
    fn is_news(&mut self, line: &str) -> bool {
        if self.logged.len() == LOGGED_MAX {
            self.logged.clear();
        }
        self.logged.insert(line.to_owned())
    }
}

impl Round<'_> {
    /// Decides and carries out plans, until the directory is open or the member must end.
    fn run(mut self) -> Result<OpenedDir, Stop> {
        loop {
            let now = || Now {
                ms: ms(self.starter.zero.elapsed()),
                unix_ms: unix_time_ms(),
            };
            let polled = self.starter.machine.poll(now, |may_skip_wal| {
                read(self.ctx, &self.disk, &mut self.dir, may_skip_wal)
            });
            let (decision, step) = polled
                .inspect_err(|error| tracing::error!(%error, "bootstrap failed"))
                .map_err(Stop::Start)?;
            self.log(&decision);
            if !self.host.announce(decision.plan, decision.reason) {
                return Err(Stop::Exit(ExitReason::Stopped));
            }
            match self.perform(&decision, step) {
                Ok(None) => {}
                Ok(Some(end)) => return end,
                Err(error) => {
                    tracing::error!(%error, "bootstrap failed");
                    self.name_leftovers();
                    self.starter.machine.handle_error(&error);
                    if let Some(stop) = self.starter.keep_cause(Stop::Start(error)) {
                        return Err(stop);
                    }
                }
            }
        }
    }

    /// Logs the other versions of the database, which may have the data that a failed start has missed.
    fn name_leftovers(&self) {
        let salvaged = self.dir.path().join(UNFINISHED_SALVAGE);
        if self.disk.exists(&salvaged).unwrap_or(false) {
            tracing::error!(
                path = %salvaged.display(),
                "this file is from an interrupted salvage; run `quoratectl data salvage` again"
            );
        }
        for path in leftovers(&*self.disk, &self.dir.snap_dir()).unwrap_or_default() {
            tracing::error!(
                path = %path.display(),
                "this file is from an interrupted replacement; if etcd or an earlier release has since created an empty database, \
                 move that away and start again"
            );
        }
    }

    /// Logs a decision, unless it only queries or waits, or its reason was logged recently.
    fn log(&mut self, decision: &Decision) {
        let plan = decision.plan.describe();
        let reason = decision.reason;
        if matches!(decision.plan, Plan::Ask | Plan::Wait) || !self.starter.is_news(reason) {
            return;
        }
        tracing::info!(plan, reason, "decided how to start");
        let cause = self.starter.machine.cause();
        match decision.plan {
            Plan::Repair(_) => tracing::error!(
                cause,
                "repairing this member; it serves no clients until it has copied the state of a healthy member"
            ),
            Plan::Rejoin(_) if !cause.is_empty() => {
                tracing::error!(cause, "this member needs a new ID; rejoining the cluster")
            }
            Plan::Restart | Plan::Leave if !decision.detail.is_empty() => {
                tracing::warn!("{}", decision.detail)
            }
            Plan::WaitForRoom => tracing::error!(
                "a write has failed on a full disk; free some space, and this member will restart automatically"
            ),
            _ => {}
        }
    }

    /// Logs a new `reason` to wait, reports it to the host, and sleeps for `PAUSE`. Returns the next step.
    fn wait(&mut self, reason: &str) -> Step {
        if !reason.is_empty() && self.starter.is_news(reason) {
            tracing::warn!(reason, "this member waits for its cluster");
        }
        // A stop request is noticed when the next decision is announced.
        self.host.announce(Plan::Wait, reason);
        std::thread::sleep(PAUSE);
        self.starter.machine.handle_pause()
    }
}

/// Returns how long to wait for the host names in `--initial-cluster` to resolve. Only a first start needs them. A
/// member with a WAL ignores that flag, as in etcd, so it does not wait.
pub(super) fn lookup_time(disk: &dyn Disk, config: &Config, facts: &Facts) -> Duration {
    let has_log = || quorate_wal::Wal::exists(disk, &config.wal_dir()).unwrap_or(true);
    match facts.content {
        Content::Empty if facts.note.is_none() => LOOKUP_TIMEOUT,
        Content::Etcd if !has_log() => LOOKUP_TIMEOUT,
        _ => Duration::ZERO,
    }
}

/// Locks and reads the data directory, and derives the flags. Waits while another process uses the directory.
fn read(
    ctx: StartContext<'_>,
    disk: &PinnedDisk,
    dir: &mut DataDir,
    may_skip_wal: bool,
) -> Result<(Flags, Facts), StartError> {
    checks::check_writable([&ctx.config.wal_dir(), &dir.snap_dir()])?;
    let read = |dir: &mut DataDir| {
        // While the start has waited, a volume may have arrived, or an operator may have put another directory here.
        if disk.has_lost_dir() {
            dir.unlock();
            disk.unpin_all();
        }
        dir.adopt_restored_wal()?;
        dir.lock()?;
        dir.read(may_skip_wal)
    };
    let facts = when_unused(dir, ctx.waits_for_data_dir, read).map_err(StartError::Open)?;
    Ok((
        Flags::of(ctx.config, lookup_time(disk, ctx.config, &facts)),
        facts,
    ))
}
