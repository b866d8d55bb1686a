//! The generated parts of a page. Each lies between the lines `<!-- generated: NAME -->` and `<!-- end -->`.
use std::fmt::Write as _;

use quorate_benches::{Outcome, RATE, Results, Series};

use super::{PACKAGED, PARTS, PAUSE, Recorded};
use crate::{aged, cluster, kubernetes};

const BEGIN: &str = "<!-- generated: ";
const END: &str = "<!-- end -->\n";
/// Table and case of each headline.
const HEADLINES: [(&str, &str); 5] = [
    (kubernetes::TABLE, "small"),
    (kubernetes::TABLE, kubernetes::MANY_THREADS),
    (cluster::LOAD_TABLE, "puts of 256 B, 500 clients"),
    (cluster::LOAD_TABLE, "linearizable reads, 500 clients"),
    (cluster::LOAD_TABLE, "puts of 10 KiB, 64 clients"),
];
/// Title of each column of the headlines, and the beginning of its figure's name.
const HEADLINE_COLUMNS: [(&str, &str); 4] = [
    ("Throughput", RATE),
    ("p99 latency", "p99"),
    ("CPU time", "CPU"),
    ("Anonymous memory", "Anonymous"),
];
/// Number of workloads in the table of the busiest thread.
const THREAD_CASES: usize = 4;

/// Returns a page with all its blocks written anew.
pub(super) fn fill(mut page: &str, recorded: &Recorded) -> Outcome<String> {
    let results = &recorded.plain;
    let mut filled = String::new();
    while let Some((before, rest)) = page.split_once(BEGIN) {
        let (name, rest) = rest.split_once(" -->\n").ok_or("a block has no name")?;
        (_, page) = rest.split_once(END).ok_or("a block has no end")?;
        let block = match name.split_once(' ').unwrap_or((name, "")) {
            ("setup", "") => Some(recorded.setup.clone()),
            ("headlines", "") => Some(headlines("Three members with TLS", results)),
            ("headlines", PACKAGED) => Some(headlines("The packages' build", &recorded.packaged)),
            ("worse", "") => Some(worse(results)),
            ("threads", "") => threads(results),
            ("commands", parts) => commands(parts),
            ("table", title) => results.markdown(title),
            _ => None,
        };
        let block = block.ok_or_else(|| format!("there is nothing for the block {name:?}"))?;
        write!(filled, "{before}{BEGIN}{name} -->\n{block}\n{END}")?;
    }
    Ok(filled + page)
}

/// Returns the ratios of the medians, each with the lowest and the highest ratio of a round.
fn headlines(title: &str, results: &Results) -> String {
    let titles = HEADLINE_COLUMNS.map(|(title, _)| title).join(" | ");
    let mut text = format!("| {title} | {titles} |\n|---|---|---|---|---|\n");
    for (table, case) in HEADLINES {
        let cells = HEADLINE_COLUMNS.map(|(_, figure)| {
            let is_it =
                |s: &&Series| s.table == table && s.case == case && s.figure.starts_with(figure);
            results
                .series
                .iter()
                .find(is_it)
                .map_or("–".to_owned(), with_spread)
        });
        let label = match (table, case) {
            (kubernetes::TABLE, kubernetes::MANY_THREADS) => format!("the same, with {case}"),
            (kubernetes::TABLE, _) => format!("{case} Kubernetes cluster"),
            _ => case.to_owned(),
        };
        let _ = writeln!(text, "| {label} | {} |", cells.join(" | "));
    }
    text
}

fn with_spread(series: &Series) -> String {
    let [ours, theirs] = &series.rounds;
    let ratios = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs);
    let low = ratios.clone().fold(f64::NAN, f64::min);
    let high = ratios.fold(f64::NAN, f64::max);
    let digits = if low < 1.0 { 2 } else { 1 };
    format!(
        "{:.digits$}x ({low:.digits$}–{high:.digits$})",
        series.ratio()
    )
}

/// Returns a row for each case in which etcd has a better figure.
fn worse(results: &Results) -> String {
    let mut worse = Vec::from_iter(results.series.iter().filter(|series| series.is_worse()));
    worse.sort_by_key(|series| (&series.table, &series.case));
    let mut text = "| Case | Figures |\n|---|---|\n".to_owned();
    for of_case in worse.chunk_by(|a, b| (&a.table, &a.case) == (&b.table, &b.case)) {
        let figures = of_case
            .iter()
            .map(|series| format!("{}: {}", series.figure, series.pair()));
        let Series { table, case, .. } = of_case[0];
        let figures = Vec::from_iter(figures).join("; ");
        let _ = writeln!(text, "| {table}: {case} | {figures} |");
    }
    text
}

/// Returns the workloads on aged data in which Quorate's busiest thread takes the largest part of etcd's time.
fn threads(results: &Results) -> Option<String> {
    let aged = || {
        results
            .series
            .iter()
            .filter(|series| series.table == aged::TABLE)
    };
    let share = |thread: &Series| {
        let time = aged().find(|series| series.case == thread.case && series.figure == aged::TIME);
        time.map_or(0.0, |time| thread.medians()[0] / time.medians()[1])
    };
    let mut busiest = Vec::from_iter(aged().filter(|series| series.figure == aged::BUSIEST_THREAD));
    busiest.sort_by(|a, b| share(b).total_cmp(&share(a)));
    let cases = busiest.into_iter().take(THREAD_CASES);
    let series = cases.flat_map(|thread| aged().filter(|series| series.case == thread.case));
    let series = series.cloned().collect();
    Results { series }.markdown(aged::TABLE)
}

/// Returns the commands that repeat some parts.
fn commands(names: &str) -> Option<String> {
    let mut text = "```sh\n".to_owned();
    for name in names.split(' ') {
        for run in PARTS.iter().find(|part| part.name == name)?.runs {
            let _ = writeln!(text, "cargo xtask compare {run} {PAUSE} $ETCD");
        }
    }
    Some(text + "```\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_blocks_change() {
        let mut results = Results::default();
        for (ours, theirs) in [(1.0, 4.0), (2.0, 4.0), (6.0, 8.0)] {
            results.add(
                kubernetes::TABLE,
                "small",
                "quorate",
                &[("CPU", ours), ("Disk", theirs)],
            );
            results.add(
                kubernetes::TABLE,
                "small",
                "etcd",
                &[("CPU", theirs), ("Disk", ours)],
            );
        }
        let recorded = Recorded {
            plain: results,
            ..Recorded::default()
        };
        let page = "a\n<!-- generated: headlines -->\nold\n<!-- end -->\nb\n<!-- generated: worse -->\n<!-- end -->\nc\n";
        let filled = fill(page, &recorded).unwrap();
        assert!(filled.starts_with("a\n") && filled.ends_with("c\n") && !filled.contains("old"));
        assert!(filled.contains("| 0.50x (0.25–0.75) |"), "{filled}");
        assert!(filled.contains("small | Disk: 4 / 2 |"));
        assert_eq!(fill(&filled, &recorded).unwrap(), filled);
        assert!(
            fill(
                "<!-- generated: table Missing -->\n<!-- end -->\n",
                &recorded
            )
            .is_err()
        );
    }
}
