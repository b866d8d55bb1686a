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
const HEAVY: (f64, f64) = (256e3, 1e3);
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
    /// For each stream that is behind, a revision that it still lacks, and the time at which that was the current one.
    awaited: Cell<BTreeMap<StreamId, (i64, u64)>>,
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

    /// Returns the number of calls for which one with these counts stands, if it is counted.
    pub(super) fn weigh(&self, now: Instant, counts: &Counts) -> Option<u32> {
        if !self.keeps_statistics {
            return None;
        }
        match counts.bytes >= HEAVY.0 || counts.scanned >= HEAVY.1 {
            true => Some(1),
            false => self.sampler.borrow_mut().weigh(now),
        }
    }

    pub(super) fn record(
        &self,
        client: Client,
        shares: Vec<Share<'_>>,
        counts: &Counts,
        weight: u32,
    ) {
        let now_ms = (self.insight.unix_time_ms)();
        let shares = self.sampler.borrow_mut().thin_out(now_ms, shares);
        self.insight
            .traffic
            .lock()
            .record(now_ms, client, &shares, counts, weight);
    }

    /// Tells the member which of this thread's watchers are behind, if any are or were. Returns the longest time for which one of
    /// them has been waiting for a revision, in milliseconds.
    pub(in crate::service) fn publish_lagging_watchers(
        &self,
        context: &Context,
        has_any: bool,
    ) -> u64 {
        if !self.has_lagging.replace(has_any) && !has_any {
            return 0;
        }
        let hub = context.watch_driver.hub.borrow();
        let streams = self.watch_streams.borrow();
        let current = context.reader().current_revision();
        let now_ms = context.now_ms();
        let before = self.awaited.take();
        let mut awaited = BTreeMap::new();
        let mut lags = Vec::new();
        for (id, call) in &*streams {
            if let Some(lag @ (_, revisions)) = hub.lag_of(*id) {
                let lacked = before
                    .get(id)
                    .filter(|(revision, _)| *revision > current - revisions);
                awaited.insert(*id, *lacked.unwrap_or(&(current, now_ms)));
                lags.push((lag, call));
            }
        }
        let lag_ms = awaited
            .values()
            .map(|(_, since_ms)| now_ms - since_ms)
            .max();
        self.awaited.set(awaited);
        lags.sort_by_key(|((_, revisions), _)| -revisions);
        let watchers = lags
            .into_iter()
            .take(LAGGING_MAX)
            .map(|(((key, end), revisions), call)| LaggingWatcher {
                client: client_of(context, call),
                keys: range_text(key, end, KEY_BYTES_MAX),
                revisions,
            });
        self.insight
            .traffic
            .lock()
            .set_lagging(self.thread, watchers.collect());
        lag_ms.unwrap_or(0)
    }
}

/// Counts traffic that is not that of a unary call.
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

/// Counts the events and bytes that a watch stream sends at once.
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
    if let Some(observer) = context.observer.as_ref().filter(|_| events > 0)
        && let Some(weight) = observer.weigh(Instant::now(), &counts)
    {
        let responses = match part {
            ResponsePart::Messages(responses) => &responses[..],
            ResponsePart::Begin { .. } | ResponsePart::Events(_) => &[],
        };
        let hub = context.watch_driver.hub.borrow();
        let ranges = responses
            .iter()
            .filter_map(|response| hub.range_of(stream, response.watch_id));
        let ranges = Vec::from_iter(ranges);
        let shares = Share::equal(&ranges, &counts);
        observer.record(client_of(context, call), shares, &counts, weight);
    }
}
