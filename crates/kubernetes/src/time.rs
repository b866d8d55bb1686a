//! Times and durations as Kubernetes prints them.

/// Seconds since the Unix epoch of the years 1 to 9999.
const SECONDS: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;

/// Returns a time in UTC, or `None` if it is out of range.
///
/// Source: Howard Hinnant's algorithm `civil_from_days`. Its years begin in March, and its eras have 400 years.
pub(crate) fn rfc3339(seconds: i64, micros: Option<i64>) -> Option<String> {
    if !SECONDS.contains(&seconds) || !(0..1_000_000).contains(&micros.unwrap_or(0)) {
        return None;
    }
    let days = seconds.div_euclid(86_400) + 719_468;
    let of_day = seconds.rem_euclid(86_400);
    let era = days / 146_097;
    let of_era = days % 146_097;
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let year = era * 400 + year + month / 10;
    let month = (month + 2) % 12 + 1;
    let hour = of_day / 3_600;
    let minute = of_day / 60 % 60;
    let second = of_day % 60;
    let fraction = micros.map_or(String::new(), |micros| format!(".{micros:06}"));
    Some(format!(
        "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{fraction}Z"
    ))
}

/// Returns a duration in the format of Go.
pub(crate) fn duration(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let length = std::time::Duration::from_nanos(nanos.unsigned_abs());
    let minutes = length.as_secs() / 60;
    let rest = length - std::time::Duration::from_secs(minutes * 60);
    let seconds = rest.as_secs_f64();
    match minutes {
        0 if nanos == 0 => "0s".to_owned(),
        0 => format!("{sign}{rest:?}"),
        1..60 => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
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
