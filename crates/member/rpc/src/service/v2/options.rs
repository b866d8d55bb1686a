//! Options of the v2 API, and the state that all threads share.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_proto::{MemberId, Version};
use quorate_v2::Layout;
use tokio::sync::Notify;

use super::stats::Stats;

/// Options of the v2 API. All connection threads of a member must use clones of one value.
#[derive(Clone)]
pub struct V2Options {
    pub(super) shared: Arc<Shared>,
    pub(super) peer_version: Option<PeerVersion>,
}

/// Returns the version of another member, if it is known.
pub(super) type PeerVersion = Arc<dyn Fn(MemberId) -> Option<Version> + Send + Sync>;

/// Measurements of the connection to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerStats {
    /// Id of the member.
    pub id: MemberId,
    /// Number of answered probes.
    pub probes: u64,
    /// Sum of their round-trip times.
    pub round_trip_sum: Duration,
    /// Number of messages that could not be sent.
    pub failures: u64,
}

pub(super) struct Shared {
    pub(super) layout: Layout,
    pub(super) name: String,
    pub(super) unix_time_ns: fn() -> i64,
    pub(super) followers: Box<dyn Fn() -> Vec<FollowerStats> + Send + Sync>,
    pub(super) stats: Stats,
    /// Notified when members with another tree may have entered the cluster.
    pub(super) refusal_began: Notify,
    has_periodic_work: AtomicBool,
}

impl V2Options {
    /// Creates the options of the member with this name. The tree is stored below `prefix`. `unix_time_ns` returns the
    /// nanoseconds since 1970, and `followers` measures the connections to the other members.
    pub fn new(
        name: &str,
        prefix: &str,
        unix_time_ns: fn() -> i64,
        followers: impl Fn() -> Vec<FollowerStats> + Send + Sync + 'static,
    ) -> Self {
        let shared = Arc::new(Shared {
            layout: Layout::new(prefix),
            name: name.to_owned(),
            unix_time_ns,
            followers: Box::new(followers),
            stats: Stats::new(unix_time_ns()),
            refusal_began: Notify::new(),
            has_periodic_work: AtomicBool::new(false),
        });
        Self {
            shared,
            peer_version: None,
        }
    }

    /// Sets the source of the other members' versions. With it, a cluster whose version is not decided yet can serve the
    /// tree.
    #[must_use]
    pub fn with_peer_versions(
        mut self,
        version_of: impl Fn(MemberId) -> Option<Version> + Send + Sync + 'static,
    ) -> Self {
        self.peer_version = Some(Arc::new(version_of));
        self
    }

    /// Claims the periodic work, such as expiry, for the calling thread. Returns true only for the first caller.
    pub(super) fn claim_periodic_work(&self) -> bool {
        !self.shared.has_periodic_work.swap(true, Ordering::Relaxed)
    }
}

impl std::fmt::Debug for V2Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut options = f.debug_struct("V2Options");
        options.field("layout", &self.shared.layout);
        options.finish_non_exhaustive()
    }
}
