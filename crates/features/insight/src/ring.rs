//! Windows of time, of which only the newest are kept.
use std::collections::VecDeque;

/// The last `COUNT` windows of `LEN_MS` milliseconds. They begin at multiples of that, so those of all members fit together.
#[derive(Debug, Default)]
pub(crate) struct Ring<T, const LEN_MS: u64, const COUNT: u64> {
    /// Windows with their beginnings, which ascend.
    windows: VecDeque<(u64, T)>,
}

impl<T: Default, const LEN_MS: u64, const COUNT: u64> Ring<T, LEN_MS, COUNT> {
    /// Returns the beginning of the oldest window that counts at a time.
    pub(crate) fn oldest_ms(now_ms: u64) -> u64 {
        (now_ms / LEN_MS).saturating_sub(COUNT - 1) * LEN_MS
    }

    /// Returns the window for `now_ms`, which is created if needed, and drops the outdated ones. If another thread has
    /// already begun the next window, returns that one.
    pub(crate) fn at(&mut self, now_ms: u64) -> &mut T {
        let start_ms = now_ms - now_ms % LEN_MS;
        if self.newest_start_ms() != Some(start_ms) {
            // The next window stays, because another thread may have read the clock a moment later. Windows further ahead
            // are from before the clock stepped back.
            let kept = Self::oldest_ms(now_ms)..=start_ms + LEN_MS;
            self.windows.retain(|(at_ms, _)| kept.contains(at_ms));
        }
        if self
            .newest_start_ms()
            .is_none_or(|newest_ms| newest_ms < start_ms)
        {
            self.windows.push_back((start_ms, T::default()));
        }
        let (_, window) = self.windows.back_mut().expect("a window was kept or added");
        window
    }

    fn newest_start_ms(&self) -> Option<u64> {
        self.windows.back().map(|(start_ms, _)| *start_ms)
    }

    /// Returns the window before the newest one.
    pub(crate) fn last_closed(&mut self) -> Option<&mut T> {
        let at = self.windows.len().checked_sub(2)?;
        Some(&mut self.windows[at].1)
    }

    /// Returns the windows that count at a time, with their beginnings.
    pub(crate) fn recent(&self, now_ms: u64) -> impl Iterator<Item = &(u64, T)> {
        let kept = Self::oldest_ms(now_ms)..=now_ms;
        self.windows
            .iter()
            .filter(move |(at_ms, _)| kept.contains(at_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_windows_and_those_after_a_step_back_are_dropped() {
        let mut ring = Ring::<u32, 10, 2>::default();
        for now_ms in [105, 111, 109, 125] {
            *ring.at(now_ms) += 1;
        }
        assert_eq!(
            Vec::from_iter(ring.recent(129).copied()),
            [(110, 2), (120, 1)]
        );
        assert_eq!(ring.recent(140).count(), 0);
        *ring.at(50) += 1;
        assert_eq!(ring.windows, [(50, 1)]);
    }
}
