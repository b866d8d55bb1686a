//! Execution of a member's actions, like in the server's raft loop and its threads.
use quorate_core::{ListJob, LogEvent, LongWriteJob, Output, SubmitResult, Token};

use super::events::split_machine;
use super::trace_format::format_log_event;
use super::{CommittedEntry, Event, Origin, WorkloadEvent, World};
use crate::Canary;
use crate::check::Violation;

/// Milliseconds until the versions of other members are known.
const VERSIONS_MS: u64 = 5;
/// Longest time that a long list takes, in milliseconds. Further requests must be able to arrive meanwhile.
const LIST_MS_MAX: u64 = 500;

impl World {
    /// Executes the actions of a member until it has no more that can be done immediately.
    pub(super) fn run_actions(&mut self, number: u64) {
        while let Some(running) = self.running(number) {
            // This world has one cluster, so its members believe each rejection. The world of the archive checks the times of entries.
            let mut output = running.member.take_output();
            let introductions = std::mem::take(&mut output.introductions);
            let list_job = output.list_job.take();
            let log_read = output.log_read.take();
            if let Some(install) = output.install {
                running.install = Some((install, output.key_index.take()));
            }
            running.is_history_unstored |= output.unstored_history.is_some();
            let fatal = output.fatal.take();
            let writes_here = running.member.status().reads_are_linearizable()
                && !output.persist.is_empty()
                && !running.is_writing
                && running.unwritten.is_empty()
                && fatal.is_none();
            let writes_here = writes_here && self.random.one_in(2);
            self.check_authors(
                number,
                &output.own_revisions,
                output.skipped_revisions.take(),
                &output.replies,
            );
            self.pass_to_feed(
                number,
                &output.persist,
                std::mem::take(&mut output.feed_replies),
            );
            self.run_actions_once(number, output, writes_here);
            self.begin_handshakes(number, introductions);
            self.begin_list(number, list_job);
            self.begin_log_read(number, log_read);
            if self.machines.get(&number).is_some_and(|m| !m.has_power()) {
                return self.lose_power(number);
            }
            if let Some(why) = fatal {
                return self.handle_fatal_error(number, why);
            }
            if !writes_here {
                return;
            }
            // The raft loop of the only voter may write the log itself.
            self.hit("only voter wrote its log itself");
            let Some(running) = self.running(number) else {
                return;
            };
            running.writing = std::mem::take(&mut running.unwritten);
            let written = running.write_log();
            let Some((machine, running)) = split_machine(self.machines.get_mut(&number)) else {
                return;
            };
            if !machine.disk.is_powered() {
                return self.lose_power(number);
            }
            match written {
                Err(why) => return self.handle_fatal_error(number, why),
                Ok(synced) => {
                    let batches = std::mem::take(&mut running.writing);
                    if machine.durable.record_append(&batches) {
                        *machine.appends_until_damage_shows =
                            machine.appends_until_damage_shows.saturating_sub(1);
                    }
                    if let Some(synced) = synced {
                        running.member.handle_synced(&synced);
                    }
                }
            }
        }
    }

    /// Executes one batch of a member's actions: messages, log writes, responses and disk work. If `appends_inline`,
    /// the caller writes the log itself, so no write is scheduled.
    fn run_actions_once(&mut self, number: u64, mut output: Output, appends_inline: bool) {
        let counts = !self.has_empty_disk(number);
        let Some((machine, running)) = split_machine(self.machines.get_mut(&number)) else {
            return;
        };
        let origin = Origin {
            machine: number,
            applied: running.last_applied,
            at_ms: self.now_ms,
            own_ms: machine.clock.at(self.now_ms),
        };
        let mut overwritten = false;
        for entry in output.persist.iter().flat_map(|b| &b.entries) {
            let last = machine.log.last_key_value().map_or(0, |(last, _)| *last);
            if last >= entry.index {
                machine.log.split_off(&entry.index);
                *machine.overwritten = last.max(*machine.overwritten);
                overwritten = true;
            }
            let (index, entry) = CommittedEntry::of(entry);
            let place = (index, entry.term);
            if counts {
                self.uncommitted_origins.entry(place).or_insert(origin);
            }
            machine.log.insert(index, entry);
        }
        let removed = output.take_removed_peers();
        for change in std::mem::take(&mut output.peers) {
            running.change_peer(change);
        }
        if overwritten {
            self.hit("entry overwritten in a log");
        }
        self.check_member_step(number);
        self.send_all(
            number,
            std::mem::take(&mut output.send),
            std::mem::take(&mut output.images),
        );
        if let Some(running) = self.running(number) {
            for change in removed {
                running.change_peer(change);
            }
        }
        self.queue_log_write(number, &mut output, appends_inline);
        for (token, outcome) in std::mem::take(&mut output.replies) {
            self.deliver_reply(number, token, outcome);
        }
        if output.published {
            self.schedule_watch_poll(number);
        }
        self.schedule_disk_work(number, &mut output);
        self.handle_status_changes(number, output);
    }

    /// Queues the batches in `output` for the log. Schedules a write unless one is in progress or the caller writes
    /// them itself (`appends_inline`).
    fn queue_log_write(&mut self, number: u64, output: &mut Output, appends_inline: bool) {
        let Some(running) = self.running(number) else {
            return;
        };
        running.unwritten.append(&mut output.persist);
        running.release_index = output.release_log.or(running.release_index);
        let has_work = !running.unwritten.is_empty() || running.release_index.is_some();
        if has_work && !running.is_writing && !appends_inline {
            self.begin_log_write(number);
        }
    }

    fn begin_log_write(&mut self, number: u64) {
        let Some(running) = self.running(number) else {
            return;
        };
        running.is_writing = true;
        running.writing = std::mem::take(&mut running.unwritten);
        let ms = self.draw_disk_ms(number, 1);
        self.after(ms, number, Event::WriteLog);
    }

    /// Draws the duration of disk work on a machine: up to `times` its longest sync, plus the delays of current faults.
    pub(super) fn draw_disk_ms(&mut self, number: u64, times: u64) -> u64 {
        let Some(machine) = self.machines.get_mut(&number) else {
            return 1;
        };
        let limit = machine.limits.sync_ms * times;
        let ms = 1 + machine.random.below(limit) + machine.slowness_ms(self.now_ms);
        let stall_ms = self.nemesis.stall_ms(number, self.now_ms);
        if stall_ms >= self.plan.limits.election_ms() {
            self.hit("disk stalled for an election timeout");
        }
        ms + stall_ms
    }

    fn schedule_disk_work(&mut self, number: u64, output: &mut Output) {
        let Some(running) = self.running(number) else {
            return;
        };
        let saves = output.save_snapshots.len();
        running
            .snapshots_to_save
            .extend(std::mem::take(&mut output.save_snapshots));
        let flush = output.flush.is_some();
        running.flush = output.flush.take().or(running.flush.take());
        let compact = output.compact.is_some();
        running.compaction = output.compact.take().or(running.compaction.take());
        let install = output.install.is_some();
        let long_write = output.long_write.take();
        let is_pause = long_write.as_ref().is_some_and(LongWriteJob::is_pause);
        // The job runs at once, so that readers meet its unpublished changes in the index.
        let written = long_write.map(LongWriteJob::run);
        let long_write = written.is_some() && !is_pause;
        running.long_write = written.or(running.long_write.take());
        let work = [
            (usize::from(flush), 2, (|| Event::Flush) as fn() -> Event),
            (usize::from(compact), 2, || Event::Compact),
            (usize::from(long_write), 1, || Event::LongWrite),
            (saves, 1, || Event::SaveSnapshot),
            (usize::from(install), 8, || Event::InstallSnapshot),
        ];
        if is_pause {
            // The next turn does not wait for the disk.
            self.after(1, number, Event::LongWrite);
        }
        for (count, times, event) in work {
            for _ in 0..count {
                let ms = self.draw_disk_ms(number, times);
                self.after(ms, number, event());
            }
        }
    }

    pub(super) fn prepare_segment(&mut self, number: u64) {
        let Some(running) = self.running(number) else {
            return;
        };
        let (more, done) = running.prepare_segment_step();
        if more {
            self.after(
                super::events::PREPARE_PAUSE_MS,
                number,
                Event::PrepareSegment,
            );
        }
        if done {
            self.hit("log segment was prepared ahead");
        }
    }

    fn begin_list(&mut self, number: u64, job: Option<ListJob>) {
        if let Some(job) = job
            && let Some(running) = self.running(number)
        {
            running.list_jobs.push_back(job);
            let ms = self.random.below(LIST_MS_MAX);
            self.after(ms, number, Event::List);
        }
    }

    /// Builds a long list. The leases may have changed since its request.
    pub(super) fn finish_list(&mut self, number: u64) {
        if let Some(running) = self.running(number)
            && let Some((token, result)) = running.list_jobs.pop_front().map(ListJob::run)
        {
            running.member.handle_listed(token, result);
            self.hit("long list was built");
        }
    }

    pub(super) fn finish_long_write(&mut self, number: u64) {
        if let Some(running) = self.running(number)
            && let Some(result) = running.long_write.take()
        {
            running.member.handle_long_write(result);
            self.hit("long write ended");
        }
    }

    /// Handles the actions that report a member's status: log events, requests for versions, unused snapshots, its own
    /// removal, and readiness for clients.
    fn handle_status_changes(&mut self, number: u64, output: Output) {
        for notice in &output.notices {
            self.handle_log_event(number, notice);
        }
        if output.ask_versions {
            self.after(VERSIONS_MS, number, Event::MemberVersions);
        }
        for index in output.unused_images {
            self.hit("snapshot not wanted when it came");
            if let Some(machine) = self.machines.get_mut(&number) {
                machine.discard_image(index);
            }
        }
        let own_ms = self.member_now_ms(number);
        let Some(running) = self.running(number) else {
            return;
        };
        if output.removed && running.removed_ms.is_none() {
            running.removed_ms = Some(own_ms);
            self.write_trace(|| format!("m{number} applies its own removal"));
            self.hit("member applied its own removal");
        }
        if output.ready && self.has_empty_disk(number) {
            // Clients stay away, since a member does not promise to keep the writes that it accepts now.
            self.write_trace(|| format!("m{number} has created a second cluster"));
            self.hit("second cluster was created");
        } else if output.ready {
            if let Some(running) = self.running(number) {
                running.is_ready = true;
            }
            self.write_trace(|| format!("m{number} is ready for clients"));
            self.workload_events
                .push_back(WorkloadEvent::Ready { machine: number });
        }
    }

    fn handle_log_event(&mut self, number: u64, event: &LogEvent) {
        self.count_log_event(number, event);
        self.add_to_digest(event);
        self.write_trace(|| format!("m{number} {}", format_log_event(event)));
    }

    /// Returns true if a planted bug drops the response.
    fn withhold_reply(&mut self, token: Token) -> bool {
        match self.canary {
            Some(Canary::Hang) => self.operator.owns(token),
            Some(Canary::Answer) if !self.operator.owns(token) => {
                self.canary = None;
                true
            }
            _ => false,
        }
    }

    /// Passes a member's response to whoever waits for `token`: the workload, the operator or a check of a member list.
    /// A response that nobody requested is a violation.
    pub(super) fn deliver_reply(&mut self, number: u64, token: Token, outcome: SubmitResult) {
        self.finish_admitted(number, token, &outcome);
        self.add_to_digest(&(token, number, &outcome));
        self.count_outcome(&outcome);
        if self.withhold_reply(token) {
            return;
        }
        let Some(machine) = self.waiting.remove(&token) else {
            // The client is gone, or this is a second response.
            if !self.cancelled.remove(&token) {
                let text = format!("m{number} answers {token:?} twice, or unasked: {outcome:?}");
                self.fail(Violation::new("one answer each", text));
            }
            return;
        };
        self.write_trace(|| {
            format!(
                "m{number} answers {}: {}",
                token.0,
                shorten(&format!("{outcome:?}"))
            )
        });
        if self.finish_member_list_read(number, token, &outcome) {
            return;
        }
        self.finish_comparison_proposal(number, token, &outcome);
        self.operator.forget(token);
        if self.operator.owns(token) {
            return self.handle_operator_reply(token, outcome);
        }
        self.workload_events.push_back(WorkloadEvent::Answered {
            machine,
            token,
            outcome,
        });
    }
}

/// Truncates a long text.
pub(super) fn shorten(text: &str) -> String {
    const CHARS_MAX: usize = 160;
    if text.chars().count() <= CHARS_MAX {
        return text.to_owned();
    }
    let start: String = text.chars().take(CHARS_MAX).collect();
    format!("{start}...")
}
