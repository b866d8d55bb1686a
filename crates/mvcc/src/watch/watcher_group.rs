//! Groups of watchers with the same range and filter, which share their encoded events.

use super::indexes::{GroupIndex, StreamIndex, WatcherIndex};
use super::interval_tree::Ranges;
use super::packed_range::PackedRange;
use super::range_index::RangeIndex;
use super::slab::Slab;
use super::subscription::Subscription;
use super::watcher::Watcher;
use crate::{EventKind, KeyRange};

/// Watchers grouped by their range, and within a range by their filter.
///
/// A group exists as long as a watcher in any state refers to it. Only synced watchers are its members.
#[derive(Debug)]
pub(super) struct WatcherGroups {
    groups: Slab<GroupIndex, RangeGroup>,
    /// Filter groups of the groups that have had several members. A group has at most eight.
    filter_groups: Slab<u32, Vec<FilterGroup>>,
    index: RangeIndex<GroupIndex>,
    /// **Invariant:** it has exactly the ranges of the groups.
    subscription: Subscription,
}

#[derive(Debug)]
struct RangeGroup {
    range: PackedRange,
    /// Number of watchers that refer to the group.
    watchers: u32,
    members: Members,
}

/// Members of a group. Most groups have only one, which needs no allocation.
#[derive(Clone, Copy, Debug)]
enum Members {
    None,
    One { watcher: WatcherIndex },
    Many { filter_groups: u32 },
}

/// The members of a group with the same filter. They all get the same bytes.
#[derive(Debug)]
struct FilterGroup {
    filter: WatchFilter,
    members: Vec<Member>,
}

/// Filter of a watcher, and whether its events include previous key-values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchFilter {
    pub(super) prev_kv: bool,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
}

/// A synced watcher. It has all data that is needed to send an event, so that no other memory must be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) watch_id: i64,
    pub(super) stream: StreamIndex,
    pub(super) watcher: WatcherIndex,
    pub(super) fragment: bool,
    pub(super) notify: bool,
}

impl WatchFilter {
    /// Returns true if an event of this kind passes the filter.
    pub(super) fn wants(self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }
}

impl Member {
    /// Copies the fields that sending needs from the watcher with number `at`.
    fn of(watchers: &Slab<WatcherIndex, Watcher>, at: WatcherIndex) -> Member {
        let watcher = &watchers[at];
        Member {
            watch_id: watcher.watch_id,
            stream: watcher.stream,
            watcher: at,
            fragment: watcher.fragment,
            notify: watcher.notify,
        }
    }
}

impl Ranges<GroupIndex> for Slab<GroupIndex, RangeGroup> {
    fn range(&self, number: GroupIndex) -> &PackedRange {
        &self[number].range
    }
}

impl Ranges<GroupIndex> for WatcherGroups {
    fn range(&self, number: GroupIndex) -> &PackedRange {
        self.groups.range(number)
    }
}

impl WatcherGroups {
    pub(super) fn new(seed: u64, subscription: Subscription) -> WatcherGroups {
        WatcherGroups {
            groups: Slab::new(),
            filter_groups: Slab::new(),
            index: RangeIndex::new(seed),
            subscription,
        }
    }

    pub(super) fn subscription(&self) -> &Subscription {
        &self.subscription
    }

    /// Moves the ranges of all groups to a new subscription.
    pub(super) fn replace_subscription(&mut self, subscription: Subscription) {
        for (_, group) in self.groups.iter() {
            self.subscription.remove_range(&group.range);
            subscription.add_range(&group.range);
        }
        self.subscription = subscription;
    }

    /// Returns the number of the group for a range, and creates the group if needed. The new watcher refers to it until
    /// [`WatcherGroups::release`] is called.
    pub(super) fn acquire(&mut self, range: &KeyRange) -> GroupIndex {
        let range = PackedRange::new(range);
        let group = match self.index.find(&self.groups, &range) {
            Some(group) => group,
            None => {
                self.subscription.add_range(&range);
                let group = self.groups.insert(RangeGroup {
                    range,
                    watchers: 0,
                    members: Members::None,
                });
                self.index.insert(&self.groups, group);
                group
            }
        };
        self.retain(group);
        group
    }

    /// Adds a reference to a group.
    pub(super) fn retain(&mut self, group: GroupIndex) {
        self.groups[group].watchers += 1;
    }

    /// Releases a reference. The group is removed with its last reference.
    pub(super) fn release(&mut self, group: GroupIndex) {
        let range_group = &mut self.groups[group];
        range_group.watchers -= 1;
        if range_group.watchers == 0 {
            self.subscription.remove_range(&range_group.range);
            self.index.remove(&self.groups, group);
            if let Members::Many { filter_groups } = self.groups.remove(group).members {
                self.filter_groups.remove(filter_groups);
            }
        }
    }

    /// Adds the synced watcher `at` to its group. Returns its position among the group's watchers with the same filter.
    pub(super) fn add_member(
        &mut self,
        watchers: &Slab<WatcherIndex, Watcher>,
        at: WatcherIndex,
    ) -> u32 {
        let Watcher { group, filter, .. } = watchers[at];
        let members = &mut self.groups[group].members;
        let slot = match *members {
            Members::None => {
                *members = Members::One { watcher: at };
                return 0;
            }
            // With its second member, a group gets filter groups.
            Members::One { watcher } => {
                let first = FilterGroup::of(watchers, watcher);
                self.filter_groups.insert(vec![first])
            }
            Members::Many { filter_groups } => filter_groups,
        };
        *members = Members::Many {
            filter_groups: slot,
        };
        let filter_groups = &mut self.filter_groups[slot];
        let same_filter = filter_groups
            .iter_mut()
            .find(|other| other.filter == filter);
        let Some(filter_group) = same_filter else {
            filter_groups.push(FilterGroup::of(watchers, at));
            return 0;
        };
        filter_group.members.push(Member::of(watchers, at));
        u32::try_from(filter_group.members.len() - 1)
            .expect("fewer than 2^32 watchers fit in memory")
    }

    /// Removes the synced watcher at a position among a group's watchers with this filter. The last of them takes its
    /// place, and is returned so that the caller can update its stored position. Returns `None` if no watcher has
    /// moved.
    pub(super) fn remove_member(
        &mut self,
        group: GroupIndex,
        filter: WatchFilter,
        position: u32,
    ) -> Option<WatcherIndex> {
        let members = &mut self.groups[group].members;
        let Members::Many { filter_groups } = *members else {
            *members = Members::None;
            return None;
        };
        let mut filter_groups = self.filter_groups[filter_groups].iter_mut();
        let filter_group = filter_groups.find(|other| other.filter == filter);
        let members = &mut filter_group.expect("a member has a filter group").members;
        members.swap_remove(position as usize);
        let moved = members.get(position as usize)?;
        Some(moved.watcher)
    }

    /// Iterates over the filters that members of a group have.
    pub(super) fn filters(
        &self,
        watchers: &Slab<WatcherIndex, Watcher>,
        group: GroupIndex,
    ) -> impl Iterator<Item = WatchFilter> {
        // One iterator type must serve all cases, so a single filter is chained with a slice. At least one of them is empty.
        let (only_filter, filter_groups): (_, &[FilterGroup]) = match self.groups[group].members {
            Members::None => (None, &[]),
            Members::One { watcher } => (Some(watchers[watcher].filter), &[]),
            Members::Many { filter_groups } => (None, &self.filter_groups[filter_groups]),
        };
        let used = filter_groups
            .iter()
            .filter(|filter_group| !filter_group.members.is_empty());
        only_filter
            .into_iter()
            .chain(used.map(|filter_group| filter_group.filter))
    }

    /// Calls `found` with every synced watcher of a group that has this filter. The filter must be one that
    /// [`WatcherGroups::filters`] returns for the group.
    pub(super) fn for_each_member(
        &self,
        watchers: &mut Slab<WatcherIndex, Watcher>,
        group: GroupIndex,
        filter: WatchFilter,
        mut found: impl FnMut(&mut Slab<WatcherIndex, Watcher>, &Member),
    ) {
        match self.groups[group].members {
            Members::None => {}
            Members::One { watcher } => {
                let member = Member::of(watchers, watcher);
                found(watchers, &member);
            }
            Members::Many { filter_groups } => self.filter_groups[filter_groups]
                .iter()
                .filter(|filter_group| filter_group.filter == filter)
                .flat_map(|filter_group| &filter_group.members)
                .for_each(|member| found(watchers, member)),
        }
    }

    /// Calls `found` with every group whose range contains the key, but not `previous`, which must not be greater.
    pub(super) fn for_each_containing(
        &self,
        key: &[u8],
        previous: Option<&[u8]>,
        found: impl FnMut(GroupIndex),
    ) {
        self.index
            .for_each_containing(&self.groups, key, previous, found);
    }

    /// Returns true if a group has this number.
    pub(super) fn contains(&self, group: GroupIndex) -> bool {
        self.groups.get(group).is_some()
    }
}

impl Drop for WatcherGroups {
    fn drop(&mut self) {
        for (_, group) in self.groups.iter() {
            self.subscription.remove_range(&group.range);
        }
    }
}

impl FilterGroup {
    /// Creates the filter group with its first member.
    fn of(watchers: &Slab<WatcherIndex, Watcher>, at: WatcherIndex) -> FilterGroup {
        // Space for two members: a vector would grow from one to four.
        let mut members = Vec::with_capacity(2);
        members.push(Member::of(watchers, at));
        FilterGroup {
            filter: watchers[at].filter,
            members,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::indexes::SlabIndex as _;
    use super::*;
    use crate::{EventLog, EventSignal};

    #[test]
    fn watcher_of_its_own_key_has_small_records() {
        assert!(size_of::<Option<Watcher>>() <= 48);
        assert!(size_of::<Option<RangeGroup>>() <= 40);
    }

    #[test]
    fn groups_are_found_by_key_while_index_grows_and_shrinks() {
        let subscription = Subscription::new(&EventLog::new(1, 0), EventSignal::default());
        let mut groups = WatcherGroups::new(1, subscription);
        let key = |number: u32| format!("{number:0width$}", width = 5 + number as usize % 30);
        let found = |groups: &WatcherGroups, number| {
            let mut found = Vec::new();
            groups.for_each_containing(key(number).as_bytes(), None, |group| {
                found.push(group.number())
            });
            found
        };
        for number in 0..5000 {
            assert_eq!(
                groups
                    .acquire(&KeyRange::single(key(number).into()))
                    .number(),
                number
            );
        }
        (0..5000)
            .step_by(2)
            .for_each(|number| groups.release(GroupIndex::from_number(number)));
        for number in (0..5000).step_by(2) {
            assert_eq!(found(&groups, number), []);
            assert_eq!(found(&groups, number + 1), [number + 1]);
        }
    }
}
