//! Handles of a member for the API server: the queue for submissions, and the stores and status that it reads directly.
use std::sync::Arc;

use quorate_auth::AuthReader;

use crate::{Author, CurrentStores, MemberStatus, Submission, SubmitResult, Token};

/// Queue of submissions from the API server to the raft loop.
pub trait RequestQueue: Send + Sync {
    /// Moves submissions from the front of `submissions` into the queue, in order, as many as fit, and wakes the raft loop.
    ///
    /// The caller must reject the submissions that remain in the vector with "too many requests". Never blocks.
    fn submit(&self, submissions: &mut Vec<Submission>);

    /// Submits as `submit` does, together with the author of each proposal, in the order of the proposals. Empties
    /// `authors`. This default discards the authors.
    fn submit_with_authors(
        &self,
        submissions: &mut Vec<Submission>,
        authors: &mut Vec<(Token, Author)>,
    ) {
        authors.clear();
        self.submit(submissions);
    }

    /// Stops the member because required state cannot be read. Never blocks.
    fn fail(&self, why: String);

    /// Returns the time that the raft loop has worked since its start, in microseconds; 0 if that is not measured.
    fn busy_us(&self) -> u64 {
        0
    }
}

/// Receiver of the raft loop's results in the API server.
pub trait ReplySink: Send {
    /// Delivers all results of one iteration of the raft loop, and wakes each caller's thread once. Never blocks.
    fn deliver(&mut self, replies: Vec<(Token, SubmitResult)>);

    /// Notifies the watch streams that new events concern. Never blocks.
    fn published(&mut self);
}

/// Everything that the API server needs of a member. It is cheap to clone, and valid as long as the member exists.
#[derive(Clone)]
pub struct Handles {
    /// Queue for requests to the raft loop.
    pub intake: Arc<dyn RequestQueue>,
    /// Ids, term, leader, alarms and members.
    pub view: Arc<MemberStatus>,
    /// Keys, sizes and the quota.
    pub live: CurrentStores,
    /// Auth tokens and permissions.
    pub auth: AuthReader,
}
