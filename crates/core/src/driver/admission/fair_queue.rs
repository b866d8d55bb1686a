//! Order in which flows take turns.
use std::collections::BTreeMap;

/// Cost that all waiting flows together get before the first of them has its next turn. With many flows, turns are shorter.
const ROUND_COST: u64 = 8 << 20;

/// Flows that share a resource by cost. Each has a key and a value, and is either waiting or idle.
///
/// The flow that has got least goes next. A flow that begins to wait goes before all others if it has used little, so a
/// light flow does not wait for the turns of heavy ones.
///
/// Source: Goyal, Vin and Cheng, "Start-time Fair Queueing", SIGCOMM 1996; RFC 8290 section 3 for new flows.
#[derive(Debug)]
pub struct FairQueue<V> {
    flows: BTreeMap<u64, Flow<V>>,
    /// Keys of the waiting flows.
    order: BTreeMap<Position, u64>,
    /// Start of the last turn. **Invariant:** it never decreases.
    virtual_time: u64,
    sequence: u64,
    turn_cost_max: u64,
}

#[derive(Debug, Default)]
struct Flow<V> {
    value: V,
    /// Virtual time up to which the flow is served.
    served: u64,
    /// Value of `served` at which its turn ends.
    turn_end: u64,
    /// `None` while the flow is idle.
    position: Option<Position>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// Virtual time at which the turn starts; `None` for a light flow.
    start: Option<u64>,
    sequence: u64,
}

impl<V: Default> FairQueue<V> {
    /// Creates a queue in which a flow is served up to a cost of `turn_cost_max` before the next flow is.
    pub fn new(turn_cost_max: u64) -> Self {
        Self {
            flows: BTreeMap::new(),
            order: BTreeMap::new(),
            virtual_time: 0,
            sequence: 0,
            turn_cost_max,
        }
    }

    /// Returns true if no flow waits.
    pub fn is_idle(&self) -> bool {
        self.order.is_empty()
    }

    /// Returns the value of a known flow.
    pub fn value_mut(&mut self, key: u64) -> Option<&mut V> {
        self.flows.get_mut(&key).map(|flow| &mut flow.value)
    }

    /// Marks a flow as waiting, and returns its value. Creates the flow if it is not known.
    pub fn activate(&mut self, key: u64) -> &mut V {
        let turn_cost = self.turn_cost();
        let flow = self.flows.entry(key).or_default();
        if flow.position.is_none() {
            // A flow earns no credit for the time in which it was idle.
            flow.served = flow.served.max(self.virtual_time);
            // A flow is light if it is less than half a turn ahead of the virtual time. Its `start` is `None`, which
            // sorts before all other flows, and its turn lasts only for the rest of that half.
            let light_end = self.virtual_time + turn_cost.div_ceil(2);
            let is_light = flow.served < light_end;
            let start = if is_light { None } else { Some(flow.served) };
            flow.turn_end = if is_light {
                light_end
            } else {
                flow.served + turn_cost
            };
            self.sequence += 1;
            let position = Position {
                start,
                sequence: self.sequence,
            };
            flow.position = Some(position);
            self.order.insert(position, key);
        }
        &mut flow.value
    }

    /// Marks a flow as idle.
    pub fn deactivate(&mut self, key: u64) {
        let flow = self.flows.get_mut(&key);
        if let Some(position) = flow.and_then(|flow| flow.position.take()) {
            self.order.remove(&position);
        }
    }

    /// Returns the key and the value of the flow that has its turn.
    pub fn first(&mut self) -> Option<(u64, &mut V)> {
        let key = *self.order.first_key_value()?.1;
        Some((key, self.value_mut(key)?))
    }

    /// Returns true if the flow to serve next has used so little that it goes before the heavy flows.
    pub fn is_first_light(&self) -> bool {
        let first = self.order.first_key_value();
        first.is_some_and(|(position, _)| position.start.is_none())
    }

    /// Returns true if so many flows wait that each gets less than `turn_cost_max` in a row.
    pub(super) fn is_crowded(&self) -> bool {
        self.turn_cost() < self.turn_cost_max
    }

    /// Adds `cost` to what a known flow has used. If the flow has used up its share of this round, it goes behind the
    /// flows that have got less.
    pub fn charge(&mut self, key: u64, cost: u64) {
        let turn_cost = self.turn_cost();
        // The virtual time follows the start of the current turn. The turn of a light flow does not advance it.
        if let Some((first, _)) = self.order.first_key_value()
            && let Some(turn_start) = first.start
        {
            self.virtual_time = self.virtual_time.max(turn_start);
        }
        let Some(flow) = self.flows.get_mut(&key) else {
            return;
        };
        flow.served += cost;
        if let Some(position) = &mut flow.position
            && flow.served >= flow.turn_end
        {
            self.order.remove(position);
            self.sequence += 1;
            *position = Position {
                start: Some(flow.served),
                sequence: self.sequence,
            };
            self.order.insert(*position, key);
            flow.turn_end = flow.served + turn_cost;
        }
    }

    /// Calls `visit` with the value of each flow, and marks the flow as idle if that returns false. Forgets the idle
    /// flows that have used no more than their share.
    pub fn sweep(&mut self, mut visit: impl FnMut(&mut V) -> bool) {
        self.flows.retain(|_, flow| {
            let still_waits = visit(&mut flow.value);
            if !still_waits && let Some(position) = flow.position.take() {
                self.order.remove(&position);
            }
            flow.position.is_some() || flow.served > self.virtual_time
        });
    }

    /// Returns the cost that a flow gets in a row. It falls as more flows wait.
    fn turn_cost(&self) -> u64 {
        let share = ROUND_COST / (self.order.len() as u64 + 1);
        share.min(self.turn_cost_max).max(1)
    }
}

/// Creates a queue in which a turn ends with each charge.
impl<V: Default> Default for FairQueue<V> {
    fn default() -> Self {
        Self::new(1)
    }
}

#[cfg(test)]
mod tests {
    use quorate_random::SplitMix64;

    use super::*;

    #[test]
    fn waiting_flows_get_equal_cost_whatever_the_size_of_their_work() {
        for seed in 0..50 {
            let mut rng = SplitMix64::new(seed);
            let turn_cost = 1 + rng.below(2_000);
            let mut queue = FairQueue::<u64>::new(turn_cost);
            let sizes: Vec<u64> = (0..2 + rng.below(8)).map(|_| 1 + rng.below(500)).collect();
            for key in 0..sizes.len() as u64 {
                queue.activate(key);
            }
            for _ in 0..1_000 {
                let (key, got) = queue.first().unwrap();
                let cost = 1 + rng.below(sizes[usize::try_from(key).unwrap()]);
                *got += cost;
                queue.charge(key, cost);
                let got = || queue.flows.values().map(|flow| flow.value);
                let spread = got().max().unwrap() - got().min().unwrap();
                assert!(spread <= turn_cost + 500, "seed {seed}: {spread}");
            }
        }
    }

    #[test]
    fn flow_that_pauses_after_each_charge_goes_first_but_gets_no_more_than_others() {
        let mut queue = FairQueue::<u64>::new(8);
        queue.activate(1);
        queue.charge(1, 100);
        queue.charge(1, 1);
        queue.activate(2);
        assert!(queue.is_first_light() && queue.first().unwrap().0 == 2);
        for _ in 0..1_000 {
            let (key, got) = queue.first().unwrap();
            *got += 1;
            queue.charge(key, 1);
            if key == 2 {
                queue.deactivate(2);
                queue.activate(2);
            }
        }
        assert!(queue.value_mut(1).unwrap().abs_diff(500) <= 8);
    }

    #[test]
    fn idle_flow_is_forgotten_once_the_others_have_caught_up() {
        let mut queue = FairQueue::<bool>::new(1);
        *queue.activate(1) = false;
        *queue.activate(2) = true;
        queue.charge(1, 10);
        queue.sweep(|is_waiting| *is_waiting);
        assert_eq!((queue.flows.len(), queue.order.len()), (2, 1));
        (0..11).for_each(|_| queue.charge(2, 1));
        queue.sweep(|is_waiting| *is_waiting);
        assert_eq!(queue.flows.len(), 1);
    }
}
