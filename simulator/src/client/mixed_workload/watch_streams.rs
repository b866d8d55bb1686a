//! Watch streams. They stall, break, and their watchers resume on another member at the same revision.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_auth::Operation;
use quorate_mvcc::{StreamId, WatchCreate, WatchResponse};
use quorate_proto::etcdserverpb::WatchCreateRequest;

use super::op_generator::signed;
use super::{CheckResult, FIRST_STREAM_ALARM, MixedWorkload};
use crate::World;
use crate::check::{ClientWatcher, Violation, WatchResponseKind};

/// Maximum number of open streams.
const STREAMS_MAX: usize = 4;
/// Maximum number of watchers on a stream.
const WATCHERS_MAX: usize = 3;
/// Maximum number of watchers that are added when the faults end, and of the past revisions that each requests.
const CROWD_WATCHERS_MAX: u64 = 16;
const CROWD_REVISIONS_MAX: i64 = 30;
/// Maximum time that a client does not read, in milliseconds.
const STALL_MS: u64 = 1_500;
/// Maximum time until a member notices that a client is gone, in milliseconds.
const DISCONNECT_NOTICED_MS_MAX: u64 = 4_000;

/// An open stream.
#[derive(Debug)]
struct Stream {
    machine: u64,
    id: StreamId,
    watchers: BTreeMap<i64, ClientWatcher>,
    next_watch_id: i64,
    /// Watchers with a pending cancel request. A compaction may cancel them at the same time.
    canceling: BTreeSet<i64>,
    /// True if the client does not read at the moment.
    is_stalled: bool,
}

/// All streams, and the watchers that wait for a new stream.
#[derive(Debug, Default)]
pub(super) struct WatchStreams {
    streams: BTreeMap<u64, Stream>,
    next_stream: u64,
    detached: Vec<ClientWatcher>,
    /// Streams whose clients are gone: machine, stream, and the time at which the member notices it.
    abandoned: Vec<(u64, StreamId, u64)>,
    /// True if new streams are stalled from the start.
    stalls_new: bool,
}

impl WatchStreams {
    /// Returns true if every watcher has a stream, and every stream has a client.
    pub(super) fn are_attached(&self) -> bool {
        self.detached.is_empty() && self.abandoned.is_empty()
    }

    /// Returns the workload's number for the stream that has `id` in the watch hub of `machine`.
    fn find_stream(&self, machine: u64, id: StreamId) -> Option<u64> {
        let mut streams = self.streams.iter();
        let found = streams.find(|(_, s)| s.machine == machine && s.id == id);
        found.map(|(number, _)| *number)
    }
}

impl MixedWorkload {
    /// Creates a watcher on an existing or a new stream.
    pub(super) fn watch(&mut self, world: &mut World, machine: u64, client: u64) -> CheckResult {
        let streams = &self.watch_streams.streams;
        let with_room: Vec<u64> = streams
            .iter()
            .filter(|(_, s)| s.watchers.len() < WATCHERS_MAX)
            .map(|(number, _)| *number)
            .collect();
        let number = match self.random.pick(&with_room) {
            Some(number) if self.random.one_in(2) || streams.len() >= STREAMS_MAX => number,
            _ if streams.len() >= STREAMS_MAX => return Ok(()),
            _ => match self.open_stream(world, machine) {
                Some(number) => number,
                None => return Ok(()),
            },
        };
        let watcher = ClientWatcher::new(self.draw_watch());
        self.create_watcher(world, number, client, watcher)
    }

    fn draw_watch(&mut self) -> WatchCreate {
        let (mut key, mut range_end) = self.draw_key_range();
        if self.random.one_in(4) {
            key = Bytes::new();
            range_end = "\0".into();
        }
        let newest = self.model.keys().revision();
        let start_revision = match self.random.below(6) {
            0 | 1 => 0,
            2 => newest + 1,
            3 => newest + signed(self.random.below(20)),
            4 => self.model.compact_at(self.model.index()).max(1),
            _ => 1 + signed(self.random.below(newest.cast_unsigned())),
        };
        WatchCreate {
            key,
            range_end,
            start_revision,
            progress_notify: self.random.one_in(3),
            no_put: self.random.one_in(8),
            no_delete: self.random.one_in(8),
            prev_kv: self.random.one_in(2),
            watch_id: 0,
            fragment: self.random.one_in(3),
        }
    }

    /// Opens a watch stream on a member and returns its number, or `None` if clients cannot reach the member.
    fn open_stream(&mut self, world: &mut World, machine: u64) -> Option<u64> {
        let now_ms = world.member_now_ms(machine);
        if !world.is_ready(machine) {
            return None;
        }
        let id = world.hub(machine)?.open_stream(now_ms);
        self.watch_streams.next_stream += 1;
        let number = self.watch_streams.next_stream;
        let stream = Stream {
            machine,
            id,
            watchers: BTreeMap::new(),
            next_watch_id: 1,
            canceling: BTreeSet::new(),
            is_stalled: self.watch_streams.stalls_new,
        };
        self.watch_streams.streams.insert(number, stream);
        Some(number)
    }

    /// Creates a watcher on a stream. Drops the watcher if the client has no permission.
    fn create_watcher(
        &mut self,
        world: &mut World,
        number: u64,
        client: u64,
        mut watched: ClientWatcher,
    ) -> CheckResult {
        let Some(machine) = self.watch_streams.streams.get(&number).map(|s| s.machine) else {
            return Ok(());
        };
        let mut request = watched.resume();
        let wire = WatchCreateRequest {
            key: request.key.clone(),
            range_end: request.range_end.clone(),
            ..WatchCreateRequest::default()
        };
        let Some(identity) = self.identity(world, machine, client)? else {
            self.watch_streams.detached.push(watched);
            return Ok(());
        };
        if !self.authorize(world, machine, &identity, &Operation::Watch(&wire), &[])? {
            return Ok(());
        }
        let (Some(stream), Some(hub)) = (
            self.watch_streams.streams.get_mut(&number),
            world.hub(machine),
        ) else {
            self.watch_streams.detached.push(watched);
            return Ok(());
        };
        request.watch_id = stream.next_watch_id;
        stream.next_watch_id += 1;
        stream.watchers.insert(request.watch_id, watched);
        let id = stream.id;
        let from = request.start_revision;
        hub.create(id, request);
        world.schedule_watches(machine);
        world
            .write_trace(|| format!("stream {number} on m{machine} gets a watcher from {from} on"));
        world.hit("watcher asked for");
        Ok(())
    }

    /// Stalls or closes a stream, requests progress on it, or cancels a watcher.
    pub(super) fn disturb_stream(&mut self, world: &mut World, machine: u64) -> CheckResult {
        let numbers: Vec<u64> = self.watch_streams.streams.keys().copied().collect();
        let Some(number) = self.random.pick(&numbers) else {
            return self.resume_watchers(world, machine);
        };
        match self.random.below(6) {
            0 => {
                world.hit("watch stream broken off");
                self.close_stream(world, number);
                self.resume_watchers(world, machine)
            }
            1 => {
                world.hit("watch stream stalled");
                let ms = self.random.below(STALL_MS);
                if let Some(stream) = self.watch_streams.streams.get_mut(&number) {
                    stream.is_stalled = true;
                }
                world.set_alarm(ms, FIRST_STREAM_ALARM + number);
                Ok(())
            }
            2 => {
                self.cancel_watcher(world, number);
                Ok(())
            }
            _ => {
                if let Some(stream) = self.watch_streams.streams.get(&number)
                    && let Some(hub) = world.hub(stream.machine)
                {
                    hub.request_progress(stream.id);
                    world.schedule_watches(stream.machine);
                }
                Ok(())
            }
        }
    }

    fn cancel_watcher(&mut self, world: &mut World, number: u64) {
        let Some(stream) = self.watch_streams.streams.get_mut(&number) else {
            return;
        };
        let ids: Vec<i64> = stream.watchers.keys().copied().collect();
        if let Some(watch_id) = self.random.pick(&ids)
            && let Some(hub) = world.hub(stream.machine)
        {
            stream.canceling.insert(watch_id);
            hub.cancel(stream.id, watch_id);
            world.schedule_watches(stream.machine);
        }
    }

    /// Closes a stream. Its watchers wait for a new one.
    fn close_stream(&mut self, world: &mut World, number: u64) {
        let Some(stream) = self.watch_streams.streams.remove(&number) else {
            return;
        };
        if let Some(hub) = world.hub(stream.machine) {
            hub.close_stream(stream.id);
            world.schedule_watches(stream.machine);
        }
        self.watch_streams
            .detached
            .extend(stream.watchers.into_values());
    }

    /// Handles broken connections to a member. The watchers continue on other members, and nobody reads the old streams.
    pub(super) fn abandon_streams(&mut self, world: &mut World, machine: u64) {
        for (number, stream) in std::mem::take(&mut self.watch_streams.streams) {
            if stream.machine != machine {
                self.watch_streams.streams.insert(number, stream);
                continue;
            }
            world.hit("watch stream left open by a client that is gone");
            let until_ms = world.now_ms() + self.random.below(DISCONNECT_NOTICED_MS_MAX);
            let left = (machine, stream.id, until_ms);
            self.watch_streams.abandoned.push(left);
            self.watch_streams
                .detached
                .extend(stream.watchers.into_values());
        }
    }

    /// Closes the streams of disconnected clients once their members notice it.
    fn close_abandoned(&mut self, world: &mut World) {
        let now_ms = world.now_ms();
        let is_stopped = self.is_stopped;
        let is_due = |at: &mut (u64, StreamId, u64)| is_stopped || at.2 <= now_ms;
        for (machine, id, _) in self.watch_streams.abandoned.extract_if(.., is_due) {
            if let Some(hub) = world.hub(machine) {
                hub.close_stream(id);
                world.schedule_watches(machine);
            }
        }
    }

    /// Forgets the streams of a member that has stopped. Their watchers wait to be resumed on a new stream.
    pub(super) fn detach_watchers(&mut self, machine: u64) {
        self.watch_streams
            .abandoned
            .retain(|(at, ..)| *at != machine);
        let streams = std::mem::take(&mut self.watch_streams.streams);
        for (number, stream) in streams {
            if stream.machine == machine {
                self.watch_streams
                    .detached
                    .extend(stream.watchers.into_values());
            } else {
                self.watch_streams.streams.insert(number, stream);
            }
        }
    }

    /// Moves waiting watchers to a new stream.
    fn resume_watchers(&mut self, world: &mut World, machine: u64) -> CheckResult {
        if self.watch_streams.detached.is_empty() {
            return Ok(());
        }
        let Some(number) = self.open_stream(world, machine) else {
            return Ok(());
        };
        for watched in std::mem::take(&mut self.watch_streams.detached) {
            world.hit("watcher resumed elsewhere");
            self.create_watcher(world, number, 0, watched)?;
        }
        Ok(())
    }

    /// Makes the client of the stalled stream `number` read again, and checks the responses that are waiting.
    pub(super) fn end_stall(&mut self, world: &mut World, number: u64) -> CheckResult {
        let Some(stream) = self.watch_streams.streams.get_mut(&number) else {
            return Ok(());
        };
        stream.is_stalled = false;
        let machine = stream.machine;
        let id = stream.id;
        self.read_watch_stream(world, machine, id)
    }

    /// Reads the responses of a stream.
    pub(super) fn read_watch_stream(
        &mut self,
        world: &mut World,
        machine: u64,
        id: StreamId,
    ) -> CheckResult {
        let Some(number) = self.watch_streams.find_stream(machine, id) else {
            return Ok(());
        };
        let bytes_max = self.random.choose(&[1, 300, 1 << 20]);
        let Some(stream) = self.watch_streams.streams.get_mut(&number) else {
            return Ok(());
        };
        if stream.is_stalled {
            return Ok(());
        }
        let Some(hub) = world.hub(machine) else {
            return Ok(());
        };
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        for response in hub.take(id, bytes_max) {
            self.handle_watch_response(world, number, &response)?;
        }
        world.schedule_watches(machine);
        Ok(())
    }

    fn handle_watch_response(
        &mut self,
        world: &mut World,
        number: u64,
        response: &WatchResponse,
    ) -> CheckResult {
        let Some(stream) = self.watch_streams.streams.get_mut(&number) else {
            return Ok(());
        };
        let machine = stream.machine;
        world.write_trace(|| {
            format!(
                "stream {number} on m{machine} hears of watcher {} at revision {}: {} events{}{}",
                response.watch_id,
                response.revision,
                response.events.len(),
                if response.created { ", created" } else { "" },
                if response.canceled { ", canceled" } else { "" },
            )
        });
        world.add_to_digest(response);
        if response.watch_id == WatchResponse::NO_WATCH_ID {
            return check_stream_progress(stream, &self.model, response, world);
        }
        let Some(watched) = stream.watchers.get_mut(&response.watch_id) else {
            if response.canceled && stream.canceling.contains(&response.watch_id) {
                return Ok(());
            }
            let text = format!(
                "stream {number} on m{machine} hears of a watcher it has not: {response:?}"
            );
            return Err(Violation::new("watch promises", text));
        };
        if response.fragment {
            world.hit("watch response in fragments");
        }
        watched.set_may_meet_damage(world.may_fail(machine));
        match watched.handle_response(&self.model, response)? {
            WatchResponseKind::Created => world.hit("watcher created"),
            WatchResponseKind::Events(_) => world.hit("watcher told of events"),
            WatchResponseKind::Progress => world.hit("watcher told of progress"),
            WatchResponseKind::Canceled => {
                if !response.created && !stream.canceling.contains(&response.watch_id) {
                    let text = format!(
                        "stream {number} on m{machine} loses a watcher that nobody canceled: {response:?}"
                    );
                    return Err(Violation::new("watch promises", text));
                }
                world.hit("watcher canceled");
                stream.watchers.remove(&response.watch_id);
            }
            WatchResponseKind::Compacted => {
                world.hit("watcher overtaken by a compaction");
                stream.watchers.remove(&response.watch_id);
            }
        }
        Ok(())
    }

    /// Closes abandoned streams and resumes waiting watchers.
    pub(super) fn maintain_streams(&mut self, world: &mut World) -> CheckResult {
        self.close_abandoned(world);
        let ready = world.ready();
        let is_due = self.is_stopped || self.random.one_in(5);
        if let Some(machine) = self.random.pick(&ready)
            && is_due
        {
            self.resume_watchers(world, machine)?;
        }
        Ok(())
    }

    /// Adds a crowd of watchers, and stalls streams until the quiet phase. The hubs must then catch up without a write to wake them.
    pub(super) fn build_watch_backlog(&mut self) {
        for stream in self.watch_streams.streams.values_mut() {
            stream.is_stalled |= self.random.one_in(2);
        }
        self.watch_streams.stalls_new = !self.random.one_in(4);
        let oldest = self.model.keys().revision() - CROWD_REVISIONS_MAX;
        for _ in 0..self.random.below(CROWD_WATCHERS_MAX + 1) {
            let mut request = self.draw_watch();
            if self.random.one_in(2) {
                request.key = Bytes::new();
                request.range_end = "\0".into();
            }
            if request.start_revision > 0 {
                request.start_revision = request.start_revision.max(oldest);
            }
            self.watch_streams
                .detached
                .push(ClientWatcher::new(request));
        }
    }

    /// Makes all clients read again. From now on they read only when their hub reports a stream as ready.
    pub(super) fn end_all_stalls(&mut self, world: &mut World) -> CheckResult {
        self.watch_streams.stalls_new = false;
        let stalled = self
            .watch_streams
            .streams
            .iter()
            .filter(|(_, stream)| stream.is_stalled);
        for number in Vec::from_iter(stalled.map(|(number, _)| *number)) {
            let hub = world.hub(self.watch_streams.streams[&number].machine);
            if hub.is_some_and(|hub| hub.stats().slow_watchers > 1) {
                world.hit("quiet phase began with watchers behind");
            }
            self.end_stall(world, number)?;
        }
        Ok(())
    }

    /// Checks that every watcher has had all events of its member, whose hub must be idle. Then closes all streams.
    pub(super) fn check_and_close_streams(&mut self, world: &mut World) -> CheckResult {
        while let Some((&number, stream)) = self.watch_streams.streams.first_key_value() {
            let machine = stream.machine;
            let revision = world.reader(machine).map_or(0, |r| r.current_revision());
            let mut watchers = stream.watchers.iter();
            if let Some((id, watcher)) =
                watchers.find(|(_, w)| !w.is_complete_at(&self.model, revision))
            {
                let text = format!(
                    "m{machine} is idle at revision {revision}, and watcher {id} of stream {number} is behind: {watcher:?}"
                );
                return Err(Violation::new("watch promises", text));
            }
            world.hit("watch stream complete at the end");
            self.close_stream(world, number);
        }
        self.watch_streams.detached.clear();
        Ok(())
    }
}

/// Checks a progress notification for a whole stream.
fn check_stream_progress(
    stream: &mut Stream,
    model: &crate::model::Model,
    response: &WatchResponse,
    world: &mut World,
) -> CheckResult {
    let broken = |why: String| {
        let text = format!("a stream {why}: {response:?}");
        Violation::new("watch promises", text)
    };
    let is_progress = !response.created && !response.canceled && response.events.is_empty();
    if !is_progress {
        return Err(broken("is told something of no watcher".to_owned()));
    }
    // The notification does not cover watchers that were created after it.
    for watched in stream.watchers.values_mut().filter(|w| w.is_created()) {
        watched
            .handle_progress(model, response.revision)
            .map_err(broken)?;
    }
    world.hit("stream told of progress");
    if !stream.watchers.values().all(ClientWatcher::is_created) {
        world.hit("stream told of progress before a watcher was created");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Trace;
    use crate::plan::Plan;

    #[test]
    fn progress_of_a_stream_may_come_before_a_watcher_is_created() {
        let plan = Plan::quiet(1, 1);
        let mut clients = MixedWorkload::new(&plan);
        let mut world = World::new(plan, Trace::Off);
        while world.step(2_000) {}
        clients.update_model(&world).unwrap();
        let number = clients.open_stream(&mut world, 1).unwrap();
        let watcher = ClientWatcher::new(WatchCreate {
            start_revision: 9,
            ..WatchCreate::default()
        });
        clients
            .create_watcher(&mut world, number, 0, watcher)
            .unwrap();
        let progress = WatchResponse {
            watch_id: WatchResponse::NO_WATCH_ID,
            revision: 1,
            ..WatchResponse::default()
        };
        assert_eq!(
            clients.handle_watch_response(&mut world, number, &progress),
            Ok(())
        );
        // Once the watcher exists, the same revision is before its start.
        clients.end_stall(&mut world, number).unwrap();
        assert!(
            clients
                .handle_watch_response(&mut world, number, &progress)
                .is_err()
        );
    }
}
