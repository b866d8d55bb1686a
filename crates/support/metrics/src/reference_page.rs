//! The reference page of all metrics, in Markdown.
use crate::families::FAMILIES;
use crate::family::{Family, Origin};

const INTRODUCTION: &str = "\
<!-- Generated from crates/support/metrics/src/families.rs by `QUORATE_REWRITE=1 cargo test -p quorate-metrics`. -->
# Metrics

A member serves these metrics at `/metrics`, in the Prometheus text format. There are three kinds:

- [Quorate's own metrics](#quorates-own-metrics) begin with `quorate_`.
- [etcd's metrics](#etcds-metrics) have the names, types, labels and help texts of etcd 3.7, so its dashboards and alerts work.
- [Placeholders](#placeholders) are etcd metrics that are always 0 in Quorate.

A metric with labels may be absent until it has a value. Each description is the metric's help text. Notes in *italics*
add details or explain how Quorate differs from etcd.
";

/// Headings for etcd's metrics, with beginnings of names. A metric stands under the longest beginning that fits it.
#[rustfmt::skip]
const SECTIONS: &[(&str, &[&str])] = &[
    ("Member and Raft", &["etcd_server_", "etcd_cluster_", "etcd_debugging_server_", "etcd_debugging_auth_"]),
    ("Keys, watches and leases", &["etcd_mvcc_", "etcd_debugging_mvcc_", "etcd_debugging_store_", "etcd_debugging_lease_", "etcd_debugging_server_lease_", "etcd_debugging_server_watch_"]),
    ("Disk", &["etcd_disk_", "etcd_snap_", "etcd_debugging_disk_", "etcd_debugging_snap_"]),
    ("Network", &["etcd_network_"]),
    ("Requests", &["grpc_", "promhttp_"]),
    ("Process", &["process_", "os_", "go_"]),
];

/// Returns the text of `docs/reference/metrics.md`.
pub fn reference_page() -> String {
    let with_origin = |origin| {
        FAMILIES
            .iter()
            .filter(move |family| family.origin == origin)
    };
    let mut page = format!("{INTRODUCTION}\n## Quorate's own metrics\n");
    page += &table(with_origin(Origin::Own));
    page += "\n## etcd's metrics\n";
    for (title, _) in SECTIONS {
        page += &format!("\n### {title}\n");
        let in_section = |family: &&Family| section(family.name) == Some(title);
        page += &table(with_origin(Origin::Etcd).filter(in_section));
    }
    page + &placeholders()
}

/// Returns the heading for one of etcd's metrics: that with the longest prefix in `SECTIONS` that matches its name.
fn section(name: &str) -> Option<&'static str> {
    let all = SECTIONS.iter();
    all.flat_map(|(title, beginnings)| beginnings.iter().map(|beginning| (*title, *beginning)))
        .filter(|(_, beginning)| name.starts_with(beginning))
        .max_by_key(|(_, beginning)| beginning.len())
        .map(|(title, _)| title)
}

/// Returns a Markdown table of metrics, each with its help text and its note.
fn table<'a>(families: impl Iterator<Item = &'a Family>) -> String {
    let mut table = "\n| Metric | Type | Labels | Description |\n|---|---|---|---|\n".to_owned();
    for family in families {
        let note = family.note.map(|note| format!(" *{note}*"));
        table += &row(
            family,
            &format!("{}{}", family.help, note.unwrap_or_default()),
        );
    }
    table
}

/// Returns the table row of a metric, with `text` in the last column.
fn row(family: &Family, text: &str) -> String {
    let labels = family.labels.iter().map(|label| format!("`{label}`"));
    let labels = labels.collect::<Vec<_>>().join(", ");
    format!(
        "| `{}` | {} | {labels} | {text} |\n",
        family.name,
        family.kind.name()
    )
}

/// Returns the section that lists the placeholders with their reasons.
fn placeholders() -> String {
    let mut section = "\n## Placeholders\n\nThese metrics are always 0. They are exported so that existing dashboards and alerts keep working.\n\n\
        | Metric | Type | Labels | Reason |\n|---|---|---|---|\n".to_owned();
    for family in FAMILIES {
        if let Origin::Placeholder(reason) = family.origin {
            section += &row(family, reason);
        }
    }
    section
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_has_one_row() {
        let page = reference_page();
        for Family { name, .. } in FAMILIES {
            let rows = page.matches(&format!("| `{name}` |")).count();
            assert_eq!(rows, 1, "{name} needs a heading in SECTIONS");
        }
    }
}
