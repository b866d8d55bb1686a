//! Carries out the plans of the real table, as `node/src/start/starter.rs` does.
use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_core::{HasStarted as _, HistorySummary, LOSS_ADVICE, RowEncoder};
use quorate_disk::Disk;
use quorate_node::bootstrap::{Error, InstallError, Repair, Start};
use quorate_node::data_dir::{DataDir, Facts, store_history, store_loss};
use quorate_node::start::initial_cluster::RunningCluster;
use quorate_node::start::{Answer, Decision, LastFailure, Now, Plan, Planner, Reply, VoterReply};
use quorate_server::recovery;

use super::holdings::Entries;
use super::host::{Host, Process};
use super::voter::Response;
use super::{CheckResult, Run};
use crate::check::Violation;
use crate::node::{DATA_DIR, RunningMember, WALL_CLOCK_START_MS, machine_at, peer_url};

/// Time until a supervisor starts a process again, in milliseconds.
const RESTART_MS: u64 = 2_000;
/// Time between two rounds of a start that waits, in milliseconds.
const PAUSE_MS: u64 = 300;
/// Number of plans without a pause after which a start counts as endless.
const PLANS_MAX: usize = 30;
/// Number of disk operations of a plan within which a host may lose power.
const TORN_OPERATIONS: u64 = 60;

/// True if the next plan follows at once.
type GoesOn = CheckResult<bool>;

impl Run {
    /// Carries out plans until the process waits, runs or ends.
    pub(super) fn start(&mut self, number: u64) -> CheckResult {
        let now = Now {
            ms: self.now_ms,
            unix_ms: WALL_CLOCK_START_MS + self.now_ms,
        };
        let host = self.host(number);
        if host.process != Process::Starting {
            (host.process, host.planner, host.flags) =
                (Process::Starting, Planner::default(), host.read_flags());
        } else if !now.ms.is_multiple_of(PAUSE_MS) {
            return Ok(());
        }
        host.planner.ask_again();
        for _ in 0..PLANS_MAX {
            let host = self.host(number);
            if host.facts.is_none() {
                host.fill_disk();
                host.facts = host.data_dir().read(false).ok();
            }
            let facts = host.facts.clone().unwrap_or_default();
            let decision = host.planner.decide(&host.flags, &facts, now);
            if decision.plan != Plan::Ask {
                self.note(&format!(
                    "m{number} plans {:?}: {} {}",
                    decision.plan, decision.reason, decision.detail
                ));
            }
            if !self.perform(number, decision, &facts)?
                || self.hosts[&number].process != Process::Starting
            {
                return Ok(());
            }
        }
        Err(Violation::new(
            "there is a way out",
            format!("m{number} plans without end"),
        ))
    }

    fn perform(&mut self, number: u64, decision: Decision, facts: &Facts) -> GoesOn {
        let plan = decision.plan;
        if !matches!(
            plan,
            Plan::Ask | Plan::Wait | Plan::Bootstrap | Plan::Restart | Plan::Rejoin(_)
        ) {
            self.expect_mistake(number, decision.reason)?;
        }
        match plan {
            Plan::Ask => self.ask(number, facts),
            Plan::Wait => return Ok(false),
            Plan::Exit | Plan::Leave | Plan::Refuse(_) => {
                self.coverage.hit("start was refused");
                let until_ms = self.now_ms + RESTART_MS;
                self.host(number).end(None, until_ms);
                self.host(number).refusal = Some(decision);
            }
            Plan::Bootstrap if self.is_bootstrapped(number, &decision.start) => {
                self.fail(
                    number,
                    LastFailure::LostLog,
                    "it has already been bootstrapped",
                )?;
            }
            Plan::Bootstrap | Plan::Restart | Plan::Force | Plan::TakeState => {
                self.open(number, plan, decision.start, facts)?;
                if let Some(member) = self.host(number).member_mut() {
                    member.expect_leader(decision.leader_within_ms);
                }
            }
            Plan::AddItself => match self.enrol(number, &decision.voters)? {
                Some(start) => self.open(number, plan, start, facts)?,
                None => return Ok(false),
            },
            Plan::Rejoin(_) => return self.rejoin(number, &decision, facts),
            Plan::Repair(_) => return self.repair(number, &decision, facts),
            Plan::GiveUpRepair => self.host(number).planner.give_up_repair(),
            Plan::NoteLoss | Plan::SetAside(_) => {
                let change =
                    |host: &Host| match facts.copy.as_ref().filter(|_| plan == Plan::NoteLoss) {
                        Some(copy) => store_loss(
                            &host.machine.disk,
                            Path::new(DATA_DIR),
                            copy.identity(),
                            LOSS_ADVICE,
                        ),
                        None => host.data_dir().set_aside(facts, plan.old_files()),
                    };
                if self.change_files(number, &decision, change)?.is_some() {
                    self.host(number).planner.begin_again();
                }
            }
            Plan::WaitForRoom
            | Plan::TakeOver
            | Plan::ReadArchive
            | Plan::Restore
            | Plan::Join
            | Plan::CopySource
            | Plan::InstallCopy
            | Plan::RaiseRevision => {
                return Err(Violation::new(
                    "plans follow from flags",
                    format!("m{number} plans {plan:?}"),
                ));
            }
        }
        Ok(true)
    }

    /// Ends a member, or a plan. Its process decides again.
    pub(super) fn fail(&mut self, number: u64, last: LastFailure, why: &str) -> CheckResult {
        self.note(&format!("m{number} fails with {last:?}: {why}"));
        self.expect_mistake(number, why)?;
        let host = self.host(number);
        let members = host
            .member()
            .map(|m| m.status().members())
            .unwrap_or_default();
        if let Some(HistorySummary { history, .. }) =
            host.history_summary().filter(|s| s.history.index > 0)
        {
            let _ = store_history(
                &host.machine.disk,
                Path::new(DATA_DIR),
                host.identity(),
                &history,
            );
        }
        host.end(None, 0);
        host.planner
            .fail(last, members.iter().map(|m| m.peer_ur_ls.clone()));
        host.process = Process::Starting;
        Ok(())
    }

    fn ask(&mut self, number: u64, facts: &Facts) {
        let Host { planner, flags, .. } = &self.hosts[&number];
        let targets = planner.targets(flags, facts);
        let calls = |host: &&Host| {
            let mut dialed = host
                .machine
                .running
                .iter()
                .flat_map(RunningMember::dialed_peers);
            self.reaches(number, host.address) && dialed.any(|(_, to)| to == number)
        };
        // A member that restarts has not listened for long.
        let callers = self
            .hosts
            .values()
            .filter(calls)
            .filter(|_| !planner.is_plain_restart(flags, facts));
        let callers = callers
            .map(|host| vec![peer_url(host.address)])
            .filter(|urls| !targets.contains(urls));
        let asked = (targets.iter().map(|urls| (urls.clone(), false)))
            .chain(callers.map(|urls| (urls, true)));
        let answers: Vec<_> = asked
            .map(|(urls, is_caller)| self.answer(number, urls, is_caller))
            .collect();
        if planner.last().needs_repair() && answers.iter().any(|a| is_foreign_to_blank(a, facts)) {
            self.coverage
                .hit("member without writes saw a source of another history");
        }
        self.host(number).planner.handle_answers(answers);
    }

    fn answer(&self, number: u64, urls: Vec<String>, is_caller: bool) -> Answer {
        let to = urls.iter().find_map(|url| machine_at(url));
        let host = to
            .filter(|to| self.reaches(number, *to))
            .and_then(|to| self.hosts.get(&to));
        let (reply, summary) = match host.map(|host| (host, host.member(), &host.facts)) {
            Some((host, Some(member), _)) => {
                let list = RunningCluster {
                    cluster_id: member.status().cluster_id(),
                    members: member.status().members().to_vec(),
                };
                (Reply::Members(list), host.history_summary())
            }
            Some((host, None, Some(facts))) if host.planner.is_new(facts) => {
                (Reply::NotStarted, None)
            }
            Some((host, None, Some(facts))) => (Reply::Silent, host.planner.summary(facts)),
            _ => (Reply::Silent, None),
        };
        let summary = summary.filter(|_| self.has_handshakes);
        Answer {
            urls,
            is_caller,
            reply,
            summary,
        }
    }

    /// Returns true if another initial member knows that this one has run. This is etcd's check.
    fn is_bootstrapped(&self, number: u64, start: &Start) -> bool {
        let id = start.identity().map(|identity| identity.member_id);
        let named = self.hosts[&number]
            .settings
            .initial
            .iter()
            .filter(|to| self.reaches(number, **to));
        let mut lists = named.filter_map(|to| Some(self.hosts[to].member()?.status().members()));
        lists.any(|list| list.iter().any(|m| Some(m.id) == id && m.has_started()))
    }

    /// Makes a change that may replace files, and checks it. Returns `None` if that has ended the process.
    fn change_files<T>(
        &mut self,
        number: u64,
        decision: &Decision,
        change: impl FnOnce(&Host) -> Result<T, Error>,
    ) -> CheckResult<Option<T>> {
        let entries = match decision.plan {
            Plan::Repair(_) => Entries::KnownAsCommitted,
            _ => Entries::All,
        };
        let (held, seed) = (self.held_by(number, entries), self.random.number());
        let disk = &self.hosts[&number].machine.disk;
        let may_lose_power = self.random.one_in(5);
        if may_lose_power {
            disk.power_off_at(disk.operations() + self.random.below(TORN_OPERATIONS));
        }
        let changed = change(&self.hosts[&number])
            .ok()
            .filter(|_| !may_lose_power);
        let until_ms = self.now_ms + RESTART_MS;
        self.host(number).facts = None;
        if changed.is_none() {
            self.note(&format!("m{number} ends in that plan"));
            self.host(number)
                .end(may_lose_power.then_some(seed), until_ms);
        }
        self.check_kept(number, &held, decision.reason)?;
        Ok(changed)
    }

    fn rejoin(&mut self, number: u64, decision: &Decision, facts: &Facts) -> GoesOn {
        let (host, unix_ms) = (&self.hosts[&number], WALL_CLOCK_START_MS + self.now_ms);
        let (request, note) = (
            host.planner.request(&host.flags, facts, 0),
            host.planner.note(facts, &decision.voters),
        );
        match self.ask_voters(number, &decision.voters, &request)? {
            None => return Ok(false),
            Some(Response::NotListed) => self
                .host(number)
                .planner
                .handle_voter_reply(VoterReply::NotListed),
            Some(Response::Lost(note)) => {
                self.expect_mistake(number, "it is told that it has lost data")?;
                self.change_files(number, decision, |host| host.data_dir().note_rejoin(&note))?;
                return Ok(false);
            }
            Some(Response::Join(start)) => {
                let leave = |host: &Host| {
                    note.map_or(Ok(()), |note| {
                        host.data_dir().leave_old_id(
                            facts,
                            note,
                            decision.plan.old_files(),
                            unix_ms,
                        )
                    })
                };
                if self.change_files(number, decision, leave)?.is_some() {
                    self.coverage.hit("member rejoined after a mistake");
                    if self.hosts[&number].has_refused_state {
                        self.coverage
                            .hit("member rejoined after a state did not fit its log");
                    }
                    self.open(number, decision.plan, start, facts)?;
                }
            }
        }
        Ok(true)
    }

    fn repair(&mut self, number: u64, decision: &Decision, facts: &Facts) -> GoesOn {
        let source = decision.source.iter().find_map(|url| machine_at(url));
        let agrees = |to: &u64| {
            self.leader_of(*to)
                .is_some_and(|leader| !self.differs(*to, leader))
        };
        let source = source
            .filter(agrees)
            .and_then(|to| self.hosts[&to].member());
        let state = source.and_then(|member| member.stores().backend.read().ok());
        let install = |host: &Host| {
            let mut dir = host.data_dir();
            let repair = Repair::begin(&mut dir).map_err(InstallError::from);
            Ok(repair.and_then(|repair| {
                repair.check_log().map_err(InstallError::Unfit)?;
                let refusal = || InstallError::Receive(io::Error::other("no majority agrees"));
                let state = state.ok_or_else(refusal)?;
                repair.install(
                    &mut RowEncoder::new(state),
                    facts,
                    decision.plan.old_files(),
                    decision.keeps_log,
                )
            }))
        };
        let installed = self.change_files(number, decision, install)?;
        let planner = &mut self.host(number).planner;
        match installed {
            None => {}
            Some(Ok(_)) => {
                planner.begin_again();
                self.coverage.hit("member was repaired after a mistake");
            }
            Some(Err(InstallError::Directory(error))) if error.is_of_log() => {
                planner.fail(LastFailure::LostLog, [])
            }
            Some(Err(error)) => {
                planner.fail_repair(&decision.source, error.may_recover());
                self.host(number).has_refused_state |= matches!(&error, InstallError::Unfit(why) if !why.contains("never had a leader"));
                self.note(&format!("m{number} is not repaired: {error}"));
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn open(&mut self, number: u64, plan: Plan, start: Start, facts: &Facts) -> CheckResult {
        let (now_ms, has_handshakes) = (self.now_ms, self.has_handshakes);
        let host = self.host(number);
        host.machine.disk.set_capacity(None);
        let (mut dir, disk) = (
            host.data_dir(),
            Arc::new(host.machine.disk.clone()) as Arc<dyn Disk>,
        );
        let opened = dir.open(
            &disk,
            (start.clone(), plan == Plan::Force),
            recovery::restore_with_index,
        );
        let (opened, history) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                return self.fail(
                    number,
                    LastFailure::of_opening(&error, &facts.repairs),
                    &error.to_string(),
                );
            }
        };
        let _ = dir.note_forced(facts, &Planner::forced(&host.flags, facts, opened.is_new));
        let (id, cluster_id) = (opened.member_id, opened.cluster_id);
        (host.machine.member_id, host.machine.cluster_id) = (id, cluster_id);
        let remotes = match start {
            Start::Join { members, .. } => members,
            Start::Restart | Start::Found { .. } => Vec::new(),
        };
        if let Err(why) = host.machine.run_opened(opened, remotes, now_ms) {
            return self.fail(number, LastFailure::Fatal, &why);
        }
        if let Some(running) = host.machine.running.as_mut().filter(|_| has_handshakes) {
            running
                .member
                .expect_introductions(history, &running.remotes);
        }
        host.planner.run();
        host.lists_asked_ms.clear();
        (host.process, host.facts, host.refusal, host.sources) =
            (Process::Running, None, None, facts.sources.clone());
        let own_cluster = host
            .flags
            .founding
            .as_ref()
            .and_then(Start::identity)
            .map(|own| own.cluster_id);
        if host.is_stranger() && own_cluster != Some(cluster_id.0) {
            return Err(Violation::new(
                "an address is no identity",
                format!("the stranger at m{number} is recruited"),
            ));
        }
        if host.lost_id.take() == Some(id) && plan == Plan::Restart {
            return Err(Violation::new(
                "a loss is remembered",
                format!("m{number} restarts as {id}"),
            ));
        }
        // An old copy has never seen a member that has joined later.
        self.may_mix |= self.is_upgraded && matches!(plan, Plan::Rejoin(_) | Plan::AddItself);
        match plan {
            Plan::Force => self.coverage.hit("member went on alone after a mistake"),
            Plan::TakeState => self.coverage.hit("empty member took a restored state"),
            Plan::AddItself => self.coverage.hit("member added itself"),
            _ => {}
        }
        Ok(())
    }
}

/// Returns true if a running source has committed other entries than a copy into which no client has written.
fn is_foreign_to_blank(answer: &Answer, facts: &Facts) -> bool {
    let (Some(copy), Some(summary)) = (&facts.copy, &answer.summary) else {
        return false;
    };
    let own = &copy.summary.history;
    own.is_blank
        && summary.is_running
        && facts.sources.contains(&answer.urls)
        && own.is_in_line_with(&summary.history) == Some(false)
}

impl Host {
    pub(super) fn data_dir(&self) -> DataDir {
        self.machine.data_dir(self.machine.disk.clone())
    }
}
