//! The views `keys` and `clients` of `top`.

use quorate_insight::query::OfCluster;
use quorate_insight::traffic::{Client, Counts, Row, Traffic};

use super::View;
use crate::run::insight::columns::{missing, rate, shorten, table};

/// Names of the measures, in the order of [`Counts::measures`].
pub(super) const MEASURES: [&str; 4] = ["ops", "bytes", "scanned", "events"];
const HEADS: [&str; 5] = ["READS", "WRITES", "BYTES", "SCANNED", "EVENTS"];
/// Width of these columns with their gaps.
const NUMBERS_WIDTH: usize = 39;
/// Rows of the main table, of the one with prefixes or connections, and of the lagging watchers.
const ROWS: (usize, usize, usize) = (20, 5, 5);

/// Sorts all tables by a measure.
pub(super) fn sort(traffic: &mut Traffic, measure: usize) {
    fn by<T>(rows: &mut [Row<T>], measure: usize) {
        rows.sort_by(|a, b| b.counts.measures()[measure].total_cmp(&a.counts.measures()[measure]));
    }
    by(&mut traffic.keys, measure);
    by(&mut traffic.prefixes, measure);
    by(&mut traffic.clients, measure);
    by(&mut traffic.connections, measure);
}

/// Returns a frame of at most `width` columns. The main table gets the lines that the others leave of `height`.
pub(super) fn render(
    all: &OfCluster<Traffic>,
    view: View,
    measure: usize,
    width: usize,
    height: Option<usize>,
) -> String {
    let traffic = &all.result;
    let total = all.result.total;
    let [reads, writes, bytes, _, events] = numbers(&total).map(|text| text.replace('-', "0"));
    let mut head = format!(
        "Per second: {reads} reads, {writes} writes, {bytes} bytes, {events} events. Sorted by {}.\n",
        MEASURES[measure]
    );
    if traffic.is_sampled || traffic.error >= 1.0 {
        head += &format!(
            "These are estimates. A row may be undercounted by up to {} operations.\n",
            rate(traffic.error.max(1.0))
        );
    }
    let room = width.saturating_sub(NUMBERS_WIDTH).max(20);
    let keys = |head, rows: &[Row<String>], count, end: &str| {
        let rows = rows
            .iter()
            .take(count)
            .map(|row| cells(row, [shorten(&format!("{}{end}", row.item), room)]));
        table(&[&HEADS[..], &[head]].concat(), HEADS.len(), rows)
    };
    let clients = |head, rows: &[Row<Client>], count| {
        table(
            &[&HEADS[..], &[head]].concat(),
            HEADS.len(),
            rows.iter()
                .take(count)
                .map(|row| cells(row, [client_text(&row.item, room)])),
        )
    };
    let mut below = match view {
        View::Keys => keys("PREFIX", &traffic.prefixes, ROWS.1, "*"),
        _ => clients("CONNECTION", &traffic.connections, ROWS.1),
    };
    if !traffic.lagging_watchers.is_empty() {
        let half = width.saturating_sub(20) / 2;
        let watchers = traffic.lagging_watchers.iter().take(ROWS.2);
        let rows = watchers.map(|watcher| {
            vec![
                watcher.revisions.to_string(),
                shorten(&watcher.keys, half),
                client_text(&watcher.client, half),
            ]
        });
        below = below + "\n" + &table(&["REVISIONS BEHIND", "WATCHER", "CLIENT"], 1, rows);
    }
    below.extend(
        missing(&all.missing)
            .lines()
            .map(|line| shorten(line, width) + "\n"),
    );
    let count = height.map_or(ROWS.0, |height| {
        height
            .saturating_sub(head.lines().count() + below.lines().count() + 6)
            .max(3)
    });
    let main = match view {
        View::Keys => keys("KEY OR RANGE", &traffic.keys, count, ""),
        _ => clients("CLIENT", &traffic.clients, count),
    };
    format!("{head}\n{main}\n{below}")
}

fn numbers(counts: &Counts) -> [String; 5] {
    [
        counts.reads,
        counts.writes,
        counts.bytes,
        counts.scanned,
        counts.events,
    ]
    .map(rate)
}

fn cells<T>(row: &Row<T>, name: [String; 1]) -> Vec<String> {
    numbers(&row.counts).into_iter().chain(name).collect()
}

/// Describes a client. If that is too long, the library is cut first, and the address last.
fn client_text(client: &Client, width: usize) -> String {
    let left = width.saturating_sub(client.address.chars().count() + 1);
    let user = shorten(&client.user, left.max(4));
    let library = String::from_iter(
        client
            .library
            .chars()
            .take(left.saturating_sub(user.chars().count() + usize::from(!user.is_empty()))),
    );
    let parts = [user, client.address.clone(), library];
    shorten(
        &Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" "),
        width,
    )
}

#[cfg(test)]
mod tests {
    use quorate_insight::traffic::LaggingWatcher;

    use super::*;

    #[test]
    fn frames_fit_a_small_terminal() {
        let long = "ä".repeat(200);
        let counts = Counts {
            reads: 99_900.0,
            writes: 1e8,
            bytes: 9e9,
            scanned: 5.0,
            events: 1.0,
        };
        let client = Client::new(
            &long,
            "[2001:db8:1:2:3:4:5:6]:65535".parse().unwrap(),
            &long,
        );
        let keys = vec![
            Row {
                item: long.clone(),
                counts
            };
            30
        ];
        let clients = vec![
            Row {
                item: client.clone(),
                counts
            };
            30
        ];
        let result = Traffic {
            total: counts,
            prefixes: keys.clone(),
            keys,
            connections: clients.clone(),
            clients,
            lagging_watchers: vec![LaggingWatcher {
                client,
                keys: long.clone(),
                revisions: 9,
            }],
            error: 3.0,
            is_sampled: true,
        };
        let all = OfCluster {
            result,
            missing: vec![long],
        };
        for frame in [View::Keys, View::Clients].map(|view| render(&all, view, 2, 80, Some(24))) {
            assert!(
                frame.lines().all(|line| line.chars().count() <= 80) && frame.lines().count() <= 22,
                "{frame}"
            );
        }
    }
}
