//! Detection of pauses: while the process was stopped or its machine paused, the other members continued.
use super::RaftNode;
use crate::output::LogEvent;
use crate::parts::context::Context;

/// Number of tick lengths without a tick after which a pause is assumed. Source: etcd v3.7.1 server.go isActive.
const PAUSE_TICKS: u64 = 3;
/// Number of ticks after a pause in which the member handles the messages that arrived meanwhile, above all lease renewals.
const RESUME_GRACE_TICKS: usize = 2;
/// Number of tick lengths after which a heartbeat is late. Source: etcd v3.7.1 server/etcdserver/raft.go newRaftNode.
const LATE_HEARTBEAT_TICKS: u64 = 2;

/// Time since the last pause, and the leadership check that follows a pause.
#[derive(Debug)]
pub(super) struct PauseDetector {
    /// Time of the last tick.
    last_tick_ms: u64,
    steady_ticks: usize,
    /// True if the last tick came after a pause.
    is_resuming: bool,
    leadership_check: Option<LeadershipCheck>,
    /// True if a quorum has confirmed since the last pause that this member leads.
    is_confirmed: bool,
}

/// A check whether this leader still leads.
#[derive(Debug, Default)]
struct LeadershipCheck {
    /// Id of its ReadIndex request, once raft can accept one.
    request_id: Option<u64>,
}

impl PauseDetector {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            last_tick_ms: now_ms,
            // The start does not count as a pause. Half of the maximum leaves room for counting on.
            steady_ticks: usize::MAX / 2,
            is_resuming: false,
            leadership_check: None,
            is_confirmed: false,
        }
    }
}

impl RaftNode {
    /// Starts a leadership check if this leader was paused, because another one may have been elected meanwhile.
    ///
    /// Entries that it appended now would be lost with its term, and their callers would time out. So proposals wait
    /// until a quorum has confirmed its leadership, or until it knows the new leader.
    ///
    /// Differs from etcd, where it depends on the order of the threads whether such proposals are lost.
    pub(crate) fn detect_pause(&mut self, cx: &Context) {
        if self.was_paused(cx) && self.is_leader() && !self.is_sole_voter() {
            self.pause_detector.leadership_check.get_or_insert_default();
            self.pause_detector.is_confirmed = false;
        }
    }

    /// Returns true if the last tick is so long ago that the process must have been paused.
    fn was_paused(&self, cx: &Context) -> bool {
        cx.now_ms > self.pause_detector.last_tick_ms + PAUSE_TICKS * cx.settings.tick_ms
    }

    /// Returns true if this leader was paused, and no quorum has confirmed since then that it still leads.
    pub(super) fn is_leadership_unconfirmed(&self) -> bool {
        self.pause_detector.leadership_check.is_some()
    }

    /// Sends the ReadIndex request that checks this member's leadership after a pause, if a check is pending and raft
    /// can accept the request. Drops the check if this member no longer leads.
    pub(crate) fn request_leadership_confirmation(&mut self, cx: &mut Context) {
        if !self.is_leader() {
            self.pause_detector.leadership_check = None;
        }
        if let Some(check) = &mut self.pause_detector.leadership_check
            && check.request_id.is_none()
            && self.raw.raft.commit_to_current_term()
        {
            let id = cx.ids.next();
            check.request_id = Some(id);
            self.read_index(id);
        }
    }

    /// Ends the leadership check after a pause if `id`, a ReadIndex request that a quorum has confirmed, belongs to it.
    pub(super) fn confirm_leadership(&mut self, id: u64) {
        let detector = &mut self.pause_detector;
        if let Some(check) = &detector.leadership_check
            && check.request_id == Some(id)
        {
            detector.leadership_check = None;
            detector.is_confirmed = true;
        }
    }

    /// Records the time of a tick, counts the ticks since the last pause, and logs late heartbeats. After a pause,
    /// restarts the stall timer of the log.
    pub(crate) fn record_tick(&mut self, cx: &mut Context) {
        let is_pause = self.was_paused(cx);
        let allowed_ms =
            self.pause_detector.last_tick_ms + LATE_HEARTBEAT_TICKS * cx.settings.tick_ms;
        if cx.now_ms > allowed_ms && self.is_leader() && !self.is_sole_voter() {
            let exceeded_ms = cx.now_ms - allowed_ms;
            cx.status.metrics().late_heartbeats.add(1);
            let notice = LogEvent::LateHeartbeat { exceeded_ms };
            cx.log(notice);
        }
        // Ticks in quick succession make up for missed ones, and say nothing about the time since the pause.
        let is_catch_up_tick =
            cx.now_ms < self.pause_detector.last_tick_ms + cx.settings.tick_ms / 2;
        let detector = &mut self.pause_detector;
        if is_pause {
            detector.steady_ticks = 0;
        } else if !is_catch_up_tick {
            detector.steady_ticks += 1;
        }
        // Resuming begins with a pause, and lasts through the catch-up ticks. A second late tick in a row ends it, or no
        // request would time out on a member whose ticks are always late.
        detector.is_resuming = if detector.is_resuming {
            is_catch_up_tick
        } else {
            is_pause
        };
        detector.last_tick_ms = cx.now_ms;
        if is_pause {
            // The log was paused as well.
            self.pending_syncs.restart_timer(cx.now_ms);
        }
    }

    /// Returns true from a pause until the next regular tick, while messages from the time of the pause may be
    /// unprocessed. No request times out meanwhile.
    pub(crate) fn is_resuming(&self, cx: &Context) -> bool {
        self.pause_detector.is_resuming || self.was_paused(cx)
    }

    /// Returns true if this leader can assume that it still leads. After a pause it must have run for an election
    /// timeout, in which raft would have noticed the loss of the quorum. If a quorum has confirmed it,
    /// `RESUME_GRACE_TICKS` are enough, in which it handles the lease renewals that arrived during the pause.
    pub(crate) fn has_recent_quorum(&self, cx: &Context) -> bool {
        let ticks_needed = if self.pause_detector.is_confirmed {
            RESUME_GRACE_TICKS
        } else {
            cx.settings.election_ticks
        };
        let has_run_steadily =
            !self.was_paused(cx) && self.pause_detector.steady_ticks >= ticks_needed;
        has_run_steadily || self.is_sole_voter()
    }
}
