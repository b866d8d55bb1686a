//! Clients of the v2 API. Each response and each event is compared with a tree in memory.
mod reference;

use std::collections::BTreeMap;

use quorate_auth::Identity;
use quorate_core::{ApplyResult, Request, Submission, SubmitResult, Token};
use quorate_mvcc::{ReadLimit, Reader};
use quorate_proto::etcdserverpb::CompactionRequest;
use quorate_v2::{
    Call, Error, ErrorCode, Event, ExpiryQueue, KeyPath, KeyRequest, Layout, Plan as WritePlan,
    Tree, Watch, WatchHub, WatchOutput, WatcherId,
};

use self::reference::{Intent, Reference, with_chosen_name};
use super::Workload;
use crate::check::Violation;
use crate::model::Model;
use crate::plan::Plan;
use crate::{Random, WorkloadEvent, World};

const NAMES: [&str; 5] = ["/a", "/a", "/ab", "/b", "/_h"];
#[rustfmt::skip]
const REQUESTS: [(&str, &str); 16] = [
    ("GET", "recursive=true"), ("GET", "quorum=true&recursive=true"), ("GET", "quorum=true"),
    ("PUT", "value=1"), ("PUT", "value=2&ttl=1"), ("PUT", "dir=true&ttl=2"), ("PUT", "value=1&prevExist=false"),
    ("PUT", "prevExist=true"), ("PUT", "refresh=true&ttl=1"), ("PUT", "value=2&prevValue=1"), ("PUT", "value=1&prevIndex=INDEX"),
    ("POST", "value=1&ttl=1"), ("DELETE", ""), ("DELETE", "dir=true"), ("DELETE", "recursive=true"), ("DELETE", "prevValue=2"),
];
/// Number of newest revisions that a compaction keeps.
const KEPT_REVISIONS: i64 = 10;
/// Number of unanswered submissions from which clients wait. Without a limit they fill the log faster than the slowest drawn limits
/// can replicate it, and the cluster needs minutes to recover.
const PENDING_MAX: usize = 32;
const NANOS_PER_MILLI: i64 = 1_000_000;

type CheckResult = Result<(), Violation>;

/// Request of a client that a member serves.
struct Serving {
    request: KeyRequest,
    /// Highest acknowledged index when it began.
    newest: u64,
}

/// Submission that waits for its result.
enum Pending {
    Write(Serving, WritePlan),
    ReadIndex(Serving),
    Expiry,
}

/// A recursive stream of the root at one member.
struct Stream {
    machine: u64,
    epoch: u64,
    hub: WatchHub,
    id: WatcherId,
}

/// Numbers of the checked results of a [`V2Workload`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct V2Counts {
    /// Successful writes.
    pub writes: u64,
    /// Writes whose transaction failed, and that were planned again.
    pub conflicts: u64,
    /// Reads and rejected writes.
    pub reads: u64,
    /// Events of the watch.
    pub events: u64,
    /// Expired nodes.
    pub expiries: u64,
}

/// Workload that reads, writes and watches the v2 tree at any member, as the service layer does, and removes expired nodes.
pub struct V2Workload {
    random: Random,
    clients: u64,
    think_ms: u64,
    ops_left: u64,
    layout: Layout,
    reference: Reference,
    pending: BTreeMap<Token, Pending>,
    /// Highest acknowledged index.
    newest: u64,
    /// Queue of each member, with its epoch.
    expiry: BTreeMap<u64, (u64, ExpiryQueue)>,
    stream: Option<Stream>,
    /// Index from which the watching client needs events.
    wait_index: u64,
    counts: V2Counts,
}

fn mismatch(what: &str, got: impl std::fmt::Debug, wanted: impl std::fmt::Debug) -> Violation {
    Violation::new(
        "v2 responses match the model",
        format!("{what}: got {got:?}, wanted {wanted:?}"),
    )
}

fn to_text(result: &Result<Event, Error>) -> String {
    let json = result.as_ref().map_or_else(Error::to_json, Event::to_json);
    String::from_utf8_lossy(&json).into_owned()
}

/// Returns a member's reader and the time on its clock in nanoseconds. Returns `None` if clients cannot reach the
/// member or its disk has a fault.
fn member(world: &World, machine: u64) -> Option<(Reader, i64)> {
    let now_ns = i64::try_from(world.member_now_ms(machine))
        .ok()?
        .checked_mul(NANOS_PER_MILLI)?;
    let is_sound = world.is_ready(machine) && !world.may_fail(machine);
    Some((world.reader(machine).filter(|_| is_sound)?, now_ns))
}

impl V2Workload {
    /// Creates the workload of a plan.
    pub fn new(plan: &Plan) -> Self {
        let store = Model::new(
            plan.limits.recovery_options().lease.min_ttl_s,
            plan.limits.max_learners,
        );
        Self {
            random: Random::for_purpose(plan.seed, "v2"),
            clients: plan.clients,
            think_ms: plan.think_ms,
            ops_left: plan.operations,
            layout: Layout::default(),
            reference: Reference::new(store),
            pending: BTreeMap::new(),
            newest: 0,
            expiry: BTreeMap::new(),
            stream: None,
            wait_index: 1,
            counts: V2Counts::default(),
        }
    }

    /// Returns the numbers of the checked results.
    pub fn counts(&self) -> V2Counts {
        self.counts
    }

    fn draw_request(&mut self) -> Option<KeyRequest> {
        let names = (0..self.random.between(1, 3)).filter_map(|_| self.random.pick(&NAMES));
        let path: String = names.collect();
        let (method, query) = self.random.pick(&REQUESTS)?;
        let known = self.reference.tree_at(self.newest).get(
            0,
            &KeyPath::parse(path.as_bytes()).ok()?,
            false,
        );
        let query = query.replace(
            "INDEX",
            &known
                .map_or(1, |event| event.node.modified_index)
                .to_string(),
        );
        KeyRequest::parse(method, path.as_bytes(), query.as_bytes(), b"").ok()
    }

    fn start_random_op(&mut self, world: &mut World) -> CheckResult {
        let Some(machine) = self.random.pick(&world.ready()) else {
            return Ok(());
        };
        if self.random.one_in(40) {
            let revision = i64::try_from(self.newest).unwrap_or(0) - KEPT_REVISIONS;
            let compaction = CompactionRequest {
                revision,
                physical: false,
            };
            world.propose(machine, Request::Compaction(compaction), Identity::NONE);
        }
        self.expire(world, machine);
        self.watch(world, machine)?;
        let request = self.draw_request();
        let newest = self.newest;
        request.map_or(Ok(()), |request| {
            self.serve(world, machine, Serving { request, newest }, false)
        })
    }

    /// Serves a v2 request on a member: checks a read against the reference, proposes a write, or first requests a read
    /// index. `is_current` is true if the member is known to have applied all earlier writes.
    fn serve(
        &mut self,
        world: &mut World,
        machine: u64,
        serving: Serving,
        is_current: bool,
    ) -> CheckResult {
        let Some((reader, now_ns)) = member(world, machine) else {
            return Ok(());
        };
        let index = reader.current_revision().unsigned_abs() - 1;
        if is_current && index < serving.newest {
            let text = format!(
                "m{machine} serves v2 at {index} after {} was acknowledged",
                serving.newest
            );
            return Err(Violation::new("stale read", text));
        }
        let is_recursive = serving.request.is_recursive;
        let (got, wanted) = match &serving.request.call {
            Call::Get { path, is_quorum } if is_current || !is_quorum => (
                Tree::read(&self.layout, &reader, |tree| {
                    tree.get(now_ns, path, is_recursive, ReadLimit::NONE)
                }),
                self.reference
                    .tree_at(index)
                    .get(now_ns, path, is_recursive),
            ),
            Call::Write(write) => {
                match Tree::read(&self.layout, &reader, |tree| tree.plan(now_ns, write, 0)) {
                    Ok((mut txn, plan)) => {
                        self.reference.tag(
                            &mut txn,
                            Intent::Write(with_chosen_name(write, plan.number())),
                            now_ns,
                        );
                        let token = world.propose(machine, Request::Txn(txn), Identity::NONE);
                        self.pending
                            .extend(token.map(|token| (token, Pending::Write(serving, plan))));
                        return Ok(());
                    }
                    Err(error) if is_current => (
                        Err(error),
                        self.reference.tree_at(index).write(now_ns, write),
                    ),
                    Err(_) => return self.read_index(world, machine, serving),
                }
            }
            _ => return self.read_index(world, machine, serving),
        };
        self.counts.reads += 1;
        if to_text(&got) != to_text(&wanted) && !world.may_fail(machine) {
            return Err(mismatch(
                &format!("{:?} at m{machine}", serving.request),
                to_text(&got),
                to_text(&wanted),
            ));
        }
        Ok(())
    }

    fn read_index(&mut self, world: &mut World, machine: u64, serving: Serving) -> CheckResult {
        let token = world.submit(machine, |token| Submission::ReadIndex { token });
        self.pending
            .extend(token.map(|token| (token, Pending::ReadIndex(serving))));
        Ok(())
    }

    fn handle_result(
        &mut self,
        world: &mut World,
        machine: u64,
        pending: Pending,
        result: SubmitResult,
    ) -> CheckResult {
        match (pending, result) {
            (Pending::ReadIndex(serving), SubmitResult::ReadReady) => {
                self.serve(world, machine, serving, true)
            }
            (Pending::Write(serving, plan), SubmitResult::Applied(ApplyResult::Txn(result)))
                if !world.may_fail(machine) =>
            {
                let Some(event) = plan
                    .finish(&result)
                    .map_err(|error| mismatch("a write", error, "an event"))?
                else {
                    self.counts.conflicts += 1;
                    return self.serve(world, machine, serving, true);
                };
                let wanted = self.reference.event_at(event.index);
                if wanted != Some(&event) {
                    return Err(mismatch("a write", event, wanted));
                }
                self.counts.writes += 1;
                self.newest = self.newest.max(event.index);
                Ok(())
            }
            (Pending::Expiry, SubmitResult::Applied(ApplyResult::Txn(result))) => {
                self.counts.expiries += u64::from(result.succeeded);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Lets a member propose the removal of the v2 nodes whose TTL has run out.
    fn expire(&mut self, world: &mut World, machine: u64) {
        let (Some((reader, now_ns)), Some(status)) =
            (member(world, machine), world.member_status(machine))
        else {
            return;
        };
        let epoch = world.epoch(machine);
        let is_leader = status.leader() == status.member_id();
        let known = self.expiry.remove(&machine);
        let known =
            known.filter(|(known, queue)| *known == epoch && queue.is_leader() == is_leader);
        let mut queue = known.map_or_else(|| ExpiryQueue::new(is_leader), |(_, queue)| queue);
        while queue
            .advance(now_ns, &self.layout, &reader)
            .unwrap_or(false)
        {}
        for path in queue.due(now_ns) {
            if let Ok(Some((mut txn, _))) =
                Tree::read(&self.layout, &reader, |tree| tree.plan_expiry(now_ns, path))
            {
                self.reference
                    .tag(&mut txn, Intent::Expire(path.clone()), now_ns);
                let token = world.propose(machine, Request::Txn(txn), Identity::NONE);
                self.pending
                    .extend(token.map(|token| (token, Pending::Expiry)));
            }
        }
        self.expiry.insert(machine, (epoch, queue));
    }

    /// Compares the new events of the workload's only watch with the reference. If that watch has ended, first resumes
    /// it on `machine`.
    fn watch(&mut self, world: &World, machine: u64) -> CheckResult {
        let stream = self
            .stream
            .take()
            .filter(|stream| world.epoch(stream.machine) == stream.epoch);
        let Some(mut stream) = stream.or_else(|| self.open_stream(world, machine)) else {
            return Ok(());
        };
        let Some((reader, now_ns)) = member(world, stream.machine) else {
            return Ok(());
        };
        while stream.hub.advance(&self.layout, &reader) {}
        loop {
            let line = match stream.hub.take(now_ns, &self.layout, &reader, stream.id) {
                WatchOutput::Event(line) => line,
                WatchOutput::End => return Ok(()),
                WatchOutput::Pending => break,
            };
            let wanted = self.reference.next_event(self.wait_index);
            if wanted.map(|event| without_ttls(&event.to_json())) != Some(without_ttls(&line)) {
                return Err(mismatch("a watch", line, wanted));
            }
            self.wait_index = wanted.map_or(0, |event| event.index) + 1;
            self.counts.events += 1;
        }
        let index = reader.current_revision().unsigned_abs() - 1;
        if let Some(missed) = self
            .reference
            .next_event(self.wait_index)
            .filter(|event| event.index <= index)
        {
            return Err(mismatch("a watch", "nothing", missed));
        }
        self.stream = Some(stream).filter(|_| !self.random.one_in(20));
        Ok(())
    }

    fn open_stream(&mut self, world: &World, machine: u64) -> Option<Stream> {
        let (reader, _) = member(world, machine)?;
        let watch = Watch {
            path: KeyPath::default(),
            is_recursive: true,
            is_stream: true,
            wait_index: self.wait_index,
        };
        let mut hub = WatchHub::default();
        let added = Tree::read(&self.layout, &reader, |tree| hub.add(tree, &watch));
        if let Some(cleared) = added
            .as_ref()
            .err()
            .filter(|error| error.code() == Some(ErrorCode::EventIndexCleared))
        {
            self.wait_index = cleared.index() + 1;
        }
        Some(Stream {
            machine,
            epoch: world.epoch(machine),
            id: added.ok()?,
            hub,
        })
    }
}

/// Returns an event without its TTLs, which may be counted on the clock of the member that sends it.
fn without_ttls(line: &[u8]) -> serde_json::Value {
    let mut event: serde_json::Value = serde_json::from_slice(line).unwrap_or_default();
    let nodes = event
        .as_object_mut()
        .into_iter()
        .flat_map(|fields| fields.values_mut());
    for node in nodes.filter_map(serde_json::Value::as_object_mut) {
        node.remove("ttl");
    }
    event
}

impl Workload for V2Workload {
    fn start(&mut self, world: &mut World) {
        for client in 0..self.clients {
            world.set_alarm(1 + client, client);
        }
    }

    fn note(&mut self, world: &mut World, event: WorkloadEvent) -> CheckResult {
        self.reference.catch_up(world)?;
        match event {
            WorkloadEvent::Wake(client) if self.ops_left > 0 => {
                self.ops_left -= 1;
                world.set_alarm(1 + self.random.below(2 * self.think_ms), client);
                if self.pending.len() >= PENDING_MAX {
                    return Ok(());
                }
                self.start_random_op(world)
            }
            WorkloadEvent::Answered {
                machine,
                token,
                outcome,
            } => match self.pending.remove(&token) {
                Some(pending) => self.handle_result(world, machine, pending, outcome),
                None => Ok(()),
            },
            WorkloadEvent::Lost { token, .. } => {
                self.pending.remove(&token);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn stop(&mut self, _: &mut World) {
        self.ops_left = 0;
    }

    fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    fn check(&mut self, world: &mut World) -> CheckResult {
        self.reference.catch_up(world)?;
        for machine in world.ready() {
            let Ok(request) = KeyRequest::parse("GET", b"/", b"recursive=true", b"") else {
                continue;
            };
            // If a majority is lost, a member need not have all acknowledged writes.
            let newest = self.newest;
            let is_current = !world.plan().is_beyond;
            self.serve(world, machine, Serving { request, newest }, is_current)?;
            self.watch(world, machine)?;
        }
        Ok(())
    }
}
