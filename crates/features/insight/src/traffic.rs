//! The keys and clients with the most traffic, from a sample of the calls.
mod sampler;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::sampler::{Sampler, Share};
use crate::heat::{Column, HeatLog, Span, group_of};
use crate::operator::{ClientLoad, Period};
use crate::ring::Ring;
use crate::text::{escape_start, range_text};

/// Number of the items that stay for each measure when a table is full, and of those in a report.
const KEPT_MAX: usize = 64;
/// Number of the clients that stay for each measure when a period of the day is over.
const PERIOD_CLIENTS: usize = 4;
/// Number of items from which a table is full.
const ITEMS_MAX: usize = 768;
/// Longest key or name that is told apart, in bytes.
const NAME_BYTES_MAX: usize = 160;

/// Amounts of traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    /// Operations that change nothing.
    pub reads: f64,
    /// Operations that may change something.
    pub writes: f64,
    /// Bytes of requests, responses and events.
    pub bytes: f64,
    /// Keys that were read or deleted.
    pub scanned: f64,
    /// Events that were sent to watchers.
    pub events: f64,
}

impl Counts {
    /// Returns reads and writes together.
    #[must_use]
    pub fn operations(&self) -> f64 {
        self.reads + self.writes
    }

    /// Returns the measures by which items are ranked: operations, bytes, scanned keys and events.
    #[must_use]
    pub fn measures(&self) -> [f64; 4] {
        [self.operations(), self.bytes, self.scanned, self.events]
    }

    /// Adds a multiple of other counts.
    pub fn add(&mut self, other: &Self, factor: f64) {
        self.reads += factor * other.reads;
        self.writes += factor * other.writes;
        self.bytes += factor * other.bytes;
        self.scanned += factor * other.scanned;
        self.events += factor * other.events;
    }
}

/// Origin of calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    /// Its user, or else the common name of its certificate; empty if it has neither.
    pub user: String,
    /// Its address.
    pub address: String,
    /// Its `user-agent`.
    pub library: String,
}

/// Returns the address of a client; `unix` for one on a Unix socket.
#[must_use]
pub fn address_text(remote: SocketAddr) -> String {
    match remote.ip().is_unspecified() {
        true => "unix".to_owned(),
        false => SocketAddr::new(remote.ip().to_canonical(), remote.port()).to_string(),
    }
}

impl Client {
    /// Creates the client of a connection.
    #[must_use]
    pub fn new(user: &str, remote: SocketAddr, library: &str) -> Self {
        let name = |name: &str| escape_start(name.as_bytes(), NAME_BYTES_MAX / 2);
        Self {
            user: name(user),
            address: address_text(remote),
            library: name(library),
        }
    }

    fn without_port(mut self) -> Self {
        if let Some(colon) = self.address.rfind(':') {
            self.address.truncate(colon);
        }
        self
    }
}

/// An item with its counts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Row<T> {
    /// The key, range, prefix or client.
    pub item: T,
    /// Its traffic.
    #[serde(flatten)]
    pub counts: Counts,
}

/// A watcher that has not been sent all events.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LaggingWatcher {
    /// Its client.
    pub client: Client,
    /// Its range.
    pub keys: String,
    /// Number of revisions by which it is behind.
    pub revisions: i64,
}

/// Traffic of the last seconds, per second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// All of it.
    pub total: Counts,
    /// The heaviest keys and ranges.
    pub keys: Vec<Row<String>>,
    /// The heaviest prefixes of two segments.
    pub prefixes: Vec<Row<String>>,
    /// The heaviest clients, without their ports.
    pub clients: Vec<Row<Client>>,
    /// The heaviest connections.
    pub connections: Vec<Row<Client>>,
    /// The watchers that are furthest behind.
    pub lagging_watchers: Vec<LaggingWatcher>,
    /// Operations per second that a row may lack, because small items were dropped.
    pub error: f64,
    /// True if not each call was counted.
    pub is_sampled: bool,
}

impl Traffic {
    /// Adds the traffic of another member. The rows are then sorted by operations.
    pub fn add(&mut self, other: Self) {
        self.total.add(&other.total, 1.0);
        add_rows(&mut self.keys, other.keys);
        add_rows(&mut self.prefixes, other.prefixes);
        add_rows(&mut self.clients, other.clients);
        add_rows(&mut self.connections, other.connections);
        self.lagging_watchers.extend(other.lagging_watchers);
        self.lagging_watchers
            .sort_by_key(|watcher| -watcher.revisions);
        self.error += other.error;
        self.is_sampled |= other.is_sampled;
    }
}

/// Merges `others` into `rows`, keeps the heaviest ones, and sorts them by operations.
fn add_rows<T: Ord + Clone>(rows: &mut Vec<Row<T>>, others: Vec<Row<T>>) {
    let mut table = Table::default();
    for row in rows.drain(..).chain(others) {
        let sum = table.items.entry(row.item).or_default();
        sum.add(&row.counts, 1.0);
    }
    table.prune(KEPT_MAX);
    for (item, counts) in table.items {
        rows.push(Row { item, counts });
    }
    rows.sort_by(|a, b| b.counts.operations().total_cmp(&a.counts.operations()));
}

/// Counts of a bounded number of items.
#[derive(Clone, Debug)]
struct Table<T> {
    items: BTreeMap<T, Counts>,
    /// Sum of the most operations that an item had when it was dropped.
    error: f64,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            error: 0.0,
        }
    }
}

impl<T: Ord + Clone> Table<T> {
    /// Adds `counts`, multiplied by `factor`, to an item. Prunes a full table first, and clones the item only if it is new.
    fn add(&mut self, item: &T, counts: &Counts, factor: f64) {
        if self.items.len() >= ITEMS_MAX {
            self.prune(KEPT_MAX);
        }
        match self.items.get_mut(item) {
            Some(sum) => sum.add(counts, factor),
            None => self
                .items
                .entry(item.clone())
                .or_default()
                .add(counts, factor),
        }
    }

    /// Keeps the `kept_max` heaviest items by each measure, and adds the most operations of a dropped item to the error.
    fn prune(&mut self, kept_max: usize) {
        let measures = Vec::from_iter(self.items.values().map(Counts::measures));
        let mut is_kept = vec![false; measures.len()];
        for measure in 0..4 {
            let amount = |item: usize| measures[item][measure];
            let mut heaviest =
                Vec::from_iter((0..measures.len()).filter(|item| amount(*item) > 0.0));
            if heaviest.len() > kept_max {
                heaviest.select_nth_unstable_by(kept_max, |a, b| amount(*b).total_cmp(&amount(*a)));
                heaviest.truncate(kept_max);
            }
            for item in heaviest {
                is_kept[item] = true;
            }
        }
        let mut most_dropped = 0.0_f64;
        for ([operations, ..], is_kept) in measures.iter().zip(&is_kept) {
            if !is_kept {
                most_dropped = most_dropped.max(*operations);
            }
        }
        self.error += most_dropped;
        // `retain` visits the items in the same order as `values`.
        let mut is_kept = is_kept.into_iter();
        self.items.retain(|_, _| is_kept.next() == Some(true));
    }

    /// Returns all items, with their counts multiplied by `factor`.
    fn rows(&self, factor: f64) -> Vec<Row<T>> {
        let row = |(item, counts): (&T, _)| {
            let mut row = Row {
                item: item.clone(),
                counts: Counts::default(),
            };
            row.counts.add(counts, factor);
            row
        };
        self.items.iter().map(row).collect()
    }
}

#[derive(Debug, Default)]
struct Window {
    total: Counts,
    keys: Table<String>,
    prefixes: Table<String>,
    clients: Table<Client>,
    connections: Table<Client>,
    is_sampled: bool,
}

type Windows = Ring<Window, 5_000, 3>;

/// Traffic of one member.
#[derive(Debug)]
pub struct TrafficLog {
    started_ms: u64,
    windows: Windows,
    heat: HeatLog,
    /// Clients in each quarter of an hour.
    day: Ring<Table<Client>, 900_000, 96>,
    total: Counts,
    /// Watchers that lag, by connection thread.
    lagging: BTreeMap<usize, Vec<LaggingWatcher>>,
}

impl TrafficLog {
    pub(crate) fn new(started_ms: u64) -> Self {
        Self {
            started_ms,
            windows: Ring::default(),
            heat: HeatLog::default(),
            day: Ring::default(),
            total: Counts::default(),
            lagging: BTreeMap::new(),
        }
    }

    /// Records a sampled call that stands for `weight` calls. `counts` is its whole traffic, which goes to the totals
    /// and to its client. `shares` divides that among its key ranges, and goes to the keys, the prefixes and the heat
    /// map.
    pub fn record(
        &mut self,
        now_ms: u64,
        client: Client,
        shares: &[Share<'_>],
        counts: &Counts,
        weight: u32,
    ) {
        let window = self.windows.at(now_ms);
        let weight = f64::from(weight);
        window.is_sampled |= weight > 1.0;
        window.total.add(counts, weight);
        self.total.add(counts, weight);
        window.connections.add(&client, counts, weight);
        let client = client.without_port();
        let period = self.day.at(now_ms);
        let is_new_period = period.items.is_empty();
        period.add(&client, counts, weight);
        // Once a period is over, only its heaviest clients are kept.
        if is_new_period && let Some(previous) = self.day.last_closed() {
            previous.prune(PERIOD_CLIENTS);
        }
        window.clients.add(&client, counts, weight);
        for Share { key, end, counts } in shares {
            let prefix = group_of(key, end);
            window
                .keys
                .add(&range_text(key, end, NAME_BYTES_MAX), counts, weight);
            self.heat.record(now_ms, &prefix, counts, weight);
            window.prefixes.add(&prefix, counts, weight);
        }
    }

    /// Replaces the lagging watchers of a connection thread.
    pub fn set_lagging(&mut self, thread: usize, watchers: Vec<LaggingWatcher>) {
        self.lagging.insert(thread, watchers);
    }

    /// Returns the traffic per second over the last 10 to 15 seconds, or since the member's start if that is shorter.
    #[must_use]
    pub fn report(&self, now_ms: u64) -> Traffic {
        let since_ms = Windows::oldest_ms(now_ms).max(self.started_ms.min(now_ms));
        let covered = Duration::from_millis((now_ms - since_ms).max(1_000));
        // This turns sums into rates per second.
        let factor = 1.0 / covered.as_secs_f64();
        let mut traffic = Traffic {
            lagging_watchers: self.lagging.values().flatten().cloned().collect(),
            ..Traffic::default()
        };
        for (_, window) in self.windows.recent(now_ms) {
            traffic.total.add(&window.total, factor);
            traffic.add(Traffic {
                keys: window.keys.rows(factor),
                prefixes: window.prefixes.rows(factor),
                clients: window.clients.rows(factor),
                connections: window.connections.rows(factor),
                error: factor * window.keys.error.max(window.connections.error),
                is_sampled: window.is_sampled,
                ..Traffic::default()
            });
        }
        traffic
    }

    /// Returns the traffic since the start.
    #[must_use]
    pub fn total(&self) -> Counts {
        self.total
    }

    /// Returns the heaviest clients in each period of the last day.
    #[must_use]
    pub fn periods(&self, now_ms: u64) -> Vec<Period> {
        let load = |(client, counts): (Client, Counts)| ClientLoad {
            user: client.user,
            address: client.address,
            library: client.library,
            reads: counts.reads,
            writes: counts.writes,
            bytes: counts.bytes,
            scanned: counts.scanned,
            events: counts.events,
        };
        let period = |(unix_ms, table): &(u64, Table<Client>)| {
            let mut table = table.clone();
            table.prune(PERIOD_CLIENTS);
            Period {
                unix_ms: *unix_ms,
                clients: table.items.into_iter().map(load).collect(),
            }
        };
        self.day.recent(now_ms).map(period).collect()
    }

    /// Returns the columns of the heat map.
    #[must_use]
    pub fn heat(&self, now_ms: u64, span: Span) -> Vec<Column> {
        self.heat.columns(now_ms, span)
    }
}

#[cfg(test)]
#[expect(
    clippy::disallowed_methods,
    reason = "there is no other way to an `Instant`"
)]
mod tests {
    use std::time::Instant;

    use quorate_random::SplitMix64;

    use super::*;

    fn read<'a>(key: &'a str, end: &'a str, counts: &Counts) -> Vec<Share<'a>> {
        Share::equal(&[(key.as_bytes(), end.as_bytes())], counts)
    }

    const READ: Counts = Counts {
        reads: 1.0,
        writes: 0.0,
        bytes: 10.0,
        scanned: 1.0,
        events: 0.0,
    };

    #[test]
    fn one_percent_of_a_flood_is_among_the_first_twenty() {
        let begun = Instant::now();
        let mut random = SplitMix64::new(1);
        let mut log = TrafficLog::new(0);
        let mut sampler = Sampler::new(2, begun);
        let mut samples = 0;
        for us in (0..10_000_000).step_by(20) {
            let number = if random.one_in(100) {
                0
            } else {
                1 + random.below(60_000)
            };
            if let Some(weight) = sampler.weigh(begun + Duration::from_micros(us)) {
                let client = Client::new(&number.to_string(), ([10, 0, 0, 1], 7).into(), "");
                log.record(
                    us / 1_000,
                    client,
                    &read(&format!("/a/b/{number}"), "", &READ),
                    &READ,
                    weight,
                );
                samples += 1;
            }
        }
        let traffic = log.report(10_000);
        assert_eq!(
            (&*traffic.keys[0].item, &*traffic.clients[0].item.user),
            ("/a/b/0", "0")
        );
        assert_eq!(
            (
                &*traffic.prefixes[0].item,
                &*traffic.clients[0].item.address
            ),
            ("/a/b/", "10.0.0.1")
        );
        assert!(
            (47_000.0..53_000.0).contains(&traffic.total.reads),
            "{traffic:?}"
        );
        assert!(samples < 6_000 && traffic.is_sampled && traffic.keys.len() <= 4 * KEPT_MAX);
        assert!(log.report(30_000).keys.is_empty());
    }

    #[test]
    fn few_calls_are_all_counted_and_a_rare_large_one_stays() {
        let begun = Instant::now();
        let mut log = TrafficLog::new(0);
        let mut sampler = Sampler::new(2, begun);
        log.record(
            0,
            Client::default(),
            &read("/big/", "/big0", &Counts { bytes: 1e6, ..READ }),
            &Counts { bytes: 1e6, ..READ },
            1,
        );
        for ms in (0..10_000).step_by(5) {
            assert_eq!(sampler.weigh(begun + Duration::from_millis(ms)), Some(1));
            log.record(
                ms,
                Client::default(),
                &read(&(ms / 10).to_string(), "", &READ),
                &READ,
                1,
            );
        }
        assert!(
            log.report(10_000)
                .keys
                .iter()
                .any(|row| row.item == "/big/*")
        );
    }
}
