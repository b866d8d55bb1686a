//! Queue that needs no allocation for one item.
use std::collections::VecDeque;

/// First-in, first-out queue. Most requests and responses have one piece of data, which needs no allocation here.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    first: Option<T>,
    /// **Invariant:** empty if `first` is `None`.
    rest: VecDeque<T>,
}

impl<T> Queue<T> {
    pub(crate) fn new() -> Self {
        Self {
            first: None,
            rest: VecDeque::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(crate) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.rest.len()
    }

    pub(crate) fn push_back(&mut self, item: T) {
        if self.first.is_none() {
            self.first = Some(item);
        } else {
            self.rest.push_back(item);
        }
    }

    pub(crate) fn pop_front(&mut self) -> Option<T> {
        let next = self.rest.pop_front();
        std::mem::replace(&mut self.first, next)
    }

    pub(crate) fn front_mut(&mut self) -> Option<&mut T> {
        self.first.as_mut()
    }

    pub(crate) fn back_mut(&mut self) -> Option<&mut T> {
        self.rest.back_mut().or(self.first.as_mut())
    }

    /// Iterates from the newest to the oldest.
    pub(crate) fn iter_mut_rev(&mut self) -> impl Iterator<Item = &mut T> {
        self.rest.iter_mut().rev().chain(self.first.as_mut())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.first.iter().chain(&self.rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_come_out_in_their_order() {
        let mut queue = Queue::new();
        for round in 0..3 {
            (0..round).for_each(|item| queue.push_back(item));
            assert_eq!((queue.len(), queue.is_empty()), (round, round == 0));
            assert_eq!(queue.back_mut().copied(), round.checked_sub(1));
            assert!(queue.iter().copied().eq(0..round));
            assert!(queue.iter_mut_rev().map(|item| *item).eq((0..round).rev()));
            assert!((0..round).all(|item| queue.pop_front() == Some(item)));
            assert_eq!(queue.pop_front(), None);
        }
    }
}
