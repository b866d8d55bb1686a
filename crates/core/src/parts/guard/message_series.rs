//! Counts messages of one kind over time, since a single one may have been damaged in transit.
/// Number of ticks with a message that shows a loss after which the loss is certain. A contradicting message resets the count.
const EVIDENCE_MIN: u32 = 3;

/// Messages of one kind that arrived without a long gap.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageSeries {
    /// Number of ticks in which one arrived.
    count: u32,
    first_ms: u64,
    last_ms: u64,
}

impl MessageSeries {
    /// Returns `previous` with one more message, counting at most one per tick. Starts a new series after a gap of more
    /// than `gap_ms`.
    pub(super) fn extended(previous: Option<Self>, now_ms: u64, tick_ms: u64, gap_ms: u64) -> Self {
        match previous.filter(|series| now_ms <= series.last_ms + gap_ms) {
            None => Self {
                count: 1,
                first_ms: now_ms,
                last_ms: now_ms,
            },
            // Heartbeats may arrive a little early or late.
            Some(series) if now_ms < series.last_ms + tick_ms / 2 => series,
            Some(series) => Self {
                count: series.count + 1,
                last_ms: now_ms,
                ..series
            },
        }
    }

    /// Returns true if the series has [`EVIDENCE_MIN`] messages and began at least `ms` ago.
    pub(super) fn has_lasted(&self, now_ms: u64, ms: u64) -> bool {
        self.count >= EVIDENCE_MIN && now_ms >= self.first_ms + ms
    }
}
