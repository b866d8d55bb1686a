//! The room that puts have on this member's disk, and on the disks of a majority.
//!
//! Every member stores every put, so the majority decides: a put is refused only if too few disks have room for it. A member with
//! less room takes entries until its disk is exhausted, and then sends its clients to the others.

/// Time after which the room of the majority is no longer believed, in milliseconds.
const MAJORITY_AGE_MS_MAX: u64 = 5_000;

/// A measured room, and its use since then.
#[derive(Clone, Copy, Debug)]
struct Room {
    bytes: u64,
    /// Cost of this member's proposals.
    proposed_bytes: u64,
    /// Size of the appended entries, whoever has proposed them.
    appended_bytes: u64,
}

impl Room {
    fn new(bytes: u64) -> Self {
        Self {
            bytes,
            proposed_bytes: 0,
            appended_bytes: 0,
        }
    }

    /// Returns the bytes that are left. Each entry counts once for the log and once for the database.
    fn left_bytes(&self) -> u64 {
        let used_bytes = self.proposed_bytes.max(self.appended_bytes);
        self.bytes.saturating_sub(used_bytes.saturating_mul(2))
    }
}

/// Origin of the room of the majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The leader has told it.
    Leader,
    /// This member has asked the others.
    Members,
}

/// Both rooms. Without that of the majority, this member's own decides.
#[derive(Debug)]
pub(crate) struct DiskRoom {
    own: Room,
    majority: Option<Room>,
    majority_source: Source,
    majority_age_ms: u64,
}

impl Default for DiskRoom {
    fn default() -> Self {
        Self {
            own: Room::new(u64::MAX),
            majority: None,
            majority_source: Source::Members,
            majority_age_ms: 0,
        }
    }
}

impl DiskRoom {
    pub(crate) fn set_own(&mut self, bytes: u64) {
        self.own = Room::new(bytes);
    }

    pub(crate) fn set_majority(&mut self, bytes: u64, source: Source) {
        self.majority = Some(Room::new(bytes));
        (self.majority_source, self.majority_age_ms) = (source, 0);
    }

    /// Returns true if a leader has told the room of the majority lately.
    pub(crate) fn is_told(&self) -> bool {
        self.majority.is_some() && self.majority_source == Source::Leader
    }

    /// Returns the bytes of the last [`set_own`](Self::set_own).
    pub(crate) fn measured_bytes(&self) -> u64 {
        self.own.bytes
    }

    pub(crate) fn own_bytes(&self) -> u64 {
        self.own.left_bytes()
    }

    pub(crate) fn majority_bytes(&self) -> Option<u64> {
        self.majority.as_ref().map(Room::left_bytes)
    }

    /// Returns the room that decides about puts.
    pub(crate) fn deciding_bytes(&self) -> u64 {
        self.majority.unwrap_or(self.own).left_bytes()
    }

    /// Lets time pass, and forgets a room of the majority that nobody has renewed.
    pub(crate) fn age(&mut self, elapsed_ms: u64) {
        self.majority_age_ms = self.majority_age_ms.saturating_add(elapsed_ms);
        if self.majority_age_ms > MAJORITY_AGE_MS_MAX {
            self.majority = None;
        }
    }

    /// Counts a proposal with this cost. Returns false, and counts nothing, if there is no room for it. Proposals without cost
    /// always fit.
    pub(crate) fn take(&mut self, cost_bytes: u64) -> bool {
        let fits = cost_bytes.saturating_mul(2) <= self.deciding_bytes();
        for room in self.rooms().filter(|_| fits) {
            room.proposed_bytes = room.proposed_bytes.saturating_add(cost_bytes);
        }
        fits
    }

    pub(crate) fn count_appended(&mut self, bytes: u64) {
        for room in self.rooms() {
            room.appended_bytes = room.appended_bytes.saturating_add(bytes);
        }
    }

    fn rooms(&mut self) -> impl Iterator<Item = &mut Room> {
        std::iter::once(&mut self.own).chain(&mut self.majority)
    }
}

/// Returns the largest room that a majority of `voters` has, from the `rooms` of those that run. Returns `None` if these
/// are no majority.
pub(crate) fn room_of_majority(mut rooms: Vec<u64>, voters: usize) -> Option<u64> {
    rooms.sort_unstable();
    rooms.into_iter().nth_back(voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_has_the_room_of_its_smallest_disk() {
        assert_eq!(room_of_majority(vec![200, 50, 40], 3), Some(50));
        assert_eq!(room_of_majority(vec![200, 0], 3), Some(0));
        assert_eq!(room_of_majority(vec![9, 8, 7, 6], 4), Some(7));
        assert_eq!(room_of_majority(vec![200], 3), None);
    }

    #[test]
    fn entries_of_other_members_use_up_the_room_of_the_majority_until_it_is_forgotten() {
        let mut room = DiskRoom::default();
        room.set_majority(1_000, Source::Leader);
        assert!(room.take(100));
        room.count_appended(450);
        assert!(!room.take(100) && room.take(0));
        room.age(MAJORITY_AGE_MS_MAX + 1);
        assert!(room.take(100));
    }
}
