//! One frame of `top`.

use std::collections::BTreeSet;

use quorate_core::humanized;
use quorate_insight::status_error::StatusError;
use quorate_proto::etcdserverpb::{Member, StatusResponse};
use tokio::time::Instant;

use crate::metrics::Metrics;
use crate::print::render_table;
use crate::terminal::escape_line;

const HEADS: [&str; 13] = [
    "NAME", "ROLE", "LAG", "PUT/S", "DEL/S", "READ/S", "REQ P99", "SYNC P99", "KEYS", "WATCHERS",
    "DB", "MEMORY", "CPU",
];

/// Cell of a value that is not known.
const UNKNOWN: &str = "-";

/// The last two samples of an endpoint.
pub(super) struct Row {
    pub(super) endpoint: String,
    pub(super) before: Option<Sample>,
    pub(super) now: Result<Sample, String>,
}

pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) status: StatusResponse,
    pub(super) metrics: Result<Metrics, String>,
}

/// Returns a line about the cluster, a table of the members, and a line for each alarm or error. `columns` is the width
/// of the terminal.
pub(super) fn render(members: &[Member], rows: &[&Row], columns: Option<usize>) -> Vec<u8> {
    let statuses = rows
        .iter()
        .filter_map(|row| Some(&row.now.as_ref().ok()?.status));
    let newest = statuses.max_by_key(|status| (status.raft_term, status.raft_index));
    let mut out = summary(members, newest).into_bytes();
    let mut table = Vec::new();
    let mut notes = BTreeSet::new();
    for row in rows {
        let name = row_name(members, row);
        let mut cells = vec![name.clone()];
        match &row.now {
            Ok(now) => {
                let committed = newest.map_or(0, |status| status.raft_index);
                cells.extend(values(row.before.as_ref(), now, committed));
                for error in &now.status.errors {
                    // All members report the same alarms. Without the name, each is listed once.
                    if StatusError::of(error).is_alarm() {
                        notes.insert(error.trim().to_owned());
                    } else {
                        notes.insert(format!("{name}: {error}"));
                    }
                }
                if let Err(error) = &now.metrics {
                    notes.insert(format!("{name}: no metrics: {error}"));
                }
            }
            Err(error) => {
                cells.push("no response".to_owned());
                notes.insert(format!("{name}: {}: {error}", row.endpoint));
            }
        }
        cells.resize(HEADS.len(), UNKNOWN.to_owned());
        table.push(cells);
    }
    table.sort();
    out.extend(render_to_fit(&table, columns.unwrap_or(usize::MAX)));
    for member in members {
        if member.client_ur_ls.is_empty() {
            notes.insert(format!("{:x}: not started", member.id));
        }
    }
    for note in notes {
        out.extend(format!("{}\n", escape_line(&note)).into_bytes());
    }
    out
}

/// Renders the rows in as many tables as it takes to stay within `columns`. Each table begins with the names.
fn render_to_fit(rows: &[Vec<String>], columns: usize) -> Vec<u8> {
    // Renders the names and the columns from `start` up to `end`.
    let render_part = |start: usize, end: usize| {
        let heads = [&HEADS[..1], &HEADS[start..end]].concat();
        let cells = rows
            .iter()
            .map(|row| [&row[..1], &row[start..end]].concat());
        render_table(&heads, &cells.collect::<Vec<_>>())
    };
    let fits = |table: Vec<u8>| {
        String::from_utf8_lossy(&table)
            .lines()
            .all(|line| line.chars().count() <= columns)
    };
    let mut out = Vec::new();
    let mut start = 1;
    while start < HEADS.len() {
        let widest_end = (start + 1..=HEADS.len()).rfind(|end| fits(render_part(start, *end)));
        // If not even one column fits, splitting does not help.
        let end = widest_end.unwrap_or(HEADS.len());
        out.extend(render_part(start, end));
        start = end;
    }
    out
}

/// Returns the line about the cluster. `newest` is the status with the highest term and index, if any member responded.
fn summary(members: &[Member], newest: Option<&StatusResponse>) -> String {
    let Some(status) = newest else {
        return "no member is reachable\n".to_owned();
    };
    let header = status.header.unwrap_or_default();
    let leader = match status.leader {
        0 => "none".to_owned(),
        id => members
            .iter()
            .find(|member| member.id == id)
            .map_or_else(|| format!("{id:x}"), |member| escape_line(&member.name)),
    };
    format!(
        "cluster {:x}, members {}, leader {leader}, term {}, revision {}\n",
        header.cluster_id,
        members.len(),
        status.raft_term,
        header.revision
    )
}

/// Returns the name of a row's member, found by its id or, without a response, by its client URL. Returns the endpoint
/// if no member matches.
fn row_name(members: &[Member], row: &Row) -> String {
    let header = row.now.as_ref().ok().and_then(|now| now.status.header);
    let member = members.iter().find(|member| match header {
        Some(header) => member.id == header.member_id,
        None => member.client_ur_ls.contains(&row.endpoint),
    });
    match member {
        Some(member) => member.name.clone(),
        None => row.endpoint.clone(),
    }
}

/// Returns the cells of a member's row after its name, with rates between the samples `before` and `now`. `committed`
/// is the commit index against which the lag is measured.
fn values(before: Option<&Sample>, now: &Sample, committed: u64) -> [String; HEADS.len() - 1] {
    let status = &now.status;
    let role = match status.header {
        Some(header) if header.member_id == status.leader => "leader",
        _ if status.is_learner => "learner",
        _ => "follower",
    };
    let metrics = now.metrics.as_ref().ok();
    let earlier = before.and_then(|before| before.metrics.as_ref().ok());
    let gauge = |name| metrics?.value(name);
    let rate = |name| {
        let increase = metrics?.increase(earlier?, name)?;
        let elapsed = now.at - before?.at;
        Some(increase / elapsed.as_secs_f64())
    };
    let p99_ms = |name| Some(metrics?.p99(earlier?, name)? * 1e3);
    let cell = |value: Option<f64>, unit: &str| {
        value.map_or(UNKNOWN.to_owned(), |value| format!("{value:.0}{unit}"))
    };
    [
        role.to_owned(),
        committed
            .saturating_sub(status.raft_applied_index)
            .to_string(),
        cell(rate("etcd_mvcc_put_total"), ""),
        cell(rate("etcd_mvcc_delete_total"), ""),
        cell(rate("etcd_mvcc_range_total"), ""),
        cell(p99_ms("etcd_server_request_duration_seconds"), " ms"),
        cell(p99_ms("etcd_disk_wal_fsync_duration_seconds"), " ms"),
        cell(gauge("etcd_debugging_mvcc_keys_total"), ""),
        cell(gauge("etcd_debugging_mvcc_watcher_total"), ""),
        humanized(status.db_size.cast_unsigned()),
        cell(
            gauge("process_resident_memory_bytes").map(|bytes| bytes / 1e6),
            " MB",
        ),
        cell(
            rate("process_cpu_seconds_total").map(|share| share * 100.0),
            "%",
        ),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_proto::etcdserverpb::ResponseHeader;

    use super::*;

    fn member(id: u64, name: &str) -> Member {
        Member {
            id,
            name: name.into(),
            client_ur_ls: vec![format!("{name}:1")],
            ..Member::default()
        }
    }

    #[test]
    fn frame_shows_rates_lag_alarms_and_dead_members() {
        let begun = Instant::now();
        let sample = |member_id, applied, seconds, metrics| Sample {
            at: begun + Duration::from_secs(seconds),
            status: StatusResponse {
                header: Some(ResponseHeader {
                    cluster_id: 0xc1,
                    member_id,
                    revision: 7,
                    raft_term: 2,
                }),
                leader: 1,
                raft_term: 2,
                raft_index: applied,
                raft_applied_index: applied,
                db_size: 20_000,
                errors: vec!["memberID:1 alarm:NOSPACE ".into()],
                ..StatusResponse::default()
            },
            metrics: Ok(Metrics::parse(metrics)),
        };
        let row = |endpoint: &str, before, now| Row {
            endpoint: endpoint.into(),
            before,
            now,
        };
        let rows = [
            row(
                "a:1",
                Some(sample(1, 5, 0, "etcd_mvcc_put_total 10")),
                Ok(sample(1, 9, 2, "etcd_mvcc_put_total 110")),
            ),
            row(
                "b:1",
                None,
                Ok(sample(2, 6, 2, "etcd_debugging_mvcc_keys_total 4")),
            ),
            row("c:1", None, Err("refused".into())),
        ];
        let frame = String::from_utf8(render(
            &[member(1, "a"), member(2, "b"), member(3, "c")],
            &rows.each_ref(),
            None,
        ))
        .unwrap();
        let words = |line: &str| {
            line.replace('\u{2502}', "")
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
        };
        let lines: Vec<String> = frame
            .lines()
            .filter(|line| !line.contains('\u{2500}'))
            .map(words)
            .collect();
        assert_eq!(
            lines[0],
            "cluster c1, members 3, leader a, term 2, revision 7"
        );
        let expected = [
            "a leader 0 50 - - - - - - 20 kB - -",
            "b follower 3 - - - - - 4 - 20 kB - -",
            "c no response - - - - - - - - - - -",
            "c: c:1: refused",
            "memberID:1 alarm:NOSPACE",
        ];
        assert_eq!(lines[2..], expected);
    }

    #[test]
    fn table_is_split_for_a_narrow_terminal() {
        let row: Vec<String> = (0..HEADS.len()).map(|at| format!("cell{at:02}")).collect();
        let text = String::from_utf8(render_to_fit(std::slice::from_ref(&row), 80)).unwrap();
        assert!(
            text.lines().all(|line| line.chars().count() <= 80),
            "{text}"
        );
        assert_eq!(text.matches("cell00").count(), 2);
        assert!(row[1..].iter().all(|cell| text.matches(cell).count() == 1));
    }
}
