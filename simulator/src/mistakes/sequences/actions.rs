//! Actions of an operator, a script or the network on a cluster of three. Members are named by their numbers.
use quorate_core::MemberChange;
use quorate_disk::SimDisk;

use super::{LONG_STEPS, Sequence};
use crate::check::Violation;
use crate::mistakes::CheckResult;
use crate::mistakes::directories::{Loss, copy_over};
use crate::mistakes::host::{Host, Process, SITE_SIZE, number_of};
use crate::node::peer_url;

/// The addresses of each site begin after these.
const OTHER_SITE: u64 = SITE_SIZE;
const LONE_SITE: u64 = 2 * SITE_SIZE;
const COPY_SITE: u64 = 4 * SITE_SIZE;
/// Number of terms that [`Action::Age`] adds.
const AGE_TERMS: u64 = 6;

type Members = &'static [u64];
const ALL: Members = &[1, 2, 3, 4, 5];

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Restart(Members),
    Cut(u64),
    Heal,
    /// Changes the leader several times, with a write in each term.
    Age,
    Lose(Loss, Members),
    /// Puts the hidden directories back.
    Return,
    Wipe(Members),
    /// Copies the directories of all members to the shelf.
    Shelve,
    /// Starts members on their copies from the shelf. They reach the others only after a while.
    RollBack(Placing, Members),
    /// Copies the cluster to other addresses, and starts that copy with `--update-peer-urls`.
    Rehearse(Placing, Rehearsal),
    Move(Move),
    /// Restarts one member after the other with `--update-peer-urls`, and the right list.
    SetFlag,
    DropFlag,
    /// Moves one member with `member update`. The lists of the others stay.
    MoveAlone(u64),
    /// The same, and starts it with the flag and the addresses that all members will have later.
    MoveAhead(u64),
    /// Adds the members one after the other.
    Add(Members),
    Remove(u64),
    Replace(u64),
    Force(u64),
    /// Restarts the members with `--survivor`, which names the last of them.
    Survive(Members),
    Restore(Members),
    ToggleRejoin,
    FollowDoctor,
    /// Member 2 stops and loses its directory. Member 3 is restarted, as the first reaction to a lost quorum.
    Outage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placing {
    IntoEmpty,
    /// The files of the earlier directory stay, unless the copy has their names.
    Over,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rehearsal {
    Plain,
    /// The copy is killed after it has recorded one URL.
    Interrupted,
    /// The list has the original's address for the last member.
    WithOldAddress,
    /// The same, and the copies still advertise the addresses of their originals.
    WithOldAdvertisement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    Plain,
    Interrupted,
    WithoutFlag,
    /// The last member starts only after the others have recorded their URLs.
    OneLate,
    /// The last member keeps its address.
    OneStays,
}

#[rustfmt::skip]
pub(super) const ACTIONS: &[Action] = {
    use Action::*;
    use Loss::{Deleted, Hidden};
    use Placing::{IntoEmpty, Over};
    use self::Move as M;
    &[
        Restart(&[1]), Restart(&[2, 3]), Restart(ALL), Cut(1), Cut(3), Heal, Age,
        Lose(Deleted, &[1]), Lose(Deleted, &[2]), Lose(Deleted, &[1, 2]), Lose(Deleted, ALL),
        Lose(Hidden, &[1]), Lose(Hidden, &[2, 3]), Lose(Hidden, ALL), Return,
        Wipe(&[1]), Wipe(&[2, 3]), Wipe(ALL), Shelve,
        RollBack(IntoEmpty, &[1]), RollBack(IntoEmpty, &[2, 3]), RollBack(Over, &[1]), RollBack(Over, ALL),
        Rehearse(IntoEmpty, Rehearsal::Plain), Rehearse(Over, Rehearsal::Plain),
        Rehearse(IntoEmpty, Rehearsal::Interrupted), Rehearse(IntoEmpty, Rehearsal::WithOldAddress),
        Rehearse(IntoEmpty, Rehearsal::WithOldAdvertisement),
        Move(M::Plain), Move(M::Interrupted), Move(M::WithoutFlag), Move(M::OneLate), Move(M::OneStays),
        SetFlag, DropFlag, MoveAlone(3), MoveAhead(1), Add(&[4]), Add(&[4, 5]), Remove(3), Replace(1), Replace(2),
        Force(1), Force(3), Survive(&[3]), Survive(&[1, 2, 3]), Restore(&[1, 2]), Restore(ALL),
        ToggleRejoin, FollowDoctor, Outage,
    ]
};

impl Sequence {
    pub(super) fn perform(&mut self, action: Action) -> CheckResult {
        self.run.note(&format!("action: {action:?}"));
        self.run.mistakes += 1;
        match action {
            Action::Restart(members) => _ = self.stop(members),
            Action::Cut(member) => self.run.isolated.extend(self.addresses(&[member])),
            Action::Heal => self.run.isolated.clear(),
            Action::Age => self.age()?,
            Action::Lose(loss, members) => self.lose(loss, members),
            Action::Return => self.return_directories(),
            Action::Wipe(members) => {
                for address in self.choose(members) {
                    self.run.move_aside(address, SimDisk::new(address));
                }
            }
            Action::Shelve => self.shelve(),
            Action::RollBack(placing, members) => self.roll_back(placing, members)?,
            Action::Rehearse(placing, rehearsal) => self.rehearse(placing, rehearsal)?,
            Action::Move(kind) => self.move_all(kind)?,
            Action::SetFlag => self.set_flag()?,
            Action::DropFlag => self.drop_flag(),
            Action::MoveAlone(member) => self.move_alone(member)?,
            Action::MoveAhead(member) => self.move_ahead(member)?,
            Action::Add(members) => {
                for (position, &member) in members.iter().enumerate() {
                    self.run.wait(if position > 0 { LONG_STEPS } else { 0 })?;
                    self.add(member)?;
                }
            }
            Action::Remove(member) => self.remove(member)?,
            Action::Replace(member) => {
                for address in self.addresses_if_whole(member)? {
                    self.run.replace(address)?;
                }
            }
            Action::Force(member) => {
                for address in self.choose(&[member]) {
                    let settings = &mut self.run.host(address).settings;
                    settings.forces = true;
                    settings.moves = false;
                }
            }
            Action::Survive(members) => self.survive(members),
            Action::Restore(members) => {
                for address in self.choose(members) {
                    let restored = self.run.restored(address);
                    let volume = restored.unwrap_or_else(|| SimDisk::new(address));
                    self.run.move_aside(address, volume);
                }
            }
            Action::ToggleRejoin => {
                for address in self.stop(ALL) {
                    let settings = &mut self.run.host(address).settings;
                    settings.rejoins = !settings.rejoins;
                    settings.follows &= settings.rejoins;
                }
            }
            Action::FollowDoctor => {
                // The recommendations assume that the members which cannot be reached are lost.
                let is_down = |host: &Host| !host.is_ready();
                let has_gaps =
                    !self.run.isolated.is_empty() || self.run.hosts.values().any(is_down);
                self.has_chosen |= self.run.follow_doctor()? && has_gaps;
            }
            Action::Outage => {
                self.write()?;
                for address in self.choose(&[2]) {
                    self.run.move_aside(address, SimDisk::new(address));
                }
                self.stop(&[3]);
            }
        }
        Ok(())
    }

    /// Returns the addresses of those of the `members` that the original cluster has.
    fn addresses(&self, members: &[u64]) -> Vec<u64> {
        let mut side = self.run.side_of(false);
        side.retain(|address| members.contains(&number_of(*address)));
        side
    }

    /// Returns the address of a member, if the cluster has it and is in good order.
    fn addresses_if_whole(&mut self, member: u64) -> CheckResult<Vec<u64>> {
        let is_spare = self.is_whole()? && self.run.side_of(false).len() > 2;
        let mut addresses = self.addresses(&[member]);
        addresses.retain(|_| is_spare);
        Ok(addresses)
    }

    /// Stops members, which their supervisors start again. Returns their addresses.
    fn stop(&mut self, members: &[u64]) -> Vec<u64> {
        let addresses = self.addresses(members);
        for &address in &addresses {
            let host = self.run.host(address);
            self.has_chosen |= host.loss.is_some();
            host.end(None, 0);
        }
        addresses
    }

    /// Stops members for an action with which the operator accepts a loss of writes.
    fn choose(&mut self, members: &[u64]) -> Vec<u64> {
        self.has_chosen = true;
        self.stop(members)
    }

    /// Takes directories from their paths. Stopped members that are then a majority of their list cannot tell that from a first start.
    fn lose(&mut self, loss: Loss, members: Members) {
        for address in self.addresses(members) {
            self.run.host(address).lose_directory(loss);
        }
        let hosts = &self.run.hosts;
        let is_empty = |address: &&u64| {
            let host = hosts.get(*address);
            host.is_some_and(|host| host.member().is_none() && !host.has_log_and_database())
        };
        let may_bootstrap = |address: &u64| {
            let list = &hosts[address].settings.initial;
            list.iter().filter(is_empty).count() > list.len() / 2
        };
        self.has_chosen |= self.addresses(ALL).iter().any(may_bootstrap);
    }

    fn age(&mut self) -> CheckResult {
        for _ in 0..AGE_TERMS {
            let Some(leader) = self.run.leader() else {
                break;
            };
            let is_newly_cut = self.run.isolated.insert(leader);
            self.run.wait(15)?;
            if is_newly_cut {
                self.run.isolated.remove(&leader);
            }
            self.run.wait(10)?;
            self.write()?;
        }
        Ok(())
    }

    pub(super) fn return_directories(&mut self) {
        for address in self.addresses(ALL) {
            self.run.host(address).return_directory();
        }
    }

    pub(super) fn shelve(&mut self) {
        for address in self.stop(ALL) {
            let copy = self.run.hosts[&address].copy_directory();
            self.copies.insert(number_of(address), copy);
        }
    }

    fn roll_back(&mut self, placing: Placing, members: Members) -> CheckResult {
        let chosen = self.choose(members);
        for &address in &chosen {
            if placing == Placing::IntoEmpty {
                self.run.move_aside(address, SimDisk::new(address));
            }
            let host = self.run.host(address);
            host.lost_id = None;
            if let Some(copy) = self.copies.get(&number_of(address)) {
                copy_over(copy, &host.machine.disk);
            }
        }
        let isolated = self.run.isolated.clone();
        let others = self.addresses(ALL).into_iter();
        self.run
            .isolated
            .extend(others.filter(|address| !chosen.contains(address)));
        self.run.wait(30)?;
        self.run.isolated = isolated;
        Ok(())
    }

    fn rehearse(&mut self, placing: Placing, rehearsal: Rehearsal) -> CheckResult {
        let must_serve = self.is_whole()? && !self.has_chosen && placing == Placing::IntoEmpty;
        let originals = self.addresses(ALL);
        // A member without data is no copy. If its list has an address of the original, it is meant to join that.
        let has_data = |address: &u64| {
            let host = &self.run.hosts[address];
            host.loss.is_none() && host.has_log_and_database()
        };
        let has_old_address = !matches!(rehearsal, Rehearsal::Plain | Rehearsal::Interrupted);
        if has_old_address && !originals.iter().all(has_data) {
            return Ok(());
        }
        let mut list = Vec::from_iter(originals.iter().map(|a| COPY_SITE + number_of(*a)));
        let mut earlier = self.run.take_copies();
        if has_old_address {
            list.pop();
            list.extend(originals.last());
        }
        for (original, &address) in originals.iter().zip(&list).filter(|(o, a)| o != a) {
            let original = &self.run.hosts[original];
            let mut copy = original.twin_at(address);
            if let Some(earlier) = earlier
                .remove(&address)
                .filter(|_| placing == Placing::Over)
            {
                copy.machine.disk = earlier.machine.disk.kill();
            }
            copy_over(&original.copy_directory(), &copy.machine.disk);
            copy.is_copy = true;
            copy.settings.take_flag(&list);
            copy.settings.advertises =
                (rehearsal == Rehearsal::WithOldAdvertisement).then_some(original.address);
            self.run.hosts.insert(address, copy);
        }
        let copies = self.run.side_of(true);
        match rehearsal {
            Rehearsal::Interrupted => self.wait_for_update()?,
            _ => self.run.wait(50)?,
        }
        for &address in &copies {
            self.run.host(address).end(None, 0);
        }
        self.run.wait(50)?;
        let is_led = |address: &u64| self.run.leader_of(*address).is_some();
        if must_serve && copies.len() == list.len() && !copies.iter().all(is_led) {
            let text = format!("the copies {copies:?} do not all have a leader");
            return Err(Violation::new("a quorum with good data serves", text));
        }
        Ok(())
    }

    /// Waits until a member has recorded a URL, or for five seconds.
    fn wait_for_update(&mut self) -> CheckResult {
        let count = |this: &Self| this.run.coverage.count("member recorded a new peer URL");
        let before = count(self);
        for _ in 0..50 {
            if count(self) == before {
                self.run.step()?;
            }
        }
        Ok(())
    }

    fn move_all(&mut self, kind: Move) -> CheckResult {
        let old = self.stop(ALL);
        let site = if old[0] < OTHER_SITE { OTHER_SITE } else { 0 };
        let mut new = Vec::from_iter(old.iter().map(|address| site + number_of(*address)));
        let last = old.len() - 1;
        if kind == Move::OneStays {
            new[last] = old[last];
        }
        self.run.isolated.clear();
        let hosts = Vec::from_iter(
            old.iter()
                .filter_map(|address| self.run.hosts.remove(address)),
        );
        for (mut host, &address) in hosts.into_iter().zip(&new) {
            host.address = address;
            host.settings.take_flag(&new);
            host.settings.moves = kind != Move::WithoutFlag;
            self.run.hosts.insert(address, host);
        }
        match kind {
            Move::Interrupted => {
                self.wait_for_update()?;
                self.stop(ALL);
            }
            Move::OneLate => {
                let until_ms = self.run.now_ms + 6_000;
                self.run.host(new[last]).process = Process::Down { until_ms };
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn set_flag(&mut self) -> CheckResult {
        let list = self.addresses(ALL);
        for &address in &list {
            self.stop(&[number_of(address)]);
            self.run.host(address).settings.take_flag(&list);
            self.run.wait(40)?;
        }
        Ok(())
    }

    fn drop_flag(&mut self) {
        for address in self.stop(ALL) {
            self.run.host(address).settings.moves = false;
        }
    }

    fn move_alone(&mut self, member: u64) -> CheckResult {
        for old in self.addresses_if_whole(member)? {
            let site = if old < LONE_SITE {
                LONE_SITE
            } else {
                3 * SITE_SIZE
            };
            let new = site + member;
            let Some(mut host) = self.run.hosts.remove(&old) else {
                continue;
            };
            host.end(None, 0);
            host.address = new;
            self.run.wait(20)?;
            self.update_url(new)?;
            self.run.hosts.insert(new, host);
            self.run.host(new).settings.initial = self.addresses(ALL);
        }
        Ok(())
    }

    fn move_ahead(&mut self, member: u64) -> CheckResult {
        let old = self.addresses(&[member]);
        self.move_alone(member)?;
        let moved = self.addresses(&[member]).into_iter();
        for new in moved.filter(|address| !old.contains(address)) {
            let all = self.addresses(ALL).into_iter();
            let list = Vec::from_iter(all.map(|address| new - member + number_of(address)));
            self.run.host(new).settings.take_flag(&list);
        }
        Ok(())
    }

    /// Runs `member update` for the member that belongs at an address.
    pub(super) fn update_url(&mut self, address: u64) -> CheckResult {
        if let Some(leader) = self.run.leader()
            && let Some(id) = self.run.listed_id(leader, address)
        {
            let peer_urls = vec![peer_url(address)];
            self.run
                .change(leader, MemberChange::Update { id, peer_urls })?;
        }
        Ok(())
    }

    /// Adds a member, and writes it into the list of each member that has the flag.
    fn add(&mut self, member: u64) -> CheckResult {
        let Some(leader) = self.run.leader() else {
            return Ok(());
        };
        let address = leader - number_of(leader) + member;
        if !self.addresses(&[member]).is_empty() || self.run.add_learner(leader, address)?.is_none()
        {
            return Ok(());
        }
        let mut host = self.run.hosts[&leader].twin_at(address);
        host.settings.joins = true;
        host.settings.forces = false;
        self.run.hosts.insert(address, host);
        let list = self.addresses(ALL);
        for &other in &list {
            let settings = &mut self.run.host(other).settings;
            if other == address || settings.moves {
                settings.initial.clone_from(&list);
            }
        }
        Ok(())
    }

    fn remove(&mut self, member: u64) -> CheckResult {
        for address in self.addresses_if_whole(member)? {
            let Some(leader) = self.run.leader() else {
                continue;
            };
            let id = self.run.hosts[&address].machine.member_id;
            self.run.host(address).settings.follows = false;
            self.run.change(leader, MemberChange::Remove { id })?;
            self.run.wait(15)?;
            let leader = self.run.leader().filter(|leader| *leader != address);
            if leader.is_some_and(|leader| self.run.listed_id(leader, address).is_none()) {
                self.run.hosts.remove(&address);
            }
        }
        Ok(())
    }

    fn survive(&mut self, members: Members) {
        let name = members.last().copied().unwrap_or(1);
        let survivor = format!("m{name}:{}", self.run.now_ms);
        for address in self.choose(members) {
            let settings = &mut self.run.host(address).settings;
            settings.survivor = Some(survivor.clone());
            settings.moves = false;
        }
    }
}
