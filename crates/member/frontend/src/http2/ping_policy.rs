//! Limits for the PING and SETTINGS frames of a client.
use quorate_http2::ControlFrames;

/// Pings that a client may send too early before its connection is closed.
///
/// Source: grpc-go v1.82.1 internal/transport/defaults.go `maxPingStrikes`.
const PING_STRIKES_MAX: u32 = 2;

/// Least time between pings while no stream is open, in milliseconds.
///
/// Source: grpc-go v1.82.1 internal/transport/http2_server.go `defaultPingTimeout`.
const IDLE_PING_MIN_MS: u64 = 2 * 60 * 60 * 1000;

/// Least time between pings if none is configured, in milliseconds.
///
/// Source: grpc-go v1.82.1 internal/transport/defaults.go `defaultKeepalivePolicyMinTime`.
const PING_MIN_MS: u64 = 5 * 60 * 1000;

/// SETTINGS frames that a client may send between two responses before its connection is closed.
const SETTINGS_STRIKES_MAX: u32 = 1_000;

/// Pings that a client may send in a row without a response, each within [`FLOOD_PING_MIN_MS`] after the one before, on a
/// connection without grpc-go's limits.
const FLOOD_STRIKES_MAX: u32 = 1_000;
const FLOOD_PING_MIN_MS: u64 = 100;

/// Detects clients that send PING or SETTINGS frames too often.
///
/// Source: grpc-go v1.82.1 internal/transport/http2_server.go `handlePing`.
#[derive(Debug)]
pub(super) struct PingPolicy {
    min_ms: u64,
    idle_min_ms: u64,
    strikes_max: u32,
    /// True if a ping that is not too early clears the strikes.
    is_lenient: bool,
    last_ping_ms: Option<u64>,
    /// True if a response was sent since the last ping.
    is_reset: bool,
    strikes: u32,
    settings: u32,
}

impl PingPolicy {
    /// Creates a policy that allows a ping every `min_ms`; 0 means grpc-go's default.
    pub(super) fn new(min_ms: u64) -> Self {
        Self {
            min_ms: if min_ms == 0 { PING_MIN_MS } else { min_ms },
            idle_min_ms: IDLE_PING_MIN_MS,
            strikes_max: PING_STRIKES_MAX,
            is_lenient: false,
            last_ping_ms: None,
            is_reset: false,
            strikes: 0,
            settings: 0,
        }
    }

    /// Creates a policy that rejects only floods of pings. On a port with TLS that also serves HTTP, etcd uses Go's
    /// HTTP/2 server, which answers all pings. Clients rely on that, and ping while they have no call.
    pub(super) fn against_floods() -> Self {
        Self {
            idle_min_ms: FLOOD_PING_MIN_MS,
            strikes_max: FLOOD_STRIKES_MAX,
            is_lenient: true,
            ..Self::new(FLOOD_PING_MIN_MS)
        }
    }

    /// Clears all strikes and allows the next ping. Call it when headers or data were sent, since clients then ping to
    /// measure the bandwidth.
    pub(super) fn reset_ping_strikes(&mut self) {
        self.is_reset = true;
        self.settings = 0;
    }

    /// Counts received frames. Returns `false` if there are too many.
    pub(super) fn allows(&mut self, frames: ControlFrames, now_ms: u64, has_streams: bool) -> bool {
        self.settings = self.settings.saturating_add(frames.settings);
        (0..frames.pings).all(|_| self.allows_ping(now_ms, has_streams))
            && self.settings <= SETTINGS_STRIKES_MAX
    }

    /// Counts a ping as a strike if it comes too early; the first ping after a response clears the strikes instead.
    /// Returns `false` if there are too many strikes.
    fn allows_ping(&mut self, now_ms: u64, has_streams: bool) -> bool {
        let min_ms = if has_streams {
            self.min_ms
        } else {
            self.idle_min_ms
        };
        let last_ping_ms = self.last_ping_ms.replace(now_ms);
        if std::mem::take(&mut self.is_reset) {
            self.strikes = 0;
        } else if last_ping_ms.is_some_and(|last| now_ms < last.saturating_add(min_ms)) {
            self.strikes += 1;
        } else if self.is_lenient {
            self.strikes = 0;
        }
        self.strikes <= self.strikes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_the_limits_of_grpc_only_floods_are_rejected() {
        let mut policy = PingPolicy::against_floods();
        assert!((0..5_000).all(|second| policy.allows_ping(second * 1_000, false)));
        let allowed = (0..5_000).take_while(|_| policy.allows_ping(5_000_000, false));
        assert_eq!(allowed.count(), 1_001);
    }

    #[test]
    fn bursts_of_pings_with_pauses_are_no_flood() {
        let mut policy = PingPolicy::against_floods();
        assert!((0..1_200).all(|ping| policy.allows_ping(ping / 100 * 500, false)));
    }

    #[test]
    fn pings_are_allowed_as_by_grpc_go() {
        let mut policy = PingPolicy::new(5_000);
        for at in 0..3 {
            assert!(
                policy.allows_ping(at * 1_000, true),
                "the first, and two strikes"
            );
        }
        assert!(!policy.allows_ping(3_000, true));
        let mut policy = PingPolicy::new(5_000);
        for at in 0..100 {
            assert!(policy.allows_ping(at * 5_000, true), "in turn for ever");
        }
        let mut policy = PingPolicy::new(5_000);
        for at in 0..3 {
            assert!(policy.allows_ping(at * 60_000, false));
        }
        assert!(
            !policy.allows_ping(180_000, false),
            "without streams a minute is out of turn"
        );
    }

    #[test]
    fn a_ping_after_an_answer_is_always_allowed_and_one_without_a_minimum_goes_by_the_usual_one() {
        let mut policy = PingPolicy::new(0);
        for at in [0, 1, 2] {
            assert!(policy.allows_ping(at, true));
        }
        policy.reset_ping_strikes();
        for at in [3, 4, 5] {
            assert!(
                policy.allows_ping(at, true),
                "the first is free, then two strikes"
            );
        }
        assert!(!policy.allows_ping(PING_MIN_MS, true));
        let mut policy = PingPolicy::new(5_000);
        for at in 0..1_000 {
            assert!(policy.allows_ping(at, true));
            policy.reset_ping_strikes();
        }
    }

    #[test]
    fn frames_are_counted_together_and_settings_between_answers() {
        let frames = |pings, settings| ControlFrames { pings, settings };
        let mut policy = PingPolicy::new(5_000);
        assert!(policy.allows(frames(3, SETTINGS_STRIKES_MAX), 0, true));
        assert!(!policy.allows(frames(0, 1), 0, true));
        policy.reset_ping_strikes();
        assert!(policy.allows(frames(3, 1), 0, true));
        assert!(!policy.allows(frames(1, 0), 0, true));
    }
}
