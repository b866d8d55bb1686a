//! Runs the [`LagWatchdog`], and logs when this member falls behind and catches up.
use std::sync::Arc;

use quorate_core::{LagWatchdog, MemberStatus};

use crate::tasks;

pub(crate) async fn watch(view: Arc<MemberStatus>, election_timeout_ms: u64) {
    let mut watchdog = LagWatchdog::new(election_timeout_ms);
    let mut was_behind = false;
    loop {
        tokio::time::sleep(tasks::LAG.period).await;
        let committed = view.leader_committed();
        let applied = view.applied();
        // The clients of a sole voter have no other member to turn to.
        let has_others =
            view.members().iter().filter(|m| !m.is_learner).count() > 1 || view.is_learner();
        view.set_lagging(watchdog.check(committed, applied) && has_others);
        let is_behind = view.is_behind();
        match (std::mem::replace(&mut was_behind, is_behind), is_behind) {
            (false, true) => tracing::warn!(
                "committed-index" = committed,
                "applied-index" = applied,
                "this member does not keep up with its leader; check its disk and its network"
            ),
            (true, false) => tracing::info!("this member has caught up with its leader"),
            _ => {}
        }
    }
}
