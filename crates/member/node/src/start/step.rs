//! The requests of a [`StartMachine`](super::StartMachine) to its driver.
use std::collections::BTreeSet;

use quorate_core::LineageSummary;

use crate::data_dir::bootstrap::Start;
use crate::error::StartError;
use crate::healing::rejoin::Request;

/// Next action of the driver. Each names the method of the machine that yields the step after it.
#[derive(Debug)]
#[must_use]
pub enum Step {
    /// Call `poll`.
    Poll,
    /// Pause for this reason, which may be empty; then `handle_pause`.
    Wait(String),
    /// Ask the other members for their lists and lineage summaries; then `handle_answers`.
    AskPeers(Box<Inquiry>),
    /// Run the [`FirstStart`](super::initial_cluster::FirstStart), and continue with [`Step::Open`].
    AskInitialCluster,
    /// Send this request to the voters of the decision; then `handle_admission`.
    AskVoters(Request),
    /// Have the member added as a learner; then `handle_admission`.
    Enrol,
    /// Measure the free space; then `handle_free_space`.
    CheckFreeSpace,
    /// Find out whether the archive has data; then `handle_archive`.
    ReadArchive,
    /// Call `repair` with the state of the decision's source.
    FetchState,
    /// Call `restore` with the backup.
    FetchBackup,
    /// Download a snapshot of the shadow's source; then `handle_source`.
    FetchSource,
    /// Call `convert`, for the files of etcd.
    Convert,
    /// Call `write`, which needs only the data directory.
    Write,
    /// Call `open`, and run the member.
    Open(Start),
    /// Exit with this error.
    Refuse(StartError),
    /// Exit with the last failure.
    Exit,
}

/// The questions of a member that starts, and its own responses meanwhile.
#[derive(Debug)]
pub struct Inquiry {
    /// Peer URLs of each member to ask, besides those that have called.
    pub targets: BTreeSet<Vec<String>>,
    /// True if the member restarts, unless its cluster has another history.
    pub is_plain_restart: bool,
    /// True if it has never had data, as far as it knows.
    pub is_new: bool,
    /// True if its requests must not say who it is, because they may reach the cluster from which it was copied.
    pub is_anonymous: bool,
    /// Its lineage summary, if it has data.
    pub summary: Option<LineageSummary>,
}

impl Inquiry {
    /// Returns the summary for its responses, with the newest `count` branches.
    #[must_use]
    pub fn response(&self, count: usize) -> Option<LineageSummary> {
        let summary = self.summary.as_ref()?;
        Some(summary.clone().with_excerpts(&summary.history, count, None))
    }

    /// Returns the summary for its requests. A start does not complete its lineage, so it asks for no earlier branches.
    #[must_use]
    pub fn request(&self, count: usize) -> Option<LineageSummary> {
        let mut summary = self.response(count)?;
        summary.lacks_before = None;
        if self.is_anonymous {
            summary.cluster_id = 0;
            summary.member_id = 0;
        }
        Some(summary)
    }
}
