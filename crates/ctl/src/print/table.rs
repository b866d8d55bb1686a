//! Table format, and the rows that the simple format prints too.

use quorate_core::humanized;
use quorate_proto::etcdserverpb::{HashKvResponse, MemberListResponse, StatusResponse};
use tabled::builder::Builder;
use tabled::settings::object::Rows;
use tabled::settings::{Alignment, Style};

use super::{Backup, EndpointResult, Health};
use crate::terminal::escape_name_text;

pub(super) const MEMBER_HEADS: [&str; 6] = [
    "ID",
    "STATUS",
    "NAME",
    "PEER ADDRS",
    "CLIENT ADDRS",
    "IS LEARNER",
];
pub(super) const HEALTH_HEADS: [&str; 4] = ["ENDPOINT", "HEALTH", "TOOK", "ERROR"];
pub(super) const HASH_HEADS: [&str; 3] = ["ENDPOINT", "HASH", "HASH REVISION"];
pub(super) const STATUS_HEADS: [&str; 16] = [
    "ENDPOINT",
    "ID",
    "VERSION",
    "STORAGE VERSION",
    "DB SIZE",
    "IN USE",
    "PERCENTAGE NOT IN USE",
    "QUOTA",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
    "DOWNGRADE TARGET VERSION",
    "DOWNGRADE ENABLED",
];

pub(super) const BACKUP_HEADS: [&str; 5] =
    ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];

/// Returns one table row for each member.
pub(super) fn members(answer: &MemberListResponse) -> Vec<Vec<String>> {
    let row = |member: &quorate_proto::etcdserverpb::Member| {
        // A member publishes its name when it first starts.
        let status = if member.name.is_empty() {
            "unstarted"
        } else {
            "started"
        };
        vec![
            format!("{:x}", member.id),
            status.to_owned(),
            member.name.clone(),
            member.peer_ur_ls.join(","),
            member.client_ur_ls.join(","),
            member.is_learner.to_string(),
        ]
    };
    answer.members.iter().map(row).collect()
}

/// Returns one row of `endpoint health` for each endpoint.
pub(super) fn health(answers: &[EndpointResult<Health>]) -> Vec<Vec<String>> {
    let row = |result: &EndpointResult<Health>| {
        let Health {
            is_healthy,
            took,
            error,
        } = result.response.clone();
        vec![result.endpoint.clone(), is_healthy.to_string(), took, error]
    };
    answers.iter().map(row).collect()
}

/// Returns one row of `endpoint status` for each endpoint.
pub(super) fn status(answers: &[EndpointResult<StatusResponse>]) -> Vec<Vec<String>> {
    let row = |result: &EndpointResult<StatusResponse>| {
        let status = &result.response;
        let id = status.header.as_ref().map_or(0, |h| h.member_id);
        let in_use_percent = status
            .db_size_in_use
            .saturating_mul(100)
            .checked_div(status.db_size)
            .unwrap_or(100);
        let downgrade = status.downgrade_info.clone().unwrap_or_default();
        vec![
            result.endpoint.clone(),
            format!("{id:x}"),
            status.version.clone(),
            status.storage_version.clone(),
            bytes(status.db_size),
            bytes(status.db_size_in_use),
            format!("{}%", 100 - in_use_percent),
            bytes(status.db_size_quota),
            (status.leader == id).to_string(),
            status.is_learner.to_string(),
            status.raft_term.to_string(),
            status.raft_index.to_string(),
            status.raft_applied_index.to_string(),
            status.errors.join(", "),
            downgrade.target_version,
            downgrade.enabled.to_string(),
        ]
    };
    answers.iter().map(row).collect()
}

/// Returns one row of `endpoint hashkv` for each endpoint.
pub(super) fn hash_kv(answers: &[EndpointResult<HashKvResponse>]) -> Vec<Vec<String>> {
    let row = |result: &EndpointResult<HashKvResponse>| {
        vec![
            result.endpoint.clone(),
            result.response.hash.to_string(),
            result.response.hash_revision.to_string(),
        ]
    };
    answers.iter().map(row).collect()
}

/// Returns the row of `snapshot status`.
pub(super) fn backup(backup: &Backup) -> Vec<String> {
    vec![
        format!("{:x}", backup.hash),
        backup.revision.to_string(),
        backup.total_keys.to_string(),
        humanized(backup.total_bytes),
        backup.version.clone(),
    ]
}

/// Formats a size reported by a server. Like Go, it converts a negative size to the unsigned number with the same bits.
fn bytes(size: i64) -> String {
    humanized(size.cast_unsigned())
}

/// Formats a table with centred headings and right-aligned cells.
pub(crate) fn render(heads: &[&str], rows: &[Vec<String>]) -> Vec<u8> {
    let mut builder = Builder::from_iter([heads.iter().copied()]);
    for row in rows {
        builder.push_record(row.iter().map(|cell| escape_name_text(cell)));
    }
    let mut table = builder.build();
    match rows.is_empty() {
        true => table.with(Style::sharp().remove_horizontals()),
        false => table.with(Style::sharp()),
    };
    table
        .with(Alignment::right())
        .modify(Rows::first(), Alignment::center());
    format!("{table}\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_units() {
        for (size, want) in [
            (0, "0 B"),
            (999, "999 B"),
            (1_000, "1.0 kB"),
            (16_384, "16 kB"),
            (20_480, "20 kB"),
            (9_949, "9.9 kB"),
            (9_950, "10 kB"),
            (82_854_982, "83 MB"),
            (2_147_483_648, "2.1 GB"),
            (8_589_934_592, "8.6 GB"),
        ] {
            assert_eq!(bytes(size), want);
        }
    }

    #[test]
    fn table_headers_are_centered() {
        let table = render(
            &["ID", "STATUS"],
            &[vec!["2e1259d4".into(), "started".into()]],
        );
        assert_eq!(
            String::from_utf8(table).unwrap(),
            "\
┌──────────┬─────────┐
│    ID    │ STATUS  │
├──────────┼─────────┤
│ 2e1259d4 │ started │
└──────────┴─────────┘
"
        );
    }
}
