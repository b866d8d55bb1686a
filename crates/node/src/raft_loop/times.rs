//! Records when entries are applied, so that a time can be turned into a revision.
use quorate_core::{Member, TimeMark};

use crate::crate_options::unix_time_ms;

/// Records the time of the member's applied index, if that is new.
pub(super) fn record(member: &Member) {
    let status = member.status();
    let (index, mut times) = (status.applied(), status.applied_times());
    if times.newest().is_none_or(|newest| newest.index < index) {
        times.record(TimeMark {
            index,
            revision: member.stores().kv.current_revision(),
            time_ms: unix_time_ms(),
        });
    }
}
