//! Counts the traffic of one thread.
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use quorate_frontend::Call;
use quorate_insight::Insight;
use quorate_insight::text::range_text;
use quorate_insight::traffic::{Client, Counts, LaggingWatcher, Sampler, Share};
use quorate_mvcc::{ResponsePart, StreamId};

use super::{InsightLink, InsightOptions};
use crate::service::context::Context;
use crate::service::credentials::name_of_caller;

/// Bytes and keys from which a call is always counted. A sample would miss the rare large ones.
const HEAVY_BYTES: f64 = 256e3;
const HEAVY_KEYS: f64 = 1e3;
/// Most lagging watchers that a thread reports.
const LAGGING_MAX: usize = 20;
pub(super) const KEY_BYTES_MAX: usize = 256;

/// The statistics of the member, as one thread keeps them.
pub(in crate::service) struct Observer {
    pub(super) insight: Arc<Insight>,
    pub(super) link: Arc<dyn InsightLink>,
    pub(super) keeps_statistics: bool,
    thread: usize,
    sampler: RefCell<Sampler>,
    pub(in crate::service) watch_streams: RefCell<BTreeMap<StreamId, Rc<Call>>>,
    has_lagging: Cell<bool>,
    /// For each stream that is behind, a revision that it still lacks.
    awaited: Cell<BTreeMap<StreamId, AwaitedRevision>>,
}

/// Revision that a lagging watch stream has not received yet.
#[derive(Clone, Copy)]
struct AwaitedRevision {
    revision: i64,
    /// Time at which it was the current revision.
    since_ms: u64,
}

/// Converts a count. None that is counted at once is that large.
pub(in crate::service) fn amount(count: impl TryInto<u32>) -> f64 {
    count.try_into().unwrap_or(u32::MAX).into()
}

pub(super) fn client_of(context: &Context, call: &Call) -> Client {
    Client::new(
        &name_of_caller(context.auth(), context.now_ms(), call),
        call.origin().remote,
        call.library(),
    )
}

impl Observer {
    pub(in crate::service) fn new(thread: usize, seed: u64, options: &InsightOptions) -> Self {
        Self {
            insight: options.insight.clone(),
            link: options.link.clone(),
            keeps_statistics: options.keeps_statistics,
            thread,
            sampler: RefCell::new(Sampler::new(seed, Instant::now())),
            watch_streams: RefCell::default(),
            has_lagging: Cell::new(false),
            awaited: Cell::default(),
        }
    }

    /// Decides whether a call with these counts is in the sample. If so, returns the number of calls that it stands
    /// for. A heavy call is always in the sample, and stands only for itself.
    pub(super) fn weigh(&self, now: Instant, counts: &Counts) -> Option<u32> {
        if !self.keeps_statistics {
            return None;
        }
        if counts.bytes >= HEAVY_BYTES || counts.scanned >= HEAVY_KEYS {
            return Some(1);
        }
        self.sampler.borrow_mut().weigh(now)
    }

    /// Adds a sampled call, which stands for `weight` calls, to the member's traffic. `shares` split it by key range.
    pub(super) fn record(
        &self,
        client: Client,
        shares: Vec<Share<'_>>,
        counts: &Counts,
        weight: u32,
    ) {
        let now_ms = (self.insight.unix_time_ms)();
        // A call may have many ranges. Keep the largest shares, and a random sample of the others.
        let shares = self.sampler.borrow_mut().thin_out(now_ms, shares);
        self.insight
            .traffic
            .lock()
            .record(now_ms, client, &shares, counts, weight);
    }

    /// Publishes the most lagging watcher of each of this thread's streams, up to `LAGGING_MAX`. Returns the longest
    /// time for which any of these streams has been waiting for a revision, in milliseconds.
    ///
    /// `has_lagging` tells whether any watcher is behind now. One more call after that has ended publishes the empty
    /// list.
    pub(in crate::service) fn publish_lagging_watchers(
        &self,
        context: &Context,
        has_lagging: bool,
    ) -> u64 {
        let had_lagging = self.has_lagging.replace(has_lagging);
        if !had_lagging && !has_lagging {
            return 0;
        }
        let hub = context.watch_driver.hub.borrow();
        let streams = self.watch_streams.borrow();
        let current_revision = context.reader().current_revision();
        let now_ms = context.now_ms();
        let awaited_before = self.awaited.take();
        let mut awaited = BTreeMap::new();
        let mut lagging = Vec::new();
        let mut lag_ms = 0;
        for (id, call) in &*streams {
            let Some((range, revisions_behind)) = hub.lag_of(*id) else {
                continue;
            };
            // The wait continues while the stream lacks the revision that it awaited before. Otherwise a new one starts.
            let reached_revision = current_revision - revisions_behind;
            let wait = match awaited_before.get(id) {
                Some(wait) if wait.revision > reached_revision => *wait,
                _ => AwaitedRevision {
                    revision: current_revision,
                    since_ms: now_ms,
                },
            };
            lag_ms = lag_ms.max(now_ms - wait.since_ms);
            awaited.insert(*id, wait);
            lagging.push((revisions_behind, range, call));
        }
        self.awaited.set(awaited);
        lagging.sort_by_key(|(revisions_behind, ..)| -revisions_behind);
        lagging.truncate(LAGGING_MAX);
        let watchers = lagging
            .into_iter()
            .map(|(revisions, (key, end), call)| LaggingWatcher {
                client: client_of(context, call),
                keys: range_text(key, end, KEY_BYTES_MAX),
                revisions,
            });
        self.insight
            .traffic
            .lock()
            .set_lagging(self.thread, watchers.collect());
        lag_ms
    }
}

/// Adds traffic that is not that of a unary call to the statistics, if it is sampled. `counts` is split equally among
/// `ranges`, which are pairs of key and range end.
pub(in crate::service) fn count_traffic(
    context: &Context,
    call: &Call,
    ranges: &[(&[u8], &[u8])],
    counts: Counts,
) {
    if let Some(observer) = context.observer.as_ref()
        && let Some(weight) = observer.weigh(Instant::now(), &counts)
    {
        let shares = Share::equal(ranges, &counts);
        observer.record(client_of(context, call), shares, &counts, weight);
    }
}

/// Adds the events and bytes that a watch stream sends at once to the statistics, if they are sampled. They are split
/// equally among the key ranges of the watchers that have a response in `part`.
pub(in crate::service) fn count_events(
    context: &Context,
    call: &Call,
    stream: StreamId,
    part: &ResponsePart,
    events: u64,
    bytes: usize,
) {
    let counts = Counts {
        events: amount(events),
        bytes: amount(bytes),
        ..Counts::default()
    };
    let Some(observer) = &context.observer else {
        return;
    };
    if events == 0 {
        return;
    }
    let Some(weight) = observer.weigh(Instant::now(), &counts) else {
        return;
    };
    // The parts of a large response are counted without a key range.
    let responses = match part {
        ResponsePart::Messages(responses) => &responses[..],
        ResponsePart::Begin { .. } | ResponsePart::Events(_) => &[],
    };
    let hub = context.watch_driver.hub.borrow();
    let ranges: Vec<_> = responses
        .iter()
        .filter_map(|response| hub.range_of(stream, response.watch_id))
        .collect();
    let shares = Share::equal(&ranges, &counts);
    observer.record(client_of(context, call), shares, &counts, weight);
}
