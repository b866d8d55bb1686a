//! The choice of the calls that are counted, and of their ranges.
use std::time::{Duration, Instant};

use quorate_random::SplitMix64;

use super::Counts;

/// Number of the ranges of a call that are counted exactly. Of further ones there is a sample of the same size.
const RANGES_MAX: usize = 32;
/// Number of ranges in a second after which only one range of each call is counted exactly. They are counted under a lock that all
/// threads share.
const RANGES_PER_SECOND: usize = 2_000;

/// Traffic of one range of a call.
#[derive(Clone, Debug)]
pub struct Share<'a> {
    /// First key.
    pub key: &'a [u8],
    /// End, as a request has it.
    pub end: &'a [u8],
    /// Its part of the call's counts.
    pub counts: Counts,
}

impl<'a> Share<'a> {
    /// Divides counts among ranges whose own sizes are unknown.
    #[must_use]
    pub fn equal(ranges: &[(&'a [u8], &'a [u8])], all: &Counts) -> Vec<Self> {
        let mut counts = Counts::default();
        counts.add(all, 1.0 / count(ranges.len()));
        Vec::from_iter(ranges.iter().map(|(key, end)| Self { key, end, counts }))
    }
}

fn count(len: usize) -> f64 {
    u32::try_from(len).unwrap_or(u32::MAX).into()
}

/// Chooses the calls of one thread that are recorded: all as long as they are few, and then a random sample.
#[derive(Debug)]
pub struct Sampler {
    random: SplitMix64,
    weight: u32,
    /// Calls since `since`.
    calls: u32,
    since: Instant,
    /// A second since 1970, and the number of ranges that were kept in it.
    ranges: (u64, usize),
}

impl Sampler {
    /// Number of samples that are wanted in a period.
    const SAMPLES: u32 = 50;
    const PERIOD: Duration = Duration::from_millis(100);

    /// Creates a sampler.
    #[must_use]
    pub fn new(seed: u64, now: Instant) -> Self {
        Self {
            random: SplitMix64::new(seed),
            weight: 1,
            calls: 0,
            since: now,
            ranges: (0, 0),
        }
    }

    /// Counts a call and decides whether it is sampled. Returns the number of calls for which it then stands, or `None`
    /// if it is skipped.
    pub fn weigh(&mut self, now: Instant) -> Option<u32> {
        self.calls += 1;
        let elapsed = now.saturating_duration_since(self.since);
        // The weight is adjusted after each period, or sooner if there are already twice as many samples as wanted.
        let has_too_many = self.calls / 2 >= Self::SAMPLES * self.weight;
        if elapsed >= Self::PERIOD || has_too_many {
            // The new weight is the number of calls in a period at the current rate, divided by `SAMPLES`.
            let elapsed_us = elapsed.as_micros().max(1_000);
            let weight = (u128::from(self.calls) * Self::PERIOD.as_micros())
                .div_ceil(u128::from(Self::SAMPLES) * elapsed_us);
            self.weight = u32::try_from(weight).unwrap_or(u32::MAX).clamp(1, 10_000);
            self.calls = 0;
            self.since = now;
        }
        self.random
            .one_in(self.weight.into())
            .then_some(self.weight)
    }

    /// Limits the number of a call's ranges that are recorded: keeps the largest `shares` unchanged, and a scaled
    /// random sample of the others. After `RANGES_PER_SECOND` ranges in one second, keeps only one of each.
    pub fn thin_out<'a>(&mut self, unix_ms: u64, mut shares: Vec<Share<'a>>) -> Vec<Share<'a>> {
        let (second, kept_in_second) = &mut self.ranges;
        if *second != unix_ms / 1_000 {
            *second = unix_ms / 1_000;
            *kept_in_second = 0;
        }
        // The sample has as many shares as are counted exactly.
        let exact_count = if *kept_in_second < RANGES_PER_SECOND {
            RANGES_MAX
        } else {
            1
        };
        let kept_count = 2 * exact_count;
        *kept_in_second += shares.len().min(kept_count);
        if shares.len() <= kept_count {
            return shares;
        }
        // A key that is read weighs as much as 100 bytes.
        let size = |share: &Share<'_>| share.counts.bytes + 100.0 * share.counts.scanned;
        shares.select_nth_unstable_by(exact_count, |a, b| size(b).total_cmp(&size(a)));
        let others = &mut shares[exact_count..];
        let factor = count(others.len()) / count(exact_count);
        // A partial Fisher-Yates shuffle moves the sample to the front. Its counts are scaled up to stand for all others.
        for at in 0..exact_count {
            let chosen = at + self.random.index(others.len() - at);
            others.swap(at, chosen);
            let unscaled = std::mem::take(&mut others[at].counts);
            others[at].counts.add(&unscaled, factor);
        }
        shares.truncate(kept_count);
        shares
    }
}

#[cfg(test)]
#[expect(
    clippy::disallowed_methods,
    reason = "there is no other way to an `Instant`"
)]
mod tests {
    use super::*;

    /// Thins out 128 writes of which one is large. Checks that it stays exact, and the sum too. Returns the number that is kept.
    fn thin_out(sampler: &mut Sampler, unix_ms: u64) -> usize {
        let all = Counts {
            writes: 128.0,
            bytes: 128.0,
            ..Counts::default()
        };
        let mut shares = Share::equal(&[(&b"small"[..], &b""[..]); 128], &all);
        shares[127].key = b"large";
        shares[127].counts.bytes = 1e5;
        let kept = sampler.thin_out(unix_ms, shares);
        let large = kept.iter().find(|share| share.key == b"large").unwrap();
        let writes: f64 = kept.iter().map(|share| share.counts.writes).sum();
        assert_eq!((large.counts.bytes, writes), (1e5, 128.0));
        kept.len()
    }

    #[test]
    fn flood_of_large_transactions_keeps_few_ranges_and_the_sums() {
        let mut sampler = Sampler::new(1, Instant::now());
        let kept = Vec::from_iter((0..500).map(|call| thin_out(&mut sampler, 2 * call)));
        assert_eq!((kept[0], kept[499]), (64, 2));
        assert!(kept.iter().sum::<usize>() < 2 * RANGES_PER_SECOND);
        assert_eq!(thin_out(&mut sampler, 1_000), 64);
    }
}
