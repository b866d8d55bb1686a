//! The guard of this member's data. It keeps raft from joining two lineages, and stops or suspends a member that has lost data.
use self::data_loss::DataLossDetector;
use self::introductions::Introductions;
use self::suspension::Suspension;
use crate::Stores;
use crate::message_validation::RejectReason;
use crate::parts::applying::Applying;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;

mod data_loss;
mod introductions;
mod message_checks;
mod message_series;
mod suspension;

pub use self::data_loss::ADVICE;
pub use self::introductions::Introduction;

pub(crate) struct DataGuard {
    /// `None` if the driver exchanges no lineage summaries.
    introductions: Option<Introductions>,
    data_loss: DataLossDetector,
    suspension: Option<Suspension>,
    /// Sender and reason of the last rejected message, so that repeated rejections are logged only once.
    last_rejection: Option<(u64, RejectReason)>,
}

/// The state by which the guard judges. It changes none of it.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) node: &'a RaftNode,
    pub(crate) stores: &'a Stores,
    pub(crate) applying: &'a Applying,
    pub(crate) peers: &'a Peers,
}

impl DataGuard {
    /// Creates the guard. `term` is the member's term at its start.
    pub(crate) fn new(term: u64) -> Self {
        Self {
            introductions: None,
            data_loss: DataLossDetector::new(term),
            suspension: None,
            last_rejection: None,
        }
    }
}
