//! Open streams of a connection, by their ids.
use std::collections::VecDeque;

/// Number of entries for which memory is kept, however few streams are open.
const KEPT_ENTRIES: usize = 128;

/// Map of streams that allocates only when it grows. A peer opens streams with ascending ids, so they are appended to a
/// sorted list. A closed stream leaves a gap until the list is compacted.
#[derive(Debug)]
pub(crate) struct Streams<S> {
    /// **Invariant:** ascending by id, and at most half of the entries are gaps.
    entries: VecDeque<(u32, Option<S>)>,
    len: usize,
}

impl<S> Streams<S> {
    pub(crate) fn new() -> Self {
        Self {
            entries: VecDeque::new(),
            len: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a stream. Its id must be higher than all earlier ones.
    pub(crate) fn push(&mut self, id: u32, stream: S) {
        debug_assert!(self.entries.back().is_none_or(|(last, _)| *last < id));
        self.entries.push_back((id, Some(stream)));
        self.len += 1;
    }

    pub(crate) fn get(&self, id: u32) -> Option<&S> {
        self.entries[self.position(id)?].1.as_ref()
    }

    pub(crate) fn get_mut(&mut self, id: u32) -> Option<&mut S> {
        let position = self.position(id)?;
        self.entries[position].1.as_mut()
    }

    pub(crate) fn contains(&self, id: u32) -> bool {
        self.get(id).is_some()
    }

    /// Removes a stream, which leaves a gap. Compacts the list if most entries are gaps, and frees a large unused capacity.
    pub(crate) fn remove(&mut self, id: u32) -> Option<S> {
        let position = self.position(id)?;
        let (_, slot) = &mut self.entries[position];
        let stream = slot.take()?;
        self.len -= 1;
        while let Some((_, None)) = self.entries.front() {
            self.entries.pop_front();
        }
        if self.entries.len() > 2 * self.len {
            self.entries.retain(|(_, stream)| stream.is_some());
        }
        if self.entries.capacity() > KEPT_ENTRIES.max(4 * self.entries.len()) {
            self.entries.shrink_to(2 * self.entries.len());
        }
        Some(stream)
    }

    /// Returns all streams with their ids, in ascending order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut S)> {
        let entries = self.entries.iter_mut();
        entries.filter_map(|(id, stream)| Some((*id, stream.as_mut()?)))
    }

    /// Frees the unused capacity of the list, if that is more than half of its capacity.
    pub(crate) fn shrink(&mut self) {
        if self.entries.capacity() > 2 * self.entries.len() {
            self.entries.shrink_to_fit();
        }
    }

    /// Returns the index of the entry with this id, which may be the gap of a closed stream.
    fn position(&self, id: u32) -> Option<usize> {
        // Clients use consecutive odd ids, so the distance from the last id gives the position unless gaps were
        // removed.
        let (last_id, _) = self.entries.back()?;
        let from_end = usize::try_from(last_id.checked_sub(id)? / 2).ok()?;
        if let Some(guess) = (self.entries.len() - 1).checked_sub(from_end) {
            let (id_at_guess, _) = self.entries[guess];
            if id_at_guess == id {
                return Some(guess);
            }
        }
        self.entries.binary_search_by_key(&id, |(id, _)| *id).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn memory_of_closed_streams_is_freed() {
        let mut streams = Streams::new();
        (1..10_000).for_each(|id| streams.push(id, ()));
        assert!((2..10_000).all(|id| streams.remove(id).is_some()));
        assert!(streams.entries.capacity() <= KEPT_ENTRIES);
    }

    proptest! {
        #[test]
        fn streams_behave_like_a_map(steps in prop::collection::vec((any::<bool>(), 0..12_u32), 0..200)) {
            let mut streams = Streams::new();
            let mut model = BTreeMap::new();
            let mut last = 1_u32;
            for (is_opened, distance) in steps {
                if is_opened {
                    last += 2 + distance / 8 * 2;
                    streams.push(last, last);
                    model.insert(last, last);
                } else {
                    let id = last.saturating_sub(distance);
                    prop_assert_eq!(streams.remove(id), model.remove(&id));
                }
                prop_assert_eq!(streams.len(), model.len());
                prop_assert!(streams.entries.len() <= 2 * model.len());
                prop_assert!((0..last + 3).all(|id| streams.get(id) == model.get(&id)));
                prop_assert!(streams.iter_mut().map(|(id, _)| id).eq(model.keys().copied()));
            }
        }
    }
}
