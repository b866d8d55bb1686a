//! Times and durations as Kubernetes prints them.

use quorate_go_std::GoDuration;
use quorate_go_std::time::format_rfc3339_seconds;

/// Seconds since the Unix epoch of the years 1 to 9999.
const SECONDS: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;

/// Returns a time in UTC, or `None` if it is out of range.
pub(crate) fn rfc3339(seconds: i64, micros: Option<i64>) -> Option<String> {
    if !SECONDS.contains(&seconds) || !(0..1_000_000).contains(&micros.unwrap_or(0)) {
        return None;
    }
    let whole = format_rfc3339_seconds(seconds);
    match micros {
        Some(micros) => Some(format!("{}.{micros:06}Z", whole.trim_end_matches('Z'))),
        None => Some(whole),
    }
}

/// Returns a duration in the format of Go.
pub(crate) fn duration(nanos: i64) -> String {
    GoDuration::from_nanos(nanos).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_cover_the_years_of_rfc_3339() {
        assert_eq!(
            rfc3339(SECONDS.start, None).unwrap(),
            "0001-01-01T00:00:00Z"
        );
        assert_eq!(
            rfc3339(SECONDS.end - 1, None).unwrap(),
            "9999-12-31T23:59:59Z"
        );
        assert_eq!(
            rfc3339(951_782_400, Some(7)).unwrap(),
            "2000-02-29T00:00:00.000007Z"
        );
        assert_eq!(rfc3339(i64::MIN, None), None);
    }

    #[test]
    fn durations_read_as_in_go() {
        assert_eq!(duration(0), "0s");
        assert_eq!(duration(1_500_000), "1.5ms");
        assert_eq!(duration(90_000_000_000), "1m30s");
        assert_eq!(duration(-3_600_000_000_000), "-1h0m0s");
    }
}
