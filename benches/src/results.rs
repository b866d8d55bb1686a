//! The figures of all rounds of a comparison, as tables in Markdown and as lines for a file.
use std::fmt::{self, Write as _};

use crate::{Outcome, median};

/// Name of the only figure in which more is better.
pub const RATE: &str = "Rate /s";
/// Name of the only figure that does not describe a server.
pub const GENERATOR_CPU: &str = "Generator CPU µs/op";

/// One figure of one case.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// Title of its table.
    pub table: String,
    /// Name of the case.
    pub case: String,
    /// Name of the figure, with its unit.
    pub figure: String,
    /// The value of each round, for Quorate and for etcd. Infinity means that the server has failed.
    pub rounds: [Vec<f64>; 2],
}

/// Figures in the order in which they were first measured.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Results {
    /// All figures.
    pub series: Vec<Series>,
}

impl Series {
    /// Returns the medians of Quorate and of etcd. One that was not measured is NaN.
    #[must_use]
    pub fn medians(&self) -> [f64; 2] {
        self.rounds
            .each_ref()
            .map(|values| median(values.iter().copied()))
    }

    /// Returns Quorate's median divided by etcd's.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        let [ours, theirs] = self.medians();
        ours / theirs
    }

    /// Returns true if etcd's median is better, in the digits that a cell shows.
    #[must_use]
    pub fn is_worse(&self) -> bool {
        let [ours, theirs] = self.medians();
        let is_worse = match self.figure.as_str() {
            RATE => ours < theirs,
            GENERATOR_CPU => false,
            _ => ours > theirs,
        };
        is_worse && rounded(ours) != rounded(theirs)
    }

    /// Returns the medians as `a / b`.
    #[must_use]
    pub fn pair(&self) -> String {
        let measured = self.medians().into_iter().filter(|value| !value.is_nan());
        Vec::from_iter(measured.map(rounded)).join(" / ")
    }

    fn cell(&self) -> String {
        match self.is_worse() {
            true => format!("**{}**", self.pair()),
            false => self.pair(),
        }
    }
}

impl Results {
    /// Adds one round of a case on the server `quorate` or `etcd`. Values that are NaN are left out.
    pub fn add(&mut self, table: &str, case: &str, server: &str, figures: &[(&str, f64)]) {
        for (figure, value) in figures.iter().filter(|(_, value)| !value.is_nan()) {
            let at = self.position(table, case, figure).unwrap_or_else(|| {
                self.series.push(Series {
                    table: table.to_owned(),
                    case: case.to_owned(),
                    figure: (*figure).to_owned(),
                    rounds: Default::default(),
                });
                self.series.len() - 1
            });
            self.series[at].rounds[usize::from(server == "etcd")].push(*value);
        }
    }

    fn position(&self, table: &str, case: &str, figure: &str) -> Option<usize> {
        let mut series = self.series.iter();
        series.position(|s| s.table == table && s.case == case && s.figure == figure)
    }

    /// Returns one table in Markdown, or `None` if it has no figure. The longer of its two lists, cases and figures, runs down.
    #[must_use]
    pub fn markdown(&self, table: &str) -> Option<String> {
        let own = Vec::from_iter(self.series.iter().filter(|series| series.table == table));
        own.first()?;
        let cases = distinct(own.iter().map(|series| &series.case));
        let figures = distinct(own.iter().map(|series| &series.figure));
        let has_cases_down = cases.len() >= figures.len();
        let (rows, columns) = match has_cases_down {
            true => (cases, figures),
            false => (figures, cases),
        };
        let mut text = format!(
            "| {table} | {} |\n|---|{}\n",
            columns.join(" | "),
            "---|".repeat(columns.len())
        );
        for row in rows {
            let cell = |column: &&str| {
                let (case, figure) = if has_cases_down {
                    (row, *column)
                } else {
                    (*column, row)
                };
                let at = self.position(table, case, figure);
                at.map_or("–".to_owned(), |at| self.series[at].cell())
            };
            let _ = writeln!(
                text,
                "| {row} | {} |",
                Vec::from_iter(columns.iter().map(cell)).join(" | ")
            );
        }
        Some(text)
    }

    /// Returns a line for each figure, with tabs between its table, its case, its name, and the rounds of each server.
    #[must_use]
    pub fn lines(&self) -> String {
        let line = |series: &Series| {
            let [ours, theirs] = series.rounds.each_ref().map(|values| {
                Vec::from_iter(values.iter().map(|value| format!("{value:.3}"))).join(" ")
            });
            let Series {
                table,
                case,
                figure,
                ..
            } = series;
            format!("{table}\t{case}\t{figure}\t{ours}\t{theirs}")
                .trim_end()
                .to_owned()
                + "\n"
        };
        self.series.iter().map(line).collect()
    }

    /// Adds the figures in a text from [`Results::lines`].
    ///
    /// # Errors
    /// Returns an error if a line is malformed.
    pub fn read(&mut self, text: &str) -> Outcome<()> {
        for line in text.lines() {
            let [table, case, figure, ref rounds @ ..] = Vec::from_iter(line.split('\t'))[..]
            else {
                return Err(format!("too few fields in {line:?}").into());
            };
            for (server, values) in ["quorate", "etcd"].into_iter().zip(rounds) {
                for value in values.split_whitespace() {
                    self.add(table, case, server, &[(figure, value.parse()?)]);
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let titles = distinct(self.series.iter().map(|series| &series.table));
        let tables = titles.into_iter().filter_map(|title| self.markdown(title));
        f.write_str(&Vec::from_iter(tables).join("\n"))
    }
}

/// Returns the names without repetitions, in their order.
fn distinct<'a>(names: impl Iterator<Item = &'a String>) -> Vec<&'a str> {
    let mut found = Vec::new();
    for name in names {
        if !found.contains(&name.as_str()) {
            found.push(name);
        }
    }
    found
}

/// Returns a value with two significant digits, or with all digits before the point.
fn rounded(value: f64) -> String {
    match value {
        f64::INFINITY => "fails".to_owned(),
        _ if value >= 9.95 || value.fract() == 0.0 => format!("{value:.0}"),
        0.995.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results() -> Results {
        let mut results = Results::default();
        for (ours, theirs) in [(3.1, 2.1), (50.0, 2.5), (2.0, 1.0)] {
            results.add(
                "Load",
                "put",
                "quorate",
                &[(RATE, ours), ("p99 ms", ours), ("Thread", 0.5)],
            );
            results.add(
                "Load",
                "put",
                "etcd",
                &[(RATE, theirs), ("p99 ms", theirs), ("Thread", f64::NAN)],
            );
        }
        results.add("Load", "list", "quorate", &[("p99 ms", 120.25)]);
        results.add("Load", "list", "etcd", &[("p99 ms", f64::INFINITY)]);
        results
    }

    #[test]
    fn table_has_medians_and_is_bold_where_etcd_is_better() {
        let expected = "| Load | put | list |\n|---|---|---|\n| Rate /s | 3.1 / 2.1 | – |\n\
            | p99 ms | **3.1 / 2.1** | 120 / fails |\n| Thread | 0.50 | – |\n";
        assert_eq!(results().to_string(), expected);
    }

    #[test]
    fn lines_keep_each_round() {
        let mut read = Results::default();
        read.read(&results().lines()).unwrap();
        assert_eq!(read, results());
        assert!(read.read("Load\tput").is_err());
    }
}
