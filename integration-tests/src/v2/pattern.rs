//! Comparison of masked responses.

use std::collections::BTreeMap;

use serde_json::Value;

use super::mask::INDEXES;

/// Largest accepted difference between two TTLs, in seconds.
const TTL_TOLERANCE_S: u64 = 2;

/// Pairs of recorded and seen indexes. Indexes must be equal where the recorded ones are equal, and in the same order.
#[derive(Default)]
pub(super) struct Pattern(BTreeMap<i64, i64>);

impl Pattern {
    /// Returns true if the values of a field match.
    pub(super) fn matches(&mut self, name: &str, want: &Value, got: &Value) -> bool {
        match (want, got) {
            (Value::Object(want), Value::Object(got)) => {
                let mut matches = |(name, want): (&String, _)| {
                    got.get(name)
                        .is_some_and(|got| self.matches(name, want, got))
                };
                want.len() == got.len() && want.iter().all(&mut matches)
            }
            (Value::Array(want), Value::Array(got)) => {
                want.len() == got.len()
                    && want
                        .iter()
                        .zip(got)
                        .all(|(want, got)| self.matches("", want, got))
            }
            _ if INDEXES.contains(&name) => self.matches_index(want, got),
            _ if name == "ttl" => {
                let ttls = want.as_i64().zip(got.as_i64());
                ttls.is_some_and(|(want, got)| want.abs_diff(got) <= TTL_TOLERANCE_S)
            }
            _ => want == got,
        }
    }

    fn matches_index(&mut self, want: &Value, got: &Value) -> bool {
        let number = |index: &Value| index.as_str()?.strip_prefix('i')?.parse::<i64>().ok();
        let Some((want, got)) = number(want).zip(number(got)) else {
            // A server may start at index 0.
            return [want, got]
                .iter()
                .all(|index| **index == 0 || *index == "i0");
        };
        let keeps_order = self.0.iter().all(|(a, b)| a.cmp(&want) == b.cmp(&got));
        keeps_order && *self.0.entry(want).or_insert(got) == got
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn indexes_may_have_gaps_but_must_keep_their_order() {
        let mut pattern = Pattern::default();
        let mut matches = |want, got| pattern.matches("index", &json!(want), &json!(got));
        assert!(matches("i1", "i5") && matches("i3", "i9") && matches("i1", "i5"));
        assert!(!matches("i1", "i6") && !matches("i2", "i9") && !matches("i4", "i8"));
        assert!(!pattern.matches("", &json!({"a": 1}), &json!({"a": 1, "b": 2})));
    }
}
