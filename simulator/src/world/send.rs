//! Messages between members, and the state of the links.
use std::collections::BTreeMap;

use quorate_core::{DowngradeAction, SnapshotSource, Submission};
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_transport::fuzz::{accepts_damaged_image, accepts_damaged_message};

use super::trace_format::format_message;
use super::{Delivery, Event, World};
use crate::check::Violation;
use crate::network::DeliveryOutcome;
use crate::node::{CLUSTER_VERSION, SnapshotData, SnapshotEnd, with_older_voters};
use crate::plan::FaultKind;

/// Milliseconds until a sender learns that a message was lost, if it does.
const UNREACHABLE_AFTER_MS: u64 = 2;
/// Milliseconds until a sender gives up on a lost snapshot.
const SNAPSHOT_FAILED_AFTER_MS: u64 = 20;
/// Maximum time until a member is replaced by an older version although the downgrade was canceled, in milliseconds.
const LATE_REPLACEMENT_MS: u64 = 20;
/// Approximate size of the trailer of a snapshot in row format, in bytes.
const TRAILER_BYTES: u64 = 12;
/// Server version that members report, unless they run an older one.
const SERVER_VERSION: &str = "3.7.1";

impl World {
    /// Checks and sends a member's raft messages. `images` has the data for each snapshot message, in the same order.
    pub(super) fn send_all(
        &mut self,
        from: u64,
        messages: Vec<Message>,
        images: Vec<SnapshotSource>,
    ) {
        let mut images = images.into_iter();
        for message in messages {
            let is_snapshot = message.r#type == Some(MessageType::MsgSnap.into());
            let image = if is_snapshot {
                if self.stop_diverged_sender(from) {
                    images.next();
                    continue;
                }
                let Some(source) = images.next() else {
                    let text = format!("m{from} sends a snapshot without its state");
                    return self.fail(Violation::new("a state for each snapshot", text));
                };
                let is_rows = self.snapshot_random.one_in(2);
                let step_rows = self.machines[&from].limits.export_rows;
                match crate::node::make_image(source, is_rows, step_rows) {
                    Ok(image) if self.plan.is_restored && !image.is_rows => {
                        self.hit("image said who voted in an older cluster");
                        let bytes = with_older_voters(&image.bytes);
                        Some(SnapshotData { bytes, ..image })
                    }
                    Ok(image) => Some(image),
                    Err((why, is_fatal)) => {
                        self.handle_snapshot_read_error(from, &message, why, is_fatal);
                        continue;
                    }
                }
            } else {
                None
            };
            self.check_vote(from, &message);
            self.check_support(from, &message);
            self.send(from, message, image);
        }
    }

    /// Records a vote that a member requests or grants. The member must never change or forget it.
    fn check_vote(&mut self, from: u64, message: &Message) {
        let candidate = match message.r#type() {
            MessageType::MsgVote => message.from,
            MessageType::MsgVoteResp if message.reject != Some(true) => message.to,
            _ => return,
        };
        let Some(machine) = self.machines.get_mut(&from) else {
            return;
        };
        let term = message.term.unwrap_or(0);
        let candidate = candidate.unwrap_or(0);
        if let Some(why) = machine.durable.record_vote(term, candidate) {
            self.fail(Violation::new(
                "one vote each term",
                format!("m{from} {why}"),
            ));
        }
    }

    fn handle_snapshot_read_error(
        &mut self,
        from: u64,
        message: &Message,
        why: String,
        is_fatal: bool,
    ) {
        let why = format!("cannot read the state of a snapshot: {why}");
        self.write_trace(|| format!("m{from} {why}"));
        let to = MemberId(message.to.unwrap_or(0));
        self.after(1, from, Event::SnapshotSent { to, ok: false });
        if !self.may_fail(from) {
            let text = format!("m{from} {why}");
            return self.fail(Violation::new("disks that nothing happened to", text));
        }
        if is_fatal {
            self.hit("member stopped at the state of a snapshot");
            self.after(1, from, Event::Fatal(why));
        }
    }

    fn send(&mut self, from: u64, message: Message, image: Option<SnapshotData>) {
        let to = MemberId(message.to.unwrap_or(0));
        self.fold_message(&message);
        let Some(running) = self.running(from) else {
            return;
        };
        let Some(number) = running.machine_of(to) else {
            self.write_trace(|| format!("m{from} knows no address of {to}"));
            return self.report_lost(from, to, image.is_some());
        };
        let is_there = self
            .machines
            .get(&number)
            .is_some_and(|m| m.running.is_some());
        let is_snapshot = image.is_some();
        let is_rows = image.as_ref().is_some_and(|image| image.is_rows);
        let is_lost = self.is_disconnected(from) || is_rows && self.draws(FaultKind::Truncation);
        let (outcome, overtakes) = match is_lost {
            true => (DeliveryOutcome::Lost, false),
            false => self.network.draw_delivery(from, number, self.now_ms),
        };
        if is_snapshot {
            self.open_firewall_for_snapshot(number);
            self.hit("snapshot sent");
            if is_rows {
                self.hit("state sent");
            }
            self.write_trace(|| {
                format!(
                    "m{from} sends snapshot {} to m{number}",
                    message.snapshot_index()
                )
            });
        }
        if overtakes && is_there {
            self.hit("message overtook another");
        }
        match outcome {
            DeliveryOutcome::Arrives(first, second) if is_there => {
                self.schedule_delivery(from, number, first, &message, image.as_ref());
                if let Some(ms) = second {
                    self.hit("message came twice");
                    self.schedule_delivery(from, number, ms, &message, image.as_ref());
                }
            }
            DeliveryOutcome::Damaged(ms) if is_there => {
                self.trace_lost_message(from, number, &message, true);
                self.deliver_corrupted(from, number, ms, &message, image.as_ref());
            }
            _ => {
                self.trace_lost_message(from, number, &message, false);
                if is_there {
                    self.hit("message lost");
                    self.count_cut(from, number);
                }
                if is_there && let Some(image) = image.filter(|image| image.is_rows) {
                    self.deliver_truncated(from, number, &message, image);
                }
                self.report_lost(from, to, is_snapshot);
            }
        }
    }

    /// Adds a lost message and the reason to the trace.
    fn trace_lost_message(&mut self, from: u64, to: u64, message: &Message, is_damaged: bool) {
        if !self.trace.is_on() {
            return;
        }
        let is_down = self.machine(to).is_none_or(|m| m.running.is_none());
        let is_cut = self.network.is_cut(from, to, self.now_ms);
        let why = match (is_damaged, is_down, is_cut) {
            _ if self.is_disconnected(from) => "it was given up",
            (true, ..) => "a bit is wrong",
            (_, true, _) => "it is down",
            (.., true) => "they are cut off",
            _ => "lost on the way",
        };
        let message = format_message(message);
        self.write_trace(|| format!("m{to} does not hear from m{from} ({why}): {message}"));
    }

    fn schedule_delivery(
        &mut self,
        from: u64,
        to: u64,
        ms: u64,
        message: &Message,
        image: Option<&SnapshotData>,
    ) {
        let slow = |n: u64| {
            self.machines
                .get(&n)
                .map_or(0, |m| m.slowness_ms(self.now_ms))
        };
        let ms = ms + slow(from) + slow(to) + u64::from(image.is_some()) * 3;
        let delivery = Delivery {
            from,
            epoch: self.epoch(from),
            message: Box::new(message.clone()),
            image: image.cloned(),
        };
        self.after(ms, to, Event::Deliver(delivery));
    }

    /// Delivers only the beginning of a snapshot in row format.
    fn deliver_truncated(&mut self, from: u64, to: u64, message: &Message, image: SnapshotData) {
        let all = image.bytes.len();
        // The metadata of the snapshot is near its end.
        let missing_max = self.snapshot_random.choose(&[TRAILER_BYTES, all as u64]);
        let missing = usize::try_from(1 + self.snapshot_random.below(missing_max)).unwrap_or(all);
        let bytes = all.saturating_sub(missing);
        let image = SnapshotData {
            bytes: image.bytes.slice(..bytes),
            end: SnapshotEnd::Truncated,
            ..image
        };
        self.schedule_delivery(from, to, UNREACHABLE_AFTER_MS, message, Some(&image));
    }

    /// Damages a message on its way. The checksums of the transport must detect it.
    fn deliver_corrupted(
        &mut self,
        from: u64,
        to: u64,
        ms: u64,
        message: &Message,
        image: Option<&SnapshotData>,
    ) {
        let bit = self.random.number();
        let is_taken = match image {
            Some(image) => accepts_damaged_image(&image.bytes, bit),
            None => accepts_damaged_message(message, bit),
        };
        if is_taken {
            let text = format!("a message from m{from} to m{to} with a wrong bit ({bit}) is taken");
            return self.fail(Violation::new("checksums on links", text));
        }
        self.hit(match image {
            Some(_) => "image damaged and refused",
            None => "message damaged and refused",
        });
        if let Some(image) = image.filter(|image| image.is_rows) {
            // The checksum is at the end, so the receiver handles the rows like valid ones until then.
            let mut bytes = image.bytes.to_vec();
            let at = usize::try_from(bit / 8 % bytes.len() as u64).unwrap_or(0);
            bytes[at] ^= 1 << (bit % 8);
            let image = SnapshotData {
                bytes: bytes.into(),
                end: SnapshotEnd::BadChecksum,
                ..*image
            };
            self.schedule_delivery(from, to, ms, message, Some(&image));
        }
        let id = MemberId(message.to.unwrap_or(0));
        self.report_lost(from, id, image.is_some());
    }

    /// Reports a lost message to the sender: always for a snapshot, sometimes for other messages.
    fn report_lost(&mut self, from: u64, to: MemberId, is_snapshot: bool) {
        if is_snapshot {
            self.hit("snapshot was lost on its way");
            self.after(
                SNAPSHOT_FAILED_AFTER_MS,
                from,
                Event::SnapshotSent { to, ok: false },
            );
        } else if self.random.one_in(3) {
            self.after(UNREACHABLE_AFTER_MS, from, Event::Unreachable(to));
        }
    }

    /// Tells the sender that its message reached no member: as a failed snapshot, or as an unreachable peer.
    pub(super) fn return_to_sender(&mut self, delivery: &Delivery) {
        self.write_trace(|| {
            let message = format_message(&delivery.message);
            format!("nobody takes what m{} sent: {message}", delivery.from)
        });
        let to = MemberId(delivery.message.to.unwrap_or(0));
        let event = if delivery.image.is_some() {
            Event::SnapshotSent { to, ok: false }
        } else {
            Event::Unreachable(to)
        };
        self.after_in_epoch(UNREACHABLE_AFTER_MS, delivery.from, delivery.epoch, event);
    }

    /// Updates which other members a member can reach, and returns for each the time on its own clock since which it
    /// can.
    pub(super) fn update_links(&mut self, number: u64) -> BTreeMap<MemberId, u64> {
        let now_ms = self.now_ms;
        let mut up = Vec::new();
        for other in self.machines.values() {
            let is_up = other.number != number
                && other.running.is_some()
                && self.network.can_dial(number, other.number, now_ms);
            if is_up {
                up.push(other.member_id);
            }
        }
        let own_ms = self.member_now_ms(number);
        let Some(machine) = self.machines.get_mut(&number) else {
            return BTreeMap::new();
        };
        machine.links.retain(|id, _| up.contains(id));
        for id in up {
            machine.links.entry(id).or_insert(own_ms);
        }
        machine.links.clone()
    }

    /// Returns true if a member that this one connects to rejects it as removed.
    pub(super) fn is_rejected_as_removed(&self, number: u64) -> bool {
        let Some(machine) = self.machines.get(&number) else {
            return false;
        };
        let Some(running) = machine.running.as_ref() else {
            return false;
        };
        running.dialed_peers().any(|(id, to)| {
            let other = self.machines.get(&to).filter(|m| m.member_id == id);
            let view = other.and_then(|m| m.member()).map(|m| m.status());
            view.is_some_and(|view| view.is_removed(machine.member_id))
                && !other.is_some_and(|m| m.is_paused(self.now_ms))
                && self.network.can_dial(number, to, self.now_ms)
        })
    }

    /// Replaces a member by an older version if the cluster is being downgraded and all members run.
    ///
    /// Sometimes the downgrade is canceled at this moment. The older version then starts when the cluster has a higher version
    /// again.
    fn replace_for_downgrade(&mut self, leader: u64) {
        let leads = self
            .machine(leader)
            .and_then(|m| m.member())
            .is_some_and(|m| m.leads());
        let machines = self.unremoved_machines();
        if !leads || self.nemesis.is_over() || machines.iter().any(|n| !self.is_ready(*n)) {
            return;
        }
        let is_late = |number: &&u64| {
            let machine = self.machine(**number);
            machine.is_some_and(|m| m.next_version.is_some())
        };
        if let Some(number) = machines.iter().find(is_late) {
            let ms = 1 + self.random.below(LATE_REPLACEMENT_MS);
            return self.after(ms, *number, Event::ReplaceWithOlder);
        }
        let due = |number: &u64| Some((*number, self.machine(*number)?.downgrade_version()?));
        let Some((number, version)) = machines.iter().find_map(due) else {
            return;
        };
        self.write_trace(|| format!("m{number} is to be replaced by one of version {version}"));
        if let Some(machine) = self.machines.get_mut(&number) {
            machine.next_version = Some(version);
        }
        if self.random.one_in(4) {
            self.submit_as_operator(leader, |token| Submission::Downgrade {
                token,
                action: DowngradeAction::Cancel,
                version: String::new(),
            });
            return;
        }
        self.after(1, number, Event::ReplaceWithOlder);
    }

    /// Gives a member the versions of the other members, as far as it reaches them. For a leader, also
    /// continues a downgrade.
    pub(super) fn report_versions(&mut self, number: u64) {
        let now_ms = self.now_ms;
        let Some(running) = self.running(number) else {
            return;
        };
        let status = running.member.status();
        let own = status.member_id().0;
        let members = status.members();
        let others = members.iter().filter(|m| m.id != own);
        let asked: Vec<_> = others
            .map(|m| (MemberId(m.id), running.machine_of(MemberId(m.id))))
            .collect();
        let answers: Vec<_> = asked
            .into_iter()
            .map(|(id, machine)| {
                let answers = machine.filter(|to| {
                    self.machines
                        .get(to)
                        .is_some_and(|m| m.running.is_some() && !m.is_paused(now_ms))
                        && self.network.can_dial(number, *to, now_ms)
                });
                let version = answers.and_then(|to| self.machine(to)).map(|m| &m.version);
                let version = version.map(|version| match version.as_str() {
                    CLUSTER_VERSION => SERVER_VERSION.to_owned(),
                    older => older.to_owned(),
                });
                (id, version)
            })
            .collect();
        self.replace_for_downgrade(number);
        if let Some(running) = self.running(number) {
            running.member.handle_member_versions(&answers);
        }
    }
}
