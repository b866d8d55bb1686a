//! Major and minor versions of etcd: parsing, order and the target of a downgrade.

use std::fmt;

/// Version of a member, of the cluster or of stored data, without its patch number, which does not matter between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// First number.
    pub major: u64,
    /// Second number.
    pub minor: u64,
}

impl Version {
    /// Parses `X.Y.Z`, with an optional pre-release or build suffix.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let without_suffix = text.split(['-', '+']).next()?;
        let parse_number = |part: &str| {
            let has_only_digits = part.bytes().all(|byte| byte.is_ascii_digit());
            part.parse::<u64>().ok().filter(|_| has_only_digits)
        };
        let mut parts = without_suffix.split('.');
        let major = parse_number(parts.next()?)?;
        let minor = parse_number(parts.next()?)?;
        let _patch = parse_number(parts.next()?)?;
        parts.next().is_none().then_some(Self { major, minor })
    }

    /// Parses `X.Y.Z` or `X.Y`. Source: etcd v3.7.1 cluster_util.go convertToClusterVersion.
    #[must_use]
    pub fn parse_target(text: &str) -> Option<Self> {
        Self::parse(text).or_else(|| Self::parse(&format!("{text}.0")))
    }

    /// Returns the previous minor version, the only one to which a cluster can be downgraded; `None` for `X.0`.
    #[must_use]
    pub fn previous_minor(self) -> Option<Self> {
        let minor = self.minor.checked_sub(1)?;
        Some(Self { minor, ..self })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_versions_are_parsed() {
        let v = |text| Version::parse(text).unwrap();
        assert_eq!(v("3.7.1"), v("3.7.0-alpha.0+git"));
        assert!(v("3.10.0") > v("3.9.9") && v("4.0.0") > v("3.9.9"));
        for bad in [
            "", "3", "3.7", "3.7.", "3.7.x", "3.7.1.2", "+3.7.1", "-3.7.1", " 3.7.1", "3.7.-1",
        ] {
            assert_eq!(Version::parse(bad), None, "{bad}");
        }
        assert_eq!(Version::parse_target("3.6").unwrap().to_string(), "3.6.0");
        assert_eq!(Version::parse_target("3"), None);
    }
}
