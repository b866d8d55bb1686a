//! Runs the [`LagWatchdog`], and logs when this member falls behind and catches up.
use std::sync::Arc;

use quorate_core::{LagWatchdog, MemberStatus};

use crate::tasks;

/// Checks once per period whether this member keeps up with its leader, and publishes that in its status.
pub(crate) async fn watch(view: Arc<MemberStatus>, election_timeout_ms: u64) {
    let mut watchdog = LagWatchdog::new(election_timeout_ms);
    let mut was_behind = false;
    loop {
        tokio::time::sleep(tasks::LAG.period).await;
        let committed = view.leader_committed();
        let applied = view.applied();
        // The clients of a sole voter have no other member to turn to.
        let voters = view
            .members()
            .iter()
            .filter(|member| !member.is_learner)
            .count();
        let has_others = voters > 1 || view.is_learner();
        let is_lagging = watchdog.check(committed, applied);
        view.driver().set_lagging(is_lagging && has_others);
        let is_behind = view.is_behind();
        if is_behind && !was_behind {
            tracing::warn!(
                "committed-index" = committed,
                "applied-index" = applied,
                "this member does not keep up with its leader; check its disk and its network"
            );
        } else if was_behind && !is_behind {
            tracing::info!("this member has caught up with its leader");
        }
        was_behind = is_behind;
    }
}
