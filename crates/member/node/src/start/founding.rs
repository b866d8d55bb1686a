//! The first state of a new cluster: one member restores it, and the others must not found an empty one meanwhile.
use super::survey::Survey;
use super::{Answer, FirstState, Initial, Place};

const AWAITS_RESTORE: &str = "all members are empty, and the first one by name restores the cluster; check that member's log";
const GUARDED: &str = "all members are empty, but the archive has data, so --backup-guard blocks the bootstrap; restore the data \
    with --backup-restore";
const BEGUN_EMPTY: &str = "this member expects restored data, but another member has started empty; restart that member on an empty \
    data directory with the same restore flags and backup, which discards any writes that it has accepted";

/// Returns true if the member restores a backup where it would found a cluster. `has_archive` is true if the archive has data, once
/// that is known.
pub(super) fn restores(survey: Survey<'_>, has_archive: Option<bool>) -> bool {
    let is_new_cluster = if survey.flags.initial == Initial::Alone {
        true
    } else if survey.flags.first_state == FirstState::Named {
        // Members without client data discard their state in favor of the restored one.
        survey.running().all(Answer::is_blank)
    } else {
        !is_founded(survey)
    };
    survey.flags.restores() && has_archive != Some(false) && is_new_cluster
}

/// Decides whether an empty member may bootstrap its cluster (`Place::Free`), must first read the archive
/// (`Place::NearArchive`), cannot know whether its cluster exists (`Place::Unconfirmed`), or must wait because the first
/// state should come from a backup (`Place::Unclear`). The text is the reason to wait, or empty.
/// `has_archive` is true if the archive has data, and `None` until it has been read.
pub(super) fn place(survey: Survey<'_>, has_archive: Option<bool>) -> (Place, &'static str) {
    let flags = survey.flags;
    // Nothing holds back a member that joins, that restores the backup itself, or whose cluster already has its first
    // state.
    if flags.founding.is_none() || flags.restores() || is_founded(survey) {
        return (Place::Free, "");
    }
    let reason = match (flags.first_state, has_archive) {
        (FirstState::Named, _) | (FirstState::Archive, Some(true)) => AWAITS_RESTORE,
        (FirstState::Empty, _) if flags.rejoins && flags.may_omit_peers() => {
            return (Place::Unconfirmed, "");
        }
        (FirstState::Empty, _) | (_, Some(false)) => return (Place::Free, ""),
        (FirstState::Guarded, Some(true)) => GUARDED,
        (FirstState::Guarded | FirstState::Archive, None) => return (Place::NearArchive, ""),
    };
    match survey.running().next() {
        Some(_) => (Place::Unclear, BEGUN_EMPTY),
        None => (Place::Unclear, reason),
    }
}

/// Returns true if the cluster has had a leader. A majority has then decided about its first state.
fn is_founded(survey: Survey<'_>) -> bool {
    survey.running().any(Answer::has_had_leader)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::Facts;
    use crate::data_dir::bootstrap::Start;
    use crate::start::Reply;
    use crate::start::{Answer, Flags, Now, Plan, Planner};

    /// Returns the plan of one of two empty members, after they have listened for a running cluster.
    fn plan(first_state: FirstState, name: &str, has_archive: Option<bool>) -> Plan {
        let urls = |name: &str| vec![format!("http://{name}:2380")];
        let flags = Flags {
            peer_urls: urls(name),
            initial: Initial::New,
            founding: Some(Start::new_cluster(
                ["a", "b"].map(|n| (n, urls(n))),
                "",
                name,
            )),
            rejoins: true,
            first_state,
            is_first: name == "a",
            ..Flags::default()
        };
        let mut planner = Planner::default();
        planner.handle_answers(vec![Answer {
            urls: urls(if name == "a" { "b" } else { "a" }),
            is_caller: false,
            reply: Reply::NotStarted,
            summary: None,
        }]);
        has_archive.inspect(|has_data| planner.handle_archive(*has_data));
        let now = Now { ms: 0, unix_ms: 0 };
        planner.decide(&flags, &Facts::default(), now).plan
    }

    #[test]
    fn only_the_first_member_restores_and_none_founds_a_cluster_near_data() {
        use Plan::{Bootstrap, ReadArchive, Restore, Wait};
        for (first_state, has_archive, plans) in [
            (FirstState::Empty, None, [Bootstrap, Bootstrap]),
            (FirstState::Guarded, None, [ReadArchive, ReadArchive]),
            (FirstState::Guarded, Some(true), [Wait, Wait]),
            (FirstState::Guarded, Some(false), [Bootstrap, Bootstrap]),
            (FirstState::Archive, None, [Restore, ReadArchive]),
            (FirstState::Archive, Some(true), [Restore, Wait]),
            (FirstState::Archive, Some(false), [Bootstrap, Bootstrap]),
            (FirstState::Named, None, [Restore, Wait]),
        ] {
            let found = ["a", "b"].map(|name| plan(first_state, name, has_archive));
            assert_eq!(found, plans, "{first_state:?} {has_archive:?}");
        }
    }
}
