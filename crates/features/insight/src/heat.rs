//! Traffic by prefix over time.
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ring::Ring;
use crate::text::{common_prefix, escape, is_separator};
use crate::traffic::Counts;

/// Number of prefixes in a column from which the smaller half is counted as [`OTHERS`].
const PREFIXES_MAX: usize = 64;
/// Longest prefix, and the length of the prefix of a key without a separator, in bytes.
const PREFIX_BYTES_MAX: usize = 64;
const FLAT_PREFIX_BYTES: usize = 4;
/// Name for the prefixes without a row of their own. No escaped key looks like it.
pub const OTHERS: &str = "\\others";
/// Number of columns of a map.
pub const COLUMNS: u64 = 90;

/// Time that a map covers.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Span {
    /// 15 minutes.
    #[default]
    Minutes,
    /// 6 hours.
    Hours,
}

impl Span {
    /// Returns the length of a column in milliseconds.
    #[must_use]
    pub const fn column_ms(self) -> u64 {
        match self {
            Self::Minutes => 10_000,
            Self::Hours => 240_000,
        }
    }
}

/// Beginning of a column in milliseconds since 1970, and its sums by prefix.
pub type Column = (u64, BTreeMap<String, Counts>);

/// Returns the prefix under which the range from `key` to `end` is counted: up to two segments of the prefix that all
/// its keys share, or its first `FLAT_PREFIX_BYTES` if it has no separator.
pub(crate) fn group_of(key: &[u8], end: &[u8]) -> String {
    let key = common_prefix(key, end);
    let key = &key[..key.len().min(PREFIX_BYTES_MAX)];
    // A separator at the very start ends no segment.
    let separators = (1..key.len()).filter(|at| is_separator(key[*at]));
    let len = match separators.take(2).last() {
        Some(separator) => separator + 1,
        None => key.len().min(FLAT_PREFIX_BYTES),
    };
    escape(&key[..len])
}

#[derive(Debug, Default)]
pub(crate) struct HeatLog {
    minutes: Ring<BTreeMap<String, Counts>, { Span::Minutes.column_ms() }, COLUMNS>,
    hours: Ring<BTreeMap<String, Counts>, { Span::Hours.column_ms() }, COLUMNS>,
}

impl HeatLog {
    /// Adds `counts`, multiplied by `factor`, to the prefix in the current column of both spans. If a column is full,
    /// its lighter half is first merged into `OTHERS`.
    pub(crate) fn record(&mut self, now_ms: u64, prefix: &str, counts: &Counts, factor: f64) {
        for column in [self.minutes.at(now_ms), self.hours.at(now_ms)] {
            if let Some(sum) = column.get_mut(prefix) {
                sum.add(counts, factor);
                continue;
            }
            if column.len() >= PREFIXES_MAX {
                keep_heaviest(column, PREFIXES_MAX / 2);
            }
            column
                .entry(prefix.to_owned())
                .or_default()
                .add(counts, factor);
        }
    }

    pub(crate) fn columns(&self, now_ms: u64, span: Span) -> Vec<Column> {
        match span {
            Span::Minutes => self.minutes.recent(now_ms).cloned().collect(),
            Span::Hours => self.hours.recent(now_ms).cloned().collect(),
        }
    }
}

/// Counts all but the `count` heaviest prefixes as [`OTHERS`]. A kilobyte weighs as much as an operation.
pub fn keep_heaviest(sums: &mut BTreeMap<String, Counts>, count: usize) {
    let weight = |counts: &Counts| counts.operations() + counts.events + counts.bytes / 1e3;
    let mut all = Vec::from_iter(std::mem::take(sums));
    all.sort_by(|(_, a), (_, b)| weight(b).total_cmp(&weight(a)));
    for (at, (prefix, counts)) in all.into_iter().enumerate() {
        let prefix = if at < count {
            prefix
        } else {
            OTHERS.to_owned()
        };
        sums.entry(prefix).or_default().add(&counts, 1.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_grouped_by_two_segments() {
        for (key, end, group) in [
            ("/registry/pods/default/a", "", "/registry/pods/"),
            ("/registry/pods/x", "/registry/pods0", "/registry/pods/"),
            ("user:7", "", "user:"),
            ("key000123", "", "key0"),
            ("\0", "\0", ""),
        ] {
            assert_eq!(group_of(key.as_bytes(), end.as_bytes()), group);
        }
    }

    #[test]
    fn full_column_keeps_its_sum_and_its_hot_prefix() {
        let mut log = HeatLog::default();
        let write = Counts {
            writes: 1.0,
            ..Counts::default()
        };
        for number in 0..1_000 {
            log.record(5, &number.to_string(), &write, 1.0);
            log.record(5, "hot", &write, 1.0);
        }
        let (_, sums) = log.columns(5, Span::Hours).remove(0);
        assert!(sums.len() <= PREFIXES_MAX && sums["hot"].writes >= 1e3);
        assert!((sums.values().map(|sum| sum.writes).sum::<f64>() - 2e3).abs() < 0.5);
    }
}
