//! Tells the revisions of different users apart, without the names of these users.
use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};

use serde::{Deserialize, Serialize};

/// Most runs of one user's revisions that are kept.
const RUNS_MAX: usize = 16_384;

/// The user of a revision. Only equal ones may be the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum User {
    /// The log names none, or was not seen.
    #[default]
    Unnamed,
    /// It has a name with this hash.
    Named(u64),
    /// The user of this revision is no longer known.
    Forgotten(i64),
}

/// The users of the newest revisions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RevisionUsers {
    /// First and last revision of each run, and the hash of its user. **Invariant:** the revisions ascend.
    runs: VecDeque<(i64, i64, u64)>,
    /// Last revision whose user is forgotten.
    forgotten_until: i64,
    /// Last revision that was recorded.
    #[serde(skip)]
    pub recorded_until: i64,
    /// Its keys are random and never sent, so a hash tells nothing about a name.
    #[serde(skip)]
    hasher: RandomState,
}

impl RevisionUsers {
    /// Records later revisions with the names of their users.
    pub fn extend(&mut self, revisions: &[(i64, String)]) {
        for (revision, name) in revisions {
            let hash = self.hasher.hash_one(name);
            match self.runs.back_mut() {
                Some((_, last, user)) if *user == hash && *last + 1 == *revision => {
                    *last = *revision;
                }
                _ => self.runs.push_back((*revision, *revision, hash)),
            }
            if self.runs.len() > RUNS_MAX
                && let Some((_, last, _)) = self.runs.pop_front()
            {
                self.forgotten_until = last;
            }
        }
    }

    /// Forgets the users up to a revision, so that none of these revisions is joined with another one by its user.
    pub fn forget_until(&mut self, revision: i64) {
        self.forgotten_until = self.forgotten_until.max(revision);
    }

    /// Returns the user of a revision.
    #[must_use]
    pub fn of(&self, revision: i64) -> User {
        if revision <= self.forgotten_until {
            return User::Forgotten(revision);
        }
        let index = self.runs.partition_point(|(_, last, _)| *last < revision);
        match self.runs.get(index) {
            Some(&(first, _, hash)) if first <= revision => User::Named(hash),
            _ => User::Unnamed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_told_apart_and_forgotten_ones_are_all_different() {
        let mut users = RevisionUsers::default();
        let named = |(revision, name): (i64, &str)| (revision, name.to_owned());
        users.extend(&[(2, "alice"), (3, "alice"), (4, "bob"), (6, "bob")].map(named));
        let [alice, bob] = ["alice", "bob"].map(|name| User::Named(users.hasher.hash_one(name)));
        let found = [2, 3, 4, 5, 6, 7].map(|revision| users.of(revision));
        assert_eq!(
            found,
            [alice, alice, bob, User::Unnamed, bob, User::Unnamed]
        );
        for revision in 10..100_000 {
            users.extend(&[(2 * revision, "bob".to_owned())]);
        }
        assert_ne!(users.of(2), users.of(3));
        assert_eq!(users.of(199_998), bob);
        users.forget_until(199_996);
        assert_eq!(users.of(199_996), User::Forgotten(199_996));
        assert_eq!(users.of(199_998), bob);
    }
}
