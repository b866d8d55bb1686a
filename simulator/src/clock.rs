//! Clock of a simulated machine, derived from true time.

/// Parts per million in one.
const MILLION: i128 = 1_000_000;

/// Clock that may run fast or slow, stop, and jump forward. It never goes back, like a monotonic clock.
#[derive(Clone, Debug)]
pub struct Clock {
    /// True time from which the rate applies. The clock shows `reading_ms` then, and until then.
    since_ms: u64,
    reading_ms: u64,
    /// Difference to true time, in parts per million. A negative value means a slow clock.
    rate_ppm: i64,
    /// True time at which the last stop ended or will end.
    stopped_until_ms: u64,
    /// Difference of this machine's wall clock to the right time, in milliseconds.
    pub wall_offset_ms: i64,
}

impl Clock {
    /// Creates a clock that shows true time.
    pub fn new(now_ms: u64) -> Self {
        Self {
            since_ms: now_ms,
            reading_ms: now_ms,
            rate_ppm: 0,
            stopped_until_ms: 0,
            wall_offset_ms: 0,
        }
    }

    /// Returns the reading of the clock at a true time.
    pub fn at(&self, now_ms: u64) -> u64 {
        let passed = i128::from(now_ms.saturating_sub(self.since_ms));
        let gone = passed * (MILLION + i128::from(self.rate_ppm)) / MILLION;
        self.reading_ms + u64::try_from(gone).unwrap_or(0)
    }

    /// Returns the true milliseconds that the clock needs to advance by `ms` at its rate; at least 1.
    pub fn true_ms(&self, ms: u64) -> u64 {
        let rate = (MILLION + i128::from(self.rate_ppm)).max(1);
        let true_ms = i128::from(ms) * MILLION / rate;
        u64::try_from(true_ms).unwrap_or(ms).max(1)
    }

    /// Returns the difference to true time, in parts per million.
    pub fn rate_ppm(&self) -> i64 {
        self.rate_ppm
    }

    /// Changes the rate of the clock.
    pub(crate) fn set_rate(&mut self, now_ms: u64, rate_ppm: i64) {
        self.reading_ms = self.at(now_ms);
        self.since_ms = now_ms;
        self.stopped_until_ms = self.stopped_until_ms.min(now_ms);
        self.rate_ppm = rate_ppm;
    }

    /// Stops the clock until a true time.
    pub(crate) fn stop_until(&mut self, now_ms: u64, until_ms: u64) {
        self.reading_ms = self.at(now_ms);
        self.since_ms = until_ms;
        self.stopped_until_ms = until_ms;
    }

    /// Returns the true time at which the last stop ended or will end, or 0 if the clock never stopped.
    pub fn stopped_until_ms(&self) -> u64 {
        self.stopped_until_ms
    }

    /// Moves the clock forward.
    pub(crate) fn jump(&mut self, ms: u64) {
        self.reading_ms += ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_never_goes_back_when_its_rate_changes_or_it_stops() {
        let mut clock = Clock::new(1_000);
        assert_eq!(clock.at(1_500), 1_500);
        clock.set_rate(2_000, 100_000);
        assert_eq!((clock.at(2_000), clock.at(3_000)), (2_000, 3_100));
        assert_eq!(clock.true_ms(110), 100);
        clock.set_rate(3_000, -100_000);
        assert_eq!((clock.at(3_000), clock.at(4_000)), (3_100, 4_000));
        clock.jump(50);
        assert_eq!(clock.at(4_000), 4_050);
        clock.stop_until(4_000, 5_000);
        assert_eq!((clock.at(4_999), clock.at(6_000)), (4_050, 4_950));
        clock.set_rate(6_000, 0);
        clock.stop_until(6_000, 9_000);
        clock.set_rate(7_000, 0);
        assert_eq!(clock.at(8_000), 5_950, "it goes on at once");
    }
}
