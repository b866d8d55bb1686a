//! The effect of each plan.
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::backend_path;
use quorate_disk::{Disk, RealDisk};
use quorate_net::unix_time_ms;

use super::{Next, OpenedDir, Reading, Round, StartContext, Stop};
use crate::config::{GoDuration, url_texts};
use crate::data_dir::bootstrap::{self, Start, etcd_files};
use crate::data_dir::force_new_cluster::{PLACEHOLDER_PEER_URL, update_peer_urls};
use crate::data_dir::in_use::when_unused;
use crate::data_dir::options::bootstrap_options;
use crate::data_dir::reserve::plain_disk;
use crate::data_dir::{Content, DataDir, Facts, OldFiles, store_loss};
use crate::error::{ExitReason, Failure, StartError};
use crate::extras::backup;
use crate::report::metrics::{MeteredDisk, Metrics};
use crate::start::ask::{ANSWER_TIMEOUT, SHORT_TIMEOUT};
use crate::start::{
    Answer, Decision, FirstState, LastFailure, Plan, Planner, Refusal, Reply, Voter, checks,
    initial_cluster, rejoin, repair,
};
use crate::storage::defragment;
use crate::storage::disk_threads::free_space::has_room_to_start;
use crate::storage::restore::Restore;

/// Shortest time between two starts after a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(5);

const UNREAD_ARCHIVE: &str = "with --backup-guard or --backup-restore, a cluster is founded only when its archive can be read";

impl Round<'_> {
    pub(super) fn perform(
        &mut self,
        decision: Decision,
        reading: &mut Reading,
    ) -> Result<Next, StartError> {
        let (config, planner) = (self.ctx.config, &mut self.starter.planner);
        let Decision { plan, detail, .. } = &decision;
        match *plan {
            Plan::Exit | Plan::Leave => Ok(self.exit(detail)),
            Plan::Refuse(Refusal::InvalidFlags) => Err(invalid_flags(reading)),
            Plan::Refuse(_) => Err(StartError::Refused(decision.detail)),
            Plan::Ask => self.ask(reading),
            Plan::Wait if detail.is_empty() => Ok(Next::Wait(decision.reason.to_owned())),
            Plan::Wait => Ok(Next::Wait(decision.detail)),
            Plan::WaitForRoom => {
                if has_room_to_start(&plain_disk(config))
                    && self.starter.opened_at.elapsed() >= FULL_DISK_PAUSE
                {
                    planner.begin_again();
                    return Ok(Next::Read);
                }
                Ok(Next::Wait(String::new()))
            }
            Plan::TakeOver => self.take_over(decision.start),
            Plan::ReadArchive => Ok(match backup::has_data(config) {
                Ok(has_data) => {
                    planner.handle_archive(has_data);
                    planner.ask_again();
                    Next::Decide
                }
                Err(error) => Next::Wait(format!("{UNREAD_ARCHIVE}: {error}")),
            }),
            Plan::Restore => self.restore(reading),
            Plan::CopySource => self.copy_source(),
            Plan::InstallCopy => self.install_copy(reading),
            Plan::RaiseRevision => self.raise_revision(reading),
            Plan::NoteLoss => self.note_loss(&reading.facts),
            Plan::SetAside(old_files) => self.set_aside(old_files, &reading.facts),
            Plan::Repair(_) => Ok(self.repair(&decision, &reading.facts)),
            Plan::GiveUpRepair => {
                repair::give_up(
                    &self.dir,
                    &reading.facts,
                    planner.fault(),
                    &self.repair_error,
                );
                planner.give_up_repair();
                Ok(Next::Decide)
            }
            Plan::Rejoin(old_files) => self.rejoin(&decision, old_files, reading),
            Plan::AddItself => self.add_itself(&decision, reading),
            Plan::Force | Plan::Restart | Plan::TakeState => {
                self.open(decision.start.clone(), &decision, reading)
            }
            Plan::Join | Plan::Bootstrap => {
                let restores = config.backup().is_some_and(|backup| backup.restores);
                if restores && reading.flags.first_state == FirstState::Empty {
                    tracing::warn!(
                        "ignoring --backup-restore: a member with peers restores its cluster only with --rejoin"
                    );
                }
                let Ok(initial) = reading.initial.clone() else {
                    return Err(invalid_flags(reading));
                };
                let start = initial_cluster::ask_others(&self.asker, &initial)?;
                self.open(start, &decision, reading)
            }
        }
    }

    fn exit(&mut self, detail: &str) -> Next {
        if !detail.is_empty() {
            tracing::error!(reason = detail, "this member cannot rejoin");
        }
        Next::Stop(
            self.starter
                .cause
                .take()
                .unwrap_or(Stop::Exit(ExitReason::Fatal(Failure::Panic))),
        )
    }

    fn ask(&mut self, Reading { flags, facts, .. }: &Reading) -> Result<Next, StartError> {
        let planner = &mut self.starter.planner;
        let (targets, is_plain) = (
            planner.targets(flags, facts),
            planner.is_plain_restart(flags, facts),
        );
        self.asker
            .show(planner.is_new(facts), planner.summary(facts).as_ref());
        if !self.asker.is_listening() && (!is_plain || !targets.is_empty()) {
            let listeners = self.host.peer_listeners().map_err(StartError::Refused)?;
            self.asker.listen(listeners).map_err(StartError::Thread)?;
        }
        let is_unknown = |urls: &Vec<String>| {
            !targets.contains(urls) && !urls.iter().any(|url| flags.peer_urls.contains(url))
        };
        let callers = self.asker.callers().into_iter().filter(is_unknown);
        let members = targets.iter().map(|urls| (urls.clone(), false));
        let members = members.chain(callers.map(|urls| (urls, true)));
        let is_short = is_plain || facts.content == Content::Empty && !flags.rejoins;
        let timeout = if is_short {
            SHORT_TIMEOUT
        } else {
            ANSWER_TIMEOUT
        };
        let own = facts.copy.as_ref().filter(|_| is_plain);
        let leads_own_history = |answer: &Answer| {
            let summaries = own.zip(answer.summary.as_ref().filter(|summary| summary.has_leader));
            summaries.is_some_and(|(own, its)| {
                own.summary.history.is_in_line_with(&its.history) == Some(true)
            })
        };
        planner.handle_answers(self.asker.ask(members, timeout, leads_own_history));
        Ok(Next::Decide)
    }

    fn take_over(&mut self, start: Start) -> Result<Next, StartError> {
        let config = self.ctx.config;
        let options = bootstrap_options(config, self.ctx.budgets, start);
        self.dir.unlock();
        let convert = |_: &mut DataDir| etcd_files::take_over(&options, config);
        when_unused(&mut self.dir, self.ctx.waits_for_data_dir, convert)
            .map_err(StartError::Open)?;
        if quorate_etcd_data::needs_take_over(&RealDisk, &etcd_files::directories(&options)) {
            return Err(StartError::Open(bootstrap::Error::Etcd(options.data_dir)));
        }
        when_unused(&mut self.dir, self.ctx.waits_for_data_dir, DataDir::lock)
            .and_then(|()| etcd_files::link_database(&options))
            .map_err(StartError::Open)?;
        Ok(Next::Read)
    }

    fn restore(&mut self, reading: &Reading) -> Result<Next, StartError> {
        self.dir.unlock();
        let is_running = |cluster_id, members: Vec<Vec<String>>| {
            // Members that have had no leader only wait for the state of an earlier restore.
            let is_in = |answer: &Answer| {
                answer.has_had_leader()
                    && matches!(&answer.reply, Reply::Members(list) if list.cluster_id.0 == cluster_id)
            };
            let members = members.into_iter().map(|urls| (urls, false));
            self.asker
                .ask(members, ANSWER_TIMEOUT, is_in)
                .iter()
                .any(is_in)
        };
        let config = self.ctx.config;
        let initial = reading
            .initial
            .clone()
            .map_err(StartError::InitialCluster)?;
        let restore = Restore::new(config, &initial);
        match &config.healing().initial_snapshot {
            _ if reading.facts.content == Content::Restoring => restore.finish()?,
            Some(file) => restore.of_file(file)?,
            None if backup::restore(config, &restore, &is_running)? => {}
            None => self.starter.planner.handle_archive(false),
        }
        self.starter.planner.ask_again();
        Ok(Next::Read)
    }

    fn note_loss(&mut self, facts: &Facts) -> Result<Next, StartError> {
        let evidence = format!(
            "{}: {}",
            self.starter.cause_text(),
            quorate_core::LOSS_ADVICE
        );
        if let Some(copy) = &facts.copy {
            store_loss(
                &**self.dir.disk(),
                self.dir.path(),
                copy.identity(),
                &evidence,
            )
            .map_err(StartError::Open)?;
        }
        self.starter.planner.begin_again();
        Ok(Next::Read)
    }

    fn set_aside(&mut self, old_files: OldFiles, facts: &Facts) -> Result<Next, StartError> {
        self.dir
            .set_aside(facts, old_files)
            .map_err(StartError::Open)?;
        let path = self.dir.replaced_database();
        tracing::warn!("old-database" = %path.display(), "moved the files of this member aside");
        self.starter.planner.begin_again();
        Ok(Next::Read)
    }

    fn repair(&mut self, decision: &Decision, facts: &Facts) -> Next {
        let (cause, planner) = (self.starter.cause_text(), &mut self.starter.planner);
        let (source, cause) = (&decision.source, (planner.fault(), &cause[..]));
        let Err(error) = repair::run(&self.asker, &mut self.dir, facts, decision, cause) else {
            planner.begin_again();
            return Next::Read;
        };
        if error.is_of_log() {
            tracing::error!(%error, "cannot repair this member");
            planner.fail(LastFailure::LostLog, []);
            return Next::Read;
        }
        planner.fail_repair(source, error.may_recover());
        let error = error.to_string();
        if std::mem::replace(&mut self.repair_error, error.clone()) != error {
            tracing::warn!(
                source = source.join(","),
                error,
                "cannot repair from this member"
            );
        }
        Next::Wait(String::new())
    }

    fn rejoin(
        &mut self,
        decision: &Decision,
        old_files: OldFiles,
        reading: &mut Reading,
    ) -> Result<Next, StartError> {
        let voters = &decision.voters;
        let outcome = if decision.enrols {
            (self.enrol(voters)?).map_or_else(rejoin::Outcome::Refused, rejoin::Outcome::Join)
        } else {
            let token = self.asker.token;
            let request = (self.starter.planner).request(&reading.flags, &reading.facts, token);
            rejoin::ask_voters(&self.asker, voters, &request)
        };
        let planner = &mut self.starter.planner;
        match outcome {
            rejoin::Outcome::Refused(reason) => Ok(Next::Wait(reason)),
            rejoin::Outcome::Replied(reply) => {
                planner.handle_voter_reply(reply);
                Ok(Next::Decide)
            }
            rejoin::Outcome::Lost(note) => {
                self.dir.note_rejoin(&note).map_err(StartError::Open)?;
                reading.facts.note = Some(note);
                Ok(Next::Wait(
                    "it has lost its data, and asks for the removal of its old id".to_owned(),
                ))
            }
            rejoin::Outcome::Join(start) => {
                if let Some(note) = planner.note(&reading.facts, voters) {
                    let was_removed = note.was_removed;
                    (self
                        .dir
                        .leave_old_id(&reading.facts, note, old_files, unix_time_ms()))
                    .map_err(StartError::Open)?;
                    rejoin::log_new_id(&start, was_removed);
                }
                self.open(start, decision, reading)
            }
        }
    }

    fn add_itself(&mut self, decision: &Decision, reading: &Reading) -> Result<Next, StartError> {
        match self.enrol(&decision.voters)? {
            Ok(start) => self.open(start, decision, reading),
            Err(reason) => Ok(Next::Wait(reason)),
        }
    }

    /// Returns the start of this member as a learner once the cluster lists it, and otherwise the reason to try again.
    fn enrol(&self, voters: &[Voter]) -> Result<Result<Start, String>, StartError> {
        let mut urls = url_texts(&self.ctx.config.healing().join);
        urls.extend(voters.iter().flat_map(|voter| voter.peer_urls.clone()));
        match initial_cluster::enrol(&self.asker, &urls)? {
            Ok(initial) => initial_cluster::ask_others(&self.asker, &initial).map(Ok),
            Err(reason) => Ok(Err(reason)),
        }
    }

    /// Opens the directory, and defragments the database as configured.
    fn open(
        &mut self,
        start: Start,
        decision: &Decision,
        reading: &Reading,
    ) -> Result<Next, StartError> {
        let StartContext {
            config, restore, ..
        } = self.ctx;
        let is_forced = decision.plan == Plan::Force;
        self.asker.stop_listening();
        self.starter.opened_at = Instant::now();
        let metrics = Metrics::new();
        let disk: Arc<dyn Disk> = Arc::new(MeteredDisk::new(
            plain_disk(config),
            metrics.clone(),
            config.wal_dir(),
        ));
        let open = |dir: &mut DataDir| dir.open(&disk, (start.clone(), is_forced), restore);
        let (mut opened, mut history) =
            when_unused(&mut self.dir, self.ctx.waits_for_data_dir, open)
                .map_err(StartError::Open)?;
        etcd_files::link_database(self.dir.options()).map_err(StartError::Open)?;
        // A restart needs no peer URL in its flags, so the default says nothing about the address.
        let urls = &reading.flags.peer_urls;
        if is_forced && reading.flags.is_survivor() && *urls != [PLACEHOLDER_PEER_URL] {
            update_peer_urls(&mut opened, urls).map_err(StartError::Open)?;
            history.extend(&opened.log.entries, opened.log.hard_state.commit);
        }
        let has_begun_empty = match decision.plan {
            Plan::Restart => history.origin.is_some_and(|origin| origin.is_empty()),
            plan => plan == Plan::Bootstrap,
        };
        if reading.flags.first_state == FirstState::Named && has_begun_empty {
            tracing::warn!(
                "the flags name a backup to start from, but this cluster has begun without it; they act only if all members are empty"
            );
        }
        let (path, took) = (
            backend_path(&config.data_dir),
            self.starter.opened_at.elapsed(),
        );
        tracing::info!(path = %path.display(), took = %GoDuration::from(took), "opened backend db");
        let forced = Planner::forced(&reading.flags, &reading.facts, opened.is_new);
        (self.dir.note_forced(&reading.facts, &forced)).map_err(StartError::Open)?;
        etcd_files::handle_kept_files(self.dir.options(), config.migration.drops_etcd_files);
        if !config.unsafe_no_fsync {
            checks::warn_if_dirs_cannot_sync([&opened.wal_dir, &opened.place.snap_dir]);
        }
        if config.bootstrap_defragment_bytes > 0 {
            defragment::defragment_at_start(config, &opened.stores.backend)
                .map_err(StartError::Defragment)?;
        }
        self.starter.planner.run();
        self.starter.cause = None;
        self.starter.logged.clear();
        Ok(Next::Run(Box::new(OpenedDir {
            opened,
            history,
            recovery: self.dir.options().recovery.clone(),
            remotes: match start {
                Start::Join { members, .. } => members,
                Start::Restart | Start::Found { .. } => Vec::new(),
            },
            is_forced,
            shadow: (reading.facts.shadow.record.clone())
                .filter(|record| record.promotion.is_none()),
            leader_within_ms: decision.leader_within_ms,
            metrics,
        })))
    }
}

fn invalid_flags(reading: &Reading) -> StartError {
    match &reading.initial {
        Err(error) => StartError::InitialCluster(error.clone()),
        Ok(_) => StartError::Open(bootstrap::Error::NothingToStart),
    }
}
