//! Records when the cluster has committed entries, so that a time can be turned into a revision. [`Timekeeper`] has the rules.
use quorate_core::{Contact, Member, Observation, Submission, SubmitResult, TimeMark, Timekeeper};
use quorate_net::{Clock, ms};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::config::Config;
use crate::extras::shadow::{Running, Shadow};
use crate::peers::{ClusterClient, ClusterClock};

pub(crate) struct Times {
    keeper: Timekeeper,
    cluster_clock: ClusterClock,
    /// Result of the read that the keeper has requested.
    read: Option<oneshot::Receiver<bool>>,
    /// Earliest report of missed entries that the keeper does not have yet.
    missed_since_ms: Option<u64>,
    /// The follower of a shadow, whose entries are in time only while it keeps up with its source.
    shadow: Option<Shadow>,
}

impl Times {
    /// Creates the recorder. `shadow` is the running follower if the member is a shadow, whose copy may have been
    /// behind its source since before this start.
    pub(crate) fn new(
        config: &Config,
        cluster_clock: ClusterClock,
        shadow: Option<&Running>,
    ) -> Self {
        let tick_ms = ms(config.heartbeat_interval);
        let mut keeper = Timekeeper::new(tick_ms, tick_ms * u64::from(config.election_ticks));
        if let Some(shadow) = shadow {
            keeper.handle_late_start(shadow.record.complete_unix_ms);
        }
        Self {
            keeper,
            cluster_clock,
            read: None,
            missed_since_ms: None,
            shadow: shadow.map(|running| running.handle.clone()),
        }
    }

    /// Keeps the member's report of missed entries for the next [`Self::record`].
    pub(super) fn note_missed(&mut self, since_ms: Option<u64>) {
        self.missed_since_ms = self.missed_since_ms.or(since_ms);
    }

    /// Records the time of the member's applied index. Starts a linearizable read if the keeper needs one to confirm
    /// that the member is current, and passes it the result of an earlier read.
    pub(super) fn record(&mut self, member: &Member, cluster: &ClusterClient, clock: &Clock) {
        if let Some(since_ms) = self.missed_since_ms.take() {
            self.keeper.handle_missed_entries(since_ms);
        }
        let status = member.status();
        let observation = Observation {
            now_ms: clock.now_ms(),
            applied: TimeMark {
                index: status.applied(),
                revision: member.stores().kv.current_revision(),
                time_ms: self.cluster_clock.now_ms(),
            },
            contact: match &self.shadow {
                // A shadow leads its own cluster, but its data is only as current as its last catch-up with the source.
                Some(shadow) => Contact::Follows(0, shadow.progress().complete_ms),
                None => member.contact(),
            },
        };
        let needs_read = self
            .keeper
            .observe(&mut status.driver().applied_times(), observation);
        if needs_read {
            let client = cluster.local_client.clone();
            let (sender, receiver) = oneshot::channel();
            self.read = Some(receiver);
            let shadow = self.shadow.clone();
            cluster.runtime.spawn(async move {
                let is_current = match shadow {
                    Some(shadow) => shadow.catch_up().await.is_ok(),
                    None => {
                        let read = client.request(|token| Submission::ReadIndex { token });
                        matches!(read.await, SubmitResult::ReadReady)
                    }
                };
                sender.send(is_current)
            });
        }
        let Some(read) = &mut self.read else {
            return;
        };
        let result = read.try_recv();
        if result != Err(TryRecvError::Empty) {
            self.read = None;
            self.keeper.handle_read(result == Ok(true));
        }
    }
}
