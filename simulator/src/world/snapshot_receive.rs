//! Receipt of snapshots: images at once, rows in chunks.
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::MemberId;
use quorate_proto::raftpb::Message;
use quorate_server::bootstrap::SnapshotDir;

use super::events::split_machine;
use super::{Delivery, Event, World};
use crate::check::Violation;
use crate::node::{Chunking, Machine, SnapshotEnd};

/// Milliseconds until a sender learns the result of its snapshot.
const RESULT_DELAY_MS: u64 = 2;
/// Milliseconds until a sender learns that its snapshot was aborted.
const BROKEN_STREAM_DELAY_MS: u64 = 20;
/// Possible numbers of chunks of a snapshot.
const CHUNK_COUNTS: [u64; 4] = [1, 3, 8, 20];
/// Maximum time between two chunks, in milliseconds.
const CHUNK_MS_MAX: u64 = 5;
/// Possible numbers of rows per write.
const BATCH_ROWS: [u64; 4] = [3, 20, 200, 50_000];

impl World {
    /// Handles a snapshot that arrives with its message.
    pub(super) fn receive_snapshot(&mut self, number: u64, delivery: Delivery) {
        let (Some(image), Some(machine)) = (&delivery.image, self.machines.get_mut(&number)) else {
            return;
        };
        if image.is_rows {
            return self.begin_row_snapshot(number, delivery);
        }
        let index = delivery.message.snapshot_index();
        let bytes = image.bytes.clone();
        let stored = machine.store_image(index, &bytes);
        let stored = stored.map_err(|e| e.to_string());
        self.notify_sender(&delivery, stored.is_ok(), RESULT_DELAY_MS);
        match stored {
            Ok(path) => self.deliver_snapshot(number, delivery, &path, None),
            Err(why) => self.write_trace(|| format!("m{number} cannot store image {index}: {why}")),
        }
    }

    fn begin_row_snapshot(&mut self, number: u64, delivery: Delivery) {
        self.plan_power_loss_in_receive(number);
        let mut draw = |among| usize::try_from(self.snapshot_random.choose(among)).unwrap_or(1);
        let chunking = Chunking {
            chunks: draw(&CHUNK_COUNTS),
            batch_rows: draw(&BATCH_ROWS),
        };
        let (Some(image), Some(running)) = (
            delivery.image.as_ref(),
            self.machines
                .get_mut(&number)
                .and_then(|m| m.running.as_mut()),
        ) else {
            return;
        };
        let kv = &running.recovery.kv;
        let bytes = image.bytes.clone();
        let begun = running
            .incoming_snapshots
            .begin(&running.snapshot_dir, kv, bytes, chunking);
        match begun {
            Ok(arrival) => self.schedule_chunk(number, arrival, delivery),
            Err(why) => self.reject_row_snapshot(number, &delivery, &why),
        }
    }

    fn schedule_chunk(&mut self, machine: u64, number: u64, delivery: Delivery) {
        let ms = 1 + self.snapshot_random.below(CHUNK_MS_MAX);
        self.after(ms, machine, Event::SnapshotChunk { number, delivery });
    }

    /// Loads the next chunk of the snapshot transfer `arrival` on machine `number`, and passes the snapshot to the
    /// member after the last one. Aborts if the sender has stopped or is cut off.
    pub(super) fn receive_chunk(&mut self, number: u64, arrival: u64, delivery: Delivery) {
        let is_heard = self.epoch(delivery.from) == delivery.epoch
            && self.is_up(delivery.from)
            && !self.network.is_cut(delivery.from, number, self.now_ms);
        let writes_back = self.snapshot_random.one_in(3);
        let end = delivery
            .image
            .as_ref()
            .map_or(SnapshotEnd::Truncated, |image| image.end);
        let Some(running) = self.running(number) else {
            return;
        };
        if !is_heard {
            running.incoming_snapshots.abort(arrival);
            self.hit("state was cut short");
            self.write_trace(|| format!("m{number} hears no more of state {arrival}"));
            return self.notify_sender(&delivery, false, BROKEN_STREAM_DELAY_MS);
        }
        let is_last = match running
            .incoming_snapshots
            .receive_chunk(arrival, writes_back)
        {
            Ok(is_last) => is_last,
            Err(why) if end == SnapshotEnd::Complete => {
                return self.reject_row_snapshot(number, &delivery, &why);
            }
            Err(why) => {
                self.hit("state damaged and refused");
                return self
                    .write_trace(|| format!("m{number} makes nothing of state {arrival}: {why}"));
            }
        };
        if !is_last {
            return self.schedule_chunk(number, arrival, delivery);
        }
        if end == SnapshotEnd::BadChecksum {
            // The sender learns of the error by itself.
            running.incoming_snapshots.abort(arrival);
            return self.hit("state damaged and refused");
        }
        let index = delivery.message.snapshot_index();
        let before = self.snap_names(number);
        self.fail_arrival(number);
        let Some(running) = self.running(number) else {
            return;
        };
        let kept = running.incoming_snapshots.persist(arrival, index);
        if kept.is_err()
            && let Some(name) = self.leftover_file(number, &before)
        {
            let text = format!("{name:?} is left on m{number} of a state that it could not keep");
            return self.fail(Violation::new("resources return to their floor", text));
        }
        match (kept, end) {
            (Ok((path, key_index)), SnapshotEnd::Complete) => {
                self.hit("state filled a database");
                self.notify_sender(&delivery, true, RESULT_DELAY_MS);
                self.deliver_snapshot(number, delivery, &path, Some(key_index));
            }
            (Err(why), SnapshotEnd::Complete) => self.reject_row_snapshot(number, &delivery, &why),
            (Err(_), _) => self.hit("state was cut short"),
            (Ok(_), _) => {
                let text = format!("m{number} takes the beginning of a state for all of it");
                self.fail(Violation::new("states have an end", text));
            }
        }
    }

    fn snap_names(&self, number: u64) -> Vec<OsString> {
        let machine = self.machines.get(&number);
        machine.map_or_else(Vec::new, Machine::snap_names)
    }

    /// Returns a file of the snapshot directory that is not in `before`, or `None` if there is none or the machine has
    /// no power. `before` already includes the incomplete database.
    fn leftover_file(&self, number: u64, before: &[OsString]) -> Option<OsString> {
        if !self.machines.get(&number).is_some_and(Machine::has_power) {
            return None;
        }
        let mut names = self.snap_names(number).into_iter();
        names.find(|name| !before.contains(name))
    }

    fn reject_row_snapshot(&mut self, number: u64, delivery: &Delivery, why: &str) {
        self.hit(if why.contains("another snapshot") {
            "state gave way to another"
        } else if why.contains("already exists") {
            "state was there already"
        } else {
            "state refused for the disk's sake"
        });
        self.write_trace(|| format!("m{number} takes no more of a state: {why}"));
        self.notify_sender(delivery, false, RESULT_DELAY_MS);
    }

    /// Tells the sender of a snapshot after `ms` milliseconds whether it has arrived (`ok`).
    fn notify_sender(&mut self, delivery: &Delivery, ok: bool, ms: u64) {
        let to = MemberId(delivery.message.to.unwrap_or(0));
        let event = Event::SnapshotSent { to, ok };
        self.after_in_epoch(ms, delivery.from, delivery.epoch, event);
    }

    /// Matches a snapshot with the metadata in its message and passes it to the member.
    fn deliver_snapshot(
        &mut self,
        number: u64,
        delivery: Delivery,
        path: &Path,
        key_index: Option<KeyIndexBuilder>,
    ) {
        let Delivery {
            from: sender,
            mut message,
            ..
        } = delivery;
        let index = message.snapshot_index();
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        let aligned = machine.match_metadata(&mut message, path);
        self.write_trace(|| match &aligned {
            Ok(()) => format!("m{number} stores the image of snapshot {index} from m{sender}"),
            Err(why) => format!("m{number} refuses the image of snapshot {index}: {why}"),
        });
        if aligned.is_ok() {
            self.hit("snapshot received");
            self.deliver_message(number, *message, key_index);
        } else if !SnapshotDir::is_database(path)
            && let Some(running) = self.running(number)
        {
            running.member.handle_snapshot_rejected(index);
        }
    }

    /// Passes a message to a member. `key_index` belongs to the rows of a snapshot.
    pub(super) fn deliver_message(
        &mut self,
        number: u64,
        message: Message,
        key_index: Option<KeyIndexBuilder>,
    ) {
        let index = message.snapshot_index();
        let term = message.snapshot_metadata().and_then(|m| m.term);
        let Some((machine, running)) = split_machine(self.machines.get_mut(&number)) else {
            return;
        };
        let before = running.member.status().committed();
        if index == 0 {
            running.member.handle_messages(vec![message]);
        } else {
            running.member.handle_snapshot_received(message, key_index);
        }
        if before < index && running.member.status().committed() >= index {
            // The snapshot replaces the log up to its index. Later entries stay only if the log has the same entry at that index.
            let rest = machine.log.split_off(&(index + 1));
            let agrees = machine.log.get(&index).map(|entry| entry.term) == term;
            let last = rest.last_key_value().map_or(0, |(last, _)| *last);
            if !agrees {
                *machine.overwritten = last.max(*machine.overwritten);
            }
            *machine.log = if agrees { rest } else { BTreeMap::new() };
        }
    }
}
