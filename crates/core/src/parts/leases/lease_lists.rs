//! Lists of leases and of their keys. Another thread builds the long ones, because a million items would pause all writes.
use std::collections::VecDeque;

use quorate_lease::{KeySnapshot, Lessor};
use quorate_proto::LeaseId;

use super::Leases;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::stores::CHECKED_KEY_WORK;
use crate::{Error, Stores, SubmitResult, Token};

/// A long list to build on another thread. Report its result with [`Member::handle_listed`](crate::Member::handle_listed).
pub struct ListJob {
    token: Token,
    build: Box<dyn FnOnce() -> SubmitResult + Send>,
}

/// Jobs for long lists. One runs at a time.
#[derive(Default)]
pub(super) struct ListJobs {
    waiting: Vec<ListJob>,
    /// Requests for the keys of one lease. They go first, because renewals wait for them. **Limit:** `Thresholds::parked`.
    key_requests: VecDeque<(Token, LeaseId)>,
    is_running: bool,
    /// Caller of the running job, unless it has left.
    caller: Option<Token>,
}

impl ListJob {
    /// Builds the list, from the state at the time of the request.
    pub fn run(self) -> (Token, SubmitResult) {
        (self.token, (self.build)())
    }
}

impl ListJobs {
    /// Returns the next job and marks it as running, or `None` if one is running or none waits. Requests for the keys
    /// of one lease go before other lists.
    pub(super) fn start_next(&mut self, lessor: &Lessor) -> Option<ListJob> {
        if self.is_running {
            return None;
        }
        let job = match self.key_requests.pop_front() {
            Some((token, id)) => {
                let snapshot = lessor.key_snapshot(id);
                let keys = || snapshot.map(|keys| keys.keys()).unwrap_or_default();
                let build = Box::new(|| SubmitResult::LeaseKeys(keys()));
                ListJob { token, build }
            }
            None if self.waiting.is_empty() => return None,
            None => self.waiting.remove(0),
        };
        self.is_running = true;
        self.caller = Some(job.token);
        Some(job)
    }

    /// Returns the number of unfinished jobs.
    fn len(&self) -> usize {
        self.waiting.len() + usize::from(self.is_running)
    }

    /// Removes a caller that disconnected.
    pub(super) fn cancel(&mut self, token: Token) {
        self.waiting.retain(|job| job.token != token);
        self.key_requests.retain(|(caller, _)| *caller != token);
        self.caller.take_if(|caller| *caller == token);
    }

    /// Removes and returns all callers, because the member stops.
    pub(super) fn drain(&mut self) -> Vec<Token> {
        let waiting = self.waiting.drain(..).map(|job| job.token);
        let waiting = waiting.chain(self.key_requests.drain(..).map(|(token, _)| token));
        self.caller.take().into_iter().chain(waiting).collect()
    }
}

impl Leases {
    /// See [`Member::handle_listed`](crate::Member::handle_listed).
    pub(crate) fn handle_listed(&mut self, cx: &mut Context, token: Token, result: SubmitResult) {
        self.list_jobs.is_running = false;
        if self.list_jobs.caller.take() == Some(token) {
            cx.reply(token, result);
        }
    }

    /// See [`Member::pending_lists`](crate::Member::pending_lists).
    pub(crate) fn pending_lists(&self) -> usize {
        self.list_jobs.len() + self.list_jobs.key_requests.len()
    }

    /// Replies with the ids of all leases, ordered by expiry.
    pub(crate) fn list_leases(&mut self, cx: &mut Context, stores: &Stores, token: Token) {
        let lessor = &stores.lessor;
        let snapshot = lessor.snapshot();
        let count = lessor.lease_count();
        let build = move || SubmitResult::LeaseLeases(snapshot.leases());
        self.reply_with_list(cx, token, count, build);
    }

    /// Replies with the keys of a lease, or with those of all leases in byte order if `id` is `None`.
    pub(crate) fn lease_keys(
        &mut self,
        cx: &mut Context,
        stores: &Stores,
        applying: &mut Applying,
        token: Token,
        id: Option<LeaseId>,
    ) {
        if let Some(id) = id {
            return self.keys_of_lease(cx, stores, applying, token, id);
        }
        let snapshot = Some(stores.lessor.key_snapshot_of_all());
        self.reply_with_keys(cx, token, snapshot, |mut keys| {
            keys.sort_unstable();
            SubmitResult::LeaseKeys(keys)
        });
    }

    /// Replies with the keys of a lease in the order in which they were attached: at once if they are few, otherwise by a job.
    /// Rejects the request if too many such requests wait for a job.
    fn keys_of_lease(
        &mut self,
        cx: &mut Context,
        stores: &Stores,
        applying: &mut Applying,
        token: Token,
        id: LeaseId,
    ) {
        /// Divisor of the limit for "few" keys once the work budget of this turn of the raft loop is spent. Listing so
        /// few keys costs no more than handling the request.
        const SPENT_DIVISOR: usize = 32;
        let mut count_max = cx.settings.thresholds.short_list_items;
        if applying.is_turn_spent() {
            count_max /= SPENT_DIVISOR;
        }
        let jobs = &mut self.list_jobs;
        let lessor = &stores.lessor;
        if lessor.key_count_of(id) <= count_max || !cx.settings.has_list_jobs {
            let keys = lessor.keys_in_attach_order(id).unwrap_or_default();
            applying.spend(keys.len() * CHECKED_KEY_WORK);
            cx.reply(token, SubmitResult::LeaseKeys(keys));
        } else if jobs.key_requests.len() >= cx.settings.thresholds.parked {
            cx.reply(token, SubmitResult::Failed(Error::TooManyRequests));
        } else {
            jobs.key_requests.push_back((token, id));
        }
    }

    /// Replies with the result that `to_result` builds from the keys of `snapshot`. `None` stands for no keys.
    pub(super) fn reply_with_keys(
        &mut self,
        cx: &mut Context,
        token: Token,
        snapshot: Option<KeySnapshot>,
        to_result: impl FnOnce(Vec<bytes::Bytes>) -> SubmitResult + Send + 'static,
    ) {
        let count = snapshot.as_ref().map_or(0, KeySnapshot::key_count);
        let build = move || to_result(snapshot.map(|s| s.keys()).unwrap_or_default());
        self.reply_with_list(cx, token, count, build);
    }

    /// Replies with the list of `count` items that `build` returns: at once if it is short, otherwise by a job for
    /// another thread. Rejects the request if too many jobs wait.
    fn reply_with_list(
        &mut self,
        cx: &mut Context,
        token: Token,
        count: usize,
        build: impl FnOnce() -> SubmitResult + Send + 'static,
    ) {
        let jobs = &mut self.list_jobs;
        if count <= cx.settings.thresholds.short_list_items || !cx.settings.has_list_jobs {
            cx.reply(token, build());
        } else if jobs.len() >= cx.settings.thresholds.list_jobs {
            cx.reply(token, SubmitResult::Failed(Error::TooManyRequests));
        } else {
            let build = Box::new(build);
            jobs.waiting.push(ListJob { token, build });
        }
    }

    /// Returns the next long list to build, or `None` if none waits or one is being built.
    pub(crate) fn start_list_job(&mut self, stores: &Stores) -> Option<ListJob> {
        self.list_jobs.start_next(&stores.lessor)
    }
}
