//! Types of the numbers under which slabs store their values. Each kind of value has its own, so that they cannot be confused.

/// Number of a slot in a [`Slab`](super::slab::Slab).
pub(super) trait SlabIndex: Copy + Eq {
    fn from_number(number: u32) -> Self;

    fn number(self) -> u32;
}

macro_rules! slab_index {
    ($(#[$documentation:meta])* $name:ident) => {
        $(#[$documentation])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(super) struct $name(u32);

        impl SlabIndex for $name {
            fn from_number(number: u32) -> Self {
                Self(number)
            }

            fn number(self) -> u32 {
                self.0
            }
        }
    };
}

slab_index! {
    /// Index of a watcher in its hub. Clients know it by its watch id instead.
    WatcherIndex
}

slab_index! {
    /// Index of a stream in its hub. Unlike a [`StreamId`](super::StreamId), it is reused after the stream is closed.
    StreamIndex
}

slab_index! {
    /// Index of the group of the watchers with the same range.
    GroupIndex
}

slab_index! {
    /// Index of a subscriber of the event log.
    SubscriberIndex
}

slab_index! {
    /// Index of a range that subscribers of the event log watch.
    RangeSlot
}

impl WatcherIndex {
    /// The lowest index, for the bounds of searches.
    pub(super) const MIN: WatcherIndex = WatcherIndex(0);
}

/// For numbers that never leave their file.
impl SlabIndex for u32 {
    fn from_number(number: u32) -> Self {
        number
    }

    fn number(self) -> u32 {
        self
    }
}
