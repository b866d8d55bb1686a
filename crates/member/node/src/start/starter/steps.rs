//! The server's side of each step: the network, the archive and the real disk.
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::backend_path;
use quorate_disk::Disk;

use super::{OpenedDir, Round, StartContext, Stop};
use crate::config::{GoDuration, url_texts};
use crate::data_dir::bootstrap::{self, Start, etcd_files};
use crate::data_dir::in_use::when_unused;
use crate::data_dir::options::bootstrap_options;
use crate::data_dir::reserve::plain_disk;
use crate::data_dir::{Content, DataDir};
use crate::error::{ExitReason, Failure, StartError};
use crate::extras::backup;
use crate::peers::ANSWER_TIMEOUT;
use crate::report::metrics::{MeteredDisk, Metrics};
use crate::start::ask::SHORT_TIMEOUT;
use crate::start::fetch::Rows;
use crate::start::{
    Admission, Answer, Asker, Decision, FirstState, Inquiry, Plan, Reply, Step, Voter, checks,
    initial_cluster, rejoin,
};
use crate::storage::defragment;
use crate::storage::disk_threads::free_space::has_room_to_start;
use crate::storage::warm_up::WarmUp;

/// Shortest time between two starts after a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(5);

const UNREAD_ARCHIVE: &str = "with --backup-guard or --backup-restore, a cluster is bootstrapped only when its archive can be read";

impl Round<'_> {
    /// Runs the steps of one decision. Returns `None` if the next decision is due, and otherwise the outcome of the
    /// start: the opened directory, or the reason to exit. The outer error is a failed step, from which the start may
    /// still recover.
    pub(super) fn perform(
        &mut self,
        decision: &Decision,
        mut step: Step,
    ) -> Result<Option<Result<OpenedDir, Stop>>, StartError> {
        let config = self.ctx.config;
        loop {
            let machine = &mut self.starter.machine;
            let dir = &mut self.dir;
            step = match step {
                Step::Poll => return Ok(None),
                Step::Wait(reason) => self.wait(&reason),
                Step::AskPeers(inquiry) => self.ask(&inquiry)?,
                Step::AskInitialCluster => Step::Open(self.ask_initial_cluster()?),
                Step::AskVoters(mut request) => {
                    request.token = self.asker.token;
                    let admission = rejoin::ask_voters(&self.asker, &decision.voters, &request);
                    machine.handle_admission(dir, decision, admission)?
                }
                Step::Enrol => machine.handle_admission(
                    dir,
                    decision,
                    enrol(&self.asker, &decision.voters)?,
                )?,
                Step::CheckFreeSpace => machine.handle_free_space(
                    has_room_to_start(&plain_disk(config, &self.disk))
                        && self.starter.opened_at.elapsed() >= FULL_DISK_PAUSE,
                ),
                Step::ReadArchive => match backup::has_data(config) {
                    Ok(has_data) => machine.handle_archive(has_data),
                    Err(error) => Step::Wait(format!("{UNREAD_ARCHIVE}: {error}")),
                },
                Step::FetchState => self.repair(decision),
                Step::FetchBackup => self.restore()?,
                Step::FetchSource => self.fetch_source()?,
                Step::Convert => self.take_over(decision.start.clone())?,
                Step::Write => machine.write(dir, decision.plan)?,
                Step::Open(start) => return Ok(Some(Ok(self.open(start, decision)?))),
                // The refusal prints a revision that has just been corrected, so decide again to get the new message.
                Step::Refuse(_) if machine.complete_revision(dir, decision.plan) => Step::Poll,
                Step::Refuse(error) => return Err(error),
                Step::Exit => return Ok(Some(Err(self.exit(decision)))),
            };
        }
    }

    /// Returns the last failure as the reason to exit. Logs the reason against a rejoin, if the decision has one.
    fn exit(&mut self, decision: &Decision) -> Stop {
        if decision.plan == Plan::Exit && !decision.detail.is_empty() {
            tracing::error!(reason = decision.detail, "this member cannot rejoin");
        }
        let cause = self.starter.cause.take();
        cause.unwrap_or(Stop::Exit(ExitReason::Fatal(Failure::Panic)))
    }

    /// Asks the other initial members whether this one may bootstrap or join their cluster, and returns how it starts.
    /// Warns if `--backup-restore` is set but does not apply.
    fn ask_initial_cluster(&self) -> Result<Start, StartError> {
        let flags = self.starter.machine.flags();
        let restores = self
            .ctx
            .config
            .backup
            .as_ref()
            .is_some_and(|backup| backup.restores);
        if restores && flags.first_state == FirstState::Empty {
            tracing::warn!(
                "ignoring --backup-restore: a member with peers restores its cluster only with --rejoin"
            );
        }
        initial_cluster::ask_others(&self.asker, flags.initial_cluster()?)
    }

    /// Converts an etcd data directory. Then locks the result, and links the database under etcd's file name.
    fn take_over(&mut self, start: Start) -> Result<Step, StartError> {
        let config = self.ctx.config;
        let waits = self.ctx.waits_for_data_dir;
        let options = bootstrap_options(config, self.ctx.budgets, start);
        // The new files are synced even with `--unsafe-no-fsync`.
        let disk: Arc<dyn Disk> = self.disk.clone();
        let check_flags = self.starter.machine.conversion_check();
        let step = self.starter.machine.convert(&mut self.dir, |dir| {
            when_unused(dir, waits, |_| {
                etcd_files::take_over(&disk, &options, config, &check_flags)
            })
        })?;
        when_unused(&mut self.dir, waits, DataDir::lock)
            .and_then(|()| etcd_files::link_database(&*disk, &options))
            .map_err(StartError::Open)?;
        Ok(step)
    }

    /// Replaces the database with the state of the decision's source, and logs a success.
    fn repair(&mut self, decision: &Decision) -> Step {
        let begun = Instant::now();
        let goes_on = &mut || self.host.announce(decision.plan, "");
        let machine = &mut self.starter.machine;
        let (step, result) = machine.repair(&mut self.dir, decision, |own, fault| {
            Rows::open(&self.asker, own, &decision.source, fault, goes_on)
        });
        if let Ok(index) = result {
            let old = self.dir.replaced_database();
            tracing::warn!(
                index,
                source = decision.source.join(","),
                took = ?begun.elapsed(),
                "old-database" = self.disk.exists(&old).unwrap_or(false).then(|| old.display().to_string()),
                "repaired this member; check its disk and memory"
            );
        }
        step
    }

    /// Downloads the first snapshot of a shadow's source. After a failure, the next step is to wait.
    fn fetch_source(&mut self) -> Result<Step, StartError> {
        let options = self.ctx.config.shadow.as_ref();
        let options = options.ok_or(StartError::Open(bootstrap::Error::NothingToStart))?;
        self.dir.lock_for_change().map_err(StartError::Open)?;
        let goes_on = &mut || self.host.announce(Plan::CopySource, "");
        let accept = |record| self.starter.machine.handle_source(&self.dir, &record);
        let fetched =
            self.starter
                .first_copy
                .fetch(options, &self.disk, self.dir.path(), goes_on, accept);
        Ok(fetched.unwrap_or_else(Step::Wait))
    }

    /// Queries the inquiry's targets, and the unknown members that have called this one, and passes their answers to
    /// the state machine. Also starts to respond to the same queries from other members.
    fn ask(&mut self, inquiry: &Inquiry) -> Result<Step, StartError> {
        let machine = &mut self.starter.machine;
        let flags = machine.flags();
        let facts = machine.facts();
        let targets = &inquiry.targets;
        let is_plain = inquiry.is_plain_restart;
        self.asker.show(inquiry);
        let restarts_alone = is_plain && targets.is_empty();
        if !self.asker.is_listening() && !restarts_alone {
            let listeners = self.host.peer_listeners().map_err(StartError::Refused)?;
            self.asker.listen(listeners).map_err(StartError::Thread)?;
        }
        let is_unknown = |urls: &Vec<String>| {
            !targets.contains(urls) && !urls.iter().any(|url| flags.peer_urls.contains(url))
        };
        // A plain restart can continue without answers, so it does not wait for DNS.
        if !is_plain {
            self.asker.prefetch_addresses(targets);
        }
        let callers = self.asker.callers().into_iter().filter(is_unknown);
        let members = targets.iter().map(|urls| (urls.clone(), false));
        let members = members.chain(callers.map(|urls| (urls, true)));
        let is_short = is_plain || (facts.content == Content::Empty && !flags.rejoins);
        let timeout = if is_short {
            SHORT_TIMEOUT
        } else {
            ANSWER_TIMEOUT
        };
        // A plain restart needs only one peer that has a leader and the same lineage.
        let confirms_restart = |answer: &Answer| {
            let (Some(copy), Some(peer)) = (&facts.copy, &answer.summary) else {
                return false;
            };
            is_plain
                && peer.has_leader
                && copy.summary.history.is_in_line_with(&peer.history) == Some(true)
        };
        let answers = self.asker.ask(members, timeout, confirms_restart);
        Ok(machine.handle_answers(answers))
    }

    /// Restores the member from `--initial-snapshot`, or else from the archive.
    fn restore(&mut self) -> Result<Step, StartError> {
        // The restore uses this to check whether any of the archived members is still running.
        let is_running = |cluster_id, members: Vec<Vec<String>>| {
            // Members that have never had a leader do not count: they are only waiting for a restored state.
            let runs_in_cluster = |answer: &Answer| {
                answer.has_had_leader()
                    && matches!(&answer.reply, Reply::Members(list) if list.cluster_id.0 == cluster_id)
            };
            self.asker.prefetch_addresses(&members);
            let members = members.into_iter().map(|urls| (urls, false));
            let answers = self.asker.ask(members, ANSWER_TIMEOUT, runs_in_cluster);
            answers.iter().any(runs_in_cluster)
        };
        let config = self.ctx.config;
        self.starter.machine.restore(&mut self.dir, |restore| {
            match &config.healing.initial_snapshot {
                Some(file) => restore.of_file(file).map(|()| true),
                None => backup::restore(config, &self.disk, restore, &is_running),
            }
        })
    }

    /// Opens the directory for the member, and ends this start. Also starts the cache warm-up, handles the files left
    /// from a conversion, warns about ignored restore flags and unsafe file systems, and defragments the database as
    /// configured.
    fn open(&mut self, start: Start, decision: &Decision) -> Result<OpenedDir, StartError> {
        let StartContext {
            config, restore, ..
        } = self.ctx;
        let machine = &mut self.starter.machine;
        self.asker.stop_listening();
        self.starter.opened_at = Instant::now();
        let warm_up = WarmUp::new(self.disk.clone(), config, *self.ctx.budgets).before_start();
        let metrics = Metrics::new();
        let disk: Arc<dyn Disk> = Arc::new(MeteredDisk::new(
            plain_disk(config, &self.disk),
            metrics.clone(),
            config.wal_dir(),
        ));
        let open =
            |dir: &mut DataDir| machine.open(dir, &disk, start.clone(), decision.plan, restore);
        let (opened, lineage) = when_unused(&mut self.dir, self.ctx.waits_for_data_dir, open)
            .map_err(StartError::Open)?;
        etcd_files::link_database(&*self.disk, self.dir.options()).map_err(StartError::Open)?;

        let has_begun_empty = match decision.plan {
            Plan::Restart => lineage.origin.is_some_and(|origin| origin.is_empty()),
            plan => plan == Plan::Bootstrap,
        };
        if machine.flags().first_state == FirstState::Named && has_begun_empty {
            tracing::warn!(
                "ignoring the restore flags: this cluster was bootstrapped without the backup, and they apply only when all members \
                 are empty"
            );
        }
        let path = backend_path(&config.data_dir);
        let took = self.starter.opened_at.elapsed();
        tracing::info!(path = %path.display(), took = %GoDuration::from(took), "opened backend db");

        etcd_files::handle_kept_files(
            &*self.disk,
            self.dir.options(),
            config.migration.drops_etcd_files,
        );
        if !config.unsafe_no_fsync {
            checks::warn_if_dirs_cannot_sync(&self.disk, [&opened.wal_dir, &opened.place.snap_dir]);
        }
        if config.bootstrap_defragment_bytes > 0 {
            defragment::defragment_at_start(config, &opened.stores.backend)
                .map_err(StartError::Defragment)?;
        }
        let shadow = machine.facts().shadow.record.clone();
        let moving = machine.flags().new_move(opened.member_id.0);
        machine.handle_run(opened.wal.identity());
        self.starter.last_disk = Some(self.disk.clone());
        self.starter.cause = None;
        self.starter.logged.clear();
        Ok(OpenedDir {
            disk: self.disk.clone(),
            opened,
            lineage,
            recovery: self.dir.options().recovery.clone(),
            remotes: match start {
                Start::Join { members, .. } => members,
                Start::Restart | Start::Found { .. } => Vec::new(),
            },
            is_forced: decision.plan == Plan::Force,
            shadow: shadow.filter(|record| record.promotion.is_none()),
            moving,
            leader_within_ms: decision.leader_within_ms,
            metrics,
            warm_up,
        })
    }
}

/// Makes one attempt to have this member added as a learner, by the members of `--join` or the `voters`. Once the
/// cluster lists it, checks that it may join. `Admission::Refused` means that the caller must wait and try again.
fn enrol(asker: &Asker<'_>, voters: &[Voter]) -> Result<Admission, StartError> {
    let mut urls = url_texts(&asker.config.healing.join);
    urls.extend(Voter::urls_of(voters).concat());
    match initial_cluster::enrol(asker, &urls)? {
        Ok(initial) => initial_cluster::ask_others(asker, &initial).map(Admission::Join),
        Err(reason) => Ok(Admission::Refused(reason)),
    }
}
