//! Go's `time.Duration` as text.

use std::time::Duration;

use quorate_go_std::GoDuration;

/// Formats a duration as Go's `Duration.String` does.
pub(crate) fn format(duration: Duration) -> String {
    GoDuration::from(duration).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_as_in_go() {
        assert_eq!(format(Duration::from_millis(61_500)), "1m1.5s");
    }
}
