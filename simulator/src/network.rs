//! Simulated links between machines. Each direction has its own state.
use std::collections::BTreeMap;

use crate::Random;
use crate::plan::{FaultKind, Faults};

/// Maximum delay of a message without faults, in milliseconds.
const USUAL_MS: u64 = 3;

/// Result of sending a message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DeliveryOutcome {
    Lost,
    /// The message arrives after this delay, with damaged bytes.
    Damaged(u64),
    /// The message arrives after the first delay, and a second time after the other one, if any.
    Arrives(u64, Option<u64>),
}

/// Network between the machines.
#[derive(Debug)]
pub(crate) struct Network {
    random: Random,
    /// Maximum delay of a message without faults.
    usual_ms: u64,
    loss: u64,
    duplication: u64,
    delay_ms: u64,
    corruption: u64,
    /// Directed links that deliver nothing, and the time until which they are cut.
    cuts: BTreeMap<(u64, u64), u64>,
    /// Machine whose peer port cannot be dialed. Messages pass in both directions, on the connections that it opens.
    firewalled: Option<u64>,
    /// Arrival time of the last message of each link.
    last_ms: BTreeMap<(u64, u64), u64>,
}

impl Network {
    pub(crate) fn new(seed: u64, faults: &Faults) -> Self {
        Self {
            random: Random::for_purpose(seed, "network"),
            usual_ms: USUAL_MS,
            loss: faults.rate(FaultKind::Loss),
            duplication: faults.rate(FaultKind::Duplication),
            delay_ms: faults.rate(FaultKind::Delay),
            corruption: faults.rate(FaultKind::Corruption),
            cuts: BTreeMap::new(),
            firewalled: None,
            last_ms: BTreeMap::new(),
        }
    }

    /// Makes each message without a fault take one millisecond, so that none overtakes another, as in one connection.
    #[cfg(test)]
    pub(crate) fn keep_order(&mut self) {
        self.usual_ms = 1;
    }

    /// Ends all network faults but a firewall, behind which a member must be able to serve.
    pub(crate) fn heal(&mut self) {
        self.loss = 0;
        self.duplication = 0;
        self.delay_ms = 0;
        self.corruption = 0;
        self.end_cuts();
    }

    /// Makes all links deliver again.
    pub(crate) fn end_cuts(&mut self) {
        self.cuts.clear();
    }

    /// Makes the link from `from` to `to` lose all messages until `until_ms`. The opposite direction is not affected.
    pub(crate) fn cut(&mut self, from: u64, to: u64, until_ms: u64) {
        let until = self.cuts.entry((from, to)).or_insert(0);
        *until = until_ms.max(*until);
    }

    pub(crate) fn is_cut(&self, from: u64, to: u64, now_ms: u64) -> bool {
        self.cuts
            .get(&(from, to))
            .is_some_and(|until| now_ms < *until)
    }

    /// Puts a machine behind a firewall that blocks its peer port, or with `None` opens that port.
    pub(crate) fn set_firewalled(&mut self, machine: Option<u64>) {
        self.firewalled = machine;
    }

    pub(crate) fn firewalled(&self) -> Option<u64> {
        self.firewalled
    }

    /// Returns true if `from` can open a connection to `to`, and get a response on it.
    pub(crate) fn can_dial(&self, from: u64, to: u64, now_ms: u64) -> bool {
        let is_cut = self.is_cut(from, to, now_ms) || self.is_cut(to, from, now_ms);
        !is_cut && self.firewalled != Some(to)
    }

    fn draw_delay_ms(&mut self) -> u64 {
        let usual = 1 + self.random.below(self.usual_ms);
        if self.delay_ms > 0 && self.random.one_in(3) {
            return usual + self.random.below(self.delay_ms);
        }
        usual
    }

    /// Draws the result of sending a message now. Also returns true if the message overtakes an earlier one.
    pub(crate) fn draw_delivery(
        &mut self,
        from: u64,
        to: u64,
        now_ms: u64,
    ) -> (DeliveryOutcome, bool) {
        if self.is_cut(from, to, now_ms) || self.random.one_in(self.loss) {
            return (DeliveryOutcome::Lost, false);
        }
        let first = self.draw_delay_ms();
        if self.random.one_in(self.corruption) {
            return (DeliveryOutcome::Damaged(first), false);
        }
        let last = self.last_ms.entry((from, to)).or_insert(0);
        let overtakes = now_ms + first < *last;
        *last = (*last).max(now_ms + first);
        let twice = self.random.one_in(self.duplication);
        let second = twice.then(|| first + self.draw_delay_ms());
        (DeliveryOutcome::Arrives(first, second), overtakes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cut_link_loses_messages_in_one_direction_until_its_end() {
        let mut network = Network::new(1, &Faults::none());
        network.cut(1, 2, 50);
        assert_eq!(network.draw_delivery(1, 2, 49).0, DeliveryOutcome::Lost);
        assert!(matches!(
            network.draw_delivery(2, 1, 49).0,
            DeliveryOutcome::Arrives(_, None)
        ));
        assert!(matches!(
            network.draw_delivery(1, 2, 50).0,
            DeliveryOutcome::Arrives(_, None)
        ));
    }
}
