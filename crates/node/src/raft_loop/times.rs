//! Records when the cluster has committed entries, so that a time can be turned into a revision. [`Timekeeper`] has the rules.
use quorate_core::{Member, Observation, Submission, SubmitResult, TimeMark, Timekeeper};
use quorate_net::Clock;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::config::Config;
use crate::crate_options::ms;
use crate::peers::Monitor;

pub(crate) struct Times {
    keeper: Timekeeper,
    /// Result of the read that the keeper has requested.
    read: Option<oneshot::Receiver<bool>>,
}

impl Times {
    pub(crate) fn new(config: &Config) -> Self {
        let tick_ms = ms(config.heartbeat_interval);
        Self {
            keeper: Timekeeper::new(tick_ms, tick_ms * u64::from(config.election_ticks)),
            read: None,
        }
    }

    /// Records the time of the member's applied index.
    pub(super) fn record(&mut self, member: &mut Member, monitor: &Monitor, clock: &Clock) {
        if let Some(since_ms) = member.take_missed_since_ms() {
            self.keeper.handle_missed_entries(since_ms);
        }
        let status = member.status();
        let seen = Observation {
            now_ms: clock.now_ms(),
            applied: TimeMark {
                index: status.applied(),
                revision: member.stores().kv.current_revision(),
                time_ms: monitor.clock.now_ms(),
            },
            contact: member.contact(),
        };
        if self.keeper.observe(&mut status.applied_times(), seen) {
            let (client, (sender, receiver)) = (monitor.local_client.clone(), oneshot::channel());
            self.read = Some(receiver);
            monitor.runtime.spawn(async move {
                let result = client.request(|token| Submission::ReadIndex { token });
                sender.send(matches!(result.await, SubmitResult::ReadReady))
            });
        }
        match self.read.as_mut().map(oneshot::Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => {}
            Some(result) => {
                self.read = None;
                self.keeper.handle_read(result == Ok(true));
            }
        }
    }
}
