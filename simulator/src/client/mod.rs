//! Clients of the cluster, as state machines that react to events of the world.
//!
//! # Client API
//!
//! A workload accesses the cluster like the service layer of one member (`crates/member/rpc/src/service`), through methods of [`World`]:
//!
//! | in the service layer | here |
//! |---|---|
//! | submission to the raft loop | [`World::submit`], answered by [`WorkloadEvent::Answered`] or [`WorkloadEvent::Lost`] |
//! | reads on the connection thread | [`World::current_stores`], then its reader; a linearizable read first needs `ReadIndex` |
//! | ids, leader, alarms, members | [`World::member_status`] |
//! | tokens and permissions | [`World::auth`] |
//! | watch hub of a connection thread | [`World::hub`], [`World::schedule_watches`], [`WorkloadEvent::StreamsReady`] |
//! | requests to the leader | [`World::machine_of`], then [`World::submit`] there |
//!
//! Calls reach the member immediately. The workload itself simulates the network between clients and members: the world draws
//! whether a request or response is lost or delayed, reports broken connections with [`WorkloadEvent::CutOff`], and sets timers
//! with [`World::set_alarm`].
//!
//! The world reports [`WorkloadEvent`]s in order. Log entries come before the responses that depend on them.
use crate::World;
use crate::check::Violation;
use crate::world::WorkloadEvent;

mod mixed_workload;
mod put_workload;
mod v2_workload;

pub use mixed_workload::MixedWorkload;
pub use put_workload::PutWorkload;
pub use v2_workload::{V2Counts, V2Workload};

/// Operations of clients in a run, and the checks of their responses.
///
/// The run calls [`start`](Self::start) and then passes every event to [`note`](Self::note). When the faults end, it calls
/// [`stop`](Self::stop): the workload starts no new operations, but pending ones may finish. [`check`](Self::check) is called
/// when all members have caught up and agree, and again after everything was restarted.
pub trait Workload {
    /// Sets the first alarms.
    fn start(&mut self, world: &mut World);

    /// Handles an event.
    ///
    /// # Errors
    /// The violation that the event shows.
    fn note(&mut self, world: &mut World, event: WorkloadEvent) -> Result<(), Violation>;

    /// Starts no more operations. Watch streams stay open.
    fn stop(&mut self, world: &mut World);

    /// Returns true if nothing is pending, except for leases and watch events.
    fn is_idle(&self) -> bool;

    /// Lets stalled clients read again, at the start of a quiet phase.
    ///
    /// # Errors
    /// The violation that their responses show.
    fn begin_quiet(&mut self, _: &mut World) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks that all watchers are current, and closes their streams. The members are idle.
    ///
    /// # Errors
    /// A watcher lacks an event.
    fn end_quiet(&mut self, _: &mut World) -> Result<(), Violation> {
        Ok(())
    }

    /// Returns the longest TTL of all leases that can expire, in milliseconds.
    fn longest_lease_ms(&self) -> Option<u64> {
        None
    }

    /// Returns the number of leases that exist.
    fn living_leases(&self) -> u64 {
        0
    }

    /// Checks the final state, when all members hold the same data.
    ///
    /// # Errors
    /// The violation that was found.
    fn check(&mut self, world: &mut World) -> Result<(), Violation>;
}
