//! Plans of the seeds that are about healing: short, with few writes, and with much of what a member mends by itself.
use super::{FaultKind as K, Faults, Plan};
use crate::Random;

/// First seed of these plans.
pub const HEALING_SEEDS_FROM: u64 = 3_000_000_000_000;

/// Faults of which a plan has about half, with their rates.
const OF_HEALING: [(K, u64); 8] = [
    (K::Rot, 700),
    (K::Latent, 2_000),
    (K::Diverge, 1_500),
    (K::Wipe, 1_500),
    (K::EmptyDisk, 1_500),
    (K::OldCopy, 400),
    (K::Twin, 1_500),
    (K::Scrub, 1_000),
];
/// Faults of which it has a few.
const OTHERS: [(K, u64); 8] = [
    (K::Cut, 2_000),
    (K::OneWay, 3_000),
    (K::Kill, 2_500),
    (K::Power, 2_500),
    (K::Torn, 2_500),
    (K::Pause, 3_000),
    (K::Membership, 2_000),
    (K::Delay, 40),
];

impl Plan {
    /// Turns a drawn plan into one about healing. One in sixteen keeps its other faults too.
    pub(super) fn focus_on_healing(&mut self) {
        let mut random = Random::for_purpose(self.seed, "healing");
        self.members = random.choose(&[3, 3, 3, 3, 5]);
        self.length_ms = random.choose(&[2_000, 3_000, 4_000]);
        self.clients = 2;
        self.think_ms = random.choose(&[150, 400]);
        // A rejoin takes several election timeouts, and should be hit by faults.
        self.limits.tick_ms = random.choose(&[20, 50]);
        self.limits.election_ticks = 5;
        self.limits.sync_ms = self.limits.sync_ms.min(10);
        self.is_beyond = false;
        self.has_repairs = true;
        self.has_rejoins = true;
        if !random.one_in(16) {
            self.faults = Faults::none();
        }
        for (kinds, one_in) in [(OF_HEALING, 2), (OTHERS, 5)] {
            for (kind, rate) in kinds.into_iter().filter(|_| random.one_in(one_in)) {
                self.faults = std::mem::take(&mut self.faults).with(kind, rate);
            }
        }
    }
}
