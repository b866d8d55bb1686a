//! The state that all parts share: the settings, the clock, and the way to the driver.
use std::sync::Arc;

use crate::handles::{CurrentStores, StoreHandles};
use crate::ids::RequestIds;
use crate::output::{FailureKind, LogEvent};
use crate::settings::Settings;
use crate::status::MemberStatus;
use crate::waiters::Caller;
use crate::{Error, Output, SubmitResult, Token};

/// Divisor of the room on the disk. The quotient is the size of the entries that triggers a snapshot, unless it is
/// below [`TIGHT_LOG_BYTES`].
const DISK_ROOM_DIVISOR: u64 = 4;
const TIGHT_LOG_BYTES: u64 = 2 << 20;

pub(crate) struct Context {
    /// No part changes them.
    pub(crate) settings: Settings,
    /// Status that other threads read.
    pub(crate) status: Arc<MemberStatus>,
    /// Handles with which other threads read the stores.
    pub(crate) current_stores: CurrentStores,
    pub(crate) ids: RequestIds,
    pub(crate) now_ms: u64,
    started_ms: u64,
    pub(crate) output: Output,
    /// Cause of the first fatal error. The member then does nothing more, and a restart recovers it.
    failure: Option<FailureKind>,
}

/// Clock for measurements. Its values are only reported and never influence the member, so that runs stay reproducible.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch {
    /// Returns nanoseconds since a fixed moment. Never goes back.
    pub now_ns: fn() -> u64,
    /// Duration above which the apply of a request is logged as slow, in nanoseconds.
    pub slow_apply_ns: u64,
}

impl Default for Stopwatch {
    /// Returns a stopwatch that always reads 0.
    fn default() -> Self {
        Self {
            now_ns: || 0,
            slow_apply_ns: u64::MAX,
        }
    }
}

impl Context {
    pub(crate) fn new(settings: Settings, handles: StoreHandles, now_ms: u64) -> Self {
        Self {
            status: Arc::new(MemberStatus::new(settings.cluster_id, settings.member_id)),
            current_stores: CurrentStores::new(handles),
            ids: RequestIds::new(settings.member_id, settings.start_unix_ms),
            settings,
            now_ms,
            started_ms: now_ms,
            output: Output::default(),
            failure: None,
        }
    }

    /// Returns the wall clock, in milliseconds since 1970.
    pub(crate) fn unix_ms(&self) -> u64 {
        self.settings.start_unix_ms + (self.now_ms - self.started_ms)
    }

    /// Adds an event to the operator's log.
    pub(crate) fn log(&mut self, event: LogEvent) {
        self.output.notices.push(event);
    }

    /// Replies to callers that the member stops.
    pub(crate) fn reply_stopped(&mut self, tokens: impl IntoIterator<Item = Token>) {
        for token in tokens {
            self.reply(token, SubmitResult::Failed(Error::Stopped));
        }
    }

    /// Returns the size of the entries that the disk has room for. On a nearly full disk the log is kept short.
    pub(crate) fn log_room_bytes(&self) -> u64 {
        (self.status.driver().disk_room() / DISK_ROOM_DIVISOR).max(TIGHT_LOG_BYTES)
    }

    /// Returns a caller whose deadline is one request timeout from now.
    pub(crate) fn caller(&self, token: Token) -> Caller {
        Caller {
            token,
            ends_ms: self.now_ms + self.settings.request_timeout_ms(),
        }
    }

    /// Stops the member with a fatal error. Only the first reason is kept. Raft is driven no further, and
    /// [`Member::stop`](crate::Member::stop) replies to the waiting callers. Work that has arisen before is still done.
    pub(crate) fn fail_member(&mut self, kind: FailureKind, why: String) {
        self.failure.get_or_insert(kind);
        self.output.fatal.get_or_insert(why);
    }

    /// Stops the member like [`Self::fail_member`], but the cause takes the place of an earlier one.
    pub(crate) fn replace_failure(&mut self, kind: FailureKind, why: String) {
        self.failure = None;
        self.fail_member(kind, why);
    }

    pub(crate) fn failure(&self) -> Option<FailureKind> {
        self.failure
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(crate) fn reply(&mut self, token: Token, outcome: SubmitResult) {
        self.output.replies.push((token, outcome));
    }
}
