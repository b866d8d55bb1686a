//! Timer wheel for the expiry and the checkpoints of leases.

use crate::chunks::Chunks;
use crate::slab::NIL;

/// A hierarchical timer wheel. Each timer has a small number; setting, moving and cancelling it take constant time.
///
/// **Shape**: level `l` has 64 slots of `64^l` milliseconds. The level of a timer is that of the highest bit in which its time
/// differs from `elapsed_ms`. So all levels together cover all of `u64`, and a timer moves down at most ten times before it is
/// due. Slots are doubly linked lists through `nodes`. Memory is 18 bytes per timer number.
///
/// **Invariant:** at each level, all slots before that of `elapsed_ms` are empty.
///
/// Source: G. Varghese, T. Lauck, "Hashed and hierarchical timing wheels", 1987, scheme 7.
#[derive(Debug)]
pub(crate) struct Wheel {
    elapsed_ms: u64,
    /// One bit for each slot that has timers, by level.
    occupied: [u64; LEVELS],
    /// First timer of each slot, by level, then slot.
    heads: Vec<u32>,
    nodes: Chunks<Node>,
}

const SLOT_BITS: u32 = 6;
const SLOTS: usize = 1 << SLOT_BITS;
const SLOT_MASK: u64 = (1 << SLOT_BITS) - 1;
/// Eleven levels of six bits cover 64 bits.
const LEVELS: usize = 11;
const UNLINKED: u16 = u16::MAX;

#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(2))]
struct Node {
    when_ms: u64,
    prev: u32,
    next: u32,
    /// Level times 64 plus slot, or [`UNLINKED`].
    list: u16,
}

/// A slot that has timers.
#[derive(Clone, Copy)]
struct OccupiedSlot {
    level: usize,
    /// Index into `Wheel::heads`.
    list: usize,
    start_ms: u64,
}

impl Default for Node {
    fn default() -> Self {
        Self {
            when_ms: 0,
            prev: NIL,
            next: NIL,
            list: UNLINKED,
        }
    }
}

impl Wheel {
    pub(crate) fn new() -> Self {
        Self {
            elapsed_ms: 0,
            occupied: [0; LEVELS],
            heads: vec![NIL; LEVELS * SLOTS],
            nodes: Chunks::new(),
        }
    }

    /// Cancels all timers.
    pub(crate) fn clear(&mut self) {
        self.occupied = [0; LEVELS];
        self.heads.fill(NIL);
        self.nodes = Chunks::new();
    }

    /// Sets the timer, or moves it if it is set. A timer with a time in the past is due at once.
    pub(crate) fn set(&mut self, timer: u32, when_ms: u64) {
        self.cancel(timer);
        self.link(timer, when_ms.max(self.elapsed_ms));
    }

    /// Cancels the timer if it is set.
    pub(crate) fn cancel(&mut self, timer: u32) {
        if self.time_of(timer).is_some() {
            self.unlink(timer);
        }
    }

    /// Returns the time of the timer if it is set.
    pub(crate) fn time_of(&self, timer: u32) -> Option<u64> {
        let node = self.nodes.get(timer)?;
        (node.list != UNLINKED).then_some(node.when_ms)
    }

    /// Returns the time before which [`Self::pop_due`] has returned all timers.
    pub(crate) fn elapsed_ms(&self) -> u64 {
        self.elapsed_ms
    }

    /// Removes a due timer and returns its number, the earliest first. Returns `None` if none is due at `now_ms`.
    ///
    /// Each timer that is moved or returned uses one of `steps`. Returns `None` when no step is left; the next call then
    /// continues.
    pub(crate) fn pop_due(&mut self, now_ms: u64, steps: &mut usize) -> Option<u32> {
        loop {
            let Some(OccupiedSlot {
                level,
                list,
                start_ms,
            }) = self.next_slot()
            else {
                self.elapsed_ms = self.elapsed_ms.max(now_ms);
                return None;
            };
            if start_ms > now_ms {
                // No slot starts between the two times, so every timer keeps its level and slot.
                self.elapsed_ms = self.elapsed_ms.max(now_ms);
                return None;
            }
            *steps = steps.checked_sub(1)?;
            self.elapsed_ms = start_ms;
            let timer = self.heads[list];
            self.unlink(timer);
            if level == 0 {
                return Some(timer);
            }
            // The timer moves to a lower level, now that its slot has started.
            self.link(timer, self.nodes.value(timer).when_ms);
        }
    }

    /// Finds the occupied slot that starts first. If several start together, this is the one of the highest level: its timers
    /// must move down before those of lower levels are due. Returns `None` if no timer is set.
    fn next_slot(&self) -> Option<OccupiedSlot> {
        let mut earliest: Option<OccupiedSlot> = None;
        for (level, &occupied) in self.occupied.iter().enumerate() {
            if occupied == 0 {
                continue;
            }
            let slot = occupied.trailing_zeros();
            let start_ms = self.slot_start_ms(level, slot);
            if earliest.is_none_or(|earliest| start_ms <= earliest.start_ms) {
                earliest = Some(OccupiedSlot {
                    level,
                    list: level * SLOTS + slot as usize,
                    start_ms,
                });
            }
        }
        earliest
    }

    /// Returns the time at which a slot starts. It has the bits of `elapsed_ms` above the slot's level, followed by the slot's
    /// number and zeros.
    fn slot_start_ms(&self, level: usize, slot: u32) -> u64 {
        let lower_bits = u32::try_from(level).expect("there are few levels") * SLOT_BITS;
        // The top level has no bits above it.
        let upper_mask = u64::MAX.checked_shl(lower_bits + SLOT_BITS).unwrap_or(0);
        (self.elapsed_ms & upper_mask) | (u64::from(slot) << lower_bits)
    }

    /// Adds a timer that is not set to the list of the level and slot for `when_ms`.
    fn link(&mut self, timer: u32, when_ms: u64) {
        // The highest bit in which the two times differ selects the level. Equal times belong to level 0.
        let differing_bits = (when_ms ^ self.elapsed_ms) | SLOT_MASK;
        let level = differing_bits.ilog2() / SLOT_BITS;
        let slot = ((when_ms >> (level * SLOT_BITS)) & SLOT_MASK) as usize;
        let list = level as usize * SLOTS + slot;
        let head = std::mem::replace(&mut self.heads[list], timer);
        if head != NIL {
            self.nodes.get_mut(head).prev = timer;
        }
        *self.nodes.get_mut(timer) = Node {
            when_ms,
            prev: NIL,
            next: head,
            list: u16::try_from(list).expect("there are few lists"),
        };
        self.occupied[level as usize] |= 1 << slot;
    }

    /// Removes a timer, which must be set, from the list of its slot.
    fn unlink(&mut self, timer: u32) {
        let node = self.nodes.value(timer);
        assert!(node.list != UNLINKED, "timer {timer} is not set");
        self.nodes.get_mut(timer).list = UNLINKED;
        if node.next != NIL {
            self.nodes.get_mut(node.next).prev = node.prev;
        }
        if node.prev != NIL {
            self.nodes.get_mut(node.prev).next = node.next;
            return;
        }
        // The timer was the head of its list.
        let list = usize::from(node.list);
        self.heads[list] = node.next;
        if node.next == NIL {
            let level = list / SLOTS;
            let slot = list % SLOTS;
            self.occupied[level] &= !(1 << slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn drain(wheel: &mut Wheel, now_ms: u64) -> Vec<u32> {
        let mut steps = usize::MAX;
        let mut due: Vec<u32> = std::iter::from_fn(|| wheel.pop_due(now_ms, &mut steps)).collect();
        due.sort_unstable();
        due
    }

    #[derive(Clone, Debug)]
    enum Step {
        Set(u32, u64),
        Cancel(u32),
        Advance(u64),
        AdvanceInSteps(u64),
        Clear,
    }

    fn step() -> impl Strategy<Value = Step> {
        let far = prop_oneof![0..70u64, 0..5_000u64, 0..300_000u64, 0..u64::MAX / 2];
        prop_oneof![
            8 => (0..24u32, far.clone()).prop_map(|(t, d)| Step::Set(t, d)),
            2 => (0..24u32).prop_map(Step::Cancel),
            4 => far.clone().prop_map(Step::Advance),
            4 => far.prop_map(Step::AdvanceInSteps),
            1 => Just(Step::Clear),
        ]
    }

    proptest! {
        #[test]
        fn timer_wheel_matches_map_model(steps in prop::collection::vec(step(), 1..60)) {
            let mut wheel = Wheel::new();
            let mut model = BTreeMap::new();
            let mut now = 0u64;
            for step in steps {
                match step {
                    Step::Set(timer, delay) => {
                        wheel.set(timer, now.saturating_add(delay));
                        model.insert(timer, now.saturating_add(delay));
                    }
                    Step::Cancel(timer) => {
                        wheel.cancel(timer);
                        model.remove(&timer);
                    }
                    Step::Clear => {
                        wheel.clear();
                        model.clear();
                    }
                    Step::Advance(by) | Step::AdvanceInSteps(by) => {
                        now = now.saturating_add(by);
                        let want: Vec<u32> = model.iter().filter(|&(_, &w)| w <= now).map(|(&t, _)| t).collect();
                        model.retain(|_, w| *w > now);
                        let mut got = Vec::new();
                        if matches!(step, Step::AdvanceInSteps(_)) {
                            for _ in 0..24 * LEVELS {
                                got.extend(wheel.pop_due(now, &mut 1));
                            }
                            got.sort_unstable();
                        } else {
                            got = drain(&mut wheel, now);
                        }
                        prop_assert_eq!(got, want);
                    }
                }
                for timer in 0..24 {
                    prop_assert_eq!(wheel.time_of(timer), model.get(&timer).copied());
                }
            }
            prop_assert_eq!(drain(&mut wheel, u64::MAX), model.keys().copied().collect::<Vec<_>>());
        }
    }

    #[test]
    fn earliest_timer_is_returned_first() {
        let mut wheel = Wheel::new();
        for (timer, when) in [(0, 70_000), (1, 5), (2, 4_200), (3, 64), (4, 1 << 40)] {
            wheel.set(timer, when);
        }
        let mut steps = usize::MAX;
        let order: Vec<u32> = std::iter::from_fn(|| wheel.pop_due(u64::MAX, &mut steps)).collect();
        assert_eq!(order, [1, 3, 2, 0, 4]);
    }

    #[test]
    fn no_timer_fires_when_clock_goes_back() {
        let mut wheel = Wheel::new();
        wheel.set(0, 1_000);
        assert_eq!(drain(&mut wheel, 900), []);
        assert_eq!(drain(&mut wheel, 100), []);
        wheel.set(1, 200);
        assert_eq!(
            drain(&mut wheel, 899),
            [],
            "a late timer is due only when time has caught up"
        );
        assert_eq!(drain(&mut wheel, 1_000), [0, 1]);
    }
}
