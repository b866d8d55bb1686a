//! Checks that the programs take each metric from the table of metrics, so that its reference page lacks none.

use super::tree::Tree;

/// Calls that describe a metric in place: by its type, or by the names of its labels.
const DESCRIPTIONS: &[&str] = &["MetricKind::", "sample(&[(", "histogram(&[("];

pub(super) fn metrics_come_from_the_table(tree: &Tree) -> Vec<String> {
    let is_product = |path: &str| {
        path.starts_with("crates/")
            && !path.starts_with("crates/support/metrics/")
            && !path.contains("/tests")
    };
    let mut breaches = Vec::new();
    for (path, text) in tree.rust_files().filter(|(path, _)| is_product(path)) {
        for (at, line) in text.lines().enumerate() {
            let is_comment = line.trim_start().starts_with("//");
            if !is_comment && DESCRIPTIONS.iter().any(|call| line.contains(call)) {
                breaches.push(format!(
                    "{path}:{}: describe the metric in crates/support/metrics/src/families.rs, then run \
                     `QUORATE_REWRITE=1 cargo test -p quorate-metrics`",
                    at + 1
                ));
            }
        }
    }
    breaches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_outside_of_the_table_is_found() {
        let count =
            |path, text| metrics_come_from_the_table(&Tree::from_files(&[(path, text)])).len();
        let described = "text.simple(\"a\", MetricKind::Gauge, \"A.\", 1);";
        assert_eq!(count("crates/a/src/a.rs", described), 1);
        assert_eq!(
            count("crates/a/src/a.rs", "text.sample(&[(\"b\", b)], 1);"),
            1
        );
        assert_eq!(
            count(
                "crates/a/src/a.rs",
                "text.own_metric(\"a\").sample(&[], 1);"
            ),
            0
        );
        assert_eq!(count("crates/a/tests/it/a.rs", described), 0);
    }
}
