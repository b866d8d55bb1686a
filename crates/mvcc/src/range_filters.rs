//! The filters of a range request.
use quorate_proto::etcdserverpb::RangeRequest;

use crate::record::KeyVersion;

/// Bounds of the revisions of the keys that a range returns. A bound of 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeFilters {
    min_mod_revision: i64,
    max_mod_revision: i64,
    min_create_revision: i64,
    max_create_revision: i64,
}

impl RangeFilters {
    /// Returns the filters of a request.
    #[must_use]
    pub fn of(request: &RangeRequest) -> Self {
        // The pattern names every field, so that a new filter cannot be overlooked.
        let &RangeRequest {
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
            key: _,
            range_end: _,
            limit: _,
            revision: _,
            sort_order: _,
            sort_target: _,
            serializable: _,
            keys_only: _,
            count_only: _,
        } = request;
        Self {
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
        }
    }

    /// Returns true if every key passes.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns the upper bound of the create revision, if there is no other filter.
    pub(crate) fn only_max_create_revision(self) -> Option<i64> {
        let others = Self {
            max_create_revision: 0,
            ..self
        };
        others.is_empty().then_some(self.max_create_revision)
    }

    /// Returns true if a key passes all filters.
    pub(crate) fn pass(self, version: &KeyVersion) -> bool {
        let Self {
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
        } = self;
        let is_within = |revision: i64, min: i64, max: i64| {
            (min == 0 || revision >= min) && (max == 0 || revision <= max)
        };
        is_within(version.revision.main, min_mod_revision, max_mod_revision)
            && is_within(
                version.create_revision,
                min_create_revision,
                max_create_revision,
            )
    }
}
