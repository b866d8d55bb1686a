//! An operator who runs the real checks of `doctor`, and does what they recommend.
use std::collections::BTreeSet;

use quorate_core::MemberChange;
use quorate_disk::SimDisk;
use quorate_insight::Metrics;
use quorate_insight::doctor::{Examined, Remedy, Waiting, recommend};
use quorate_insight::status_error::LOST_FILES;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::holdings::{Entries, writes_in};
use super::host::{Host, Process, name_of};
use super::{CheckResult, Run};
use crate::check::Violation;
use crate::node::peer_url;

/// Number of steps for which members must have been connected before the cluster accepts a change.
const HEALTH_STEPS: u64 = 60;

impl Host {
    pub(super) fn is_ready(&self) -> bool {
        let running = self.machine.running.as_ref();
        running.is_some_and(|running| running.is_ready)
    }

    /// Returns what a member that serves no clients tells a peer about its data.
    fn report_data(&self) -> Option<Waiting> {
        if let Some(summary) = self.history_summary(None) {
            return Waiting::of(&summary);
        }
        let shown = self.shown.as_ref()?;
        if shown.is_new {
            return Some(Waiting::EMPTY);
        }
        Waiting::of(&shown.response(self.machine.limits.thresholds.excerpt_branches)?)
    }

    /// Returns what `doctor` learns from this host. A member that serves no clients yet reports its data only if it `is_relayed` by a peer.
    fn examine(&self, is_relayed: bool) -> Examined {
        let listed = pb::Member {
            id: self.machine.member_id.0,
            name: name_of(self.address),
            client_ur_ls: vec![self.address.to_string()],
            ..pb::Member::default()
        };
        let mut examined = Examined::unseen(listed, "it is down".to_owned());
        let running = self.machine.running.as_ref();
        let Some(running) = running.filter(|running| running.is_ready) else {
            examined.is_refusing = self.member().is_none();
            examined.is_closed = matches!(self.process, Process::Down { .. });
            examined.waiting = self.report_data().filter(|_| is_relayed);
            return examined;
        };
        let status = running.member.status();
        let loss = status.suspension();
        examined.member.is_learner = !self.machine.is_voter();
        examined.status = Ok(pb::StatusResponse {
            header: Some(pb::ResponseHeader {
                revision: running.member.stores().kv.current_revision(),
                ..pb::ResponseHeader::default()
            }),
            leader: status.leader().0,
            raft_index: status.committed(),
            raft_applied_index: status.applied(),
            errors: Vec::from_iter(loss.map(|cause| format!("{LOST_FILES}: {cause}"))),
            ..pb::StatusResponse::default()
        });
        let mut metrics = format!(
            "quorate_server_data_kept {}\nquorate_server_peer_revision {}",
            u8::from(status.is_data_kept()),
            status.peer_revision()
        );
        if !status.ignored_peers().is_empty() {
            metrics += "\nquorate_ignored_peer_up 1";
        }
        for id in self.machine.links.keys() {
            metrics += &format!("\netcd_network_active_peers{{Remote=\"{id}\"}} 1");
        }
        examined.metrics = Some(Metrics::parse(&metrics));
        examined
    }
}

impl Run {
    /// Follows the recommendation of `doctor`. Returns false if there is none, or if it leaves the choice to the operator. No write may lose its last copy by that.
    pub(super) fn follow_doctor(&mut self) -> CheckResult<bool> {
        let side = self.side_of(false);
        let examine = |number: &u64| {
            let relays = |peer: &u64| self.hosts[peer].is_ready() && self.reaches(*peer, *number);
            self.hosts[number].examine(side.iter().any(relays))
        };
        let members = Vec::from_iter(side.iter().map(examine));
        let Some(recommendation) = recommend(&members) else {
            return Ok(false);
        };
        let address_of = |member: &Examined| member.endpoint.parse().unwrap_or_default();
        let remedy = recommendation.remedy;
        let chosen = address_of(recommendation.member);
        let advice = format!("{remedy:?} for m{chosen}");
        self.note(&format!("the operator follows doctor: {advice}"));
        // A snapshot has no entry that its member does not know to be committed.
        let before = self.all_copies(Entries::KnownAsCommitted);
        for outsider in recommendation.outsiders(&members) {
            self.save_snapshot(address_of(outsider));
        }
        for silent in members.iter().filter(|member| member.status.is_err()) {
            self.copy_open_files(address_of(silent));
        }
        if let Some(saved) = recommendation.saved {
            self.save_snapshot(address_of(saved));
        }
        match remedy {
            Remedy::Replace | Remedy::SaveAndReplace => self.replace(chosen)?,
            Remedy::Search => return Ok(false),
            Remedy::Survivor => self.recover_from(chosen),
            Remedy::Restore => {
                self.check_newest(chosen)?;
                self.restore_all();
                self.acknowledged.retain(|write| before.contains(write));
            }
        }
        let gone = &before - &self.all_copies(Entries::All);
        if !gone.is_empty() {
            let text = format!("{advice} destroys the writes {gone:?}");
            return Err(Violation::new("advice keeps acknowledged writes", text));
        }
        Ok(true)
    }

    /// Checks that no running member with the lineage of `chosen` has writes that `chosen` lacks, whether it serves clients or not.
    fn check_newest(&self, chosen: u64) -> CheckResult {
        let lineage_of = |number: u64| self.hosts[&number].member()?.lineage();
        let saved = self.hosts[&chosen].served_writes();
        for number in self.side_of(false) {
            let Some((own, other)) = lineage_of(chosen).zip(lineage_of(number)) else {
                continue;
            };
            let newer = &self.hosts[&number].served_writes() - &saved;
            if own.is_in_line_with(other) == Some(true) && !newer.is_empty() {
                let text = format!("m{chosen} lacks the writes {newer:?} of m{number}");
                return Err(Violation::new("advice restores the newest data", text));
            }
        }
        Ok(())
    }

    /// Returns the acknowledged writes that exist anywhere in the original cluster, or with its operator.
    fn all_copies(&self, entries: Entries) -> BTreeSet<u64> {
        let mut writes = &self.shelf.writes & &self.acknowledged;
        for number in self.side_of(false) {
            writes.extend(self.held_by(number, entries).all);
        }
        writes
    }

    /// Copies the open files of each member that has lost them, and stops these members.
    pub(super) fn copy_open_databases(&mut self) {
        for number in self.side_of(false) {
            if self.copy_open_files(number) {
                self.move_aside(number, SimDisk::new(number));
            }
        }
    }

    /// Copies the open files of a member that serves no clients, as the manual says. Returns false if it has not lost them.
    fn copy_open_files(&mut self, number: u64) -> bool {
        let is_lost = self.hosts[&number].loss.is_some();
        if is_lost {
            self.shelf.writes.extend(self.writes_on(number));
        }
        is_lost
    }

    /// Saves the database of a member, with `snapshot save` or as a copy of the open file.
    fn save_snapshot(&mut self, number: u64) {
        self.shelf.backup = self.hosts[&number].machine.save_backup().ok();
        let backup = self.shelf.backup.as_deref().unwrap_or_default();
        self.shelf.writes.extend(writes_in(backup));
    }

    /// Stops a member, and moves what is at its path aside for `volume`.
    pub(super) fn move_aside(&mut self, number: u64, volume: SimDisk) {
        self.host(number).end(None, 0);
        let writes = self.writes_on(number);
        self.shelf.writes.extend(writes);
        self.host(number).hidden.clear();
        self.swap_volume(number, volume);
    }

    /// Stops all members, empties those without files, and starts all with `--survivor`.
    fn recover_from(&mut self, survivor: u64) {
        let side = self.side_of(false);
        let flag = format!("{}:{}", name_of(survivor), self.now_ms);
        for &number in &side {
            if number != survivor && self.hosts[&number].loss.is_some() {
                self.move_aside(number, SimDisk::new(number));
            }
            let host = self.host(number);
            host.end(None, 0);
            host.settings.initial.clone_from(&side);
            host.settings.survivor = Some(flag.clone());
            host.settings.moves = false;
        }
    }

    /// Stops all members, and restores the saved snapshot on each.
    fn restore_all(&mut self) {
        let side = self.side_of(false);
        for &number in &side {
            let restored = self.restored(number);
            self.move_aside(number, restored.unwrap_or_else(|| SimDisk::new(number)));
            self.host(number).settings.initial.clone_from(&side);
        }
    }

    /// Returns the host of the original cluster's leader, if that can serve.
    pub(super) fn leader(&self) -> Option<u64> {
        let side = self.side_of(false).into_iter();
        let mut leaders = side.filter_map(|number| self.leader_of(number));
        leaders.find(|leader| !self.hosts[leader].is_suspended())
    }

    /// Returns the id under which the leader lists the member of a host.
    pub(super) fn listed_id(&self, leader: u64, number: u64) -> Option<MemberId> {
        let members = self.hosts[&leader].member()?.status().members();
        let is_of_host =
            |m: &&pb::Member| m.name == name_of(number) || m.peer_ur_ls == [peer_url(number)];
        members.iter().find(is_of_host).map(|m| MemberId(m.id))
    }

    /// Replaces a member as the manual says. It stays empty if the cluster refuses that.
    pub(super) fn replace(&mut self, number: u64) -> CheckResult {
        self.note(&format!("the operator replaces m{number}"));
        self.move_aside(number, SimDisk::new(self.now_ms));
        self.host(number).process = Process::Down { until_ms: u64::MAX };
        self.wait(HEALTH_STEPS)?;
        if let Some(leader) = self.leader() {
            if let Some(id) = self.listed_id(leader, number) {
                self.change(leader, MemberChange::Remove { id })?;
            }
            self.add_learner(leader, number)?;
        }
        let side = self.side_of(false);
        let host = self.host(number);
        host.settings.initial = side;
        host.settings.joins = true;
        host.end(None, 0);
        Ok(())
    }
}
