//! A set of revisions, in the form `81,95-97`.
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Ranges of revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revisions(Vec<RangeInclusive<i64>>);

impl Revisions {
    /// Adds a range.
    pub fn push(&mut self, range: RangeInclusive<i64>) {
        self.0.push(range);
    }

    /// Returns true if it has no range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if it has a revision.
    #[must_use]
    pub fn contains(&self, revision: i64) -> bool {
        self.0.iter().any(|range| range.contains(&revision))
    }
}

impl fmt::Display for Revisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |range: &RangeInclusive<i64>| match range.clone().into_inner() {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        f.write_str(&Vec::from_iter(self.0.iter().map(text)).join(","))
    }
}

impl FromStr for Revisions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            match (first.parse(), last.parse()) {
                (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
                _ => Err(format!(
                    "{part:?} is no revision, and no range such as 95-97"
                )),
            }
        };
        text.split(',')
            .map(range)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_as_it_is_written() {
        let revisions: Revisions = "81,95-97".parse().unwrap();
        assert_eq!(revisions.to_string(), "81,95-97");
        let found = [80, 81, 94, 95, 97, 98].map(|revision| revisions.contains(revision));
        assert_eq!(found, [false, true, false, true, true, false]);
        for text in ["", "1,", "-1", "3-2", "1-2-3", "a"] {
            assert!(text.parse::<Revisions>().is_err(), "{text}");
        }
    }
}
