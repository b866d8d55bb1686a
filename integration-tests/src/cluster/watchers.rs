//! Clients that watch. One per member watches all keys, and others change between members.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_proto::etcdserverpb::{
    WatchProgressRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::load::{Shared, Stage};
use super::translate::{message, watch_request};
use crate::checker::{KeyRange, Watch};
use crate::client::Sender;
use crate::random::Random;

/// Time limit for opening a watch.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a watcher checks the stage of the load.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time without messages after which a watch is abandoned, since the member may be cut off.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Range of the time that a client watches one member.
const WATCH_TIME: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(6));
/// Time limit until a watch has delivered all events after the end of the faults.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Result of a watching client.
#[derive(Debug)]
pub(super) struct WatcherResult {
    pub(super) watches: Vec<Watch>,
    /// Description of the last position, if the watch did not reach the end.
    pub(super) behind: Option<String>,
}

/// Client that watches, with one stream after the other.
struct Watcher {
    number: usize,
    shared: Arc<Shared>,
    range: KeyRange,
    previous: bool,
    /// First revision that it has not seen completely, or 0 before its first message.
    next: i64,
    watches: Vec<Watch>,
    /// Place for which it reports its progress.
    reports_for: Option<usize>,
    catching_up: Option<Instant>,
}

/// Reason for leaving a stream.
#[derive(Debug, PartialEq, Eq)]
enum StopReason {
    /// The watcher opens another stream.
    Again,
    /// All events were delivered.
    Finished,
    /// The time limit is exceeded.
    TooLate,
}

impl Watcher {
    /// Returns the reason to stop, if the load has ended and all events were delivered or the time limit is exceeded.
    fn stop_reason(&self) -> Option<StopReason> {
        let Stage::CatchUp(last) = *self.shared.stage.borrow() else {
            return None;
        };
        if self.next > last || last == 0 {
            return Some(StopReason::Finished);
        }
        let since = self
            .catching_up
            .map_or(Duration::ZERO, |since| since.elapsed());
        (since > CATCH_UP_TIMEOUT).then_some(StopReason::TooLate)
    }

    fn check_stage(&mut self) -> Option<StopReason> {
        if self.catching_up.is_none() && matches!(*self.shared.stage.borrow(), Stage::CatchUp(_)) {
            self.catching_up = Some(Instant::now());
        }
        self.stop_reason()
    }

    /// Watches a member for a while.
    async fn watch(&mut self, place: usize, stay: Option<Duration>) -> StopReason {
        let mut watch = Watch {
            client: self.number,
            member: place,
            range: self.range.clone(),
            from: self.next,
            previous: self.previous,
            may_lack_previous: false,
            messages: Vec::new(),
        };
        let reason = self.read(place, stay, &mut watch).await;
        if !watch.messages.is_empty() {
            self.watches.push(watch);
        }
        reason.unwrap_or(StopReason::Again)
    }

    async fn read(
        &mut self,
        place: usize,
        stay: Option<Duration>,
        watch: &mut Watch,
    ) -> Option<StopReason> {
        let _visit = self.shared.visit().await;
        let (requests, mut answers) = self.open(place, watch).await?;
        let until = stay.map(|stay| Instant::now() + stay);
        let mut last = Instant::now();
        loop {
            if let Some(reason) = self.check_stage() {
                return Some(reason);
            }
            let has_stayed = until.is_some_and(|until| Instant::now() > until);
            if has_stayed || last.elapsed() > SILENCE_TIMEOUT || self.shared.is_held() {
                return None;
            }
            let Ok(answer) = timeout(CHECK_INTERVAL, answers.message()).await else {
                // A progress request shows whether events are missing. If the queue is full, such a request is already waiting.
                let _ = requests.try_send(progress());
                continue;
            };
            last = Instant::now();
            let message = message(answer.ok()??, self.shared.now_us());
            if let Some(reason) = &message.refusal {
                // A member forgets its simple tokens when it restarts.
                if !(message.is_created && reason.ends_with("invalid auth token")) {
                    watch.messages.push(message);
                }
                return None;
            }
            let is_over = message.compacted > 0;
            self.record_message(&message, watch.from);
            watch.messages.push(message);
            if is_over {
                return None;
            }
        }
    }

    async fn open(
        &self,
        place: usize,
        watch: &Watch,
    ) -> Option<(Sender<WatchRequest>, Streaming<WatchResponse>)> {
        let client = self.shared.endpoints[place].client().ok()?;
        let opening = client.stream("Watch/Watch", watch_request(watch));
        timeout(OPEN_TIMEOUT, opening).await.ok()?.ok()
    }

    /// Updates the position of the watcher.
    fn record_message(&mut self, message: &crate::checker::Message, from: i64) {
        if message.compacted > 0 {
            self.next = self.next.max(message.compacted);
        } else if let Some(event) = message.events.last() {
            self.next = self.next.max(event.kv.modified + 1);
        } else if !message.is_created || from == 0 {
            self.next = self.next.max(message.revision + 1);
        }
        if let Some(place) = self.reports_for {
            let (revision, at) = &self.shared.seen[place];
            revision.store(self.next - 1, Ordering::Relaxed);
            at.store(self.shared.now_us(), Ordering::Relaxed);
        }
    }

    fn into_result(self, reason: &StopReason) -> WatcherResult {
        let place = self.watches.last().map(|watch| watch.member);
        let behind = format!(
            "client {} of {:?} needs {} next, last on member {place:?}",
            self.number, self.range, self.next
        );
        WatcherResult {
            watches: self.watches,
            behind: (*reason == StopReason::TooLate).then_some(behind),
        }
    }
}

fn progress() -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})),
    }
}

/// Watches all keys on one member from the first revision on, across all its restarts.
pub(super) async fn watch_everything(
    number: usize,
    place: usize,
    shared: Arc<Shared>,
) -> WatcherResult {
    let mut watcher = Watcher {
        number,
        shared: Arc::clone(&shared),
        range: KeyRange::all(),
        previous: place.is_multiple_of(2),
        next: 1,
        watches: Vec::new(),
        reports_for: Some(place),
        catching_up: None,
    };
    loop {
        if let Some(left) = watcher.check_stage() {
            return watcher.into_result(&left);
        }
        let endpoint = &shared.endpoints[place];
        if !endpoint.is_in_use() && matches!(*shared.stage.borrow(), Stage::CatchUp(_)) {
            return watcher.into_result(&StopReason::Finished);
        }
        if endpoint.epoch().is_some() {
            let left = watcher.watch(place, None).await;
            if left != StopReason::Again {
                return watcher.into_result(&left);
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Watches a key range and changes between members. Each new watch continues at the last position.
pub(super) async fn watch_range(
    number: usize,
    shared: Arc<Shared>,
    mut random: Random,
) -> WatcherResult {
    let ranges = [
        KeyRange::prefix(b"k/"),
        KeyRange::single(b"k/07"),
        KeyRange::prefix(b"l/"),
        KeyRange::prefix(b"t/"),
    ];
    let range = ranges[number % ranges.len()].clone();
    let mut watcher = Watcher {
        number,
        shared: Arc::clone(&shared),
        range,
        previous: random.one_in(2),
        next: 0,
        watches: Vec::new(),
        reports_for: None,
        catching_up: None,
    };
    loop {
        if let Some(left) = watcher.check_stage() {
            return watcher.into_result(&left);
        }
        let place = shared.any_place(&mut random);
        let stay = random.between(WATCH_TIME.0, WATCH_TIME.1);
        let left = watcher.watch(place, Some(stay)).await;
        if left != StopReason::Again {
            return watcher.into_result(&left);
        }
        shared
            .pause(random.between(Duration::ZERO, CHECK_INTERVAL))
            .await;
        sleep(Duration::from_millis(1)).await;
    }
}
