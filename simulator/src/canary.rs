//! Canaries: bugs planted on purpose that the checks must find. They prove that a run can fail.
use std::fmt;

use quorate_core::{ApplyResult, SubmitResult};
use quorate_disk::{Fault, OperationKind};

use crate::check::Violation;
use crate::client::{MixedWorkload, PutWorkload, Workload};
use crate::plan::{FaultKind, Faults, Plan, ShrinkOptions};
use crate::run::MIXED_SEEDS_FROM;
use crate::{Report, Trace, WorkloadEvent, World, run};

/// Planted bug of a run that has no other faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
    /// The response to a successful put has a wrong revision.
    Revision,
    /// A watch response is dropped before the client receives it.
    Event,
    /// Disks lose writes without reporting an error.
    Disk,
    /// A damaged member returns wrong data.
    Read,
    /// A response is never delivered.
    Answer,
    /// All members count as damaged, and the running ones do not respond.
    Hang,
    /// A member whose state differs from the others is not stopped.
    Divergence,
    /// A watch stream stays open at the end.
    Stream,
    /// A lease never expires although nobody renews it.
    Lease,
    /// A stalled watch stream gets no more events.
    Watcher,
}

/// Events of the matching kind that pass unchanged before the planted bug.
const EVENTS_BEFORE_CANARY: u64 = 12;
/// Lost writes per million writes.
const LOST_WRITES_PER_MILLION: u32 = 20_000;
/// Milliseconds between two corruptions of a member's state.
const DIVERGES_EVERY_MS: u64 = 1_500;
/// Remaining TTL reported for the lease that never expires, in milliseconds.
const ENDLESS_TTL_MS: u64 = 1_000;
/// Length of the first phase, in milliseconds.
const LENGTH_MS: u64 = 5_000;

impl Canary {
    /// All canaries.
    pub const ALL: &[Canary] = &[
        Canary::Revision,
        Canary::Event,
        Canary::Disk,
        Canary::Read,
        Canary::Answer,
        Canary::Hang,
        Canary::Divergence,
        Canary::Stream,
        Canary::Lease,
        Canary::Watcher,
    ];

    /// Returns the name of the canary.
    pub fn name(self) -> &'static str {
        match self {
            Canary::Revision => "a false revision",
            Canary::Event => "a swallowed event",
            Canary::Disk => "lost writes",
            Canary::Read => "a false read of a damaged member",
            Canary::Answer => "a lost answer",
            Canary::Hang => "silence beyond the atlas",
            Canary::Divergence => "a member that differs and goes on",
            Canary::Stream => "a stream left open",
            Canary::Lease => "a lease without an end",
            Canary::Watcher => "a forgotten watcher",
        }
    }

    /// Returns the first seed to try. Its clients must use the feature that the bug breaks.
    pub fn first_seed(self) -> u64 {
        match self {
            Canary::Revision
            | Canary::Event
            | Canary::Read
            | Canary::Answer
            | Canary::Lease
            | Canary::Watcher => MIXED_SEEDS_FROM + 1,
            Canary::Disk | Canary::Hang | Canary::Divergence | Canary::Stream => 1,
        }
    }

    /// Returns the check that must find the bug, or `None` if several checks may.
    pub fn check(self) -> Option<&'static str> {
        match self {
            Canary::Revision => Some("answers are the model's"),
            Canary::Event => Some("watch promises"),
            Canary::Disk => None,
            Canary::Read => Some("reads are the model's"),
            Canary::Answer => Some("requests are answered"),
            Canary::Hang => Some("loud stop"),
            Canary::Divergence => Some("members that differ stop"),
            Canary::Stream => Some("resources return to their floor"),
            Canary::Lease => Some("lease promises"),
            Canary::Watcher => Some("watch promises"),
        }
    }
}

impl fmt::Display for Canary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Runs a short simulation of `seed` whose only fault is the planted bug `canary`, if any. `narrow` may reduce the
/// plan.
pub fn run_canary_seed(seed: u64, canary: Option<Canary>, narrow: &ShrinkOptions) -> Report {
    let narrow = ShrinkOptions {
        length_ms: Some(narrow.length_ms.unwrap_or(LENGTH_MS)),
        ..narrow.clone()
    };
    let mut plan = Plan::draw(seed, &narrow);
    plan.faults = Faults::none();
    plan.is_beyond = canary == Some(Canary::Hang);
    if canary == Some(Canary::Divergence) {
        plan.faults = plan.faults.with(FaultKind::Diverge, DIVERGES_EVERY_MS);
    }
    let inner: Box<dyn Workload> = if seed < MIXED_SEEDS_FROM {
        Box::new(PutWorkload::new(&plan))
    } else {
        Box::new(MixedWorkload::new(&plan))
    };
    let mut workload = CanaryWorkload {
        inner,
        canary,
        events_left: EVENTS_BEFORE_CANARY,
    };
    run(plan, &mut workload, Trace::Off)
}

/// Workload that plants one bug between its clients and the cluster.
struct CanaryWorkload {
    inner: Box<dyn Workload>,
    canary: Option<Canary>,
    events_left: u64,
}

impl CanaryWorkload {
    /// Plants a bug that acts on events: changes a put's revision, drops watch responses, or makes disks lose writes.
    fn corrupt_event(&mut self, world: &mut World, event: &mut WorkloadEvent) {
        let Some(canary) = self.canary.filter(|_| self.events_left > 0) else {
            return;
        };
        let is_time = self.events_left == 1;
        let fits = match (canary, event) {
            (Canary::Revision, WorkloadEvent::Answered { outcome, .. }) => {
                let put = match outcome {
                    SubmitResult::Applied(ApplyResult::Put(put)) => Some(put),
                    _ => None,
                };
                put.map(|put| put.revision += i64::from(is_time)).is_some()
            }
            (Canary::Event, WorkloadEvent::StreamsReady { machine, streams }) => {
                if is_time && let Some(hub) = world.hub(*machine) {
                    streams
                        .iter()
                        .for_each(|id| drop(hub.take(*id, usize::MAX)));
                }
                true
            }
            (Canary::Disk, _) => {
                for disk in world.machines().map(crate::Machine::disk) {
                    disk.set_rate(
                        OperationKind::Write,
                        Fault::LoseWrite,
                        LOST_WRITES_PER_MILLION,
                    );
                }
                true
            }
            _ => false,
        };
        self.events_left -= u64::from(fits);
    }
}

impl Workload for CanaryWorkload {
    fn start(&mut self, world: &mut World) {
        world.canary = self.canary;
        if matches!(self.canary, Some(Canary::Read | Canary::Hang)) {
            world.mark_all_damaged();
        }
        self.inner.start(world);
    }

    fn note(&mut self, world: &mut World, mut note: WorkloadEvent) -> Result<(), Violation> {
        self.corrupt_event(world, &mut note);
        self.inner.note(world, note)
    }

    fn stop(&mut self, world: &mut World) {
        let first = world.up().first().copied();
        let now_ms = world.now_ms();
        if self.canary == Some(Canary::Stream)
            && let Some(hub) = first.and_then(|machine| world.hub(machine))
        {
            hub.open_stream(now_ms);
        }
        self.inner.stop(world);
    }

    fn is_idle(&self) -> bool {
        self.inner.is_idle()
    }

    fn begin_quiet(&mut self, world: &mut World) -> Result<(), Violation> {
        match self.canary {
            Some(Canary::Watcher) => Ok(()),
            _ => self.inner.begin_quiet(world),
        }
    }

    fn end_quiet(&mut self, world: &mut World) -> Result<(), Violation> {
        self.inner.end_quiet(world)
    }

    fn longest_lease_ms(&self) -> Option<u64> {
        let longest_ms = self.inner.longest_lease_ms();
        match self.canary {
            Some(Canary::Lease) => longest_ms.or(Some(ENDLESS_TTL_MS)),
            _ => longest_ms,
        }
    }

    fn check(&mut self, world: &mut World) -> Result<(), Violation> {
        self.inner.check(world)
    }
}
