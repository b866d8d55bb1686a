//! The service manager of the members.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::cluster::{Cluster, Place};
use crate::failure::Outcome;
use crate::inspect::memory_bytes;

/// Pause before the restart of a member that has ended.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Restarts the members that should run, whatever their exit code, as a kubelet does.
#[derive(Debug, Default)]
pub(super) struct Supervisor {
    /// Members that should run, each with the earliest time of its next start.
    enabled: BTreeMap<Place, Instant>,
    /// Most anonymous memory that each member was seen with, in bytes.
    pub(super) memory_bytes: BTreeMap<Place, u64>,
}

impl Supervisor {
    /// Lets a member run from now on.
    pub(super) fn enable(&mut self, place: Place) {
        self.enabled.insert(place, Instant::now());
    }

    /// Starts a member no more.
    pub(super) fn disable(&mut self, place: Place) {
        self.enabled.remove(&place);
    }

    /// Sends a signal that ends a running member, and starts it again no sooner than at `until`.
    pub(super) fn interrupt(
        &mut self,
        cluster: &mut Cluster,
        place: Place,
        signal: Signal,
        until: Instant,
    ) -> Outcome {
        self.enabled.entry(place).and_modify(|at| *at = until);
        cluster.member_mut(place).signal(signal)
    }

    /// Notices the members that have ended, and starts those whose time has come.
    pub(super) fn tick(&mut self, cluster: &mut Cluster) -> Outcome {
        let now = Instant::now();
        for place in cluster.places() {
            if cluster.has_ended(place)? {
                let postpone = |at: &mut Instant| *at = (*at).max(now + RESTART_PAUSE);
                self.enabled.entry(place).and_modify(postpone);
            }
            if let Some(bytes) = anonymous_bytes(cluster.member(place).pid()) {
                let most = self.memory_bytes.entry(place).or_default();
                *most = bytes.max(*most);
            }
        }
        for (place, at) in &self.enabled {
            if *at <= now && !cluster.member(*place).is_running() {
                cluster.begin_start(*place)?;
            }
        }
        Ok(())
    }
}

/// Returns the memory of a member that the system cannot take back.
fn anonymous_bytes(pid: u32) -> Option<u64> {
    // Until it runs its own program, a new process shows the memory of this one.
    if fs::read_link(format!("/proc/{pid}/exe")).ok()? == fs::read_link("/proc/self/exe").ok()? {
        return None;
    }
    memory_bytes(pid, "RssAnon:")
}
