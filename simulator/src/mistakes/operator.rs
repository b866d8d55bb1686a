//! The operator: faults, mistakes, and the advice that refusals print.
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::{
    HasStarted as _, InitialMember, LineageSummary, MemberChange, RestoreConfig, Sequential,
    backend_path, restore_backup,
};
use quorate_disk::{CrashPolicy, Disk, SimDisk};
use quorate_node::data_dir::{Content, REPLACED_FILE};
use quorate_node::start::{Plan, Refusal};
use quorate_proto::MemberId;

use super::host::{Host, Process, STRANGER, Settings, TOKEN, name_of, number_of};
use super::{CheckResult, Run, STEP_MS};
use crate::check::Violation;
use crate::node::{DATA_DIR, Machine, machine_at, peer_url};

/// Name of the check that the members become one cluster.
const WAY_OUT: &str = "there is a way out";
/// Number of steps in which the members must become one cluster again.
const WAY_OUT_STEPS_MAX: u64 = 2_000;
/// Number of steps after which the operator sees that there are two clusters.
const SPLIT_STEPS: u64 = 300;
const HISTORY: &str = "/data/member/history";
pub(super) const BACKUP: &str = "/backup.db";

/// Things that the operator has put away.
#[derive(Default)]
pub(super) struct Shelf {
    pub(super) backup: Option<Vec<u8>>,
    /// An earlier volume of each host, or a copy of it.
    volumes: BTreeMap<u64, SimDisk>,
    /// The writes in the snapshots that were saved on advice, and in the directories that were moved aside.
    pub(super) writes: BTreeSet<u64>,
}

/// Event that raft must survive.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    LosePower,
    Isolate,
    Reconnect,
    ChangeHarmlessFlags,
    TakeBackup,
    CopyVolume,
    FillDisk,
}

#[derive(Clone, Copy, Debug)]
enum Mistake {
    Restore,
    Force,
    NameSurvivor,
    LoseVolume,
    /// Puts back a lost volume, or an older copy. It may be damaged.
    ReturnVolume,
    /// Lets all hosts run without their volumes for a while, and puts back some.
    RunInterim,
    ReuseAddress,
    ShortenList,
    RemoveFlags,
    DamageDatabase,
    LoseLog,
    LoseHistory,
    FollowAdvice,
}

#[rustfmt::skip]
const FAULTS: [Fault; 10] = {
    use Fault::*;
    [Kill, LosePower, Isolate, Reconnect, Reconnect, ChangeHarmlessFlags, TakeBackup, CopyVolume, CopyVolume, FillDisk]
};

#[rustfmt::skip]
const MISTAKES: [Mistake; 18] = {
    use Mistake::*;
    [
        Restore, Restore, Force, NameSurvivor, LoseVolume, LoseVolume, ReturnVolume, ReturnVolume, ReturnVolume, RunInterim,
        ReuseAddress, ShortenList, RemoveFlags, DamageDatabase, DamageDatabase, LoseLog, LoseHistory, FollowAdvice,
    ]
};

/// Mistakes of the seeds with the focus on damaged forks.
#[rustfmt::skip]
const FORKS_AND_DAMAGE: [Mistake; 7] = {
    use Mistake::*;
    [RunInterim, ReturnVolume, Force, Restore, LoseHistory, DamageDatabase, DamageDatabase]
};

impl Run {
    /// Mixes writes, faults and mistakes. Each of these hits one host, several or all.
    pub(super) fn err_for_a_while(&mut self) -> CheckResult {
        let (mistakes, mistake_one_in) = match self.has_focus {
            true => (&FORKS_AND_DAMAGE[..], 1),
            false => (&MISTAKES[..], self.random.choose(&[0, 2, 2, 2, 3, 3])),
        };
        let steps = self.random.choose(&[3, 25, 25, 25]);
        self.write_for(steps)?;
        if self.is_upgraded {
            self.upgrade()?;
        }
        for _ in 0..self.random.between(6, 16) {
            let mut hosts = self.numbers();
            for _ in 0..self.random.choose(&[0, 1, hosts.len() as u64 - 1]) {
                hosts.remove(usize::try_from(self.random.below(hosts.len() as u64)).unwrap_or(0));
            }
            if self.random.one_in(mistake_one_in) {
                let mistake = self.random.pick(mistakes).unwrap_or(Mistake::Force);
                self.note(&format!("the operator errs on {hosts:?}: {mistake:?}"));
                self.mistakes += 1;
                if matches!(mistake, Mistake::RunInterim) {
                    self.err(Mistake::LoseVolume, &self.numbers());
                    self.write_for(80)?;
                }
                self.err(mistake, &hosts);
            } else {
                let fault = self.random.pick(&FAULTS).unwrap_or(Fault::Kill);
                self.note(&format!("fault on {hosts:?}: {fault:?}"));
                hosts
                    .into_iter()
                    .for_each(|number| self.inject(fault, number));
            }
            let steps = self.random.choose(&[0, 0, 3, 20, 30, 80]);
            self.write_for(steps)?;
        }
        Ok(())
    }

    /// Restarts all members without their stored histories, as after an upgrade.
    fn upgrade(&mut self) -> CheckResult {
        for host in self.hosts.values_mut() {
            host.end(None, 0);
            let _ = host.machine.disk.remove_file(Path::new(HISTORY));
        }
        self.write_for(40)?;
        self.may_mix = false;
        Ok(())
    }

    fn write_for(&mut self, steps: u64) -> CheckResult {
        let one_in = self.random.choose(&[0, 2, 4, 10]);
        for _ in 0..steps {
            self.step()?;
            let number = self.random.choose(&self.numbers());
            if self.random.one_in(one_in) {
                self.write(number)?;
            }
        }
        Ok(())
    }

    /// Ends a process. It is started again a little later, or much later.
    fn stop(&mut self, number: u64, lost_power: Option<u64>) -> &mut Host {
        let until_ms = self.now_ms + STEP_MS * self.random.choose(&[1, 1, 1, 4, 15, 50]);
        let host = self.host(number);
        host.end(lost_power, until_ms);
        host
    }

    fn inject(&mut self, fault: Fault, number: u64) {
        let seed = self.random.number();
        let percent = self.random.choose(&[20, 150, 150]);
        match fault {
            Fault::Kill => _ = self.stop(number, None),
            Fault::LosePower => _ = self.stop(number, Some(seed)),
            Fault::Isolate => _ = self.isolated.insert(number),
            Fault::Reconnect => self.isolated.clear(),
            Fault::ChangeHarmlessFlags => {
                let settings = &mut self.stop(number, None).settings;
                settings.rejoins = !seed.is_multiple_of(4);
                settings.follows = settings.rejoins && seed.is_multiple_of(3);
            }
            Fault::TakeBackup => self.take_backup(number),
            Fault::CopyVolume if self.hosts[&number].is_stranger() => {}
            Fault::CopyVolume => {
                let copy = self.hosts[&number]
                    .machine
                    .disk
                    .crash(&CrashPolicy::KeepAll);
                self.shelf.volumes.insert(number, copy);
            }
            Fault::FillDisk => self.host(number).room_percent = Some(percent),
        }
    }

    pub(super) fn take_backup(&mut self, number: u64) {
        let machine = &self.hosts[&number].machine;
        let backup = machine
            .running
            .as_ref()
            .filter(|r| r.is_ready)
            .and_then(|_| machine.save_backup().ok());
        self.shelf.backup = backup.or(self.shelf.backup.take());
    }

    fn err(&mut self, mistake: Mistake, hosts: &[u64]) {
        let chosen = self.random.choose(&self.numbers());
        let tag = self.mistakes;
        if matches!(mistake, Mistake::Restore) && self.shelf.backup.is_none() {
            self.take_backup(chosen);
        }
        let all = self.numbers();
        let loses_others = self.random.one_in(2);
        for number in hosts.iter().copied() {
            let empty = SimDisk::new(self.random.number());
            let host = self.stop(number, None);
            let disk = host.machine.disk.clone();
            match mistake {
                Mistake::Restore => {
                    let restored = self.restored(number).unwrap_or(empty);
                    self.swap_volume(number, restored);
                }
                Mistake::Force => host.settings.forces = true,
                Mistake::NameSurvivor => host.settings.survivor = Some(format!("m{chosen}:{tag}")),
                Mistake::LoseVolume => self.swap_volume(number, empty),
                Mistake::ReturnVolume | Mistake::RunInterim => {
                    if let Some(volume) = self.shelf.volumes.remove(&number) {
                        if self.random.one_in(3) {
                            damage_database(&volume);
                        }
                        self.swap_volume(number, volume);
                    }
                }
                Mistake::ReuseAddress => {
                    self.swap_volume(number, empty);
                    return self.host(number).machine.number = STRANGER;
                }
                Mistake::ShortenList => return host.settings.initial = vec![number],
                Mistake::RemoveFlags => host.remove_flags(&all),
                Mistake::DamageDatabase => damage_database(&disk),
                Mistake::LoseLog => {
                    for name in disk.list(&Machine::wal_dir()).unwrap_or_default() {
                        let is_segment = name.to_string_lossy().ends_with(".wal");
                        let _ =
                            is_segment.then(|| disk.remove_file(&Machine::wal_dir().join(name)));
                    }
                }
                Mistake::LoseHistory => _ = disk.remove_file(Path::new(HISTORY)),
                Mistake::FollowAdvice => self.follow_advice(number),
            }
        }
        if matches!(mistake, Mistake::Restore) && loses_others {
            let others = Vec::from_iter(all.into_iter().filter(|number| !hosts.contains(number)));
            self.err(Mistake::LoseVolume, &others);
        }
    }

    /// Gives a stopped host another volume, and puts its own on the shelf.
    pub(super) fn swap_volume(&mut self, number: u64, volume: SimDisk) {
        let host = self.host(number);
        volume.set_capacity(None);
        let old = std::mem::replace(&mut host.machine.disk, volume);
        let was_stranger = host.is_stranger();
        host.machine.number = number_of(number);
        host.lost_id = None;
        host.refusal = None;
        if !was_stranger {
            self.shelf.volumes.insert(number, old);
        }
    }

    /// Returns a new volume on which the backup is restored for a host.
    pub(super) fn restored(&mut self, number: u64) -> Option<SimDisk> {
        let disk = SimDisk::new(self.random.number());
        disk.poke(Path::new(BACKUP), self.shelf.backup.clone()?)
            .ok()?;
        let member = |number: &u64| InitialMember {
            name: name_of(*number),
            peer_urls: vec![peer_url(*number)],
        };
        let restore = RestoreConfig {
            backup: PathBuf::from(BACKUP),
            data_dir: PathBuf::from(DATA_DIR),
            name: name_of(number),
            members: self.side_of(false).iter().map(member).collect(),
            token: TOKEN.to_owned(),
            log: self.hosts[&number].machine.limits.wal_options(),
            ..RestoreConfig::default()
        };
        restore_backup(
            &(Arc::new(disk.clone()) as Arc<dyn Disk>),
            &restore,
            &mut Sequential,
        )
        .ok()?;
        self.restores += 1;
        Some(disk)
    }

    /// Does what the refusal of a stopped host says.
    fn follow_advice(&mut self, number: u64) {
        let Some(refusal) = self.host(number).refusal.take() else {
            return;
        };
        let after = |words: &str| Some(refusal.detail.split_once(words)?.1);
        match refusal.plan {
            Plan::Refuse(Refusal::AnotherHistory) if self.hosts[&number].flags.is_survivor() => {
                let id = after("--survivor=").and_then(id_to_set_aside);
                let until_ms = self.now_ms + self.random.choose(&[0, 3_000]);
                self.name_survivor(number);
                for host in self
                    .hosts
                    .values_mut()
                    .filter(|host| host.address != number)
                {
                    host.settings.set_aside = id;
                    host.process = Process::Down { until_ms };
                }
            }
            Plan::Refuse(Refusal::AnotherHistory) => {
                self.host(number).settings.set_aside = id_to_set_aside(&refusal.detail);
                self.coverage.hit("history was disowned");
            }
            Plan::Refuse(Refusal::Behind) => match after("the member at ").and_then(machine_at) {
                Some(ahead) if self.hosts[&ahead].has_log_and_database() => {
                    self.name_survivor(ahead)
                }
                Some(ahead) => {
                    let until_ms = self.now_ms + 10_000;
                    self.host(ahead).end(None, until_ms);
                }
                None => {}
            },
            // A sole voter serves before it is told of its removal. Each exit advises to move the directory aside.
            Plan::Exit if self.hosts[&number].removals > 1 => {
                self.host(number).removals = 0;
                self.swap_volume(number, SimDisk::new(self.now_ms));
            }
            Plan::Refuse(Refusal::NoRoom) | Plan::Exit => self.host(number).room_percent = None,
            Plan::Refuse(Refusal::Barred) => {
                let _ = self.hosts[&number]
                    .machine
                    .disk
                    .remove_file(&Path::new(DATA_DIR).join("member/repairs.json"));
            }
            Plan::Refuse(Refusal::NotListed) | Plan::Leave => {
                self.swap_volume(number, SimDisk::new(self.now_ms))
            }
            _ => {}
        }
    }

    /// Restarts all hosts with `--survivor`.
    fn name_survivor(&mut self, survivor: u64) {
        self.note(&format!("the operator names m{survivor}"));
        for host in self.hosts.values_mut() {
            host.end(None, 0);
            host.settings.survivor = Some(format!("{}:{}", name_of(survivor), self.now_ms));
            host.settings.moves = false;
        }
    }

    /// Ends the faults and mistakes, and checks that the members become one cluster. That must also outlast a further damage.
    pub(super) fn find_way_out(&mut self) -> CheckResult {
        self.isolated.clear();
        if self.mistakes > 0 && !self.begin_recovery() {
            return Ok(());
        }
        match self.converge() {
            // A survivor without writes yields to a restored member. If that one is broken, only another restore helps.
            Err(stuck) if stuck.check == WAY_OUT && !self.has_whole_host() => return Ok(()),
            converged => converged?,
        }
        let replaced = Path::new(DATA_DIR).join("member").join(REPLACED_FILE);
        let has_replaced = |number: &u64| self.hosts[number].machine.disk.peek(&replaced).is_ok();
        match self.numbers().into_iter().find(has_replaced) {
            Some(number) if self.random.one_in(3) => {
                self.err(Mistake::DamageDatabase, &[number]);
                self.converge()
            }
            _ => Ok(()),
        }
    }

    pub(super) fn converge(&mut self) -> CheckResult {
        for step in 1..=WAY_OUT_STEPS_MAX {
            self.step()?;
            if step % SPLIT_STEPS == 0 && self.mistakes > 0 {
                self.correct_member_list()?;
                self.intervene(step > SPLIT_STEPS);
            }
            for number in self.numbers() {
                if matches!(self.hosts[&number].process, Process::Down { .. }) {
                    self.follow_advice(number);
                }
            }
            let first = self.numbers()[0];
            let leader = self.leader_of(first);
            let follows =
                |host: &Host| host.machine.is_voter() && self.leader_of(host.address) == leader;
            if leader.is_some() && self.hosts.values().all(follows) && self.write(first)? {
                return Ok(());
            }
        }
        Err(Violation::new(WAY_OUT, self.describe_hosts()))
    }

    fn has_whole_host(&self) -> bool {
        self.hosts.values().any(Host::has_log_and_database)
    }

    pub(super) fn describe_hosts(&self) -> String {
        let describe = |host: &Host| {
            let links = host.machine.links.len();
            (
                host.address,
                host.process,
                self.leader_of(host.address),
                links,
            )
        };
        let states = Vec::from_iter(self.hosts.values().map(describe));
        format!("the hosts, their processes, leaders and links: {states:?}")
    }

    /// Does what etcd needs too: updates the URL of a leader that was forced at a new address, and removes a learner or a member that
    /// has never started if it has moved, or its flags name another cluster.
    pub(super) fn correct_member_list(&mut self) -> CheckResult {
        let Some(leader) = self.leader().filter(|_| self.is_scripted) else {
            return Ok(());
        };
        let machine = &self.hosts[&leader].machine;
        let members = machine.member().map(|m| m.status().members());
        let is_elsewhere = |host: &Host| host.machine.cluster_id != machine.cluster_id;
        let mut changes = Vec::new();
        for member in members.iter().flat_map(|members| members.iter()) {
            let id = MemberId(member.id);
            let peer_urls = vec![peer_url(leader)];
            let address = member.peer_ur_ls.first().and_then(|url| machine_at(url));
            let host = address.and_then(|address| self.hosts.get(&address));
            if id == machine.member_id && member.peer_ur_ls != peer_urls {
                changes.push(MemberChange::Update { id, peer_urls });
            } else if (member.is_learner || !member.has_started()) && host.is_none_or(is_elsewhere)
            {
                changes.push(MemberChange::Remove { id });
            }
        }
        for change in changes {
            self.change(leader, change)?;
        }
        Ok(())
    }

    /// Gives an empty volume to each member of another cluster than the survivor's, as `doctor` advises. Restarts those that run without
    /// a leader, and `replaces` them at a later time. A refused member has only its advice. Names a survivor again if nobody leads.
    fn intervene(&mut self, replaces: bool) {
        let mut hosts = Vec::from_iter(self.hosts.values());
        hosts.sort_by_key(|host| !host.flags.is_survivor());
        let Some(leader) = hosts.iter().find_map(|host| self.leader_of(host.address)) else {
            // A member that keeps exiting completes a quorum after each start, so no survivor takes over while it has its data.
            if let Some(number) = self
                .dispensable_member_that_keeps_exiting()
                .filter(|_| replaces)
            {
                self.host(number).asks_for_replacement = false;
                self.coverage.hit("member was replaced on its own advice");
                self.empty(number);
            }
            self.choose_survivor();
            return;
        };
        let cluster_id = self.hosts[&leader].machine.cluster_id.0;
        for number in self.numbers() {
            // It follows the leader after each start, until it meets the entry that contradicts its own.
            let keeps_exiting = std::mem::take(&mut self.host(number).asks_for_replacement);
            if keeps_exiting && replaces && number != leader {
                self.coverage.hit("member was replaced on its own advice");
                self.empty(number);
                continue;
            }
            let host = &self.hosts[&number];
            let stopped = host.shown.as_ref().and_then(|shown| shown.summary.clone());
            let is_apart = |summary: LineageSummary| match self.leader_of(number) {
                _ if ![0, cluster_id].contains(&summary.cluster_id) => true,
                None => replaces,
                Some(own) => own != leader,
            };
            // A member that has only the note of a rejoin sends no lineage summary.
            let awaits_rejoin = host.shown.is_some() && host.state.facts().note.is_some();
            if host
                .history_summary(None)
                .or(stopped)
                .map_or(awaits_rejoin && replaces, is_apart)
            {
                self.empty(number);
            } else if host.member().is_some() && self.leader_of(number).is_none() {
                self.stop(number, None);
            }
        }
    }

    /// Returns a host that has exited with the advice to replace it, if another host can be the survivor.
    fn dispensable_member_that_keeps_exiting(&self) -> Option<u64> {
        let host = self.hosts.values().find(|host| host.asks_for_replacement)?;
        let can_survive =
            |other: &Host| other.address != host.address && other.has_log_and_database();
        self.hosts.values().any(can_survive).then_some(host.address)
    }

    /// Stops a host, and gives it an empty volume.
    fn empty(&mut self, number: u64) {
        self.note(&format!("the operator empties m{number}"));
        self.stop(number, None);
        self.swap_volume(number, SimDisk::new(self.now_ms));
    }

    /// Takes the wrong flags away, and names a survivor. Returns false if there is none.
    fn begin_recovery(&mut self) -> bool {
        let all = self.numbers();
        for number in all.iter().copied() {
            self.host(number).end(None, 0);
            self.host(number).remove_flags(&all);
            if self.hosts[&number].is_stranger() {
                self.swap_volume(number, SimDisk::new(number));
            }
        }
        self.choose_survivor()
    }

    /// Names any host that has a log and a database. Returns false if there is none.
    fn choose_survivor(&mut self) -> bool {
        let is_whole = |number: &u64| self.hosts[number].has_log_and_database();
        let mut whole = Vec::from_iter(self.numbers().into_iter().filter(is_whole));
        // A member without writes that is named beside one with writes says so.
        let has_writes = |number: &u64| !self.hosts[number].writes_at_path().is_empty();
        if self.is_scripted && whole.iter().any(has_writes) {
            whole.retain(has_writes);
        }
        let survivor = self.random.pick(&whole).filter(|_| self.has_handshakes);
        survivor
            .inspect(|survivor| self.name_survivor(*survivor))
            .is_some()
    }
}

impl Host {
    pub(super) fn has_log_and_database(&self) -> bool {
        let copy = self
            .machine
            .data_dir(self.machine.disk.crash(&CrashPolicy::KeepAll));
        let facts = copy.read(false).unwrap_or_default();
        facts.content == Content::Data && facts.copy.is_some_and(|copy| copy.whole.is_some())
    }

    fn remove_flags(&mut self, all: &[u64]) {
        self.refusal = None;
        self.settings = Settings {
            initial: all.to_vec(),
            rejoins: self.settings.rejoins,
            follows: self.settings.follows,
            ..Settings::default()
        };
    }
}

/// Returns the value of the first `--set-aside` in a text.
fn id_to_set_aside(text: &str) -> Option<u64> {
    u64::from_str_radix(text.split_once("--set-aside=")?.1.get(..16)?, 16).ok()
}

/// Makes a database unreadable, and leaves its values where a person can find them.
pub(super) fn damage_database(disk: &SimDisk) {
    let path = &backend_path(Path::new(DATA_DIR));
    if let Ok(mut bytes) = disk.peek(path) {
        bytes.iter_mut().take(8_192).for_each(|byte| *byte = 0x55);
        let _ = disk.poke(path, bytes);
    }
}
