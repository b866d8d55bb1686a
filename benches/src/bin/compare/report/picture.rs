//! A bar chart in SVG of all workloads, sorted by Quorate's CPU time as a share of etcd's.
//!
//! It has no background. Its colours can be read on white and on black.
use quorate_benches::{RATE, Results, Series};

use crate::chart::{ETCD_COLOUR, QUORATE_COLOUR, TEXT_COLOUR};
use crate::{aged, backups, cluster, container, kubernetes, member};

/// Tables with workloads, and their short names.
const TABLES: [(&str, &str); 6] = [
    (member::TABLE, "member"),
    (cluster::LOAD_TABLE, "cluster"),
    (kubernetes::TABLE, "Kubernetes"),
    (aged::TABLE, "aged"),
    (container::TABLE, "container"),
    (backups::TABLE, "backup"),
];
const COLUMN_WIDTH: f64 = 470.0;
const ROW_HEIGHT: f64 = 15.0;
const TOP: f64 = 46.0;
/// Width of the names, and of etcd's bar.
const NAME_WIDTH: f64 = 285.0;
const FULL_WIDTH: f64 = 130.0;
/// Largest ratio that is drawn to scale.
const RATIO_MAX: f64 = 1.1;
/// Smallest ratio that is written as it is. The CPU time of a process is counted in ticks of 10 ms.
const RATIO_MIN: f64 = 0.01;

struct Row {
    name: String,
    cpu: f64,
    /// NaN for a load with a fixed rate.
    time: f64,
}

pub(super) fn svg(results: &Results) -> String {
    let mut rows = Vec::from_iter(
        results
            .series
            .iter()
            .filter_map(|series| row(results, series)),
    );
    rows.sort_by(|a, b| b.cpu.total_cmp(&a.cpu));
    let per_column = rows.len().div_ceil(2).max(1);
    let width = 2.0 * COLUMN_WIDTH;
    let height = TOP + ROW_HEIGHT * per_column as f64 + 4.0;
    let title = "CPU time of Quorate as a share of etcd's";
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="10.5" fill="{TEXT_COLOUR}">"#
        ),
        format!(r#"<title>{title}</title><text x="8" y="17" font-size="14" font-weight="bold">{title}</text>"#),
        r#"<text x="8" y="34" font-size="12">Blue is Quorate, and orange is etcd. A circle marks the share of the elapsed time. Less is better. The scale ends at 1.1x.</text>"#.to_owned(),
    ];
    for (place, row) in rows.iter().enumerate() {
        let x = COLUMN_WIDTH * (place / per_column) as f64 + NAME_WIDTH;
        lines.push(draw(row, x, TOP + ROW_HEIGHT * (place % per_column) as f64));
    }
    lines.join("\n") + "\n</svg>\n"
}

/// Returns the row of a case, if the figure is its CPU time and both servers have completed it.
fn row(results: &Results, cpu: &Series) -> Option<Row> {
    let (_, kind) = TABLES.iter().find(|(table, _)| *table == cpu.table)?;
    let mut of_case = results
        .series
        .iter()
        .filter(|s| s.table == cpu.table && s.case == cpu.case);
    let time = of_case.find_map(|series| match series.figure.as_str() {
        RATE => Some(1.0 / series.ratio()),
        aged::TIME => Some(series.ratio()),
        _ => None,
    });
    let has_failed = cpu.medians().contains(&f64::INFINITY);
    (cpu.figure.starts_with("CPU") && cpu.ratio().is_finite() && !has_failed).then(|| Row {
        name: format!("{kind}: {}", cpu.case.replace('`', "")),
        cpu: cpu.ratio(),
        time: time.unwrap_or(f64::NAN),
    })
}

fn draw(Row { name, cpu, time }: &Row, x: f64, y: f64) -> String {
    let scaled = |ratio: f64| FULL_WIDTH * ratio.min(RATIO_MAX);
    let bar = |ratio: f64, style: &str| {
        format!(
            r#"<rect x="{x}" y="{y}" width="{:.1}" height="11" {style}/>"#,
            scaled(ratio)
        )
    };
    let text = |x: f64, anchor: &str, text: &str| {
        format!(
            r#"<text x="{x}" y="{}" text-anchor="{anchor}">{text}</text>"#,
            y + 9.5
        )
    };
    let label = match *cpu < RATIO_MIN {
        true => format!("&lt;{RATIO_MIN}x"),
        false => format!("{cpu:.2}x"),
    };
    let mut elements = vec![
        text(x - 6.0, "end", name),
        bar(1.0, &format!(r#"fill="{ETCD_COLOUR}" opacity=".3""#)),
        bar(*cpu, &format!(r#"fill="{QUORATE_COLOUR}""#)),
        text(x + FULL_WIDTH + 19.0, "start", &label),
    ];
    if time.is_finite() {
        let (x, y) = (x + scaled(*time), y + 5.5);
        elements.push(format!(
            r#"<circle cx="{x:.1}" cy="{y}" r="3" fill="white" stroke="{TEXT_COLOUR}"/>"#
        ));
    }
    elements.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_failure_nor_a_time_below_a_tick_is_shown_as_zero() {
        let mut results = Results::default();
        for (case, ours, theirs) in [("killed", 18.0, f64::INFINITY), ("brief", 0.0, 1.5)] {
            results.add(aged::TABLE, case, "quorate", &[("CPU s", ours)]);
            results.add(aged::TABLE, case, "etcd", &[("CPU s", theirs)]);
        }
        let svg = svg(&results);
        assert!(!svg.contains("killed") && !svg.contains("0.00x"), "{svg}");
        assert!(svg.contains("brief") && svg.contains("&lt;0.01x"), "{svg}");
    }
}
