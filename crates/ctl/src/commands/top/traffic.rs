//! The views `keys` and `clients` of `top`.

use quorate_insight::query::OfCluster;
use quorate_insight::traffic::{Client, Counts, Row, Traffic};

use super::View;
use crate::shared::insight::columns::{missing, rate, shorten, table};

/// Names of the measures, in the order of [`Counts::measures`].
pub(super) const MEASURES: [&str; 4] = ["ops", "bytes", "scanned", "events"];
const HEADS: [&str; 5] = ["READS", "WRITES", "BYTES", "SCANNED", "EVENTS"];
/// Width of these columns with their gaps.
const NUMBERS_WIDTH: usize = 39;
/// Rows of the main table if the height is not limited, and the fewest that it gets in a small terminal.
const MAIN_ROWS_DEFAULT: usize = 20;
const MAIN_ROWS_MIN: usize = 3;
/// Rows of each table below it: the prefixes or connections, and the lagging watchers.
const SECONDARY_ROWS_MAX: usize = 5;
/// Lines that are reserved for the heading of the main table, the empty lines and the footer.
const RESERVED_LINES: usize = 6;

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

/// Returns a frame of the keys or the clients, at most `width` columns wide: the totals, the main table and smaller
/// ones below it. The main table gets the lines that the rest leaves of `height`. `measure` is the index in `MEASURES`
/// by which the rows are sorted.
pub(super) fn render(
    all: &OfCluster<Traffic>,
    view: View,
    measure: usize,
    width: usize,
    height: Option<usize>,
) -> String {
    let traffic = &all.result;
    let total = all.result.total;
    // A table shows a rate of zero as `-`, but the sentence needs a number.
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
    let name_width = width.saturating_sub(NUMBERS_WIDTH).max(20);
    let key_table = |heading, rows: &[Row<String>], count, suffix: &str| {
        counts_table(heading, rows, count, |key| {
            shorten(&format!("{key}{suffix}"), name_width)
        })
    };
    let client_table = |heading, rows: &[Row<Client>], count| {
        counts_table(heading, rows, count, |client| {
            client_text(client, name_width)
        })
    };
    let mut below = match view {
        View::Keys => key_table("PREFIX", &traffic.prefixes, SECONDARY_ROWS_MAX, "*"),
        _ => client_table("CONNECTION", &traffic.connections, SECONDARY_ROWS_MAX),
    };
    if !traffic.lagging_watchers.is_empty() {
        below.push('\n');
        below += &watcher_table(traffic, width);
    }
    for line in missing(&all.missing).lines() {
        below += &shorten(line, width);
        below.push('\n');
    }
    let used_lines = head.lines().count() + below.lines().count() + RESERVED_LINES;
    let count = match height {
        Some(height) => height.saturating_sub(used_lines).max(MAIN_ROWS_MIN),
        None => MAIN_ROWS_DEFAULT,
    };
    let main = match view {
        View::Keys => key_table("KEY OR RANGE", &traffic.keys, count, ""),
        _ => client_table("CLIENT", &traffic.clients, count),
    };
    format!("{head}\n{main}\n{below}")
}

/// Formats the first `count` rows with their numbers, and with the `name` of their item in the column `heading`.
fn counts_table<T>(
    heading: &str,
    rows: &[Row<T>],
    count: usize,
    name: impl Fn(&T) -> String,
) -> String {
    let heads = [&HEADS[..], &[heading]].concat();
    let rows = rows.iter().take(count).map(|row| {
        let mut cells = Vec::from(numbers(&row.counts));
        cells.push(name(&row.item));
        cells
    });
    table(&heads, HEADS.len(), rows)
}

/// Formats the lagging watchers in at most `width` columns.
fn watcher_table(traffic: &Traffic, width: usize) -> String {
    // The keys and the client share the width that the first column and the gaps leave.
    let text_width = width.saturating_sub(20) / 2;
    let watchers = traffic.lagging_watchers.iter().take(SECONDARY_ROWS_MAX);
    let rows = watchers.map(|watcher| {
        vec![
            watcher.revisions.to_string(),
            shorten(&watcher.keys, text_width),
            client_text(&watcher.client, text_width),
        ]
    });
    table(&["REVISIONS BEHIND", "WATCHER", "CLIENT"], 1, rows)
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

/// Describes a client. If that is too long, the library is cut first, and the address last.
fn client_text(client: &Client, width: usize) -> String {
    // Each part takes one more column for the space after it.
    let beside_address = width.saturating_sub(client.address.chars().count() + 1);
    let user = shorten(&client.user, beside_address.max(4));
    let user_width = match user.chars().count() {
        0 => 0,
        len => len + 1,
    };
    let library_width = beside_address.saturating_sub(user_width);
    let library = String::from_iter(client.library.chars().take(library_width));
    let mut parts = vec![user, client.address.clone(), library];
    parts.retain(|part| !part.is_empty());
    shorten(&parts.join(" "), width)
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
