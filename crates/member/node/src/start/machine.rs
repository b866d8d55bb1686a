//! The start as a state machine. The server, `--check` and the simulator all run it, and supply the network and the time.
use std::io::Read;
use std::sync::Arc;

use quorate_core::{ClusterMember, LOSS_ADVICE, Lineage};
use quorate_disk::Disk;
use quorate_etcd_data::MemberCheck;
use quorate_shadow::Record;
use quorate_wal::Identity;

use super::rejoin::{self, Admission};
use super::repair::{self, RepairError};
use super::step::{Inquiry, Step};
use super::{Answer, Decision, Flags, LastFailure, Now, Plan, Planner, Refusal, Reply};
use crate::data_dir::bootstrap::{self, Opened, Start, etcd_files};
use crate::data_dir::force_new_cluster::{PLACEHOLDER_PEER_URL, update_peer_urls};
use crate::data_dir::{Content, DataDir, Facts, Fault, Peer, recovery, store_loss};
use crate::error::StartError;
use crate::extras::shadow::files;
use crate::storage::restore::Restore;

const MOUNTED_DATABASE: &str =
    "member/snap/db is a mount point, so it cannot be converted; mount its directory instead";

/// All starts of one member in one process.
///
/// [`Self::poll`] decides, and changes no file. The driver does what the [`Step`] says, which yields the next step. Any error goes to
/// [`Self::handle_error`].
#[derive(Debug, Default)]
pub struct StartMachine {
    planner: Planner,
    flags: Flags,
    facts: Facts,
    /// False if the files may have changed since `flags` and `facts` were read.
    is_current: bool,
    /// Time of the last decision, in milliseconds since 1970.
    unix_ms: u64,
    /// Text of the last failure.
    cause: String,
    /// Reason why the last repair has failed.
    repair_error: String,
}

impl StartMachine {
    /// Returns the next decision, and its first step. If that plan needs the WAL, and the last read has skipped it,
    /// this reads the directory again and decides anew.
    ///
    /// `read` returns the flags and the facts about the directory. It is called if the files may have changed. With the argument
    /// true it may skip the WAL, which is faster, and suffices for an ordinary restart.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn poll<E>(
        &mut self,
        now: impl FnOnce() -> Now,
        mut read: impl FnMut(bool) -> Result<(Flags, Facts), E>,
    ) -> Result<(Decision, Step), E> {
        if !self.is_current {
            (self.flags, self.facts) = read_for_start(self.planner.last(), &mut read)?;
            self.planner.handle_facts(&self.facts);
            self.is_current = true;
        }
        // Read the clock only now, because `read` may have waited a long time for another process.
        let now = now();
        self.unix_ms = now.unix_ms;
        let mut decision = self.planner.decide(&self.flags, &self.facts, now);
        let needs_wal = !matches!(decision.plan, Plan::Ask | Plan::Restart);
        if needs_wal && self.facts.has_skipped_wal {
            let may_skip_wal = false;
            (self.flags, self.facts) = read(may_skip_wal)?;
            self.planner.ask_again();
            decision = self.planner.decide(&self.flags, &self.facts, now);
        }
        let step = self.first_step(&decision);
        Ok((decision, step))
    }

    /// Returns the step with which the driver begins to carry out a decision.
    fn first_step(&self, decision: &Decision) -> Step {
        let detail = decision.detail.clone();
        match decision.plan {
            Plan::Exit | Plan::Leave => Step::Exit,
            plan if let Some(reason) = self.flags.reason_not_to_move(&self.facts, plan) => {
                Step::Refuse(StartError::Refused(reason))
            }
            Plan::Refuse(Refusal::InvalidFlags)
                if let Err(error) = self.flags.initial_cluster() =>
            {
                Step::Refuse(error)
            }
            Plan::Refuse(_) => Step::Refuse(StartError::Refused(detail)),
            Plan::Ask => Step::AskPeers(Box::new(self.inquiry())),
            Plan::Wait if detail.is_empty() => Step::Wait(decision.reason.to_owned()),
            Plan::Wait => Step::Wait(detail),
            Plan::WaitForRoom => Step::CheckFreeSpace,
            Plan::TakeOver => Step::Convert,
            Plan::ReadArchive => Step::ReadArchive,
            Plan::Restore => Step::FetchBackup,
            Plan::CopySource => Step::FetchSource,
            Plan::InstallCopy
            | Plan::RaiseRevision
            | Plan::NoteLoss
            | Plan::SetAside(_)
            | Plan::GiveUpRepair => Step::Write,
            Plan::Repair(_) => Step::FetchState,
            Plan::Rejoin(_) if !decision.enrols => {
                Step::AskVoters(self.planner.request(&self.flags, &self.facts))
            }
            Plan::Rejoin(_) | Plan::AddItself => Step::Enrol,
            Plan::Join | Plan::Bootstrap => Step::AskInitialCluster,
            Plan::Force | Plan::Restart | Plan::TakeState => Step::Open(decision.start.clone()),
        }
    }

    /// Returns the members to ask, and what this one tells them.
    #[must_use]
    pub fn inquiry(&self) -> Inquiry {
        let Self {
            planner,
            flags,
            facts,
            ..
        } = self;
        Inquiry {
            targets: planner.targets(flags, facts),
            is_plain_restart: planner.is_plain_restart(flags, facts),
            is_new: planner.is_new(facts),
            is_anonymous: flags.new_peer_urls.is_some(),
            summary: planner.summary(facts),
        }
    }

    /// Returns the flags of the last decision.
    #[must_use]
    pub fn flags(&self) -> &Flags {
        &self.flags
    }

    /// Returns the facts of the last decision.
    #[must_use]
    pub fn facts(&self) -> &Facts {
        &self.facts
    }

    /// Returns the kind of the last failure.
    #[must_use]
    pub fn last_failure(&self) -> LastFailure {
        self.planner.last()
    }

    pub(super) fn cause(&self) -> &str {
        self.facts.loss.as_ref().unwrap_or(&self.cause)
    }

    /// Records the failure of a start or a run, so that the next decision reacts to it. `cause` is its error message.
    ///
    /// After a run, `peers` has the peer URLs of each member of the cluster. The next start queries them too, since the
    /// files may no longer be readable.
    pub fn handle_failure(
        &mut self,
        kind: LastFailure,
        cause: String,
        peers: impl IntoIterator<Item = Vec<String>>,
    ) {
        match kind {
            LastFailure::Unopenable => self.planner.fail_to_open(kind),
            _ => self.planner.fail(kind, peers),
        }
        self.cause = cause;
        self.is_current = false;
    }

    /// Classifies and records the error of a step, so that the next decision reacts to it.
    pub fn handle_error(&mut self, error: &StartError) {
        let kind = LastFailure::of_start(error, &self.facts.repairs, self.planner.has_run());
        match error {
            // A file that does not open may be readable later, so opening is retried if the member would otherwise need
            // a new ID. A loss that the peers have proven is permanent.
            StartError::Open(_) => self.planner.fail_to_open(kind),
            _ => self.planner.fail(kind, []),
        }
        self.cause = error.to_string();
        self.is_current = false;
    }

    /// If `plan` is the refusal whose message prints this member's revision, adds the writes in the WAL to that
    /// revision. Returns true if it has changed: the caller must then decide again to get the corrected message.
    pub(super) fn complete_revision(&mut self, dir: &DataDir, plan: Plan) -> bool {
        plan == Plan::Refuse(Refusal::AnotherHistory) && dir.complete_revision(&mut self.facts)
    }

    /// Completes a [`Step::Wait`] after the pause. The next decision queries the peers again, and also reads the
    /// directory again if another attempt to open it is due, or if it may have changed.
    pub fn handle_pause(&mut self) -> Step {
        self.planner.ask_again();
        if self.planner.reopen_if_due() {
            return self.read_again();
        }
        // Nothing locks an empty directory, so a volume may have been mounted there. Space may have been freed, too.
        if self.facts.content == Content::Empty || !self.facts.has_room {
            self.is_current = false;
        }
        Step::Poll
    }

    /// Completes a [`Step::AskPeers`].
    pub fn handle_answers(&mut self, mut answers: Vec<Answer>) -> Step {
        for answer in &mut answers {
            if !self.flags.accepts(&self.facts, answer) {
                answer.reply = Reply::Silent;
                answer.summary = None;
            }
        }
        self.planner.handle_answers(answers);
        Step::Poll
    }

    /// Completes a [`Step::CheckFreeSpace`].
    pub fn handle_free_space(&mut self, is_enough: bool) -> Step {
        match is_enough {
            true => self.begin_again(),
            false => Step::Wait(String::new()),
        }
    }

    /// Completes a [`Step::ReadArchive`].
    pub fn handle_archive(&mut self, has_data: bool) -> Step {
        self.planner.handle_archive(has_data);
        self.planner.ask_again();
        Step::Poll
    }

    /// Completes a [`Step::AskVoters`] or a [`Step::Enrol`] with the cluster's answer. If the old ID is about to be
    /// removed, that is stored before the voters are asked again. Once a rejoin has a new ID, the old files are moved
    /// aside, and the next step opens the directory.
    ///
    /// # Errors
    /// The directory cannot be changed.
    pub fn handle_admission(
        &mut self,
        dir: &mut DataDir,
        decision: &Decision,
        admission: Admission,
    ) -> Result<Step, StartError> {
        Ok(match admission {
            Admission::Refused(reason) => Step::Wait(reason),
            Admission::Replied(reply) => {
                self.planner.handle_voter_reply(reply);
                Step::Poll
            }
            Admission::Lost(note) => {
                dir.note_rejoin(&note).map_err(StartError::Open)?;
                self.facts.note = Some(note);
                Step::Wait(
                    "this member has lost its data and is requesting the removal of its old ID"
                        .to_owned(),
                )
            }
            Admission::Join(start) => {
                if let Plan::Rejoin(old_files) = decision.plan
                    && let Some(note) = self.planner.note(&self.facts, &decision.voters)
                {
                    let was_removed = note.was_removed;
                    dir.leave_old_id(&self.facts, note, old_files, self.unix_ms)
                        .map_err(StartError::Open)?;
                    rejoin::log_new_id(&start, was_removed);
                }
                Step::Open(start)
            }
        })
    }

    /// Carries out a [`Step::FetchState`] with the rows that `fetch` gets from the source. Returns the next step, and
    /// for the driver's log, the index of the received state or the failure.
    ///
    /// After a success, the start begins anew. If the WAL turns out to be damaged too, the member needs a new ID. After
    /// any other failure, it waits and tries the next source.
    pub fn repair<R: Read>(
        &mut self,
        dir: &mut DataDir,
        decision: &Decision,
        fetch: impl FnOnce(Identity, Fault) -> Result<R, quorate_transport::Error>,
    ) -> (Step, Result<u64, RepairError>) {
        let fault = self.planner.fault();
        let result = repair::run(
            dir,
            &self.facts,
            decision,
            fault,
            &self.cause,
            self.unix_ms,
            fetch,
        );
        let step = match &result {
            Ok(_) => self.begin_again(),
            Err(error) if error.is_of_log() => {
                tracing::error!(%error, "cannot repair this member");
                self.planner.fail(LastFailure::LostLog, []);
                self.read_again()
            }
            Err(error) => {
                self.planner
                    .fail_repair(&decision.source, error.may_recover());
                let source = decision.source.join(",");
                let error = error.to_string();
                if error != self.repair_error {
                    tracing::warn!(source, error, "cannot repair from this source");
                    self.repair_error = error;
                }
                Step::Wait(String::new())
            }
        };
        (step, result)
    }

    /// Returns the check of the flags that a [`Step::Convert`] must pass before it changes etcd's files.
    pub(super) fn conversion_check(&self) -> Box<MemberCheck<'static>> {
        let flags = self.flags.clone();
        Box::new(move |own_id, members| {
            if flags.is_database_mounted {
                return Err(MOUNTED_DATABASE.to_owned());
            }
            let stored = members.iter().map(|m| (m.id, Peer::of(m))).collect();
            flags
                .find_mistake_in_move(own_id, &stored)
                .map_or(Ok(()), Err)
        })
    }

    /// Carries out a [`Step::Convert`]: releases the lock, because `convert` replaces the files, and runs it.
    ///
    /// # Errors
    /// Those of `convert`, or the directory still needs a conversion afterwards.
    pub fn convert(
        &mut self,
        dir: &mut DataDir,
        convert: impl FnOnce(&mut DataDir) -> Result<(), bootstrap::Error>,
    ) -> Result<Step, StartError> {
        dir.unlock();
        convert(dir).map_err(StartError::Open)?;
        let dirs = etcd_files::directories(dir.options());
        if quorate_etcd_data::needs_take_over(&**dir.disk(), &dirs) {
            return Err(StartError::Open(bootstrap::Error::Etcd(
                dir.path().to_owned(),
            )));
        }
        Ok(self.read_again())
    }

    /// Carries out a [`Step::FetchBackup`]. `fetch` runs the restore on a snapshot, and returns false if the archive is empty.
    /// If an earlier restore was interrupted in its last step, this only finishes that one.
    ///
    /// # Errors
    /// Those of `fetch`, or the directory cannot be changed.
    pub fn restore(
        &mut self,
        dir: &mut DataDir,
        fetch: impl FnOnce(&Restore) -> Result<bool, StartError>,
    ) -> Result<Step, StartError> {
        dir.unlock();
        let restore = Restore::new(dir, &self.flags.name, self.flags.initial_cluster()?);
        if self.facts.content == Content::Restoring {
            restore.finish()?;
        } else if !fetch(&restore)? {
            self.planner.handle_archive(false);
        }
        self.planner.ask_again();
        Ok(self.read_again())
    }

    /// Completes a [`Step::FetchSource`], once the snapshot is in `member/shadow.snapshot.tmp`.
    ///
    /// # Errors
    /// The reason to wait, and to try again.
    pub fn handle_source(&mut self, dir: &DataDir, record: &Record) -> Result<Step, String> {
        files::accept_first_snapshot(dir, record).map(|()| self.read_again())
    }

    /// Carries out a [`Step::Write`]: the `plan` of a decision that needs only the data directory. Returns the step
    /// that leads to the next decision.
    ///
    /// # Errors
    /// The directory cannot be changed.
    pub fn write(&mut self, dir: &mut DataDir, plan: Plan) -> Result<Step, StartError> {
        let record = self.facts.shadow.record.clone().unwrap_or_default();
        match plan {
            Plan::NoteLoss => self.note_loss(dir),
            Plan::SetAside(old_files) => {
                dir.set_aside(&self.facts, old_files)
                    .map_err(StartError::Open)?;
                let path = dir.replaced_database();
                tracing::warn!("old-database" = %path.display(), "moved this member's files aside");
                Ok(self.begin_again())
            }
            Plan::GiveUpRepair => {
                repair::give_up(
                    dir,
                    &self.facts,
                    self.planner.fault(),
                    &self.repair_error,
                    self.unix_ms,
                );
                self.planner.give_up_repair();
                Ok(Step::Poll)
            }
            Plan::InstallCopy => self.install_copy(dir, record),
            Plan::RaiseRevision => match files::raise_revision(dir, record) {
                Ok(()) => Ok(self.read_again()),
                Err(error) => Err(StartError::Shadow(
                    "raise the revision of the promoted shadow",
                    error,
                )),
            },
            _ => unreachable!("{plan:?} has no Step::Write"),
        }
    }

    /// Stores the last failure as evidence that this member has lost data, so that it never votes under its ID again.
    fn note_loss(&mut self, dir: &DataDir) -> Result<Step, StartError> {
        if let Some(copy) = &self.facts.copy {
            let evidence = format!("{}: {LOSS_ADVICE}", self.cause);
            store_loss(&**dir.disk(), dir.path(), copy.identity(), &evidence)
                .map_err(StartError::Open)?;
        }
        Ok(self.begin_again())
    }

    /// Installs the downloaded snapshot of a shadow's source. If that fails and the old copy is intact, only logs the
    /// error.
    fn install_copy(&mut self, dir: &mut DataDir, record: Record) -> Result<Step, StartError> {
        let own = ClusterMember {
            name: self.flags.name.clone(),
            peer_urls: self.flags.advertised_urls.clone(),
            ..ClusterMember::default()
        };
        let founder = self.flags.founding.as_ref().and_then(Start::identity);
        match files::install(dir, own, founder, record, self.unix_ms) {
            Ok(()) => {}
            // The unusable snapshot has been removed. The old copy may be the only one left, so it must go on serving.
            Err(error) if self.facts.content != Content::Empty && !files::has_snapshot(dir) => {
                tracing::error!(%error, "cannot install the source's snapshot; the shadow keeps its old copy");
            }
            Err(error) => {
                return Err(StartError::Shadow("install the source's snapshot", error));
            }
        }
        Ok(self.read_again())
    }

    /// Carries out a [`Step::Open`] on `disk`. The driver calls [`Self::handle_run`] if the member then runs.
    ///
    /// A survivor that forces a new cluster also takes the peer URLs of its flags. Afterwards, this records which
    /// one-time flags have taken effect.
    ///
    /// # Errors
    /// Those of [`DataDir::open`].
    pub fn open(
        &self,
        dir: &mut DataDir,
        disk: &Arc<dyn Disk>,
        start: Start,
        plan: Plan,
        restore: recovery::Restore,
    ) -> Result<(Opened, Lineage), bootstrap::Error> {
        let is_forced = plan == Plan::Force;
        let (mut opened, mut lineage) = dir.open(disk, start, is_forced, restore)?;
        // A restart does not need peer URLs in its flags, so the default URL must not replace the stored ones.
        let urls = &self.flags.peer_urls;
        if is_forced && self.flags.is_survivor() && *urls != [PLACEHOLDER_PEER_URL] {
            update_peer_urls(&mut opened, urls)?;
            lineage.extend(&opened.log.entries, opened.log.hard_state.commit);
        }
        dir.note_forced(
            &self.facts,
            &Planner::forced(&self.flags, &self.facts, opened.is_new),
        )?;
        Ok((opened, lineage))
    }

    /// Ends the start of the member with this `identity`. The next one begins when the member has ended.
    pub fn handle_run(&mut self, identity: Identity) {
        self.planner.run(identity);
        *self = Self {
            planner: std::mem::take(&mut self.planner),
            ..Self::default()
        };
    }

    /// Forgets the last failure, and reads the files again.
    fn begin_again(&mut self) -> Step {
        self.planner.begin_again();
        self.read_again()
    }

    fn read_again(&mut self) -> Step {
        self.is_current = false;
        Step::Poll
    }
}

/// Reads the flags and the directory. Skips the WAL, unless the last start has failed, or the flags may force a new
/// cluster or move it to new peer URLs.
fn read_for_start<E>(
    last_failure: LastFailure,
    mut read: impl FnMut(bool) -> Result<(Flags, Facts), E>,
) -> Result<(Flags, Facts), E> {
    let may_skip_wal = last_failure == LastFailure::Nothing;
    let (flags, facts) = read(may_skip_wal)?;
    let needs_wal = flags.forces || flags.survivor.is_some() || flags.new_peer_urls.is_some();
    // For a single member, a read that skips the WAL returns no copy.
    let lacks_copy = facts.content == Content::Data && facts.copy.is_none();
    if needs_wal && (facts.has_skipped_wal || lacks_copy) {
        let may_skip_wal = false;
        return read(may_skip_wal);
    }
    Ok((flags, facts))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::start::Initial;

    const PAUSE_MS: usize = 500;

    /// Returns the times at which a member of two tries to open its files, which always fails, while the other one is silent.
    /// Also returns the time at which it gives up a repair, if it does.
    fn attempts(repairs: bool) -> (Vec<u64>, Option<u64>) {
        let peer = vec!["http://b:2380".to_owned()];
        let flags = Flags {
            initial: Initial::Existing,
            named: [peer.clone()].into(),
            rejoins: true,
            repairs,
            election_ms: 1_000,
            repair_patience_ms: 14_000,
            ..Flags::default()
        };
        let facts = Facts {
            content: Content::Data,
            sources: vec![peer.clone()],
            ..Facts::default()
        };
        let silent = Answer {
            urls: peer,
            is_caller: false,
            reply: Reply::Silent,
            summary: None,
        };
        let mut machine = StartMachine::default();
        let mut opened_ms = Vec::new();
        for ms in (0..20_000).step_by(PAUSE_MS) {
            loop {
                let now = || Now { ms, unix_ms: ms };
                let read = |_| Ok::<_, Infallible>((flags.clone(), facts.clone()));
                let Ok((decision, _)) = machine.poll(now, read);
                match decision.plan {
                    Plan::Ask => _ = machine.handle_answers(vec![silent.clone()]),
                    Plan::Restart => {
                        opened_ms.push(ms);
                        machine.handle_failure(LastFailure::Unopenable, String::new(), []);
                    }
                    Plan::Wait => break,
                    Plan::GiveUpRepair => return (opened_ms, Some(ms)),
                    plan => panic!("{plan:?} at {ms} ms"),
                }
            }
            let _poll = machine.handle_pause();
        }
        (opened_ms, None)
    }

    #[test]
    fn member_that_waits_for_a_new_id_keeps_trying_its_own_files() {
        assert_eq!(attempts(false), (vec![0, 5_500, 11_000, 16_500], None));
    }

    #[test]
    fn failed_attempts_do_not_prolong_the_search_for_a_repair() {
        assert_eq!(attempts(true), (vec![0, 5_500, 11_000], Some(14_000)));
    }

    /// A repair would otherwise be refused for space that was freed while the member waited for a source.
    #[test]
    fn pause_renews_the_facts_of_a_full_disk() {
        let mut machine = StartMachine::default();
        for has_room in [false, true] {
            let facts = Facts {
                content: Content::Data,
                has_room,
                ..Facts::default()
            };
            let now = || Now { ms: 0, unix_ms: 0 };
            let read = |_| Ok::<_, Infallible>((Flags::default(), facts.clone()));
            let Ok(_) = machine.poll(now, read);
            assert_eq!(machine.facts().has_room, has_room);
            assert!(matches!(machine.handle_pause(), Step::Poll));
        }
    }
}
