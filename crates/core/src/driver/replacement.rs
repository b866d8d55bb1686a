//! Order of the steps with which one member replaces another.
use quorate_proto::etcdserverpb as pb;

/// Step of a replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplacementStep {
    /// Add the new member as a learner.
    Add,
    /// Make it a voter.
    Promote,
    /// Remove the old member.
    Remove,
}

/// Returns the remaining steps to replace the member `old` with `new`. `old` is `None` once it is removed, and `new` is `None`
/// until it is added. `is_alive` is true if `old` still runs.
///
/// A running voter stays until its successor is promoted. A dead voter is removed first, because adding its successor
/// would raise the quorum while it cannot vote.
#[must_use]
pub fn replacement_steps(
    old: Option<&pb::Member>,
    is_alive: bool,
    new: Option<&pb::Member>,
) -> Vec<ReplacementStep> {
    let wants_voter = old.is_none_or(|old| !old.is_learner);
    // A learner is removed first too, because its successor may need its place under `--max-learners`.
    let stays = is_alive && wants_voter;
    let steps = [
        (ReplacementStep::Remove, old.is_some() && !stays),
        (ReplacementStep::Add, new.is_none()),
        (
            ReplacementStep::Promote,
            wants_voter && new.is_none_or(|new| new.is_learner),
        ),
        (ReplacementStep::Remove, old.is_some() && stays),
    ];
    steps
        .into_iter()
        .filter_map(|(step, is_due)| is_due.then_some(step))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::ReplacementStep::{Add, Promote, Remove};
    use super::*;

    #[test]
    fn steps_follow_from_the_members() {
        let member = |is_learner| pb::Member {
            is_learner,
            ..pb::Member::default()
        };
        let voter = Some(&member(false));
        let learner = Some(&member(true));
        assert_eq!(replacement_steps(voter, true, None), [Add, Promote, Remove]);
        assert_eq!(
            replacement_steps(voter, false, None),
            [Remove, Add, Promote]
        );
        assert_eq!(replacement_steps(voter, false, learner), [Remove, Promote]);
        assert_eq!(replacement_steps(voter, true, voter), [Remove]);
        assert_eq!(replacement_steps(learner, true, None), [Remove, Add]);
        assert_eq!(replacement_steps(None, false, learner), [Promote]);
        assert_eq!(replacement_steps(None, false, voter), []);
    }
}
