//! Choice of an endpoint by priority and weight.
//!
//! Source: RFC 2782; etcd v3.7.1 server/proxy/tcpproxy/userspace.go `pick`.
use quorate_random::SplitMix64;

use crate::srv::Endpoint;

/// An endpoint without a weight gets one of this many connections if others of its priority have weights.
const UNWEIGHTED_ONE_IN: u64 = 100;

/// Endpoints with their health.
#[derive(Debug)]
pub(super) struct Balancer {
    endpoints: Vec<Endpoint>,
    is_active: Vec<bool>,
    turn: usize,
    random: SplitMix64,
}

impl Balancer {
    pub(super) fn new(endpoints: Vec<Endpoint>, random: SplitMix64) -> Self {
        Self {
            is_active: vec![true; endpoints.len()],
            endpoints,
            turn: 0,
            random,
        }
    }

    /// Chooses an endpoint by priority and weight, and returns its index. Endpoints without a weight take turns. Skips
    /// the indexes in `tried`; `None` if none is left.
    ///
    /// Differs from etcd: inactive endpoints are tried last. etcd closes all connections until its next check.
    pub(super) fn pick(&mut self, tried: &[usize]) -> Option<usize> {
        // The lowest rank is the best: active before inactive, and then the lowest priority value.
        let rank = |at: usize| (!self.is_active[at], self.endpoints[at].priority);
        let untried = (0..self.endpoints.len()).filter(|at| !tried.contains(at));
        let best_rank = untried.clone().map(rank).min()?;
        let candidates = untried.filter(|&at| rank(at) == best_rank);
        let weight = |at: usize| u64::from(self.endpoints[at].weight);
        let (weighted, unweighted): (Vec<_>, Vec<_>) = candidates.partition(|&at| weight(at) > 0);

        let picks_unweighted = weighted.is_empty()
            || (!unweighted.is_empty() && self.random.one_in(UNWEIGHTED_ONE_IN));
        if picks_unweighted {
            let at = unweighted[self.turn % unweighted.len()];
            self.turn = self.turn.wrapping_add(1);
            return Some(at);
        }

        // Each endpoint owns a part of `0..total_weight` that is as long as its weight.
        let total_weight = weighted.iter().map(|&at| weight(at)).sum();
        let drawn = self.random.below(total_weight);
        let mut part_end = 0;
        for at in weighted {
            part_end += weight(at);
            if drawn < part_end {
                return Some(at);
            }
        }
        None
    }

    pub(super) fn is_active(&self, at: usize) -> bool {
        self.is_active[at]
    }

    /// Sets the health of an endpoint. Returns true if it has changed.
    pub(super) fn set_active(&mut self, at: usize, is_active: bool) -> bool {
        std::mem::replace(&mut self.is_active[at], is_active) != is_active
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn balancer(records: &[(u16, u16)]) -> Balancer {
        let endpoints = records.iter().map(|&(priority, weight)| Endpoint {
            url: String::new(),
            priority,
            weight,
        });
        Balancer::new(endpoints.collect(), SplitMix64::new(1))
    }

    #[test]
    fn weights_divide_the_connections_of_the_best_priority() {
        let mut balancer = balancer(&[(1, 1), (1, 3), (1, 0), (2, 100)]);
        let mut counts = [0; 4];
        for _ in 0..10_000 {
            counts[balancer.pick(&[]).unwrap()] += 1;
        }
        assert!(
            matches!(counts, [2_200..2_800, 7_100..7_700, 50..150, 0]),
            "{counts:?}"
        );
    }

    #[test]
    fn worse_priorities_and_then_inactive_endpoints_come_last() {
        let mut balancer = balancer(&[(1, 0), (1, 0), (2, 0)]);
        assert_eq!([(); 3].map(|()| balancer.pick(&[]).unwrap()), [0, 1, 0]);
        balancer.set_active(0, false);
        assert_eq!(balancer.pick(&[]), Some(1));
        assert_eq!(balancer.pick(&[1]), Some(2));
        assert_eq!(balancer.pick(&[1, 2]), Some(0));
        assert_eq!(balancer.pick(&[0, 1, 2]), None);
    }
}
