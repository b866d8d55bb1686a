//! Power supply of the disks of a cluster. One lock covers all disks, so a cut reaches them at the same instant.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use super::cache::{CacheLoss, CachedDisk};
use crate::cluster::Place;
use crate::random::Random;

/// Shared handle of a power supply.
#[derive(Debug, Clone, Default)]
pub(super) struct PowerSupply(Arc<Shared>);

/// Handle of one disk.
#[derive(Debug, Clone)]
pub(super) struct Disk {
    supply: PowerSupply,
    index: usize,
}

/// Selects the flush before which the power fails.
#[derive(Debug, Clone, Copy)]
pub(super) struct Trigger {
    /// Number of flushes that still succeed.
    pub(super) flushes: u64,
    /// Flushes of fewer bytes do not count.
    pub(super) cached_bytes_min: usize,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Debug, Default)]
struct State {
    disks: Vec<(Place, CachedDisk)>,
    /// Machines that the next cut affects.
    victims: Vec<Place>,
    trigger: Option<Trigger>,
    /// True from a cut until its processes are killed. They must not see a flush return, neither with success nor with an error.
    holds_flushes: bool,
}

impl PowerSupply {
    /// Adds a disk of zeros to the machine at a place.
    pub(super) fn add_disk(&self, place: Place, len: usize) -> Disk {
        let mut state = self.lock();
        state.disks.push((place, CachedDisk::new(len)));
        Disk {
            supply: self.clone(),
            index: state.disks.len() - 1,
        }
    }

    /// Lets these machines lose power when the trigger fires on one of their disks.
    pub(super) fn arm(&self, victims: &[Place], trigger: Trigger) {
        let mut state = self.lock();
        state.victims = victims.to_vec();
        state.trigger = Some(trigger);
    }

    /// Cuts the power of these machines now, unless the trigger has done so.
    pub(super) fn cut(&self, victims: &[Place]) {
        let mut state = self.lock();
        state.victims = victims.to_vec();
        state.cut();
    }

    /// Returns true from a cut until [`PowerSupply::release`].
    pub(super) fn has_failed(&self) -> bool {
        self.lock().holds_flushes
    }

    /// Lets the flushes of disks without power return, so that killed processes can exit. It also disarms the trigger.
    pub(super) fn release(&self) {
        let mut state = self.lock();
        state.trigger = None;
        state.holds_flushes = false;
        self.0.released.notify_all();
    }

    /// Restores the power of all disks. Returns the number of bytes that their caches have lost.
    pub(super) fn restore(&self, loss: CacheLoss, random: &mut Random) -> usize {
        let mut state = self.lock();
        let disks = state.disks.iter_mut().map(|(_, disk)| disk);
        disks
            .filter(|disk| !disk.has_power())
            .map(|disk| disk.restore_power(loss, random))
            .sum()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().expect("no thread panics with it")
    }
}

impl Disk {
    pub(super) fn len(&self) -> usize {
        self.supply.lock().disks[self.index].1.len()
    }

    pub(super) fn read(&self, offset: usize, len: usize) -> Vec<u8> {
        self.supply.lock().disks[self.index].1.read(offset, len)
    }

    /// Returns false if the bytes do not fit on the disk.
    pub(super) fn write(&self, offset: usize, bytes: &[u8]) -> bool {
        self.supply.lock().disks[self.index].1.write(offset, bytes)
    }

    /// Makes all writes durable. Without power, it only waits for [`PowerSupply::release`].
    pub(super) fn flush(&self) {
        let mut state = self.supply.lock();
        state.count_flush(self.index);
        state.disks[self.index].1.flush();
        let is_held =
            |state: &mut State| state.holds_flushes && !state.disks[self.index].1.has_power();
        drop(self.supply.0.released.wait_while(state, is_held));
    }
}

impl State {
    /// Advances the trigger by a flush of a disk, and cuts the power if it fires.
    fn count_flush(&mut self, index: usize) {
        let (place, disk) = &self.disks[index];
        let Some(trigger) = &mut self.trigger else {
            return;
        };
        if !self.victims.contains(place) || disk.cached_bytes() < trigger.cached_bytes_min {
            return;
        }
        match trigger.flushes {
            0 => self.cut(),
            _ => trigger.flushes -= 1,
        }
    }

    fn cut(&mut self) {
        self.trigger = None;
        self.holds_flushes = true;
        for (place, disk) in &mut self.disks {
            if self.victims.contains(place) {
                disk.cut_power();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::super::cache::Granularity;
    use super::*;
    use crate::polling::wait_until;

    #[test]
    fn trigger_cuts_all_victims_before_the_selected_flush_and_holds_it() {
        let supply = PowerSupply::default();
        let [first, second, spared] = [0, 1, 2].map(|place| supply.add_disk(place, 2));
        let trigger = Trigger {
            flushes: 1,
            cached_bytes_min: 2,
        };
        supply.arm(&[0, 1], trigger);
        for (disk, bytes) in [(&spared, &b"aa"[..]), (&first, b"a"), (&first, b"bb")] {
            disk.write(0, bytes);
            disk.flush();
        }
        assert!(!supply.has_failed());

        for disk in [&first, &second, &spared] {
            disk.write(0, b"cc");
        }
        thread::scope(|scope| {
            let flush = scope.spawn(|| first.flush());
            wait_until("the power fails", || supply.has_failed());
            spared.flush();
            assert!(!flush.is_finished());
            supply.release();
        });

        let loss = CacheLoss {
            granularity: Granularity::Request,
            survival_percent: 0,
        };
        assert_eq!(supply.restore(loss, &mut Random::new(1)), 4);
        assert_eq!(first.read(0, 2), b"bb");
        assert_eq!(second.read(0, 2), b"\0\0");
        assert_eq!(spared.read(0, 2), b"cc");
    }
}
