//! Running members: their ticks, actions and messages.
use std::path::Path;

use quorate_core::{
    ApplyResult, FailureKind, HasStarted, Introduction, Member, Output, Proposal, Request,
    SnapshotSource, Submission, SubmitResult, Token,
};
use quorate_node::Failure;
use quorate_node::data_dir::{store_history, store_loss, store_sources};
use quorate_node::start::LastFailure;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate_proto::raftpb::{Message, MessageType};

use super::holdings::{Entries, value_of};
use super::{CheckResult, Run};
use crate::check::Violation;
use crate::node::{DATA_DIR, RunningMember, make_image, run_jobs};

/// Time between two requests for the list of the same member, in milliseconds.
const LIST_RETRY_MS: u64 = 2_000;
/// Largest number of rounds of messages in one step. Members with different logs may never fall silent.
const ROUNDS_MAX: usize = 40;

/// Reason for the end of a removed member.
pub(super) const REMOVED: &str = "it was removed";

impl Run {
    /// Returns true if the member `id` of the cluster of the host `number` runs at `to`, and is reached there.
    fn is_peer_at(&self, number: u64, id: MemberId, to: u64) -> bool {
        let cluster_id = self.hosts[&number].machine.cluster_id;
        self.reaches(number, to) && {
            let other = &self.hosts[&to].machine;
            other.running.is_some() && (other.cluster_id, other.member_id) == (cluster_id, id)
        }
    }

    /// Returns the host that a member reaches at the address that it has for a peer.
    fn peer(&self, number: u64, id: MemberId) -> Option<u64> {
        let running = self.hosts[&number].machine.running.as_ref()?;
        running
            .machine_of(id)
            .filter(|to| self.is_peer_at(number, id, *to))
    }

    /// Returns the host that gets a member's messages for a peer: at its address, or on a stream that the peer has opened.
    fn recipient(&self, number: u64, id: MemberId) -> Option<u64> {
        let own = self.hosts[&number].machine.member_id;
        let has_stream = |to: &u64| {
            let running = self.hosts[to].machine.running.iter();
            let mut dialed = running.flat_map(RunningMember::dialed_peers);
            self.is_peer_at(number, id, *to) && dialed.any(|peer| peer == (own, number))
        };
        let caller = || self.hosts.keys().copied().find(has_stream);
        self.peer(number, id).or_else(caller)
    }

    pub(super) fn tick(&mut self, number: u64) -> CheckResult {
        self.check_paths(number)?;
        if self.hosts[&number].member().is_none() {
            return Ok(());
        }
        self.host(number).redial();
        let machine = &self.hosts[&number].machine;
        let now_ms = self.now_ms;
        let dialed = Vec::from_iter(machine.running.iter().flat_map(RunningMember::dialed_peers));
        for &(_, to) in &dialed {
            self.check_stream(number, to)?;
        }
        let reached = dialed
            .iter()
            .filter(|(id, to)| self.is_peer_at(number, *id, *to));
        let mut peers = Vec::from_iter(reached.copied());
        for &(id, to) in &dialed {
            if self.rejects(to, number)
                && let Some(member) = self.host(number).member_mut()
            {
                member.handle_rejection(id);
            }
        }
        for (_, to) in &peers {
            self.request_list(*to, number)?;
        }
        peers.retain(|(_, to)| !self.rejects(*to, number));
        let host = self.host(number);
        let links = &mut host.machine.links;
        links.retain(|id, _| peers.iter().any(|(peer, _)| peer == id));
        for (id, _) in &peers {
            links.entry(*id).or_insert(now_ms);
        }
        let links = links.clone();
        if let Some(member) = host.member_mut() {
            member.handle_time(now_ms);
            member.set_active_peers(links);
            member.handle_tick(now_ms);
        }
        self.store_notes(number);
        self.continue_move(number)?;
        self.promote_when_caught_up(number)
    }

    /// Returns true if the member at `number` tells a caller that it was removed.
    fn rejects(&self, number: u64, caller: u64) -> bool {
        let machine = &self.hosts[&caller].machine;
        let status = self
            .hosts
            .get(&number)
            .and_then(|host| host.member())
            .map(Member::status);
        self.reaches(caller, number)
            && status.is_some_and(|s| {
                s.cluster_id() == machine.cluster_id && s.is_removed(machine.member_id)
            })
    }

    fn store_notes(&mut self, number: u64) {
        let host = self.host(number);
        let own = host.identity();
        let dir = Path::new(DATA_DIR);
        let Some(running) = host.machine.running.as_mut() else {
            return;
        };
        let members = running.member.status().members();
        if let Some(history) = running.take_unstored_history() {
            let _ = store_history(
                &host.machine.disk,
                dir,
                own,
                &history,
                host.machine.limits.thresholds.excerpt_branches,
            );
        }
        let others = members
            .iter()
            .filter(|m| !m.is_learner && m.id != own.member_id);
        let mut sources = Vec::from_iter(others.map(|m| m.peer_ur_ls.clone()));
        if sources.len() < 2 {
            sources.clear();
        }
        if sources != host.sources && store_sources(&host.machine.disk, dir, &sources).is_ok() {
            host.sources = sources;
        }
    }

    /// Lets a member check the list of a caller of which it does not know that it has run.
    fn request_list(&mut self, number: u64, caller: u64) -> CheckResult {
        let now_ms = self.now_ms;
        let host = &self.hosts[&number];
        let Some((own, its)) = host.member().zip(self.hosts[&caller].member()) else {
            return Ok(());
        };
        let id = its.status().member_id();
        let members = its.status().members();
        let is_known = own
            .status()
            .members()
            .iter()
            .any(|m| m.id == id.0 && m.has_started());
        if is_known
            || host
                .lists_asked_ms
                .get(&caller)
                .is_some_and(|ms| now_ms < ms + LIST_RETRY_MS)
        {
            return Ok(());
        }
        self.host(number).lists_asked_ms.insert(caller, now_ms);
        for is_read_since in [false, true] {
            if (!is_read_since || self.read(number)?)
                && let Some(member) = self.host(number).member_mut()
            {
                member.handle_member_list(id, &members, is_read_since);
            }
        }
        Ok(())
    }

    /// Submits a request, and returns its result if that comes within this step.
    pub(super) fn call(
        &mut self,
        number: u64,
        make: impl FnOnce(Token) -> Submission,
    ) -> CheckResult<Option<SubmitResult>> {
        let token = Token(self.next_token);
        self.next_token += 1;
        let Some(member) = self.host(number).member_mut() else {
            return Ok(None);
        };
        member.handle_submissions(vec![make(token)]);
        self.awaited = Some((token, None));
        self.settle()?;
        Ok(self.awaited.take().and_then(|(_, result)| result))
    }

    /// Returns true if a linearizable read succeeds.
    pub(super) fn read(&mut self, number: u64) -> CheckResult<bool> {
        let result = self.call(number, |token| Submission::ReadIndex { token })?;
        Ok(matches!(result, Some(SubmitResult::ReadReady)))
    }

    /// Puts a new key through a member that serves clients. Returns true if that is acknowledged.
    pub(super) fn write(&mut self, number: u64) -> CheckResult<bool> {
        if !self.hosts[&number]
            .machine
            .running
            .as_ref()
            .is_some_and(|r| r.is_ready)
        {
            return Ok(false);
        }
        let write = self.next_token;
        let request = Request::Put(PutRequest {
            key: write.to_string().into(),
            value: value_of(write).into(),
            ..PutRequest::default()
        });
        let raw = None;
        let identity = quorate_auth::Identity::NONE;
        let result = self.call(number, |token| {
            Submission::Propose(Proposal {
                token,
                request,
                raw,
                identity,
                added_bytes: 0,
            })
        })?;
        let is_done = matches!(result, Some(SubmitResult::Applied(ApplyResult::Put(_))));
        if is_done {
            self.acknowledged.insert(write);
            self.note(&format!("m{number} acknowledges write {write}"));
        }
        Ok(is_done)
    }

    /// Carries out the actions of all members until none has any.
    pub(super) fn settle(&mut self) -> CheckResult {
        for _ in 0..ROUNDS_MAX {
            let mut is_busy = false;
            for number in self.numbers() {
                is_busy |= self.act(number)?;
            }
            if !is_busy {
                break;
            }
        }
        Ok(())
    }

    /// Carries out the actions of a member once. Returns true if that may lead to more.
    fn act(&mut self, number: u64) -> CheckResult<bool> {
        let disk = self.host(number).machine.disk.clone();
        let Some(running) = self.host(number).machine.running.as_mut() else {
            return Ok(false);
        };
        // This world has no feeds, and checks neither authors nor times.
        let mut output = running.member.take_output();
        let introductions = std::mem::take(&mut output.introductions);
        let is_rejected = output.is_rejected;
        running.install = output
            .install
            .map(|install| (install, output.key_index.take()));
        running.is_history_unstored |= output.unstored_history.is_some();
        running.log_read = output.log_read.take();
        let read = running.read_log(&disk);
        let has_read = read.is_some();
        if let Some(read) = read {
            running.member.handle_log_read(read);
        }
        let is_busy = run_jobs(
            &mut running.member,
            output.long_write.take(),
            output.list_job.take(),
        ) || has_read
            || !(output.send.is_empty() && output.persist.is_empty() && introductions.is_empty());
        let removed = output.take_removed_peers();
        output
            .peers
            .drain(..)
            .for_each(|change| running.change_peer(change));
        running.is_ready |= output.ready;
        if output.ask_versions {
            let ids = running
                .peers
                .keys()
                .map(|id| (*id, Some("3.7.1".to_owned())));
            running.member.handle_member_versions(&Vec::from_iter(ids));
        }
        // A member with `--update-peer-urls` does not use a stored URL, not even for one message.
        self.host(number).redial();
        let mut images = std::mem::take(&mut output.images).into_iter();
        for message in std::mem::take(&mut output.send) {
            let image = (message.r#type() == MessageType::MsgSnap).then(|| images.next());
            self.send(number, message, image.flatten());
        }
        for id in introductions {
            self.introduce(number, id);
        }
        for (token, result) in output.replies.drain(..) {
            if let Some((_, slot)) = self.awaited.as_mut().filter(|(own, _)| *own == token) {
                *slot = Some(result);
            }
        }
        if let Some(running) = self.host(number).machine.running.as_mut() {
            removed
                .into_iter()
                .for_each(|change| running.change_peer(change));
        }
        self.host(number).redial();
        let is_removed = output.removed;
        match self.use_disk(number, output)? {
            Err(why) => self.handle_failure(number, why)?,
            Ok(()) if is_removed || is_rejected => self.handle_removal(number)?,
            Ok(()) => {}
        }
        Ok(is_busy)
    }

    /// Does the work on the disk. The inner error ends the member.
    fn use_disk(&mut self, number: u64, mut output: Output) -> CheckResult<Result<(), String>> {
        // A member must not hear of a snapshot from another history, which the mark in its log would make final.
        let has_mark = output.persist.iter().any(|batch| batch.snapshot.is_some());
        let is_checked = (has_mark || output.install.is_some()) && !self.may_mix;
        let held = is_checked.then(|| self.held_by(number, Entries::KnownAsCommitted));
        let machine = &mut self.host(number).machine;
        output
            .unused_images
            .iter()
            .for_each(|index| machine.discard_image(*index));
        let Some(running) = machine.running.as_mut() else {
            return Ok(Ok(()));
        };
        let fatal = output.fatal.take();
        let done = write_files(running, output).and(fatal.map_or(Ok(()), Err));
        held.map_or(Ok(()), |held| self.check_kept(number, &held, "a snapshot"))?;
        Ok(done)
    }

    fn send(&mut self, number: u64, mut message: Message, image: Option<SnapshotSource>) {
        let id = MemberId(message.to());
        let own = self.hosts[&number].machine.member_id;
        let to = self.recipient(number, id);
        let is_snapshot = image.is_some();
        let step_rows = self.hosts[&number].machine.limits.export_rows;
        let image = image.and_then(|source| make_image(source, false, step_rows).ok());
        let mut deliver = |to| {
            let machine = &mut self.host(to).machine;
            machine.running.as_mut()?.learn_peer(own, number);
            if is_snapshot {
                let path = machine
                    .store_image(message.snapshot_index(), &image.as_ref()?.bytes)
                    .ok()?;
                machine.match_metadata(&mut message, &path).ok()?;
            }
            let member = &mut machine.running.as_mut()?.member;
            match is_snapshot {
                true => member.handle_snapshot_received(std::mem::take(&mut message), None),
                false => member.handle_messages(vec![std::mem::take(&mut message)]),
            }
            Some(())
        };
        let has_arrived = to.and_then(&mut deliver).is_some();
        match self.host(number).member_mut() {
            Some(member) if is_snapshot => member.handle_snapshot_sent(id, has_arrived),
            Some(member) if !has_arrived => member.handle_unreachable(id),
            _ => {}
        }
    }

    fn introduce(&mut self, number: u64, id: MemberId) {
        // Any member of the cluster responds at that address, whatever its id.
        let machine = &self.hosts[&number].machine;
        let to = machine
            .running
            .as_ref()
            .and_then(|running| running.machine_of(id));
        let to = to.filter(|to| {
            self.reaches(number, *to) && self.hosts[to].machine.cluster_id == machine.cluster_id
        });
        let told = to
            .zip(self.hosts[&number].member().map(|m| m.introduction_to(id)))
            .and_then(|(to, mut own)| {
                own.volumes = self.hosts[&number].known_volumes();
                self.host(to).learn_volumes(&own);
                self.host(to).member_mut()?.handle_history_summary(&own);
                self.hosts[&to].history_summary(Some(&own))
            });
        if let Some(told) = &told {
            self.host(number).learn_volumes(told);
        }
        if let Some(member) = self.host(number).member_mut() {
            member.handle_introduction(id, told.map_or(Introduction::Failed, Introduction::Told));
        }
    }

    fn handle_failure(&mut self, number: u64, why: String) -> CheckResult {
        let host = self.host(number);
        let kind = host.member().and_then(Member::failure_kind);
        host.asks_for_replacement |= kind == Some(FailureKind::Contradicted);
        if kind == Some(FailureKind::DataLost) {
            let _ = store_loss(
                &host.machine.disk,
                Path::new(DATA_DIR),
                host.identity(),
                &why,
            );
            host.lost_id = Some(host.machine.member_id);
        }
        let failure = kind.map_or(Failure::Read(why.clone()), |kind| {
            Failure::Member(kind, why.clone())
        });
        let last = LastFailure::of_failure(&failure, false, true);
        self.exit(number, last, &why)
    }

    fn handle_removal(&mut self, number: u64) -> CheckResult {
        let running = self.hosts[&number].machine.running.as_ref();
        let last = match running.is_some_and(|running| running.is_ready) {
            true => LastFailure::Fatal,
            false => LastFailure::Removed,
        };
        self.exit(number, last, REMOVED)
    }

    /// Returns the host of the leader that a member follows, which may be its own.
    pub(super) fn leader_of(&self, number: u64) -> Option<u64> {
        let member = self.hosts[&number].member()?;
        let leader = self.recipient(number, member.status().leader());
        let leads = |to: &u64| {
            let leader = self.hosts[to].member();
            leader.is_some_and(|l| l.leads() && l.status().term() == member.status().term())
        };
        leader.or(Some(number)).filter(leads)
    }

    /// Returns true if the member list of one host has the member of another. A leader sends nothing to any other member.
    fn lists(&self, leader: u64, number: u64) -> bool {
        let [leader, member] = [leader, number].map(|n| self.hosts[&n].member());
        leader.zip(member).is_some_and(|(leader, member)| {
            let id = member.status().member_id();
            leader
                .status()
                .members()
                .iter()
                .any(|listed| listed.id == id.0)
        })
    }

    /// Returns true if two members have the same number of entries and different keys.
    pub(super) fn differs(&self, number: u64, other: u64) -> bool {
        let state = |number| {
            let member = self.hosts[&number].member()?;
            let all = RangeRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                keys_only: true,
                ..RangeRequest::default()
            };
            let keys = member.stores().kv.reader().range(&all).ok()?.kvs;
            Some((member.status().applied(), keys))
        };
        let states = state(number).zip(state(other));
        states.is_some_and(|(own, its)| own.0 == its.0 && own.1 != its.1)
    }

    /// Allows histories to mix if nothing tells a member's lineage from another one.
    pub(super) fn note_unknown_lineage(&mut self, number: u64) {
        let lineage = self.hosts[&number]
            .member()
            .and_then(|member| member.lineage());
        self.may_mix |=
            lineage.is_some_and(|l| !l.has_identity() && l.index > 0) || !self.has_handshakes;
    }

    /// Compares states once a second, as the leader does. A member that differs begins a repair.
    pub(super) fn compare_with_leaders(&mut self) -> CheckResult {
        for number in self.numbers() {
            self.note_unknown_lineage(number);
            let leader = self
                .leader_of(number)
                .filter(|_| self.now_ms.is_multiple_of(1_000));
            let differs =
                |leader: &u64| self.lists(*leader, number) && self.differs(number, *leader);
            let Some(leader) = leader.filter(differs) else {
                continue;
            };
            let [own, its] = [number, leader].map(|n| self.hosts[&n].member().map(|m| m.lineage()));
            let why = format!("its state differs; it has {own:?}, and m{leader} has {its:?}");
            // With another term at the same index, it has taken no entry of this leader, and is rejecting them.
            let [own_term, its_term] = [own, its].map(|lineage| Some(lineage??.term));
            if !self.may_mix && own_term == its_term {
                let text = format!("m{number} follows m{leader}, and {why}");
                return Err(Violation::new("histories do not mix", text));
            }
            self.exit(number, LastFailure::Divergence, &why)?;
        }
        Ok(())
    }

    /// Returns true if a leader has lost the note of its origin, and still awaits the first start of a member. If that cluster was
    /// restored, an empty member cannot know it.
    pub(super) fn has_cluster_without_origin(&self) -> bool {
        let members = self.hosts.values().filter_map(|host| host.member());
        members.filter(|member| member.leads()).any(|leader| {
            let awaits = !leader
                .status()
                .members()
                .iter()
                .all(HasStarted::has_started);
            awaits && leader.history_summary().history.origin.is_none()
        })
    }
}

fn write_files(running: &mut RunningMember, output: Output) -> Result<(), String> {
    running.writing = output.persist;
    running.release_index = output.release_log;
    if let Some(synced) = running.write_log()? {
        running.member.handle_synced(&synced);
    }
    if let Some(job) = output.flush {
        job.run().map_err(|error| error.to_string())?;
        running.member.handle_flushed();
    }
    for snapshot in output.save_snapshots {
        running.snapshots_to_save.push_back(snapshot);
        running.save_snapshot()?;
    }
    if let Some((install, key_index)) = running.install.take() {
        let stores = running.restore(install, key_index)?;
        drop(running.member.handle_installed(stores));
    }
    Ok(())
}
