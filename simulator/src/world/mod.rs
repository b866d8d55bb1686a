//! World of the simulated members: the event queue, and everything that happens to them.
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};

use quorate_core::{AdmissionLimits, ClusterMember, Token};
use quorate_proto::MemberId;
use quorate_proto::raftpb::Message;
use quorate_server::bootstrap::Start;

use crate::check::{Invariants, Violation};
use crate::coverage::Coverage;
use crate::network::Network;
use crate::node::{Machine, SnapshotData, Status, peer_url};
use crate::plan::{FaultKind, Limits, Plan};
use crate::{Canary, Random, Trace};

mod actions;
mod admission;
mod aimed_faults;
mod authors;
mod caches;
mod client_api;
mod committed_entry;
mod configuration;
mod corruption_check;
mod coverage_hits;
mod defragment;
mod digest;
mod disk_damage;
mod event_queue;
mod events;
mod feeds;
mod final_phases;
mod firewalls;
mod first_start;
mod introductions;
mod leadership;
mod lifecycle;
mod limits;
mod log_reads;
mod lost_disks;
mod member_lists;
mod nemesis;
mod observe;
mod operator;
mod pauses;
mod quotas;
mod rejoins;
mod repairs;
mod replacements;
#[cfg(test)]
mod scenarios;
mod scrubs;
mod send;
mod snapshot_receive;
mod starts;
mod trace_format;
mod workload_event;

use admission::MemberAdmission;
pub(crate) use client_api::RequestDelivery;
pub use committed_entry::CommittedEntry;
use configuration::Configuration;
use corruption_check::ComparisonStep;
use digest::Digest;
use event_queue::QueuedEvent;
use first_start::Inquiry;
use lost_disks::DiskCopy;
use member_lists::MemberList;
use nemesis::Nemesis;
use operator::Operator;
use rejoins::{RejoinStep, Rejoins};
pub use workload_event::WorkloadEvent;

/// Origin of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Machine of the leader that appended it to its log, or 0 if unknown.
    pub machine: u64,
    /// Applied index of this leader at that time.
    pub applied: u64,
    /// True time in milliseconds.
    pub at_ms: u64,
    /// Time on the leader's clock.
    pub own_ms: u64,
}

/// Event in the queue.
#[derive(Debug)]
enum Event {
    Tick,
    Inbox,
    Deliver(Delivery),
    /// The next chunk of a snapshot in row format arrives.
    SnapshotChunk {
        number: u64,
        delivery: Delivery,
    },
    SnapshotSent {
        to: MemberId,
        ok: bool,
    },
    Unreachable(MemberId),
    /// The ports of this member refuse connections.
    Gone(MemberId),
    /// A thread of the server reports a fatal error.
    Fatal(String),
    /// The list of members of another member arrives.
    MemberList(MemberList),
    /// A task of a comparison of members is done.
    Compare(Box<ComparisonStep>),
    /// These members respond with the usage of their quotas.
    MemberQuotas(Vec<MemberId>),
    /// A member without data gets a response, or has waited long enough.
    Inquire(Box<Inquiry>),
    Rejoin(Box<RejoinStep>),
    Decide(Box<starts::Starting>),
    Introduce(MemberId),
    WriteLog,
    Flush,
    Compact,
    LongWrite,
    List,
    ReadLog,
    ReadFeed,
    Defragment,
    SaveSnapshot,
    PrepareSegment,
    InstallSnapshot,
    Watch,
    MemberVersions,
    RemovalNotice,
    Start,
    /// The member is stopped and replaced by an older version.
    ReplaceWithOlder,
    /// The process is killed, once the crash cannot hide damage to its log.
    Kill,
    Fault(FaultKind),
    Operator,
    Alarm(u64),
}

/// Message on its way.
#[derive(Debug)]
struct Delivery {
    from: u64,
    /// Epoch of the sender.
    epoch: u64,
    message: Box<Message>,
    image: Option<SnapshotData>,
}

/// Simulated cluster and its environment.
pub struct World {
    plan: Plan,
    now_ms: u64,
    queue: BinaryHeap<QueuedEvent>,
    sequence: u64,
    machines: BTreeMap<u64, Machine>,
    network: Network,
    /// Random durations.
    random: Random,
    /// Random choices for the transfer of snapshots.
    snapshot_random: Random,
    /// Random durations of digest requests.
    comparison_random: Random,
    /// Random durations of requests for lists of members.
    member_list_random: Random,
    next_token: u64,
    /// Machines that must respond to pending tokens.
    waiting: BTreeMap<Token, u64>,
    /// Limits of the admission queues; `None` if the run has none.
    admission_limits: Option<AdmissionLimits>,
    /// Admission queues, by machine.
    admissions: BTreeMap<u64, MemberAdmission>,
    /// Readers of the feeds, by machine.
    feeds: BTreeMap<u64, feeds::FeedReader>,
    /// Random choices of these readers.
    feed_random: Random,
    /// Limits by prefix; `None` if the run has none.
    limits: Option<limits::Limits>,
    /// Lists of members that are checked again after a linearizable read.
    member_lists: BTreeMap<Token, MemberList>,
    /// Copy of a disk that may replace the original later.
    disk_copy: Option<DiskCopy>,
    /// Tokens whose callers are gone.
    cancelled: BTreeSet<Token>,
    workload_events: VecDeque<WorkloadEvent>,
    /// Committed log of the cluster.
    committed: Vec<CommittedEntry>,
    /// Origins of the committed entries.
    origins: Vec<Origin>,
    /// Origins of uncommitted entries, by index and term.
    uncommitted_origins: BTreeMap<(u64, u64), Origin>,
    /// Latest known list of members.
    configuration: Configuration,
    invariants: Invariants,
    operator: Operator,
    rejoins: Rejoins,
    nemesis: Nemesis,
    violation: Option<Violation>,
    coverage: Coverage,
    trace: Trace,
    digest: Digest,
    events: u64,
    /// Number of snapshots that running members have installed.
    installs: u64,
    /// True once the state of a member was corrupted on purpose.
    has_diverged: bool,
    /// Cut links that have not lost a message yet: the machine, and the name for the coverage report.
    uncounted_cuts: Vec<(u64, &'static str)>,
    /// Planted bug that the checks must find.
    pub(crate) canary: Option<Canary>,
}

/// Simulated time at which a run begins.
const BEGIN_MS: u64 = 1_000;

impl World {
    /// Creates the world of a plan and schedules the start of its initial members.
    pub fn new(plan: Plan, trace: Trace) -> Self {
        let mut world = Self {
            now_ms: BEGIN_MS,
            queue: BinaryHeap::new(),
            sequence: 0,
            machines: BTreeMap::new(),
            network: Network::new(plan.seed, &plan.faults),
            random: Random::for_purpose(plan.seed, "world"),
            snapshot_random: Random::for_purpose(plan.seed, "forms"),
            comparison_random: Random::for_purpose(plan.seed, "comparisons"),
            member_list_random: Random::for_purpose(plan.seed, "member lists"),
            next_token: 1,
            waiting: BTreeMap::new(),
            admission_limits: admission::draw_limits(plan.seed),
            admissions: BTreeMap::new(),
            feeds: BTreeMap::new(),
            feed_random: Random::for_purpose(plan.seed, "feed readers"),
            limits: limits::Limits::draw(plan.seed),
            member_lists: BTreeMap::new(),
            disk_copy: None,
            cancelled: BTreeSet::new(),
            workload_events: VecDeque::new(),
            committed: Vec::new(),
            origins: Vec::new(),
            uncommitted_origins: BTreeMap::new(),
            configuration: Configuration::default(),
            invariants: Invariants::default(),
            operator: Operator::new(&plan),
            rejoins: Rejoins::new(plan.seed),
            nemesis: Nemesis::new(&plan),
            violation: None,
            coverage: Coverage::default(),
            trace,
            digest: Digest::new(plan.seed),
            events: 0,
            installs: 0,
            has_diverged: false,
            uncounted_cuts: Vec::new(),
            canary: None,
            plan,
        };
        world.bootstrap();
        world
    }

    fn bootstrap(&mut self) {
        let numbers = 1..=self.plan.members;
        let has_own_names = self.plan.has_mixed_flags;
        for number in numbers.clone() {
            // Discovery by DNS makes each member call the others by names of its own.
            let founder = |id: u64| ClusterMember {
                id,
                name: match has_own_names && id != number {
                    true => format!("{id} of m{number}"),
                    false => format!("m{id}"),
                },
                peer_urls: vec![peer_url(id)],
                ..ClusterMember::default()
            };
            let start = Start::Found {
                member_id: MemberId(number),
                members: numbers.clone().map(founder).collect(),
            };
            let limits = self.limits_of(number);
            self.add_machine(number, start, limits);
            self.after(1, number, Event::Start);
        }
        self.begin_faults();
    }

    /// Returns the limits of a machine: those of the cluster, partly replaced by its own.
    fn limits_of(&mut self, number: u64) -> Limits {
        let mut limits = self.plan.limits.clone();
        if number > 1
            && !self
                .plan
                .faults
                .iter()
                .all(|(kind, _)| kind != FaultKind::Limits)
        {
            let purpose = format!("limits of {number}");
            limits.draw_member_limits(&mut Random::for_purpose(self.plan.seed, &purpose));
        }
        if self.plan.has_mixed_flags {
            let purpose = format!("flags of {number}");
            limits.draw_flags(&mut Random::for_purpose(self.plan.seed, &purpose));
        }
        limits
    }

    fn add_machine(&mut self, number: u64, start: Start, limits: Limits) {
        let seed = Random::for_purpose(self.plan.seed, &format!("machine {number}")).number();
        let machine = Machine::new(number, start, limits, seed, self.now_ms);
        self.machines.insert(number, machine);
    }

    /// Handles the next event, unless it is later than `until_ms`. Returns true if there was one.
    pub fn step(&mut self, until_ms: u64) -> bool {
        if self.queue.peek().is_none_or(|item| item.at_ms > until_ms) {
            self.now_ms = self.now_ms.max(until_ms);
            return false;
        }
        let Some(item) = self.queue.pop() else {
            return false;
        };
        self.now_ms = self.now_ms.max(item.at_ms);
        self.events += 1;
        self.fold_event(&item);
        let machine = item.machine;
        self.dispatch(item);
        self.fold_machine(machine);
        true
    }

    /// Takes the new events for the workload.
    pub fn take_workload_events(&mut self) -> VecDeque<WorkloadEvent> {
        std::mem::take(&mut self.workload_events)
    }

    /// Records a violation. Only the first one is kept.
    pub fn fail(&mut self, violation: Violation) {
        self.write_trace(|| format!("VIOLATION {violation}"));
        self.add_to_digest(&violation);
        self.violation.get_or_insert(violation);
    }

    /// Returns the first violation.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Adds a line to the trace, if it is on.
    pub fn write_trace(&mut self, text: impl FnOnce() -> String) {
        if self.trace.is_on() {
            let text = text();
            self.trace.write_line(self.now_ms, &text);
        }
    }

    /// Increments a coverage counter.
    pub fn hit(&mut self, name: &'static str) {
        self.digest.add_bytes(name.as_bytes());
        self.coverage.hit(name);
    }

    /// Returns the plan.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the coverage counters.
    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// Returns the trace.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Returns the digest of everything that happened so far.
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the number of events so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the number of faults so far.
    pub fn faults_done(&self) -> u64 {
        self.nemesis.done()
    }

    /// Returns the number of snapshots that running members have installed.
    pub fn installs(&self) -> u64 {
        self.installs
    }

    /// Returns the committed log of the cluster.
    pub fn committed(&self) -> &[CommittedEntry] {
        &self.committed
    }

    /// Returns the origin of a committed entry.
    pub fn origin(&self, index: u64) -> Origin {
        let at = usize::try_from(index.saturating_sub(1)).ok();
        let origin = at.and_then(|at| self.origins.get(at));
        origin.copied().unwrap_or_default()
    }

    /// Returns a machine.
    pub fn machine(&self, number: u64) -> Option<&Machine> {
        self.machines.get(&number)
    }

    /// Returns a machine that a test changes.
    #[cfg(test)]
    pub(crate) fn machine_mut(&mut self, number: u64) -> &mut Machine {
        self.machines.get_mut(&number).expect("the machine exists")
    }

    /// Lists all machines, including those that are permanently gone.
    pub fn machines(&self) -> impl Iterator<Item = &Machine> + '_ {
        self.machines.values()
    }

    /// Lists the numbers of the machines with a running member.
    pub fn up(&self) -> Vec<u64> {
        let up = self.machines.values().filter(|m| m.running.is_some());
        up.map(|m| m.number).collect()
    }

    /// Lists the numbers of the machines whose member was not removed.
    pub(crate) fn unremoved_machines(&self) -> BTreeSet<u64> {
        let gone = |m: &&Machine| !matches!(m.status, Status::Removed);
        self.machines
            .values()
            .filter(gone)
            .map(|m| m.number)
            .collect()
    }

    /// Returns true if the member on a machine has led in this term or a later one.
    pub fn has_led(&self, machine: u64, term: u64) -> bool {
        self.invariants.has_led(machine, term)
    }

    /// Returns the machine whose member leads in the highest term.
    pub fn leader(&self) -> Option<u64> {
        self.machines
            .values()
            .filter_map(|m| Some((m.number, m.counted_member()?)))
            .filter(|(_, member)| member.leads())
            .max_by_key(|(_, member)| member.status().term())
            .map(|(number, _)| number)
    }
}
