//! `--check`: the plan of a start, without its effect.
use std::convert::Infallible;
use std::sync::Arc;

use quorate_core::{backend_path, humanized};
use quorate_disk::{CopyOnWriteDisk, Disk, OpenMode, PinnedDisk};
use quorate_net::unix_time_ms;
use quorate_proto::{ClusterId, MemberId};

use super::starter::lookup_time;
use super::{Asker, Decision, Flags, LastFailure, Now, Plan, StartContext, StartMachine, Step};
use crate::data_dir::bootstrap::{self, Start, etcd_files};
use crate::data_dir::options::bootstrap_options;
use crate::data_dir::{Content, DataDir, Facts};
use crate::error::StartError;
use crate::extras::backup::OpenArchive;
use crate::peers::ANSWER_TIMEOUT;
use crate::start::applicant::LISTEN_ELECTIONS;
use crate::start::{checks, initial_cluster};

/// Number of times that the files of a running etcd are read, since they may change meanwhile.
const LIVE_READS: usize = 3;

/// Result of a check.
#[derive(Debug, Default)]
pub struct Check {
    /// Findings and plans, in their order.
    pub lines: Vec<String>,
    /// Things that could not be checked.
    pub unchecked: Vec<&'static str>,
    /// Reason why the member would not start.
    pub failure: Option<String>,
}

/// Finds out how a member would start. It changes no file and opens no port.
#[must_use]
pub fn check(ctx: StartContext<'_>) -> Check {
    let mut check = Check::default();
    if let Err(error) = check.run(ctx) {
        check.failure = Some(error.to_string());
    }
    check
}

impl Check {
    /// Checks the archive's settings, and that the directory is writable and not in use, and then finds the plan of a
    /// start. A directory of etcd is checked even while etcd runs on it.
    fn run(&mut self, ctx: StartContext<'_>) -> Result<(), StartError> {
        let config = ctx.config;
        // This only validates the settings.
        OpenArchive::open(config)?;
        let mut options = bootstrap_options(config, ctx.budgets, Start::Restart);
        let disk = Arc::new(PinnedDisk::default());
        if let Some(segment) = DataDir::new(disk.clone(), options.clone()).find_restored_wal() {
            self.lines.push(format!(
                "The backup was restored without --wal-dir. Startup would move {} there.",
                segment.display()
            ));
            options.wal_dir = None;
        }
        let dirs = etcd_files::directories(&options);
        let is_in_use = quorate_etcd_data::is_in_use(&*disk, &dirs);
        let mut dir = DataDir::new(disk.clone(), options);
        checks::check_writable([&config.wal_dir(), &dir.snap_dir()])?;
        let is_of_etcd = quorate_etcd_data::needs_take_over(&*disk, &dirs);
        if is_in_use && !is_of_etcd {
            self.lines.push(
                "A member is running on this data directory. Startup would wait for it to exit."
                    .to_owned(),
            );
            self.unchecked.push("the files and the startup plan");
            return Ok(());
        }
        if let Ok(Some(path)) = dirs.find_interrupted_replacement(&*disk) {
            self.lines.push(format!(
                "The replacement of {} was interrupted. Startup would finish it.",
                path.display()
            ));
            self.unchecked.push("the files and the startup plan");
            return Ok(());
        }
        if !is_of_etcd {
            dir.lock().map_err(StartError::Open)?;
        }
        self.decide(ctx, &dir, is_in_use)
    }

    /// Runs the start's state machine up to its first step that would wait or write, and reports each plan. It queries
    /// the other members, and simulates opening or converting the directory. After a failure that a real start would
    /// react to, it continues with the next plan, unless that was a conversion.
    ///
    /// `is_in_use` is true if etcd is running on the directory.
    fn decide(
        &mut self,
        ctx: StartContext<'_>,
        dir: &DataDir,
        is_in_use: bool,
    ) -> Result<(), StartError> {
        let config = ctx.config;
        // The revision in the report includes the writes in the WAL, so that is never skipped.
        let mut facts = dir.read(false).map_err(StartError::Open)?;
        dir.complete_revision(&mut facts);
        let flags = Flags::of(
            config,
            lookup_time(&**dir.disk(), config, &facts).min(ANSWER_TIMEOUT),
        );
        let asker = Asker::new(config, ctx.peer_tls).map_err(StartError::Runtime)?;
        let mut machine = StartMachine::default();
        // The error of the previous plan. It is the result if the machine then gives up.
        let mut cause = None;
        // The clock is simulated. Each round of queries advances it by the time for which a real start listens for
        // peers, which is capped so that the first round does not use up the time for a repair.
        let mut elapsed_ms = 0;
        let listened_ms = (LISTEN_ELECTIONS * flags.election_ms).min(flags.repair_patience_ms - 1);
        loop {
            let now = || Now {
                ms: elapsed_ms,
                unix_ms: unix_time_ms(),
            };
            let Ok::<_, Infallible>((decision, step)) =
                machine.poll(now, |_| Ok((flags.clone(), facts.clone())));
            if let Step::AskPeers(inquiry) = step {
                asker.prefetch_addresses(&inquiry.targets);
                let members = inquiry.targets.into_iter().map(|urls| (urls, false));
                let answers = asker.ask(members, ANSWER_TIMEOUT, |_| false);
                let _poll = machine.handle_answers(answers);
                elapsed_ms += listened_ms;
                continue;
            }
            self.lines.push(format!(
                "Plan: {}, because {}.",
                decision.plan.describe(),
                decision.reason
            ));
            let failure = match step {
                Step::Exit => return cause.map_or(Ok(()), Err),
                Step::Write if decision.plan == Plan::GiveUpRepair => {
                    return cause.map_or(Ok(()), Err);
                }
                Step::Refuse(error) => return Err(error),
                Step::Convert => {
                    return self.take_over(ctx, dir, &machine, decision.start, is_in_use);
                }
                Step::Open(_) if facts.content != Content::Empty => {
                    self.open(dir, ctx, &decision, &facts).err()
                }
                Step::AskInitialCluster => {
                    initial_cluster::ask_others(&asker, flags.initial_cluster()?).err()
                }
                _ => None,
            };
            let Some(failure) = failure else {
                self.finish(&decision, &facts);
                return Ok(());
            };
            machine.handle_error(&failure);
            if machine.last_failure() == LastFailure::Fatal {
                return Err(failure);
            }
            self.lines.push(format!("That plan would fail: {failure}"));
            cause = Some(failure);
        }
    }

    /// Adds the decision's note to the report, and lists what the check could not verify for its plan.
    fn finish(&mut self, decision: &Decision, facts: &Facts) {
        if !decision.detail.is_empty() {
            self.lines.push(format!("Note: {}.", decision.detail));
        }
        match decision.plan {
            Plan::Restore | Plan::ReadArchive => self
                .unchecked
                .push("the backup; see `quoratectl backup verify` or `snapshot status`"),
            Plan::CopySource => self
                .unchecked
                .push("whether the source cluster is reachable"),
            Plan::Repair(_) | Plan::Rejoin(_) | Plan::AddItself => {
                self.unchecked
                    .push("whether the other members accept the request");
            }
            _ => {}
        }
        if facts.content == Content::Empty {
            self.unchecked
                .push("whether a cluster that is not in the flags contacts this member");
        }
    }

    /// Opens the directory on a copy-on-write view of the disk, and reports its member, cluster and revision.
    fn open(
        &mut self,
        dir: &DataDir,
        ctx: StartContext<'_>,
        decision: &Decision,
        facts: &Facts,
    ) -> Result<(), StartError> {
        // Report the missing WAL here. Opening would first try to create the WAL's directory.
        if facts.content == Content::Database
            && decision.plan != Plan::Force
            && let Some(copy) = &facts.copy
        {
            return Err(StartError::Open(bootstrap::Error::LogMissing {
                wal_dir: ctx.config.wal_dir(),
                applied: copy.summary.history.index,
            }));
        }
        let view: Arc<dyn Disk> = Arc::new(CopyOnWriteDisk::new(dir.disk().clone()));
        let options = bootstrap::Options {
            start: decision.start.clone(),
            alone: false,
            ..dir.options().clone()
        };
        // Passing any open file as the lock keeps the opening from locking again. `dir` holds the real lock if there is
        // one.
        let files = [
            backend_path(dir.path()),
            dir.member_dir().join(bootstrap::LOCK_FILE),
        ];
        let lock = files
            .iter()
            .find_map(|path| dir.disk().open(path, OpenMode::Read).ok());
        let summary = facts.copy.as_ref().map(|copy| &copy.summary);
        let revision = summary.map_or(0, |summary| summary.revision);
        let has_later_writes = summary.is_some_and(|summary| summary.later_writes > 0);
        let later = if has_later_writes {
            " or a later one"
        } else {
            ""
        };
        match bootstrap::open_with_lock(&view, &options, ctx.restore, lock, false) {
            Ok(opened) => {
                self.lines.push(format!(
                    "The data directory can be opened: member {} of cluster {}, revision {}{later}.",
                    opened.member_id,
                    opened.cluster_id,
                    opened.stores.kv.current_revision().max(revision)
                ));
            }
            Err(bootstrap::Error::LogMissing { .. }) if decision.plan == Plan::Force => {
                self.unchecked
                    .push("the keys in the database, which would get a new WAL");
            }
            Err(error) if error.io_kind() == Some(std::io::ErrorKind::ReadOnlyFilesystem) => {
                self.unchecked.push(
                    "whether the data directory can be opened, because that would create a file",
                );
            }
            Err(error) => return Err(StartError::Open(error)),
        }
        Ok(())
    }

    /// Reports whether the etcd data directory can be converted. If etcd is running on it (`is_in_use`), a failed check
    /// is retried, because the files may have changed while they were read.
    fn take_over(
        &mut self,
        ctx: StartContext<'_>,
        dir: &DataDir,
        machine: &StartMachine,
        start: Start,
        is_in_use: bool,
    ) -> Result<(), StartError> {
        let options = bootstrap::Options {
            start,
            ..dir.options().clone()
        };
        let check_flags = machine.conversion_check();
        let check = || etcd_files::check(&**dir.disk(), &options, ctx.config, &check_flags);
        let reads = if is_in_use { LIVE_READS } else { 1 };
        let mut checked = check();
        for _ in 1..reads {
            if checked.is_err() {
                checked = check();
            }
        }
        if is_in_use {
            self.lines.push(
                "etcd is running on this data directory and must be stopped first.".to_owned(),
            );
            self.unchecked
                .push("anything that etcd writes after this check");
        }
        self.lines.push(match checked.map_err(StartError::Open)? {
            None => "There is nothing left to convert.".to_owned(),
            Some((state, needed_bytes)) => format!(
                "The etcd data directory can be converted: member {} of cluster {}, version {}, revision {}. The new files need {}.",
                MemberId(state.identity.member_id),
                ClusterId(state.identity.cluster_id),
                state.cluster_version,
                state.revision,
                humanized(needed_bytes)
            ),
        });
        Ok(())
    }
}
