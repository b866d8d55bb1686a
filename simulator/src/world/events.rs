//! Handling of events on a member, one after the other.
use std::collections::BTreeMap;

use quorate_core::rows_file;
use quorate_proto::MemberId;

use super::trace_format::format_event;
use super::{Delivery, Event, QueuedEvent, WorkloadEvent, World};
use crate::check::Violation;
use crate::node::{Machine, RunningMember, STATE_DIVERGED};

/// Maximum number of ticks that are made up for after a pause, as in the server's raft loop.
const MAX_LATE_TICKS: u64 = 2;
/// Time in milliseconds after which a removed member stops if it reaches others and none of them rejects it. Measured on its own
/// clock, as in the server's raft loop.
const REMOVAL_DELAY_MS: u64 = 60_000;
/// Interval between two steps of preallocating a log segment, in milliseconds, as in the server's disk threads.
pub(super) const PREPARE_PAUSE_MS: u64 = 2;

/// Milliseconds until the next attempt to kill a member with a damaged disk.
const KILL_RETRY_MS: u64 = 50;
/// Number of compaction steps per event after the faults have ended.
const STEPS_AT_ONCE: usize = 64;

/// Result of an event. The error is the reason why the member must stop.
type EventResult = Result<(), String>;

impl World {
    /// Handles a due event. An event for a member is postponed while the member is paused, and dropped if it is down or
    /// the event is from an earlier epoch.
    pub(super) fn dispatch(&mut self, item: QueuedEvent) {
        let QueuedEvent {
            machine: number,
            epoch,
            event,
            is_postponed,
            ..
        } = item;
        match event {
            Event::Alarm(alarm) => {
                return self.workload_events.push_back(WorkloadEvent::Wake(alarm));
            }
            Event::Fault(kind) => return self.inject_fault(kind),
            Event::Operator => return self.run_operator(),
            Event::Start => return self.start(number, epoch),
            Event::Decide(starting) => return self.continue_start(starting),
            Event::Rejoin(step) => return self.continue_rejoin(*step),
            Event::Inquire(inquiry) => return self.continue_inquiry(number, epoch, *inquiry),
            _ => {}
        }
        let now_ms = self.now_ms;
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        // Messages reach any member that runs at the address. All other events belong to one epoch of the member.
        let is_stale = machine.epoch != epoch && !matches!(event, Event::Deliver(_));
        if is_stale {
            return self.handle_undeliverable(event);
        }
        if machine.is_paused(now_ms) {
            // An event that was postponed before already has space in the buffers.
            let kept = match is_postponed {
                true => Some(event),
                false => self.drop_if_full(number, event),
            };
            let (Some(event), Some(machine)) = (kept, self.machines.get_mut(&number)) else {
                return;
            };
            let is_first = std::mem::take(&mut machine.is_pause_uncounted);
            let leads = machine.member().is_some_and(|member| member.leads());
            if is_first {
                self.coverage.hit(match leads {
                    true => "leader paused",
                    false => "member paused",
                });
            }
            let mut ms = machine.paused_until_ms - now_ms;
            if matches!(event, Event::Deliver(_) | Event::Tick) {
                // After a pause, a member may read client requests before the messages that arrived in the meantime.
                ms += machine.message_delay_after_pause_ms;
            }
            return self.postpone(ms, number, epoch, event);
        }
        let own_ms = machine.clock.at(now_ms);
        let Some(running) = machine.running.as_mut() else {
            return self.handle_undeliverable(event);
        };
        running.member.handle_time(own_ms);
        self.trace_event(number, &event);
        let result = self.handle_event(number, event);
        self.finish_event(number, result);
    }

    /// Adds an event of a member to the trace.
    fn trace_event(&mut self, number: u64, event: &Event) {
        let is_small = matches!(
            event,
            Event::Tick
                | Event::Inbox
                | Event::Watch
                | Event::PrepareSegment
                | Event::Compare(_)
                | Event::Introduce(_)
                | Event::MemberQuotas(_)
        );
        if !self.trace.is_on() || is_small && !self.trace.is_verbose() {
            return;
        }
        let text = format_event(event);
        let operations = self.machine(number).map_or(0, |m| m.disk.operations());
        let is_full = self.trace.is_verbose();
        self.write_trace(|| match is_full {
            true => format!("m{number} ({operations}) {text}"),
            false => format!("m{number} {text}"),
        });
    }

    /// Completes an event of a member: handles a power loss or the fatal error in `result`, otherwise executes the
    /// member's new actions.
    pub(super) fn finish_event(&mut self, number: u64, result: EventResult) {
        let Some(machine) = self.machines.get(&number) else {
            return;
        };
        if machine.running.is_none() {
            return;
        }
        self.count_disk_faults(number);
        let has_power = self.machines.get(&number).is_some_and(Machine::has_power);
        if !has_power {
            return self.lose_power(number);
        }
        match result {
            Ok(()) => self.run_actions(number),
            Err(why) => self.handle_fatal_error(number, why),
        }
    }

    pub(super) fn handle_undeliverable(&mut self, event: Event) {
        if let Event::Deliver(delivery) | Event::SnapshotChunk { delivery, .. } = event {
            self.return_to_sender(&delivery);
        }
    }

    pub(super) fn handle_event(&mut self, number: u64, event: Event) -> EventResult {
        let Some(machine) = self.machines.get_mut(&number) else {
            return Ok(());
        };
        let Some(running) = machine.running.as_mut() else {
            return Ok(());
        };
        match event {
            Event::Tick => self.tick(number),
            Event::Inbox => self.handle_inbox(number),
            Event::Deliver(delivery) => return self.deliver(number, delivery),
            Event::SnapshotChunk {
                number: arrival,
                delivery,
            } => self.receive_chunk(number, arrival, delivery),
            Event::SnapshotSent { to, ok } => running.member.handle_snapshot_sent(to, ok),
            Event::Unreachable(id) => running.member.handle_unreachable(id),
            Event::Gone(id) => running.member.handle_peer_gone(id),
            Event::Fatal(why) => return Err(why),
            Event::Introduce(id) => self.introduce(number, id),
            Event::MemberList(list) => self.handle_member_list(number, list),
            Event::Compare(step) => self.continue_comparison(number, *step),
            Event::MemberQuotas(ids) => self.report_quotas(number, &ids),
            Event::WriteLog => return self.complete_log_write(number),
            Event::Flush => return self.flush(number),
            Event::LongWrite => self.finish_long_write(number),
            Event::Compact => return self.compact(number),
            Event::List => self.finish_list(number),
            Event::ReadLog => self.finish_log_read(number),
            Event::ReadFeed => self.read_feed(number),
            Event::Defragment => return self.defragment_step(number),
            Event::SaveSnapshot => {
                running.save_snapshot()?;
                self.hit("snapshot saved");
            }
            Event::PrepareSegment => self.prepare_segment(number),
            Event::InstallSnapshot => return self.install(number),
            Event::Watch => return self.poll_watches(number),
            Event::MemberVersions => self.report_versions(number),
            Event::ReplaceWithOlder if self.nemesis.is_over() => {}
            Event::ReplaceWithOlder => self.begin_stop(number),
            Event::Kill if machine.appends_until_damage_shows > 0 => {
                self.after(KILL_RETRY_MS, number, Event::Kill)
            }
            Event::Kill if self.nemesis.is_over() => {}
            Event::Kill => self.kill(number),
            Event::RemovalNotice => {
                self.handle_removal_notice(number, "is told that it was removed")
            }
            Event::Alarm(_)
            | Event::Fault(_)
            | Event::Operator
            | Event::Start
            | Event::Decide(_)
            | Event::Rejoin(_)
            | Event::Inquire(_) => {}
        }
        Ok(())
    }

    /// Gives a member the raft ticks that are due on its clock, and schedules the next one. Ends the member instead if
    /// its removal or orderly stop is complete.
    fn tick(&mut self, number: u64) {
        let now_ms = self.now_ms;
        let links = self.update_links(number);
        self.tell_capabilities(number);
        self.machines
            .entry(number)
            .and_modify(Machine::store_history);
        let Some((machine, running)) = split_machine(self.machines.get_mut(&number)) else {
            return;
        };
        let own_ms = machine.clock.at(now_ms);
        let rate_ppm = machine.clock.rate_ppm();
        let tick_ms = machine.limits.tick_ms;
        let mut late = 0;
        while own_ms >= running.next_tick_ms {
            if late == 0 {
                if links.is_empty() && running.removed_ms.is_some() {
                    running.removed_ms = Some(own_ms);
                }
                running.member.set_active_peers(links.clone());
            }
            running.member.handle_tick(own_ms);
            running.next_tick_ms += tick_ms;
            late += 1;
            if late == MAX_LATE_TICKS {
                running.next_tick_ms = own_ms + tick_ms;
            }
        }
        let next_ms = machine.clock.true_ms(running.next_tick_ms - own_ms);
        self.trim_caches_when_due(number);
        self.exchange_member_lists(number);
        self.ask_quotas_when_due(number);
        self.end_for_repair_when_due(number);
        if self.is_rejected_as_removed(number) {
            return self.handle_removal_notice(number, "is told that it was removed, as it dials");
        }
        let Some((_, running)) = split_machine(self.machines.get_mut(&number)) else {
            return;
        };
        let is_over = running
            .removed_ms
            .is_some_and(|ms| own_ms >= ms + REMOVAL_DELAY_MS);
        let stops = running.stop_deadline_ms;
        let has_handed_over = running.member.has_transferred_leadership();
        if rate_ppm != 0 {
            self.hit(match rate_ppm > 0 {
                true => "clock ran fast",
                false => "clock ran slow",
            });
        }
        if late > 1 {
            self.hit("late ticks were made up for");
        }
        if is_over {
            return self.remove_for_good(number, "ends, since it was removed");
        }
        if stops.is_some_and(|ms| has_handed_over || now_ms >= ms) {
            return self.finish_stop(number);
        }
        self.tick_front(number);
        self.after(next_ms, number, Event::Tick);
    }

    /// Passes an arrived message or snapshot to the member on machine `number`. Rejects it if it is for another member
    /// or from a removed one.
    fn deliver(&mut self, number: u64, delivery: Delivery) -> EventResult {
        let Some((machine, running)) = split_machine(self.machines.get_mut(&number)) else {
            return Ok(());
        };
        let message = &delivery.message;
        let status = running.member.status();
        if message.to != Some(machine.member_id.0) {
            self.hit("message for another member dropped");
            self.return_to_sender(&delivery);
            return Ok(());
        }
        let from = MemberId(message.from.unwrap_or(0));
        if status.is_removed(from) {
            let sender = self.machines.get(&delivery.from);
            if sender.is_some_and(|m| m.member_id == from) {
                self.after_in_epoch(2, delivery.from, delivery.epoch, Event::RemovalNotice);
            } else {
                // The sender is not the removed member. It only forwarded the message.
                self.return_to_sender(&delivery);
            }
            return Ok(());
        }
        running.learn_peer(from, delivery.from);
        if self.has_empty_disk(number) {
            self.request_member_list(number, delivery.from);
        }
        if delivery.image.is_some() {
            self.receive_snapshot(number, delivery);
        } else {
            self.deliver_message(number, *delivery.message, None);
        }
        Ok(())
    }

    fn complete_log_write(&mut self, number: u64) -> EventResult {
        self.tear_append(number);
        let Some((machine, running)) = split_machine(self.machines.get_mut(&number)) else {
            return Ok(());
        };
        running.is_writing = false;
        let segments = running.wal.segment_count();
        let written = running.write_log();
        let is_released = running.wal.segment_count() < segments;
        let synced = written?;
        if machine.disk.is_powered() {
            let batches = std::mem::take(&mut running.writing);
            if machine.durable.record_append(&batches) {
                *machine.appends_until_damage_shows =
                    machine.appends_until_damage_shows.saturating_sub(1);
            }
        }
        if let Some(synced) = synced {
            running.member.handle_synced(&synced);
        }
        let prepares = running.segment_job.is_none();
        if prepares && let Some(job) = running.wal.take_prepare_job() {
            running.segment_job = Some(job);
            self.after(PREPARE_PAUSE_MS, number, Event::PrepareSegment);
        }
        if is_released {
            self.hit("log segment was released");
        }
        Ok(())
    }

    fn flush(&mut self, number: u64) -> EventResult {
        let Some(running) = self.running(number) else {
            return Ok(());
        };
        if let Some(job) = running.flush.take() {
            job.run()
                .map_err(|e| format!("cannot flush the backend: {e}"))?;
            running.member.handle_flushed();
        }
        Ok(())
    }

    fn compact(&mut self, number: u64) -> EventResult {
        // With one row per step, the remaining compactions of a busy cluster would take minutes.
        let at_once = if self.nemesis.is_over() {
            STEPS_AT_ONCE
        } else {
            1
        };
        let Some(running) = self.running(number) else {
            return Ok(());
        };
        let mut is_done = false;
        let mut steps = running.compaction_steps;
        for _ in 0..at_once {
            steps += 1;
            is_done = running.compact_step()?;
            if is_done {
                break;
            }
        }
        running.compaction_steps = if is_done { 0 } else { steps };
        if is_done {
            self.hit("compaction ended");
            if steps > 2 {
                self.hit("compaction in several steps");
            }
        } else {
            if at_once > 1 {
                self.hit("long compaction was hurried after the faults");
            }
            let ms = self.draw_disk_ms(number, 1);
            self.after(ms, number, Event::Compact);
        }
        Ok(())
    }

    /// Installs the received snapshot that waits on a member, and gives the member its new stores.
    fn install(&mut self, number: u64) -> EventResult {
        self.plan_power_loss_in_install(number);
        // A member may have restarted with other limits than those of the plan.
        let digests_kept = self.machines[&number].limits.thresholds.recent_digests as u64;
        let Some(running) = self.running(number) else {
            return Ok(());
        };
        let Some((install, key_index)) = running.install.take() else {
            return Ok(());
        };
        let compacts = running.compaction.is_some();
        let flushes = running.flush.is_some();
        let defragments = running.defragmentation.is_some();
        let watches = running.hub.stats().watchers > 0;
        let received = running.snapshot_dir.snap_dir.join(rows_file(install.index));
        let is_received = running.snapshot_dir.disk.exists(&received).unwrap_or(false);
        let stores = running.restore(install, key_index)?;
        drop(running.member.handle_installed(stores));
        running.compared_index = install.index - 1;
        // The entries that have waited for the snapshot are applied too, and may have displaced its digest.
        let oldest = (running.member.status().applied() + 1).saturating_sub(digests_kept);
        let checked = install.index.max(oldest);
        if running.member.digest_at(checked).is_none() {
            let text = format!(
                "m{number} does not know its digest after snapshot {}",
                install.index
            );
            self.fail(Violation::new("every member knows its digest", text));
        }
        self.installs += 1;
        let planned_digests = self.plan.limits.thresholds.recent_digests as u64;
        let is_displaced = checked > install.index && digests_kept < planned_digests;
        if let Some(machine) = self.machines.get_mut(&number) {
            // The snapshot has replaced the corrupted state.
            machine.damage.take_if(|damage| *damage == STATE_DIVERGED);
        }
        self.write_trace(|| format!("m{number} installs snapshot {}", install.index));
        self.hit("snapshot installed");
        for (is, name) in [
            (compacts, "snapshot installed while compacting"),
            (flushes, "snapshot installed while flushing"),
            (defragments, "snapshot installed while defragmenting"),
            (watches, "watch stream crossed an installation"),
            (is_received, "received database installed"),
            (is_displaced, "digest displaced under smaller limits"),
        ] {
            if is {
                self.hit(name);
            }
        }
        Ok(())
    }

    fn poll_watches(&mut self, number: u64) -> EventResult {
        let own_ms = self.member_now_ms(number);
        let Some(running) = self.running(number) else {
            return Ok(());
        };
        running.hub.tick(own_ms);
        let more = running.advance_watches()?;
        let streams = running.hub.take_ready();
        if !streams.is_empty() {
            let machine = number;
            self.workload_events
                .push_back(WorkloadEvent::StreamsReady { machine, streams });
        }
        if more {
            self.schedule_watches(number);
        }
        Ok(())
    }

    /// Returns the member on machine `number`, or `None` if it is down.
    pub(super) fn running(&mut self, number: u64) -> Option<&mut RunningMember> {
        self.machines.get_mut(&number)?.running.as_mut()
    }
}

/// Borrows the running member of a machine separately from the other parts of the machine.
pub(super) fn split_machine(
    machine: Option<&mut Machine>,
) -> Option<(MachineParts<'_>, &mut RunningMember)> {
    let Machine {
        running,
        clock,
        limits,
        disk,
        durable,
        member_id,
        appends_until_damage_shows,
        log,
        overwritten,
        ..
    } = machine?;
    let side = MachineParts {
        clock,
        limits,
        disk,
        durable,
        member_id: *member_id,
        appends_until_damage_shows,
        log,
        overwritten,
    };
    Some((side, running.as_mut()?))
}

/// Parts of a machine besides its running member.
pub(super) struct MachineParts<'a> {
    pub(super) clock: &'a crate::Clock,
    pub(super) limits: &'a crate::plan::Limits,
    pub(super) disk: &'a quorate_disk::SimDisk,
    pub(super) durable: &'a mut crate::check::DurableLog,
    pub(super) member_id: MemberId,
    pub(super) appends_until_damage_shows: &'a mut u8,
    pub(super) log: &'a mut BTreeMap<u64, crate::CommittedEntry>,
    pub(super) overwritten: &'a mut u64,
}
