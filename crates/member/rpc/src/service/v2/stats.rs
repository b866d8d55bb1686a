//! The endpoints below `/v2/stats`.
//!
//! Differs from etcd: the store counts the requests of this member's clients, and not all applied ones. Append requests are
//! counted as log entries, and latencies are those of the probes.
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_frontend::gateway::HttpBody;
use quorate_go_std::GoDuration;
use quorate_go_std::time::format_rfc3339;
use quorate_proto::MemberId;
use quorate_v2::{Action, Error};
use serde_json::json;

use super::response::{self, Reply};
use super::{Api, Exchange, FollowerStats};

/// Interval at which the leader and the connections are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Actions with the names of their counters, in the order of the response.
const COUNTERS: [(Action, &str); 7] = [
    (Action::Get, "gets"),
    (Action::Set, "sets"),
    (Action::Delete, "delete"),
    (Action::Update, "update"),
    (Action::Create, "create"),
    (Action::CompareAndSwap, "compareAndSwap"),
    (Action::CompareAndDelete, "compareAndDelete"),
];

/// Statistics of a member.
pub(super) struct Stats {
    start_ns: i64,
    /// Failures and successes of each of [`COUNTERS`].
    requests: [[AtomicU64; 2]; COUNTERS.len()],
    expiries: AtomicU64,
    watchers: AtomicUsize,
    samples: Mutex<Samples>,
}

#[derive(Default)]
struct Samples {
    leader: u64,
    leader_since_ns: i64,
    /// Index of the last log entry; `None` before the first sample.
    appended: Option<u64>,
    received_entries: u64,
    sent_entries: u64,
    followers: BTreeMap<MemberId, Follower>,
}

/// Round-trip times to another member, in milliseconds.
#[derive(Clone, Copy, Default)]
struct Follower {
    last: Option<FollowerStats>,
    count: f64,
    current: f64,
    sum: f64,
    sum_of_squares: f64,
    minimum: f64,
    maximum: f64,
}

impl Stats {
    pub(super) fn new(start_ns: i64) -> Self {
        Self {
            start_ns,
            requests: Default::default(),
            expiries: AtomicU64::new(0),
            watchers: AtomicUsize::new(0),
            samples: Mutex::default(),
        }
    }

    pub(super) fn count(&self, action: Action, is_success: bool) {
        if let Some(at) = COUNTERS.iter().position(|(counted, _)| *counted == action) {
            self.requests[at][usize::from(is_success)].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn count_expiry(&self) {
        self.expiries.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn watchers(&self) -> usize {
        self.watchers.load(Ordering::Relaxed)
    }

    pub(super) fn add_watcher(&self) {
        self.watchers.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn remove_watcher(&self) {
        self.watchers.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns the JSON for `/v2/stats/store`.
    fn store_json(&self) -> String {
        let mut counters = String::new();
        for ((_, name), [failures, successes]) in COUNTERS.iter().zip(&self.requests) {
            let failures = failures.load(Ordering::Relaxed);
            let successes = successes.load(Ordering::Relaxed);
            counters += &format!(r#""{name}Success":{successes},"{name}Fail":{failures},"#);
        }
        let expiries = self.expiries.load(Ordering::Relaxed);
        format!(
            r#"{{{counters}"expireCount":{expiries},"watchers":{}}}"#,
            self.watchers()
        )
    }
}

impl Follower {
    /// Adds one latency sample: the mean round-trip time of the probes since the last update, if there were any.
    fn update(&mut self, totals: FollowerStats) {
        let (previous_probes, previous_sum) = match self.last.replace(totals) {
            Some(previous) => (previous.probes, previous.round_trip_sum),
            None => (0, Duration::ZERO),
        };
        let new_probes = totals.probes.saturating_sub(previous_probes);
        let new_probes = u32::try_from(new_probes).unwrap_or(u32::MAX);
        let new_sum = totals.round_trip_sum.saturating_sub(previous_sum);
        let Some(round_trip) = new_sum.checked_div(new_probes) else {
            return;
        };
        self.current = round_trip.as_secs_f64() * 1_000.0;
        self.minimum = if self.count == 0.0 {
            self.current
        } else {
            self.minimum.min(self.current)
        };
        self.maximum = self.maximum.max(self.current);
        self.count += 1.0;
        self.sum += self.current;
        self.sum_of_squares += self.current * self.current;
    }

    /// Returns the entry of this follower in `/v2/stats/leader`.
    fn to_json(self) -> serde_json::Value {
        let average = self.sum / self.count.max(1.0);
        let variance = self.sum_of_squares / self.count.max(1.0) - average * average;
        let (fail, success) = self
            .last
            .map_or((0, 0), |last| (last.failures, last.probes));
        json!({
            "latency": {
                "current": self.current,
                "average": average,
                "standardDeviation": variance.max(0.0).sqrt(),
                "minimum": self.minimum,
                "maximum": self.maximum,
            },
            "counts": { "fail": fail, "success": success },
        })
    }
}

/// Updates the statistics about the leader and the followers periodically, until the member stops.
pub(super) async fn sample(api: Rc<Api>) {
    while api.context.is_serving() {
        take_sample(&api);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// Updates the current leader, the counts of sent and received entries, and the latencies of the followers.
fn take_sample(api: &Api) {
    let view = &api.context.handles.view;
    let measured = (api.shared.followers)();
    let mut samples = api.shared.stats.samples.lock();
    let leader = view.leader();
    if samples.leader != leader.0 {
        samples.leader = leader.0;
        samples.leader_since_ns = api.now_ns();
    }
    let appended = view.appended();
    let appended_before = samples.appended.unwrap_or(appended);
    samples.appended = Some(appended);
    let new_entries = appended.saturating_sub(appended_before);
    if leader == view.member_id() {
        // A leader sends each entry to all of its followers.
        samples.sent_entries += new_entries * measured.len() as u64;
    } else {
        samples.received_entries += new_entries;
    }
    samples
        .followers
        .retain(|id, _| measured.iter().any(|follower| follower.id == *id));
    for follower in measured {
        samples
            .followers
            .entry(follower.id)
            .or_default()
            .update(follower);
    }
}

/// Answers a request for `path` below `/v2/stats`.
pub(super) fn respond(api: &Api, exchange: &Exchange<'_>, path: &[u8]) -> Reply {
    let describe = match path {
        b"/self" => describe_self,
        b"/leader" => describe_leader,
        b"/store" => |api: &Api| Ok(api.shared.stats.store_json()),
        _ => return response::not_found(),
    };
    if let Some(rejection) = exchange.reject_method("GET") {
        return rejection;
    }
    take_sample(api);
    match describe(api) {
        Ok(json) => response::json(200, HttpBody::full(json)),
        Err(error) => response::error(&error),
    }
}

/// Returns the JSON for `/v2/stats/self`.
fn describe_self(api: &Api) -> Result<String, Error> {
    let stats = &api.shared.stats;
    let id = api.context.handles.view.member_id().0;
    let samples = stats.samples.lock();
    let leader = samples.leader;
    let since_ns = samples.leader_since_ns;
    let leader_info = format!(
        r#"{{"leader":"{}","uptime":"{}","startTime":"{}"}}"#,
        if leader == 0 {
            String::new()
        } else {
            format!("{leader:x}")
        },
        GoDuration::from_nanos(api.now_ns().saturating_sub(since_ns)),
        format_rfc3339(since_ns),
    );
    Ok(format!(
        r#"{{"name":{},"id":"{id:x}","state":"{}","startTime":"{}","leaderInfo":{leader_info},"recvAppendRequestCnt":{},"sendAppendRequestCnt":{}}}"#,
        json!(api.shared.name),
        if leader == id {
            "StateLeader"
        } else {
            "StateFollower"
        },
        format_rfc3339(stats.start_ns),
        samples.received_entries,
        samples.sent_entries,
    ))
}

/// Returns the JSON for `/v2/stats/leader`. Fails if this member is not the leader.
fn describe_leader(api: &Api) -> Result<String, Error> {
    let id = api.context.handles.view.member_id().0;
    let samples = api.shared.stats.samples.lock();
    if samples.leader != id {
        return Err(Error::message(403, "not current leader"));
    }
    let followers = samples.followers.iter();
    let followers = followers.map(|(id, follower)| (format!("{:x}", id.0), follower.to_json()));
    Ok(format!(
        r#"{{"leader":"{id:x}","followers":{}}}"#,
        followers.collect::<serde_json::Value>()
    ))
}
